"""Starts database servers from the programs on PATH, on loopback and in a temporary directory."""

from __future__ import annotations

import os
import shutil
import signal
import sqlite3
import subprocess
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pymysql
from support import binary, eventually, free_port, run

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


def start(kind: str, cleanup: ExitStack) -> Database:
    """Returns a database with Carillon's tables."""
    directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
    schema = run(binary(), "outbox", "schema", "--database", kind)
    if kind == "sqlite":
        database = Database(f"sqlite:{directory}/db", lambda **options: sqlite3.connect(directory / "db", timeout=60, **options))
        with closing(database.connect()) as connection:
            connection.executescript(schema)
        return database
    port = free_port()
    if kind == "postgresql":
        url = f"postgres://postgres@127.0.0.1:{port}/postgres"
        initialize = ["initdb", "--pgdata=data", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync"]
        serve = ["postgres", "-D", "data", "-h", "127.0.0.1", "-p", str(port), "-k", ""]
        _serve(directory, initialize, serve, signal.SIGQUIT, lambda: psycopg.connect(url), cleanup)
        database = Database(url, lambda **options: psycopg.connect(url, **options))
        database.query(schema)
        return database
    mysqld = ["mysqld", "--no-defaults", f"--datadir={directory}/data", "--skip-log-bin", "--performance-schema=OFF"]
    serve = [*mysqld, "--bind-address=127.0.0.1", f"--port={port}", "--socket=mysql.sock", "--mysqlx=OFF"]
    root = {"host": "127.0.0.1", "port": port, "user": "root", "ssl_disabled": True}
    _serve(directory, [*mysqld, "--initialize-insecure"], serve, signal.SIGKILL, lambda: pymysql.connect(**root), cleanup)
    with pymysql.connect(**root, client_flag=pymysql.constants.CLIENT.MULTI_STATEMENTS) as connection, connection.cursor() as cursor:
        cursor.execute(f"CREATE DATABASE app; USE app; {schema}")
    return Database(f"mysql://root@127.0.0.1:{port}/app", lambda **options: pymysql.connect(**root, database="app", **options))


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
