"""Starts database servers from the programs on PATH, on loopback and in a temporary directory."""

from __future__ import annotations

import functools
import os
import shutil
import signal
import sqlite3
import subprocess
import tempfile
import uuid
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psycopg
import pymysql
import pytest
from support import binary, eventually, free_port, run

KINDS = ("sqlite", "postgresql", "mysql")
NOBODY = 65534


@dataclass
class Database:
    url: str
    connect: Callable[..., Any]

    def query(self, sql: str) -> list[tuple[Any, ...]]:
        with closing(self.connect()) as connection:
            cursor = connection.cursor()
            cursor.execute(sql)
            rows = list(cursor.fetchall()) if cursor.description else []
            connection.commit()
            return rows

    def django_settings(self) -> dict[str, Any]:
        url = urlsplit(self.url)
        if url.scheme == "sqlite":
            return {"ENGINE": "django.db.backends.sqlite3", "NAME": url.path, "OPTIONS": {"timeout": 60, "transaction_mode": "IMMEDIATE"}}
        engine = "django.db.backends." + url.scheme.replace("postgres", "postgresql")
        return {"ENGINE": engine, "NAME": url.path[1:], "USER": url.username, "HOST": url.hostname, "PORT": url.port}


def create(kind: str, config: pytest.Config, *, tables: bool = True) -> Database:
    """Returns a new database, by default with Carillon's tables. The tests of one run share its server."""
    directory, port = _server(kind, config)
    name = f"test_{uuid.uuid4().hex}"
    if kind == "sqlite":
        database = Database(f"sqlite:{directory / name}", functools.partial(sqlite3.connect, directory / name, timeout=60))
    else:
        with _connect(kind, port, None, autocommit=True) as connection:
            connection.cursor().execute(f"CREATE DATABASE {name}")
        prefix = "postgres://postgres" if kind == "postgresql" else "mysql://root"
        database = Database(f"{prefix}@127.0.0.1:{port}/{name}", functools.partial(_connect, kind, port, name))
    for statement in schema(kind) if tables else ():
        database.query(statement)
    return database


@functools.cache
def schema(kind: str) -> list[str]:
    return [statement.strip() for statement in run(binary(), "outbox", "schema", "--database", kind).split(";")[:-1]]


def _connect(kind: str, port: int, name: str | None, **options: Any) -> Any:
    if kind == "postgresql":
        return psycopg.connect(host="127.0.0.1", port=port, user="postgres", dbname=name, **options)
    return pymysql.connect(host="127.0.0.1", port=port, user="root", database=name, ssl_disabled=True, **options)


@functools.cache
def _server(kind: str, config: pytest.Config) -> tuple[Path, int]:
    cleanup = ExitStack()
    config.add_cleanup(cleanup.close)
    directory, port = Path(cleanup.enter_context(tempfile.TemporaryDirectory())), free_port()
    connect = functools.partial(_connect, kind, port, None)
    if kind == "postgresql":
        initialize = ["initdb", "--pgdata=data", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync"]
        serve = ["postgres", "-D", "data", "-h", "127.0.0.1", "-p", str(port), "-k", ""]
        _serve(directory, initialize, serve, signal.SIGQUIT, connect, cleanup)
    elif kind == "mysql":
        mysqld = ["mysqld", "--no-defaults", f"--datadir={directory}/data", "--skip-log-bin", "--performance-schema=OFF"]
        serve = [*mysqld, "--bind-address=127.0.0.1", f"--port={port}", "--socket=mysql.sock", "--mysqlx=OFF"]
        _serve(directory, [*mysqld, "--initialize-insecure"], serve, signal.SIGKILL, connect, cleanup)
    return directory, port


def _serve(directory: Path, initialize: list[str], serve: list[str], stop: int, connect: Callable[[], Any], cleanup: ExitStack) -> None:
    assert shutil.which(serve[0]), f"these tests need {serve[0]} on PATH"
    options: dict[str, Any] = {"cwd": directory}
    if os.geteuid() == 0:  # The servers refuse to run as root.
        os.chown(directory, NOBODY, NOBODY)
        options |= {"user": NOBODY, "group": NOBODY}
    run(*initialize, **options)
    process = cleanup.enter_context(subprocess.Popen(serve, **options))
    cleanup.callback(process.send_signal, stop)

    def accepts_connections() -> bool:
        assert process.poll() is None, f"{serve[0]} has exited"
        try:
            connect().close()
        except (psycopg.OperationalError, pymysql.OperationalError):
            return False
        return True

    eventually(accepts_connections)
