"""A decorator above a route's decorator is rejected, because requests would bypass its lock."""

from __future__ import annotations

import functools
import pkgutil
import sys
import textwrap
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

import pytest
import schedule
from fastapi import APIRouter, FastAPI
from flask import Blueprint, Flask, session
from quorlock import AsyncClient, Client, InvalidArgumentError
from starlette.applications import Starlette

type Decorator = Callable[[Callable[[], None]], Callable[[], None]]


def logged(function: Any) -> Any:
    @functools.wraps(function)
    def wrapper() -> Any:
        return function()

    return wrapper


@pytest.fixture(
    params=[FastAPI, APIRouter, Flask, Blueprint, Starlette], ids=lambda kind: kind.__name__
)
def module(request: pytest.FixtureRequest) -> dict[str, Any]:
    """Returns the globals of a module with an application, whose decorator for routes is `route`."""
    arguments = {Flask: ["shop"], Blueprint: ["shop", "shop"]}.get(request.param, [])
    app: Any = request.param(*arguments)

    def add_route(function: Any) -> Any:
        app.add_route("/", function)
        return function

    route = add_route if request.param is Starlette else app.post("/")
    # `session` is a proxy that raises outside a request.
    return {"__name__": "shop", "session": session, "app": app, "route": route, "logged": logged}


@pytest.mark.parametrize("below", ["@route", "@logged\n@route", "@route\n@logged"])
def test_decorator_above_a_route_is_rejected(
    below: str, module: dict[str, Any], client: Client, async_client: AsyncClient
) -> None:
    for each in (client, async_client):
        locks = {"locked": each.locked("a"), "scheduled": each.scheduled("a")}
        for name, lock in {**locks, "using": each.mutex("a").using()}.items():
            # Flask rejects a second view with the same name.
            view = f"{name}_{id(each)}"
            with pytest.raises(InvalidArgumentError, match=f"is already a route.*`{name}` below"):
                exec(f"@lock\n{below}\ndef {view}(): ...", {**module, "lock": lock})


@pytest.mark.parametrize(
    "program",
    [
        """
        @route
        @lock
        def view(): ...
        """,
        """
        @route
        def view(): ...
        locked_view = lock(view)
        """,
        """
        @route
        @logged
        def view(): ...
        locked_view = lock(view)
        """,
        """
        @route
        def view(): ...
        @lock
        def view(): ...
        """,
        """
        class Views:
            @route
            def view(): ...
        locked_view = lock(Views.view)
        """,
        "locked_view = lock(route(lambda: None))",
        """
        @route
        def view(): ...
        @lock
        @wraps(view)
        def locked_view(): ...
        """,
        """
        @route
        def view(): ...
        views = [view]
        del view
        lock(views[0])
        """,
    ],
    ids=["below", "copy", "copy of a wrapper", "same name", "method", "lambda", "wraps", "unbound"],
)
@pytest.mark.parametrize("in_factory", [False, True])
def test_correct_program_is_accepted(
    program: str, in_factory: bool, module: dict[str, Any], client: Client
) -> None:
    program = textwrap.dedent(program)
    if in_factory:
        program = f"def create():\n{textwrap.indent(program, '    ')}\ncreate()"
    exec(program, {**module, "lock": client.locked("a"), "wraps": functools.wraps})


@pytest.mark.parametrize("owner", ["app", "site.app", "site.shop.app"])
@pytest.mark.parametrize("view", ["view", "view[T]", "create"])
def test_decorator_above_a_route_in_a_factory_is_rejected(
    owner: str, view: str, client: Client
) -> None:
    for app in (FastAPI(), APIRouter(), Flask("shop"), Blueprint("shop", "shop")):
        program = (
            f"def create({owner.partition('.')[0]}):\n @lock\n @{owner}.post('/')\n def {view}(): ..."
        )
        module: dict[str, Any] = {"__name__": "shop", "lock": client.locked("a")}
        exec(program, module)
        site = SimpleNamespace(app=app, shop=SimpleNamespace(app=app))
        with pytest.raises(InvalidArgumentError, match="is already a route"):
            module["create"](app if owner == "app" else site)


@pytest.mark.parametrize("is_default", [True, False])
def test_decorator_above_a_job_of_the_schedule_package_is_rejected(
    is_default: bool, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(schedule.default_scheduler, "jobs", [])
    timers: Any = schedule if is_default else schedule.Scheduler()
    repeat: Callable[[object], Decorator] = cast("Any", schedule).repeat
    locks: list[Decorator] = [client.locked("a"), client.scheduled("a"), client.mutex("a").using()]
    for lock in locks:
        with pytest.raises(InvalidArgumentError, match="is already a job of the `schedule` package"):

            @lock
            @repeat(timers.every().hour)
            def above() -> None: ...

        @repeat(timers.every().hour)
        @lock
        def below() -> None: ...

        @repeat(timers.every().hour)
        def unlocked() -> None: ...

        lock(unlocked)


@pytest.mark.parametrize("kind", [type("Scheduler", (), {}), print])
def test_check_evaluates_nothing_of_the_application(
    kind: Any, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Lazy:
        def __getattribute__(self, name: str) -> Any:
            pytest.fail(f"{name} was read")

    # The application has its own module with this name.
    own = SimpleNamespace(Scheduler=kind, default_scheduler=kind())
    monkeypatch.setitem(sys.modules, "schedule", own)
    module = {"lock": client.locked("a"), "lazy": Lazy(), "using": lambda _: logged}
    exec("@lock\n@using(lazy)\ndef job(): ...", module)


@pytest.mark.parametrize("base", ["fastapi.FastAPI", "flask.Flask", "flask.Blueprint"])
def test_application_can_lock_a_function_before_it_is_initialized(base: str, client: Client) -> None:
    class Application(pkgutil.resolve_name(base)):  # type: ignore[misc]
        def __init__(self) -> None:
            @client.locked("migrate")
            def migrate() -> bool:
                return self is not None and client.mutex("migrate").locked()

            assert migrate()

    Application()
