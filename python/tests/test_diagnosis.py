"""A failure says what has failed and where, and the worker's log survives the application's logging configuration."""

import subprocess

import pytest
from support import HANG, eventually, execution_of

import carillon
from carillon import _sources

ONE_ATTEMPT = carillon.Retry(max_attempts=1)
in_threads_and_processes = pytest.mark.parametrize("mode", ["--concurrency=1", "--processes=1"])

TASKS = """
import asyncio, ctypes, json, os, resource, socket, time
import carillon
from shop import parsing

app = carillon.App()

@app.task
def in_library():
    parsing.parse("{")

@app.task
async def in_coroutine():
    raise socket.gaierror("no such host")  # in_coroutine

@app.task
async def in_thread():
    await asyncio.to_thread(parsing.parse, "{")

@app.task
async def in_group():
    async with asyncio.TaskGroup() as group:
        group.create_task(in_coroutine())

@app.task
def refuse():
    raise carillon.NonRetryable("no")  # refuse

@app.task  # typed
def typed(number: int):
    pass

@app.task
def without_directory():
    os.mkdir("gone"), os.chdir("gone"), os.rmdir("../gone")
    raise KeyError  # without_directory

@app.task
def sleep():
    time.sleep(600)  # sleep

@app.task
def hold_gil():
    ctypes.PyDLL(None).system(b"sleep 600")  # hold_gil

@app.task
def crash():
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    ctypes.string_at(0)  # crash
"""


def marked(name):
    return "shop/tasks.py:" + next(str(number) for number, line in enumerate(TASKS.split("\n"), 1) if line.endswith(f"# {name}"))


@pytest.fixture
def start_worker(python, tmp_path, queue):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/tasks.py").write_text(TASKS)
    (tmp_path / "shop/parsing.py").write_text("import json\ndef parse(text):\n    return json.loads(text)\n")
    return lambda *flags: python("-m", "carillon", "worker", "shop.tasks", "--queue", queue, "--wait-for-upgrade=0", *flags)


def origin_of(app, task, argument=None, **options):
    job = app.job(task, argument, retry=ONE_ATTEMPT, **options).enqueue()
    with pytest.raises(carillon.JobFailed):
        job.result(HANG)
    (attempt,) = execution_of(app.client, job)["attempts"]
    return attempt.get("errorType"), attempt.get("errorLocation")


@in_threads_and_processes
def test_a_failure_has_its_type_and_the_innermost_line_of_the_application(app, start_worker, mode):
    start_worker(mode)
    for task in ("in_library", "in_thread"):
        assert origin_of(app, task) == ("json.decoder.JSONDecodeError", "shop/parsing.py:3")
    assert origin_of(app, "without_directory") == ("KeyError", marked("without_directory"))
    for task in ("in_coroutine", "in_group"):
        assert origin_of(app, task) == ("socket.gaierror", marked("in_coroutine"))
    assert origin_of(app, "refuse") == ("carillon.NonRetryable", marked("refuse"))
    assert origin_of(app, "typed", {"number": "one"}) == ("carillon.NonRetryable", marked("typed"))
    assert origin_of(app, "unknown") == ("LookupError", None)


def test_a_process_that_crashes_or_times_out_has_a_location(app, start_worker):
    start_worker("--processes=1", "--kill-after=2")
    assert origin_of(app, "crash") == ("SIGSEGV", marked("crash"))
    for task in ("sleep", "hold_gil"):
        assert origin_of(app, task, attempt_timeout=2) == ("TimeoutError", marked(task))


def test_an_installed_package_is_the_application_if_it_declares_tasks(monkeypatch):
    monkeypatch.syspath_prepend("/venv/site-packages")
    frames = [("<string>", 1), ("/venv/site-packages/httpx/api.py", 2), ("/venv/site-packages/shop/tasks.py", 3)]
    assert (_sources.location(frames, {"shop"}), _sources.location(frames, set())) == ("shop/tasks.py:3", "")


def test_long_names_are_cut_between_characters():
    origin = _sources.origin("a" + "é" * 200, "é" * 300 + ".py:1")
    assert origin == {"errorType": "a" + "é" * 127, "errorLocation": "é" * 253 + ".py:1"}


LOGGING = """
LOGGING = {"version": 1, "handlers": {"console": {"class": "logging.StreamHandler"}}, "root": {"handlers": %s, "level": "INFO"}}
"""
SETTINGS = """
import carillon
INSTALLED_APPS = ["carillon.django", "shop"]
TASKS = {"default": {"BACKEND": "carillon.django.TaskBackend", "QUEUES": []}}
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}}
"""
LOGGED_TASK = """
def fail():
    carillon.current().logger.info("the task's line")
    raise OSError("the task's error")
"""
PROGRAMS = {
    "django": (
        ["-m", "django", "carillon_worker", "--settings=settings"],
        "import carillon, django.tasks\n@django.tasks.task",
    ),
    "dictConfig": (
        ["-m", "carillon", "worker", "shop.tasks"],
        "import carillon, logging.config, settings\nlogging.config.dictConfig(settings.LOGGING)\n"
        "app = carillon.App()\n@app.task(name='shop.tasks.fail')",
    ),
}


@in_threads_and_processes
@pytest.mark.parametrize(("program", "handlers"), [("django", ["console"]), ("django", []), ("dictConfig", ["console"])])
def test_the_worker_logs_although_existing_loggers_are_disabled(app, python, tmp_path, queue, mode, program, handlers):
    command, prelude = PROGRAMS[program]
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/tasks.py").write_text(prelude + LOGGED_TASK)
    (tmp_path / "settings.py").write_text(SETTINGS + LOGGING % handlers)
    worker = python(*command, "--queue", queue, mode, stderr=subprocess.PIPE)
    job = app.job("shop.tasks.fail", retry=ONE_ATTEMPT).enqueue()
    eventually(lambda: job.state() == "dead")
    worker.terminate()
    log = worker.communicate(timeout=HANG)[1]
    for text in ("is serving the queues", "the task's line", f"failed in attempt 1 of job {job.id}", "OSError: the task's error"):
        assert log.count(text) == 1, log
