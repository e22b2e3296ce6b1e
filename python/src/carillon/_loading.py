"""How a task process, which is a new interpreter, obtains the worker's app."""

from __future__ import annotations

import functools
import importlib
import importlib.machinery
import os
import pickle
import sys
import types
from collections.abc import Callable

from ._leases.channel import StartFailed
from .app import App

_ADVICE = 'declare the app, its tasks and its middleware when a module is imported, outside `if __name__ == "__main__":`'

_is_loading = False


class Loader:
    """Is created in the worker, pickled, and used in each task process. Without load, it looks for the modules that declare the app."""

    def __init__(self, app: App, load: Callable[[], App] | None) -> None:
        self._load = pickle.dumps(load or _locate(app))  # Unpickling it may import the application.
        self._parts = _parts(app)
        self._settings = app.client.aio._carillon_settings
        self._argv = sys.argv

    def load(self) -> App:
        global _is_loading
        sys.argv, _is_loading = self._argv, True
        app: App = pickle.loads(self._load)()
        _is_loading = False
        if missing := self._parts - _parts(app):
            raise StartFailed(f"the imported app lacks {', '.join(sorted(missing))}; {_ADVICE}")
        if vars(app.client.aio._carillon_settings) != vars(self._settings):  # The program has replaced the client, as tests do.
            app.client.close()
            app.client.aio._carillon_settings = self._settings
        return app


def refuse_nested_worker() -> None:
    """Keeps each task process from starting a worker with further processes."""
    if _is_loading:
        raise StartFailed('importing the app starts a worker; start it under `if __name__ == "__main__":`')


def import_app(module: str, name: str) -> App:
    app = getattr(importlib.import_module(module), name, None)
    if not isinstance(app, App):
        raise StartFailed(f"the module {module} has no carillon.App named {name}; {_ADVICE}")
    return app


def _parts(app: App) -> set[str]:
    return {f"task {name}" for name in app.tasks} | {f"middleware {getattr(m, '__name__', type(m).__name__)}" for m in app.middleware}


def _locate(app: App) -> Callable[[], App]:
    main = sys.modules["__main__"]
    script = os.path.abspath(path) if os.path.isfile(path := getattr(main, "__file__", None) or "") else None
    # A module is listed after those that it imports. The reverse order therefore enters circular imports where the program did.
    modules = {name: module for name, module in reversed(sys.modules.copy().items()) if type(module) is types.ModuleType}
    modules = {name: module for name, module in modules.items() if module is not main} | ({"__main__": main} if script else {})
    holders = {name: key for name, module in modules.items() for key, value in vars(module).copy().items() if value is app}
    if not holders:
        raise StartFailed(f"task processes cannot import the app, because it is not a global variable of a Python file; {_ADVICE}")
    declaring = {getattr(task.function, "__module__", None) for task in app.tasks.values()}
    needed = [name for name in modules if name in declaring or name in holders]
    holder = min(reversed(holders), key=lambda name: name == "__main__")
    import_main = functools.partial(_import_main, script, main.__package__) if script else None
    return functools.partial(_import_all, needed, holder, holders[holder], import_main, _parts(app))


def _import_all(modules: list[str], holder: str, name: str, import_main: Callable[[], None] | None, parts: set[str]) -> App:
    """Imports the main script only if the app is incomplete without it, because scripts often have side effects."""
    if import_main and holder == "__main__":
        import_main()
    for module in modules:
        importlib.import_module(module)
    if import_main and holder != "__main__" and parts - _parts(import_app(holder, name)):
        import_main()
    return import_app(holder, name)


def _import_main(path: str, package: str | None) -> None:
    """Uses the same module name as multiprocessing, so that tasks can pass the script's functions to that."""
    module = sys.modules["__main__"] = sys.modules["__mp_main__"] = types.ModuleType("__mp_main__")
    module.__file__, module.__package__ = path, package
    importlib.machinery.SourceFileLoader(module.__name__, path).exec_module(module)
