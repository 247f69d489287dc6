"""The driver over the client of event loops: each request has a task of its own."""

from __future__ import annotations

import asyncio
import gc
import json
import sys
import threading
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import wire
from quorlock import AsyncClient, AsyncElection, AsyncGuard, AsyncOnce, Ticket

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    Work = Callable[[Any], Coroutine[Any, Any, None]]


async def _wait_despite_loss(may_end: asyncio.Event) -> None:
    """Waits like work that cannot stop immediately when the loss of its lock cancels it."""
    while not may_end.is_set():
        with suppress(asyncio.CancelledError):
            await may_end.wait()


class AsyncActor:
    """Clients and guards by the names the supervisor gave them."""

    def __init__(self) -> None:
        self._clients: dict[str, AsyncClient] = {}
        self._guards: dict[str, AsyncGuard] = {}
        self._elections: dict[str, AsyncElection] = {}
        self._work: dict[str, tuple[asyncio.Event, asyncio.Task[None] | None]] = {}
        self._under_way: dict[Any, asyncio.Task[None]] = {}

    def serve(self) -> None:
        """Answers until the end of stdin."""
        asyncio.run(self._serve())

    async def _serve(self) -> None:
        lines: asyncio.Queue[str] = asyncio.Queue()
        loop = asyncio.get_running_loop()

        def read() -> None:
            # A closed loop takes no more lines; nobody waits for them either.
            for line in iter(sys.stdin.readline, ""):
                loop.call_soon_threadsafe(lines.put_nowait, line)
            loop.call_soon_threadsafe(lines.put_nowait, "")

        threading.Thread(target=read, daemon=True).start()
        while line := await lines.get():
            request = json.loads(line)
            if request["do"] == "exit":
                sys.exit(request["code"])
            task = loop.create_task(self._answer(request))
            self._under_way[request["id"]] = task
        for may_end, _ in self._work.values():
            may_end.set()
        for client in self._clients.values():
            await client.close()

    async def _answer(self, request: dict[str, Any]) -> None:
        try:
            action = getattr(self, f"_do_{request['do']}", None)
            if action is None:
                raise LookupError(f"there is no {request['do']!r}")
            answer = {"ok": await action(request)}
        except asyncio.CancelledError:
            answer = {"error": wire.cancelled()}
        except Exception as raised:
            answer = {"error": wire.error(raised)}
        del self._under_way[request["id"]]
        wire.reply(request["id"], **answer)

    async def _do_hello(self, request: dict[str, Any]) -> Any:
        import quorlock

        return {"language": "python", "variant": "async", "version": quorlock.__version__}

    async def _do_connect(self, request: dict[str, Any]) -> None:
        client = AsyncClient(request["nodes"], **wire.options(request.get("options")))
        self._clients[request["client"]] = client

    async def _do_acquire(self, request: dict[str, Any]) -> Any:
        lock = wire.lock(self._clients[request["client"]], request)
        return self._keep(request, await lock.acquire(**wire.options(request.get("options"))))

    async def _do_try_acquire(self, request: dict[str, Any]) -> Any:
        lock = wire.lock(self._clients[request["client"]], request)
        guard = await lock.try_acquire(**wire.options_of_try(request.get("options")))
        return None if guard is None else self._keep(request, guard)

    async def _do_acquire_rate(self, request: dict[str, Any]) -> None:
        rate = wire.rate(self._clients[request["client"]], request)
        await rate.acquire(wait=wire.seconds(request.get("wait_ms")))

    async def _do_pause_rate(self, request: dict[str, Any]) -> Any:
        rate = wire.rate(self._clients[request["client"]], request)
        return await rate.pause(wire.seconds(request["duration_ms"]))

    async def _do_adopt(self, request: dict[str, Any]) -> Any:
        client = self._clients[request["client"]]
        adopting = client.adopt(
            Ticket.decode(request["ticket"]), **wire.options(request.get("options"))
        )
        return self._keep(request, await adopting)

    def _keep(self, request: dict[str, Any], guard: AsyncGuard) -> Any:
        self._guards[request["guard"]] = guard
        return wire.guard(guard)

    async def _do_reenter(self, request: dict[str, Any]) -> Any:
        guard = self._guards[request["as"]] = self._guards[request["guard"]].reenter()
        return wire.guard(guard)

    async def _do_upgrade(self, request: dict[str, Any]) -> Any:
        guard = self._guards[request["guard"]]
        await guard.upgrade(**wire.options(request.get("options")))
        return wire.guard(guard)

    async def _do_downgrade(self, request: dict[str, Any]) -> Any:
        guard = self._guards[request["guard"]]
        await guard.downgrade()
        return wire.guard(guard)

    async def _do_begin_once(self, request: dict[str, Any]) -> Any:
        guard = await self._once(request).begin(**wire.options(request.get("options")))
        return None if guard is None else self._keep(request, guard)

    async def _do_is_done(self, request: dict[str, Any]) -> bool:
        return await self._once(request).is_done()

    async def _do_forget(self, request: dict[str, Any]) -> bool:
        return await self._once(request).forget()

    def _once(self, request: dict[str, Any]) -> AsyncOnce:
        client = self._clients[request["client"]]
        return client.once(request["resource"], wire.seconds(request["retention_ms"]))

    async def _do_begin_firing(self, request: dict[str, Any]) -> Any:
        schedule = wire.schedule(self._clients[request["client"]], request)

        async def call(work: Work) -> None:
            await schedule.run(lambda *given: work(wire.firing(*given)), **wire.options_of_run(request))

        return await self._begin_work(request, call)

    async def _do_begin_limited(self, request: dict[str, Any]) -> Any:
        client, chosen = self._clients[request["client"]], wire.options(request.get("options"))

        @client.locked(request["resource"], limit=request["permits"], **chosen)
        async def call(work: Work) -> None:
            await work(wire.guard(AsyncGuard.current()))

        return await self._begin_work(request, call)

    async def _begin_work(self, request: dict[str, Any], call: Work) -> Any:
        """Runs `call(work)` in a task. Returns the argument of `work`, which waits for `end_work`."""
        started: asyncio.Future[Any] = asyncio.Future()
        may_end = asyncio.Event()

        async def work(reply: Any) -> None:
            self._work[request["guard"]] = may_end, returned
            started.set_result(reply)
            await _wait_despite_loss(may_end)

        returned = asyncio.create_task(call(work))
        await asyncio.wait([started, returned], return_when=asyncio.FIRST_COMPLETED)
        return (started if started.done() else returned).result()

    async def _do_end_work(self, request: dict[str, Any]) -> None:
        may_end, returned = self._work.pop(request["guard"])
        may_end.set()
        if returned is not None:
            await returned

    async def _do_complete(self, request: dict[str, Any]) -> None:
        await self._guards[request["guard"]].complete()

    async def _do_abandon(self, request: dict[str, Any]) -> None:
        if request["guard"] in self._guards:
            self._guards[request["guard"]].abandon()

    async def _do_elect(self, request: dict[str, Any]) -> None:
        client, chosen = self._clients[request["client"]], wire.options(request.get("options"))
        self._elections[request["election"]] = client.elect(request["resource"], **chosen)

    async def _do_won(self, request: dict[str, Any]) -> Any:
        election = self._elections[request["election"]]
        return self._keep(request, await election.wait_until_leader(wire.seconds(request["within_ms"])))

    async def _do_is_leader(self, request: dict[str, Any]) -> bool:
        return self._elections[request["election"]].is_leader

    async def _do_leader(self, request: dict[str, Any]) -> Any:
        return await self._elections[request["election"]].leader()

    async def _do_resign(self, request: dict[str, Any]) -> Any:
        return wire.released(await self._elections[request["election"]].resign())

    async def _do_cancel(self, request: dict[str, Any]) -> None:
        task = self._under_way.get(request["call"])
        if task is not None:
            task.cancel()

    async def _do_is_held(self, request: dict[str, Any]) -> bool:
        return self._guards[request["guard"]].is_held

    async def _do_remaining(self, request: dict[str, Any]) -> Any:
        return wire.whole_ms(self._guards[request["guard"]].remaining)

    async def _do_check(self, request: dict[str, Any]) -> None:
        self._guards[request["guard"]].check()

    async def _do_loss(self, request: dict[str, Any]) -> Any:
        return self._guards[request["guard"]].loss

    async def _do_wait_lost(self, request: dict[str, Any]) -> Any:
        lost = self._guards[request["guard"]].lost
        await lost.wait(wire.seconds(request["within_ms"]))
        return lost.reason

    async def _do_extend(self, request: dict[str, Any]) -> None:
        await self._guards[request["guard"]].extend()

    async def _do_release(self, request: dict[str, Any]) -> Any:
        return wire.released(await self._guards[request["guard"]].release())

    async def _do_drop(self, request: dict[str, Any]) -> None:
        self._guards.pop(request["guard"], None)
        gc.collect()

    async def _do_drop_election(self, request: dict[str, Any]) -> None:
        del self._elections[request["election"]]
        gc.collect()

    async def _do_detach(self, request: dict[str, Any]) -> Any:
        guard = self._guards[request["guard"]]
        ticket = await guard.detach(wire.seconds(request.get("ttl_ms")))
        return {"ticket": ticket.encode()}

    async def _do_publish(self, request: dict[str, Any]) -> Any:
        client = self._clients[request["client"]]

        async def send(ticket: Ticket) -> Any:
            if request.get("send") == "adopts":
                self._keep(request, await client.adopt(ticket))
            return wire.send(request, ticket)

        lock = wire.lock_to_publish(client, request)
        return await lock.publish(send, **wire.options_of_publish(request))

    async def _do_publish_many(self, request: dict[str, Any]) -> Any:
        async def send(ticket: Ticket, _data: None) -> Any:
            return wire.send(request, ticket)

        client, chosen = self._clients[request["client"]], wire.options_of_publish(request)
        return wire.bulk(await client.publish_many(wire.jobs(client, request), send, **chosen))

    async def _do_handle(self, request: dict[str, Any]) -> Any:
        async def work(guard: AsyncGuard) -> Any:
            if request.get("work") == "waits":
                may_end = asyncio.Event()
                self._work[request["guard"]] = may_end, None
                self._keep(request, guard)
                await _wait_despite_loss(may_end)
            if "done" in request:
                await guard.fence(wire.execute_repeated_job, dialect="sqlite", done=request["done"])
            return wire.work(request, guard)

        client = self._clients[request["client"]]
        return await client.handle(request["ticket"], work, **wire.options_of_run(request))

    async def _do_publish_guard(self, request: dict[str, Any]) -> Any:
        async def send(ticket: Ticket) -> Any:
            return wire.send(request, ticket)

        guard = self._guards[request["guard"]]
        return await guard.publish(send, ticket_ttl=wire.seconds(request.get("ticket_ttl_ms")))

    async def _do_ticket(self, request: dict[str, Any]) -> Any:
        return wire.ticket(Ticket.decode(request["ticket"]))

    async def _do_inspect(self, request: dict[str, Any]) -> Any:
        client = self._clients[request["client"]]
        if "permits" in request:
            semaphore = client.semaphore(request["resource"], request["permits"])
            return wire.inspection(await semaphore.inspect())
        return wire.inspection(await client.inspect(request["resource"]))

    async def _do_locks(self, request: dict[str, Any]) -> Any:
        client, held_over = self._clients[request["client"]], wire.seconds(request.get("held_over_ms"))
        return wire.listing(await client.locks(request["prefix"], held_over=held_over))

    async def _do_break_lock(self, request: dict[str, Any]) -> Any:
        client, limit = self._clients[request["client"]], wire.seconds(request.get("wait_ms"))
        report = await client.break_lock(request["resource"], reason=request["reason"], wait=limit)
        return wire.break_report(report)

    async def _do_health(self, request: dict[str, Any]) -> Any:
        return wire.health(await self._clients[request["client"]].health())

    async def _do_stats(self, request: dict[str, Any]) -> Any:
        return wire.stats(self._clients[request["client"]].stats())

    async def _do_close(self, request: dict[str, Any]) -> Any:
        return await self._clients[request["client"]].close(wire.seconds(request["limit_ms"]))

    async def _do_block(self, request: dict[str, Any]) -> None:
        time.sleep(request["ms"] / 1000)  # noqa: ASYNC251 - the loop shall be blocked
