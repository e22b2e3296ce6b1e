//go:build compat

package main

import "testing"

var releasedPython = files{
	"python/src/carillon/__init__.py": "from .app import App\n\n__all__ = ['App']\n",
	"python/src/carillon/testing.py":  "",
	"python/src/carillon/__main__.py": `import argparse
parser = argparse.ArgumentParser()
worker = parser.add_subparsers().add_parser("worker")
worker.add_argument("app")
worker.add_argument("-c", "--concurrency")
worker.add_argument("--queue", action="append")
worker.add_argument("--capture", action="store_true")
worker.add_argument("--level", choices=["debug", "info"])
parser.parse_args()
`,
	"python/src/carillon/_settings.py": "from typing import TypedDict\nclass Settings(TypedDict, total=False):\n    token: str\n",
	"python/src/carillon/app.py": `from __future__ import annotations
import json
from dataclasses import dataclass
from typing import Literal, Protocol, TypedDict
from ._settings import Settings

Reason = Literal["timeout", "shutdown"]

class Failed(ValueError): ...

class Options(TypedDict, total=False):
    delay: float

class Recurrence(TypedDict, total=False):
    cron: str

class Connection(Protocol):
    def cursor(self): ...

@dataclass
class Retry:
    factor: int = 2

class App:
    def __init__(self, **settings: Unpack[Settings]):
        self.tasks = {}
        self.name = ""
        self._lock = None
    def __enter__(self): ...
    async def close(self): ...

def once(db, function, *, key=None): ...
def prune(db, age=1): ...
def enqueue(job): ...
def step(name, after): ...
def wait(timeout=None): ...
def call(target, /, *args): ...
def current(): ...
`,
}

func TestToolsLetThePythonAPIGrowAndMove(t *testing.T) {
	t.Parallel()
	grown := edited(t, releasedPython,
		"import json\n", "",
		`"shutdown"]`, `"shutdown", "memory"]`,
		"Failed(ValueError)", "Failed(UnicodeError)",
		"delay: float", "delay: float\n    at: float",
		"token: str", "token: str\n    proxy: str",
		"factor: int = 2", "factor: int = 2\n    jitter: int = 0",
		"class App:", "class _Base:",
		"def once(db, function, *, key=None)", "class App(_Base): ...\ndef once(db, function=None, key=None, *, strict=False)",
		"self._lock", "self.lock",
		"call(target,", "call(function,",
		`"--concurrency")`, `"--threads", "--concurrency"); worker.add_argument("--processes")`,
		`("app")`, `("module", nargs="?")`,
	)
	grown["python/src/carillon/_app.py"], grown["python/src/carillon/app.py"] = grown["python/src/carillon/app.py"], "from ._app import *\n"
	recordSurface(t, "python.txt", releasedPython)(grown)
}

func TestToolsReportEachBreakOfThePythonAPI(t *testing.T) {
	t.Parallel()
	released := edited(t, releasedPython, "['App']", "[]") // so that each change to App is reported once
	broken, want := edited(t, released), []string{"carillon.testing: ", "current call: removed"}
	delete(broken, "python/src/carillon/testing.py")
	for _, change := range []struct{ from, to, report string }{
		{`, "shutdown"]`, `]`, "Reason 'shutdown':"},
		{"Failed(ValueError)", "Failed(Exception)", "Failed <ValueError>:"},
		{"delay: float", "after: float", "Options call:"},
		{"cron: str", "cron: str\n    zone: Required[str]", "Recurrence call:"},
		{"def cursor(self): ...", "def cursor(self): ...\n    def commit(self): ...", "Connection protocol:"},
		{"@dataclass", "@dataclass(kw_only=True)", "Retry .__init__:"},
		{"token: str", "secret: str", "App .__init__:"},
		{"self.tasks", "self._tasks", "App .tasks:"},
		{"self._lock = None", "pass\n    @property\n    def name(self): ...", "App .name:"},
		{"__enter__", "enter", "App .__enter__:"},
		{"async def close", "def close", "App .close:"},
		{"key=None", "key=None, strict", "once call:"},
		{"age=1", "age", "prune call:"},
		{"enqueue(job)", "enqueue(task)", "enqueue call:"},
		{"name, after", "after, name", "step call:"},
		{"wait(timeout", "wait(poll=1, timeout", "wait call:"},
		{", *args", "", "call call:"},
		{"def current", "def _current", "app:current: "},
		{`"-c", `, "", "worker -c:"},
		{`, action="append"`, "", "worker --queue:"},
		{`, action="store_true"`, "", "worker --capture:"},
		{`"debug", `, "", "--level debug:"},
		{`"--concurrency"`, `"--concurrency", required=True`, "carillon worker:"},
	} {
		broken, want = edited(t, broken, change.from, change.to), append(want, change.report)
	}
	recordSurface(t, "python.txt", released)(broken, want...)
}

func TestToolsKeepPythonDefaults(t *testing.T) {
	t.Parallel()
	released := edited(t, releasedPython,
		"['App']", "[]",
		"async def close(self): ...", "async def close(self, grace=20): ...\n    @classmethod\n    def load(cls, path='a: b'): ...",
		"def call(target, /, *args): ...", "def call(target=None, /, *args, unset=object(), tags={'a', 'b', 'c'}): ...",
	)
	expect := recordSurface(t, pythonDefaultsFile, released)
	expect(edited(t, released,
		"grace=20", "grace=20.0, force=False",
		"class App:", "class _Base:",
		"def once(db, function, *, key=None)", "class App(_Base): ...\ndef once(db, function=None, key=None, *, strict=False)",
		"call(target=", "call(function=",
		"{'a', 'b', 'c'}", "{'c', 'b', 'a'}",
	))
	expect(edited(t, released,
		"factor: int = 2", "factor: int = 3",
		"grace=20", "grace=0",
		"'a: b'", "'a: c'",
		"key=None", "key=''",
		"age=1", "age",
		"target=None", "target=False",
	), "Retry.__init__(factor): the default was 2, is 3", "App.close(grace):", "App.load(path):", "once(key):",
		"prune(age): the default was 1, and there is none", "call(0):")
}
