"""The command `python -m carillon worker module:app`."""

from __future__ import annotations

import argparse
import importlib
import logging
import sys

from . import App, CarillonError, Worker


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m carillon")
    worker = parser.add_subparsers(dest="command", required=True).add_parser(
        "worker",
        help="run an app's tasks",
        description="Runs an app's tasks until SIGTERM or SIGINT. A second signal ends the grace period.",
    )
    worker.add_argument("app", metavar="MODULE[:NAME]", help="the module and name of the carillon.App (default name: app)")
    worker.add_argument("-q", "--queue", action="append", help="a queue to serve; repeatable (default: the queues of all tasks)")
    worker.add_argument("-c", "--concurrency", type=int, default=10, metavar="N", help="how many tasks run at once (default: 10)")
    worker.add_argument("--lease", type=float, metavar="SECONDS", help="the lease duration (default: each job's own)")
    worker.add_argument("--grace", type=float, default=20, metavar="SECONDS", help="how long tasks may run after a signal (default: 20)")
    worker.add_argument("--name", help="the worker's name in histories (default: the host name and process id)")
    worker.add_argument("--capture-logs", action="store_true", help="store what tasks log on the server")
    worker.add_argument("--log-level", type=str.lower, choices=["debug", "info", "warning", "error"], default="info", help="default: info")
    return parser


def _load(parser: argparse.ArgumentParser, target: str) -> App:
    module_name, _, name = target.partition(":")
    if not all(part.isidentifier() for part in module_name.split(".")) or module_name.endswith(".py"):
        parser.error(f"{module_name!r} is not the name of a module; write package/tasks.py as package.tasks")
    try:
        module = importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        if not f"{module_name}.".startswith(f"{error.name}."):
            raise  # One of the module's own imports has failed, so its traceback is needed.
        parser.error(f"cannot find the module {module_name}; run the command in its directory, or set PYTHONPATH")
    app = getattr(module, name or "app", None)
    if not isinstance(app, App):
        parser.error(f"the module {module_name} has no carillon.App named {name or 'app'}")
    return app


def main() -> None:
    parser = _parser()
    args = parser.parse_args()
    app = _load(parser, args.app)
    # This has no effect if the app has configured logging itself.
    logging.basicConfig(level=args.log_level.upper(), format="%(asctime)s %(levelname)s %(name)s: %(message)s")
    try:
        worker = Worker(
            app,
            args.queue,
            concurrency=args.concurrency,
            lease=args.lease,
            grace=args.grace,
            name=args.name,
            capture_logs=args.capture_logs,
        )
    except ValueError as error:
        parser.error(str(error))
    try:
        worker.run()
    except CarillonError as error:
        sys.exit(f"the worker cannot claim jobs: {error}")


if __name__ == "__main__":
    main()
