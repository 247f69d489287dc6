"""Each connection setting of a redis-py or valkey-py client is honoured, or named in an error."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import importlib
import inspect
import ssl
from typing import TYPE_CHECKING, Any
from unittest import mock

import fakeredis
import pytest
import redis
import redis.asyncio
import valkey
from polling import wait_until
from quorlock import AsyncClient, Client, ConfigError
from quorlock._redis_py import arguments as _arguments
from quorlock._redis_py.settings import settings_of
from quorlock.compat import _engines
from quorlock.compat.redis import AsyncLock, Lock
from servers import VALKEY, Server, free_port

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

LIBRARIES = ["redis", "redis.asyncio", "valkey", "valkey.asyncio"]
PASSWORD = "p@ss:/#&% w"
Sentinel: Any = redis.Sentinel


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with contextlib.closing(Server()) as server:
        server.command("ACL", "SETUSER", "app", "on", ">secret", "+@all", "~*", "&*")
        yield server


@pytest.fixture(scope="module")
def sentinel_server(server: Server, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    file = tmp_path_factory.mktemp("sentinel") / "sentinel.conf"
    file.write_text(
        f'requirepass "{PASSWORD}"\nuser watcher on >other +@all ~* &*\n'
        f"sentinel monitor main 127.0.0.1 {server.port} 1\n"
    )
    with contextlib.closing(Server(VALKEY, str(file), "--sentinel", password=PASSWORD)) as started:
        yield started


@pytest.fixture(scope="module")
def cluster() -> Iterator[list[Server]]:
    with contextlib.ExitStack() as stack:
        members: list[Server] = []
        for slots in (("0", "8191"), ("8192", "16383")):
            bus = str(free_port())
            member = Server(VALKEY, "--cluster-enabled", "yes", "--cluster-port", bus)
            stack.callback(member.close)
            member.command("CLUSTER", "ADDSLOTSRANGE", *slots)
            for other in members:
                other.command("CLUSTER", "MEET", "127.0.0.1", str(member.port), bus)
            members.append(member)
        wait_until(
            "the cluster is ready",
            lambda: all(b"state:ok" in one.command("CLUSTER", "INFO") for one in members),
            60,
        )
        yield members


def use(make: Callable[[], Any], *names: str) -> None:
    """Checks that the drop-in and `from_redis` exclude the original lock on a new client."""

    async def result(value: Any) -> Any:
        return await value if inspect.isawaitable(value) else value

    async def main() -> None:
        client = make()
        is_async = hasattr(client, "aclose")
        for name in names:
            ours = client.lock(name, 60, lock_class=AsyncLock if is_async else Lock)
            theirs = client.lock(name, 60)
            assert await result(ours.acquire(blocking=False))
            assert ours.local.token.startswith(b"q1.")
            assert await result(ours.extend(60))
            assert not await result(theirs.acquire(blocking=False))
            await result(ours.release())
            assert await result(theirs.acquire(blocking=False))
            assert not await result(ours.acquire(blocking_timeout=0.01))
            await result(theirs.release())
            copied: Any = (
                AsyncClient.from_redis(client)
                if is_async
                else Client.from_redis(client, allow_on_loop=True)
            )
            guard = await result(copied.mutex(name).acquire(wait=30))
            assert not await result(theirs.acquire(blocking=False))
            await result(guard.release())
            await result(copied.close())
        pool = getattr(client, "connection_pool", None)
        for each in getattr(getattr(pool, "sentinel_manager", None), "sentinels", []):
            await result(each.connection_pool.disconnect())
        await result(client.aclose() if is_async else client.close())
        if pool is not None:
            await result(pool.disconnect())

    asyncio.run(main())


@pytest.mark.parametrize("library", LIBRARIES)
def test_sentinels_with_credentials(library: str, sentinel_server: Server) -> None:
    login = {"username": "watcher", "password": "other"} if "." in library else {"password": PASSWORD}
    kind = importlib.import_module(f"{library}.sentinel").Sentinel
    sentinels = kind([("127.0.0.1", sentinel_server.port)], sentinel_kwargs=login)
    use(lambda: sentinels.master_for("main", db=2, username="app", password="secret"), "a")


@pytest.mark.parametrize("library", LIBRARIES)
def test_clusters(library: str, cluster: list[Server]) -> None:
    module = importlib.import_module(f"{library}.cluster")
    kind = module.RedisCluster if library.startswith("redis") else module.ValkeyCluster
    # "a" and "b" are on different members.
    use(lambda: kind(host="127.0.0.1", port=cluster[0].port), "a", "b", "{tag}:c")
    use(lambda: kind.from_url(cluster[1].url), "a", "b")


def test_unsupported_cluster_settings(cluster: list[Server]) -> None:
    settings: dict[str, Any] = {"address_remap": lambda at: at, "redis_connect_func": lambda _: None}
    for name, value in settings.items():
        for kind in (redis.RedisCluster, valkey.ValkeyCluster):
            argument = name.replace("redis", kind.__module__.partition(".")[0])
            client: Any = kind(host="127.0.0.1", port=cluster[0].port, **{argument: value})
            with client, pytest.raises(ConfigError, match=f"^{argument}: "):
                Lock(client, "a").acquire()


def test_unix_sockets_and_pools(tmp_path_factory: pytest.TempPathFactory) -> None:
    path = tmp_path_factory.mktemp("s") / "a b"
    with contextlib.closing(Server(VALKEY, "--unixsocket", str(path))) as server:
        use(lambda: redis.Redis(unix_socket_path=str(path), db=3), "a")
        pool: Any = redis.BlockingConnectionPool.from_url(f"{server.url}/4?client_name=web&protocol=2")
        use(lambda: redis.Redis(connection_pool=pool), "a")


def test_credential_providers(server: Server) -> None:
    @dataclasses.dataclass
    class Unhashable(redis.CredentialProvider):
        def get_credentials(self) -> tuple[str, str]:
            return "app", "secret"

    class AsyncOnly(redis.CredentialProvider):
        async def get_credentials_async(self) -> tuple[str, str]:
            return "app", "secret"

    use(lambda: redis.asyncio.Redis(port=server.port, credential_provider=AsyncOnly()), "a")
    engines = len(_engines._engines)
    for _ in range(2):
        use(lambda: redis.Redis(port=server.port, credential_provider=Unhashable()), "a")
        fixed = redis.UsernamePasswordCredentialProvider("app", "secret")
        use(lambda: redis.Redis(port=server.port, credential_provider=fixed), "a")  # noqa: B023
    assert len(_engines._engines) == engines + 2


def test_a_wrong_password_is_an_authentication_error(server: Server) -> None:
    client = redis.Redis.from_url(server.url, username="app", password="wrong")
    with client, pytest.raises(redis.AuthenticationError):
        Lock(client, "a").acquire()


@pytest.mark.parametrize("library", LIBRARIES)
def test_every_connection_argument_is_classified(library: str) -> None:
    module = importlib.import_module(f"{library}.connection")
    kinds = (module.SSLConnection, module.UnixDomainSocketConnection)
    arguments = {name for kind in kinds for name in _arguments._defaults(kind)}
    assert "password" in arguments
    assert not arguments - _arguments.TRANSLATED - _arguments.CLIENT_ONLY - set(_arguments.UNSUPPORTED)


def pooled(kind: Any = redis.SSLConnection, **arguments: Any) -> redis.Redis:
    return redis.Redis(
        connection_pool=redis.ConnectionPool(kind, host="127.0.0.1", port=1, **arguments)
    )


def watched(primary: dict[str, Any] | None = None, **arguments: Any) -> Any:
    return Sentinel([("127.0.0.1", 1)], **arguments).master_for("main", **(primary or {}))


class Tunnel(redis.Connection):
    """A custom connection class."""


REJECTED: list[tuple[str, Any]] = [
    *((name, pooled(**{name: "hunter2"})) for name in _arguments.UNSUPPORTED),
    ("from_the_future", pooled(from_the_future="hunter2")),
    ("ssl_future_check", pooled(ssl_future_check=False)),
    ("connection_class", pooled(Tunnel)),
    ("connection_pool", object()),
    ("password", pooled(password=b"hunter2\xff")),
    ("ssl_min_version", pooled(ssl_min_version=ssl.TLSVersion.TLSv1_3)),
    ("ssl_exclude_verify_flags", pooled(ssl_exclude_verify_flags=[ssl.VERIFY_X509_PARTIAL_CHAIN])),
    ("slave_for", Sentinel([("127.0.0.1", 1)]).slave_for("main")),
    ("force_master_ip", watched(force_master_ip="127.0.0.1")),
    ("min_other_sentinels", watched(min_other_sentinels=1)),
    ("sentinel_kwargs.ssl", watched({"ssl": True})),
    ("sentinel_kwargs.ssl", watched(sentinel_kwargs={"ssl": True})),
    (
        "sentinel_kwargs.ssl_cert_reqs",
        watched({"ssl": True, "ssl_cert_reqs": None}, sentinel_kwargs={"ssl": True}),
    ),
    ("sentinel_kwargs.redis_connect_func", watched(sentinel_kwargs={"redis_connect_func": print})),
    ("sentinel_kwargs.credential_provider", watched(sentinel_kwargs={"credential_provider": object()})),
]


@pytest.mark.parametrize(("setting", "client"), REJECTED, ids=[name for name, _ in REJECTED])
def test_unsupported_settings_are_named(setting: str, client: Any) -> None:
    with pytest.raises(ConfigError, match=f"^{setting}: ") as caught:
        settings_of(client)
    assert "hunter2" not in str(caught.value)
    with pytest.raises(ConfigError, match=f"^({setting}|redis): "):
        Client.from_redis(client)


@pytest.mark.parametrize("setting", ["ssl_ca_certs", "ssl_ca_path", "ssl_ca_data", "ssl_certfile"])
def test_unreadable_certificates_are_named(setting: str, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=setting):
        Lock(pooled(**{setting: str(tmp_path / "missing")}), "a").acquire()


def test_an_unknown_argument_is_accepted_with_its_default(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_arguments, "CLIENT_ONLY", _arguments.CLIENT_ONLY - {"encoding"})
    assert settings_of(pooled(encoding="utf-8")) == settings_of(pooled())
    with pytest.raises(ConfigError, match=r"^encoding: "):
        settings_of(pooled(encoding="latin-1"))


def test_the_order_of_sentinels_does_not_start_another_engine() -> None:
    addresses = [("::1", 2), ("127.0.0.1", 1)]
    first, second = (
        settings_of(Sentinel(each).master_for("m")) for each in (addresses, addresses[::-1])
    )
    assert first == second
    assert first.url.startswith("redis+sentinel://127.0.0.1:1,[::1]:2/m?")


class Prefixed(redis.Redis):
    """Adds a prefix to the keys of scripts, as Kombu's client does."""

    def evalsha(self, sha: str, count: int, *rest: Any) -> Any:
        return super().evalsha(sha, count, f"app:{rest[0]}", *rest[1:])


def test_a_client_that_uses_other_keys_never_gets_the_lock(server: Server) -> None:
    selected = redis.Redis(port=server.port, single_connection_client=True)
    selected.select(3)
    for client in (selected, Prefixed(port=server.port)):
        with client, pytest.raises(ConfigError, match=r"^db: .*select\(\).*prefix"):
            Lock(client, "elsewhere", 60).acquire()
    wait_until("the lock key is gone", lambda: server.command("EXISTS", "elsewhere") == b":0")


def test_the_wrong_lock_class_is_named() -> None:
    with pytest.raises(ConfigError, match=r"^lock_class: .*redis\.AsyncLock"):
        Lock(redis.asyncio.Redis(), "a")
    with pytest.raises(ConfigError, match=r"^lock_class: .*valkey\.Lock"):
        type("Custom", (Lock,), {})(valkey.Valkey(), "a")


def test_one_url_can_be_a_string() -> None:
    async def is_free() -> bool:
        async with AsyncClient("memory://plain-string") as other:
            return await other.mutex("a").try_acquire() is not None

    with Client("memory://plain-string") as client, client.mutex("a"):
        assert not asyncio.run(is_free())


def test_from_redis_rejects_mocks() -> None:
    mocks = (mock.MagicMock(), mock.Mock(spec=redis.Redis), fakeredis.FakeRedis())
    for client in (*mocks, fakeredis.FakeAsyncRedis(), Sentinel([]), "memory://a", None):
        for kind in (Client, AsyncClient):
            with pytest.raises(ConfigError, match=r"^redis: .*mock.*memory://"):
                kind.from_redis(client)


def test_from_redis_needs_the_prefix_of_a_subclass(server: Server) -> None:
    with Prefixed(port=server.port) as prefixed:
        with pytest.raises(ConfigError, match=r"^redis: Prefixed .*key_prefix"):
            Client.from_redis(prefixed)
        with Client.from_redis(prefixed, key_prefix="app:") as client, client.mutex("copied"):
            assert server.command("EXISTS", "app:copied") == b":1"


@pytest.mark.parametrize("socket_timeout", [0.5, 4, 30])
def test_from_redis_accepts_a_socket_timeout_above_the_ttl(
    socket_timeout: float, server: Server
) -> None:
    with redis.Redis(port=server.port, socket_timeout=socket_timeout) as original:
        Client.from_redis(original).close()
        Client.from_redis(original, ttl=2).close()


def test_the_default_lock_class_accepts_every_client(
    server: Server, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(redis.client, "Lock", Lock)
    selected = redis.Redis(port=server.port, single_connection_client=True)
    selected.select(3)
    tunnelled = redis.Redis.from_pool(redis.ConnectionPool(Tunnel, port=server.port))
    for client in (selected, tunnelled):
        with client, client.lock("default", 60) as lock:
            assert isinstance(lock, Lock)
            assert lock.owned()
            assert not client.lock("default", 60).acquire(blocking=False)
    assert sum("connection_class" in message for message in caplog.messages) == 1
