"""The command `python -m carillon worker module:app`."""

from __future__ import annotations

import argparse
import functools
import importlib

from ._command import UsageError, add_worker_flags, run_worker
from ._loading import import_app
from ._reload import supervise
from .app import App


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m carillon")
    worker = parser.add_subparsers(dest="command", required=True).add_parser(
        "worker",
        help="run an app's tasks",
        description="Runs an app's tasks until SIGTERM, SIGINT or SIGHUP. A second signal ends the grace period.",
    )
    worker.add_argument("app", metavar="MODULE[:NAME]", help="the module and name of the carillon.App (default name: app)")
    add_worker_flags(worker)
    return parser


def _load(parser: argparse.ArgumentParser, module_name: str, name: str) -> App:
    if not all(part.isidentifier() for part in module_name.split(".")) or module_name.endswith(".py"):
        parser.error(f"{module_name!r} is not the name of a module; write package/tasks.py as package.tasks")
    try:
        module = importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        if not f"{module_name}.".startswith(f"{error.name}."):
            raise  # One of the module's own imports has failed, so its traceback is needed.
        parser.error(f"cannot find the module {module_name}; run the command in its directory, or set PYTHONPATH")
    app = getattr(module, name, None)
    if not isinstance(app, App):
        parser.error(f"the module {module_name} has no carillon.App named {name}")
    return app


def main() -> None:
    parser = _parser()
    args = parser.parse_args()
    if args.reload:
        supervise()
    module, _, name = args.app.partition(":")
    name = name or "app"
    try:
        run_worker(_load(parser, module, name), vars(args), functools.partial(import_app, module, name))
    except UsageError as error:
        parser.error(str(error))


if __name__ == "__main__":
    main()
