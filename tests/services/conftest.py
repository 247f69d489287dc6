"""Fixtures for all service tests."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from celery import Celery
from databases import Database, running_mariadb, running_mysql, running_postgresql
from servers import Server, Servers

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture
def server() -> Iterator[Server]:
    """Starts an empty server, which stores the locks and the test's records."""
    with Servers(1) as servers:
        yield servers.servers[0]


@pytest.fixture
def empty_rabbitmq(rabbitmq: str) -> str:
    """Deletes the payment jobs of earlier tests, including Celery's delayed jobs. Returns the URL."""
    with Celery(broker=rabbitmq, set_as_current=False).connection_for_write() as connection:
        channel = connection.channel()
        for queue in (*(f"celery_delayed_{level}" for level in range(28)), "payments"):
            channel.queue_delete(queue)
    return rabbitmq


@pytest.fixture(scope="session")
def postgresql(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Database]:
    """Starts PostgreSQL. All tests share the database."""
    with running_postgresql(tmp_path_factory.mktemp("postgresql")) as database:
        yield database


@pytest.fixture(scope="session")
def mariadb(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Database]:
    """Starts MariaDB. All tests share the database."""
    with running_mariadb(tmp_path_factory.mktemp("mariadb")) as database:
        yield database


@pytest.fixture(scope="session")
def mysql(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Database]:
    """Starts MySQL. All tests share the database."""
    with running_mysql(tmp_path_factory.mktemp("mysql")) as database:
        yield database


@pytest.fixture(scope="session", params=["mysql", "mariadb"])
def innodb(request: pytest.FixtureRequest) -> Database:
    """Runs a test once with MySQL and once with MariaDB."""
    selected: Database = request.getfixturevalue(request.param)
    return selected


@pytest.fixture(scope="session", params=["postgresql", "mysql", "mariadb"])
def any_database(request: pytest.FixtureRequest) -> Database:
    """Runs a test once with each database."""
    selected: Database = request.getfixturevalue(request.param)
    return selected


@pytest.fixture(scope="session", params=["postgresql", "mariadb"])
def database(request: pytest.FixtureRequest) -> Database:
    """Runs a slow test once with each dialect."""
    selected: Database = request.getfixturevalue(request.param)
    return selected
