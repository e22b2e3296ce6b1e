from __future__ import annotations

import os
import shutil
from argparse import ArgumentParser
from contextlib import suppress
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError
from django.db import Error, connections

from ..._backend import backend_named
from ..._config import config_of
from ..._relay import client_environment, database_url


class Command(BaseCommand):
    help = "Sends the tasks that were enqueued in transactions, by running `carillon outbox run` with this project's settings."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--backend", default="default", help="the alias in TASKS (default: default)")
        parser.add_argument("--database", choices=tuple(connections), help="the alias in DATABASES (default: the backend's first)")
        parser.add_argument("flags", nargs="*", metavar="ARG", help="run (default), list, retry or discard, and its flags after --")

    def handle(self, *args: str, **options: Any) -> None:
        name = os.environ.get("CARILLON_BINARY") or "carillon"
        if not (binary := shutil.which(name)):
            raise CommandError(f"cannot find the program {name}; put carillon on PATH, or set CARILLON_BINARY to its path")
        try:
            backend = backend_named(options["backend"])
            connection = connections[options["database"] or next(iter(config_of(backend.alias).databases), "default")]
            environment = client_environment(backend.app.client.aio._carillon_settings)
            environment["CARILLON_DATABASE_URL"] = database_url(connection.vendor, connection.settings_dict)
        except ImproperlyConfigured as error:
            raise CommandError(str(error)) from None
        with suppress(Error):  # The relay reports an unreachable database.
            if "carillon_outbox" not in connection.introspection.table_names():
                self.stderr.write(f"the database {connection.alias!r} has no outbox; create it with manage.py migrate")
        connections.close_all()
        flags = options["flags"]
        command = flags if flags and not flags[0].startswith("-") else ["run", *flags]
        os.execve(binary, [binary, "outbox", *command], environment)
