"""Loads the request handlers of the guides, and reports each step of their transactions."""

from __future__ import annotations

import asyncio
import os
import re
import sys
import types
from typing import TYPE_CHECKING, Any

from pages import ROOT, blocks

if TYPE_CHECKING:
    from collections.abc import Callable

    from databases import Database

    #: Is called before each statement, before the commit and after the commit, with the step's name.
    OnStep = Callable[[str], None]
    #: Sends a request for an account, an amount and an idempotency key. Returns the HTTP status.
    Send = Callable[[int, int, str], int]

GUIDE, WEBHOOKS = "docs/guides/web-frameworks.md", "docs/guides/webhooks.md"

DJANGO_MODELS = """
from django.db import models

class Account(models.Model):
    balance = models.IntegerField()

    class Meta:
        app_label, db_table = "shop", "accounts"

class Payment(models.Model):
    account_id = models.IntegerField()
    amount = models.IntegerField()

    class Meta:
        app_label, db_table = "shop", "payments"
"""

SQLALCHEMY_MODELS = """
from sqlalchemy import Column, Integer
from sqlalchemy.orm import declarative_base

class Account(declarative_base()):
    __tablename__ = "accounts"
    id = Column(Integer, primary_key=True)
    balance = Column(Integer)
"""


def load(name: str, code: str) -> Any:
    """Runs `code` as the module `name`, with the test's lock server."""
    module = sys.modules[name] = types.ModuleType(name)
    nodes = r'\["redis://.*?\]|"redis://[^"]*"'
    exec(re.sub(nodes, repr([os.environ["NODE"]]), code), vars(module))
    return module


def example(page: str, containing: str = "") -> str:
    """Returns the only Python block of a page that contains a string, or a whole Python file."""
    if page.endswith(".py"):
        return (ROOT / page).read_text().replace("from main import app, client\n", "")
    (code,) = [block.code for block in blocks(page) if containing in block.code]
    return code


def _before(sql: str, on_step: OnStep) -> str:
    """Reports the step of a statement. Returns the statement with a comment that names the process."""
    on_step("fence")
    if re.search("accounts|payments", sql):
        on_step("read" if sql.startswith("SELECT") else "write")
    return f"/* process {os.getpid()} */ {sql}"


def _around(commit: Callable[..., None], on_step: OnStep) -> Callable[..., None]:
    def reporting_commit(*arguments: object) -> None:
        on_step("commit")
        commit(*arguments)
        on_step("release")

    return reporting_commit


def django_app(recipe: str, database: Database, on_step: OnStep) -> Send:
    """Serves a Django view with `ATOMIC_REQUESTS` on. A `nested` recipe runs in that transaction."""
    import django
    import pymysql
    from django import test
    from django.conf import settings
    from django.db import connection
    from django.urls import path

    pymysql.install_as_MySQLdb()
    default = {
        "ENGINE": f"django.db.backends.{database.dialect}",
        "HOST": database.host,
        "PORT": database.port,
        "USER": database.user,
        "NAME": database.name,
        "ATOMIC_REQUESTS": True,
        "OPTIONS": {"ssl_disabled": True} if database.dialect == "mysql" else {},
    }
    settings.configure(DATABASES={"default": default}, ROOT_URLCONF="urls", ALLOWED_HOSTS=["*"])
    django.setup()
    load("shop", "")
    load("shop.models", DJANGO_MODELS)
    load("shop.locks", example(GUIDE, "# shop/locks.py"))
    code = example(GUIDE, "# shop/views.py") + example(WEBHOOKS, "# shop/webhooks.py")
    if recipe.endswith("nested"):
        code = code.replace("@transaction.non_atomic_requests", "").replace("durable=True", "")
    views = load("shop.views", code)
    load("urls", "").urlpatterns = [path("<int:account_id>", views.debit), path("hook", views.webhook)]
    connection.commit = _around(connection.commit, on_step)
    connection.execute_wrappers.append(lambda run, sql, *rest: run(_before(sql, on_step), *rest))

    def send(account: int, amount: int, key: str) -> int:
        try:
            if "webhook" in recipe:
                event = {"id": key, "account": account, "amount": amount}
                response = test.Client().post("/hook", event, content_type="application/json")
            else:
                headers = {"Idempotency-Key": key}
                response = test.Client().post(f"/{account}", {"amount": amount}, headers=headers)
            return int(response.status_code)
        finally:
            connection.close()

    return send


def _load_with_sqlalchemy(code: str, database: Database, mysql_driver: str, on_step: OnStep) -> Any:
    from sqlalchemy import event

    driver = "psycopg" if database.dialect == "postgresql" else mysql_driver
    os.environ["DATABASE_URL"] = database.url.replace("://", f"+{driver}://")
    load("models", SQLALCHEMY_MODELS)
    main = load("main", code)
    engine = getattr(main.engine, "sync_engine", main.engine)
    engine.dialect.do_commit = _around(engine.dialect.do_commit, on_step)

    def before(_connection: object, _cursor: object, sql: str, values: object, *_: object) -> object:
        return _before(sql, on_step), values

    event.listen(engine, "before_cursor_execute", before, retval=True)
    return main


def sqlalchemy_app(_recipe: str, database: Database, on_step: OnStep) -> Send:
    """Calls the blocking handler of web-frameworks.md."""
    code = example("examples/web/sqlalchemy_handler.py")
    main = _load_with_sqlalchemy(code, database, "pymysql", on_step)

    def send(account: int, amount: int, key: str) -> int:
        try:
            return int(main.debit(account, amount, key))
        finally:
            main.engine.dispose()

    return send


def fastapi_app(_recipe: str, database: Database, on_step: OnStep) -> Send:
    """Serves the asyncio route of web-frameworks.md."""
    import httpx

    code = example(GUIDE, "# main.py") + example("examples/web/fastapi_debit.py")
    main = _load_with_sqlalchemy(code, database, "aiomysql", on_step)

    async def send(account: int, amount: int, key: str) -> int:
        url, headers = f"http://app/accounts/{account}/debit?amount={amount}", {"Idempotency-Key": key}
        try:
            async with httpx.AsyncClient(transport=httpx.ASGITransport(main.app)) as http:
                return (await http.post(url, headers=headers)).status_code
        finally:
            await main.engine.dispose()

    return lambda *request: asyncio.run(send(*request))


APPS = {"django": django_app, "sqlalchemy": sqlalchemy_app, "fastapi": fastapi_app}
