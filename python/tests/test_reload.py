"""The flag --reload."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
from support import HANG, eventually, has_exited, outcomes_of

TASKS = """
import os, pathlib, time
from shop.version import VERSION
{declaration}
def version(wait: bool = False):
    pathlib.Path("started").touch()
    while wait and not os.path.exists("end"):
        time.sleep(0.01)
    return VERSION
"""
SETTINGS = """
INSTALLED_APPS = ["carillon.django", "shop"]
TASKS = {"default": {"BACKEND": "carillon.django.TaskBackend", "QUEUES": []}}
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}}
"""
PROGRAMS = {
    "python": (["-m", "carillon", "worker", "shop.tasks"], "import carillon\napp = carillon.App()\n@app.task(name='shop.tasks.version')"),
    "django": (["-m", "django", "carillon_worker", "--settings=settings"], "import django.tasks\n@django.tasks.task"),
}


@pytest.fixture
def log(tmp_path):
    return (tmp_path / "log").read_text


@pytest.fixture
def start(python, tmp_path, queue, cleanup):
    def start(program, *flags, settings=""):
        command, declaration = PROGRAMS[program]
        (tmp_path / "shop").mkdir()
        (tmp_path / "shop/tasks.py").write_text(TASKS.format(declaration=declaration))
        (tmp_path / "shop/version.py").write_text("VERSION = 1")
        (tmp_path / "settings.py").write_text(SETTINGS + settings)
        return python(*command, "--queue", queue, "--reload", *flags, stderr=cleanup.enter_context((tmp_path / "log").open("w")))

    return start


@pytest.mark.parametrize(("program", "mode"), [("python", "--processes=1"), ("django", "--concurrency=1")])
def test_the_worker_restarts_gracefully_and_survives_a_syntax_error(app, start, log, tmp_path, program, mode):
    supervisor = start(program, mode, "--grace=3600")
    running = app.job("shop.tasks.version", {"wait": True}).enqueue()
    eventually((tmp_path / "started").exists)
    (tmp_path / "shop/version.py").write_text("VERSION = 2")
    eventually(lambda: "stopping: 1 running" in log())
    (tmp_path / "shop/version.py").write_text("VERSION = (")
    (tmp_path / "end").touch()
    assert running.result(HANG) == 1 and outcomes_of(app.client, running) == ["succeeded"]
    eventually(lambda: "SyntaxError" in log() and "it starts again when a source file changes" in log())
    waiting = app.job("shop.tasks.version").enqueue()
    (tmp_path / "shop/version.py").write_text("VERSION = 3")
    assert waiting.result(HANG) == 3
    os.killpg(supervisor.pid, signal.SIGINT)  # as a terminal does
    assert supervisor.wait(HANG) == 0


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_the_worker_stops_gracefully_with_its_supervisor(app, start, log, tmp_path, number):
    supervisor = start("python", "--grace=3600")
    job = app.job("shop.tasks.version", {"wait": True}).enqueue()
    eventually((tmp_path / "started").exists)
    worker = int(Path(f"/proc/{supervisor.pid}/task/{supervisor.pid}/children").read_text())
    supervisor.send_signal(number)
    eventually(lambda: "stopping: 1 running" in log())
    (tmp_path / "end").touch()
    assert job.result(HANG) == 1
    eventually(lambda: has_exited(worker))
    assert supervisor.wait(HANG) == (0 if number == signal.SIGTERM else -number)


def test_django_waits_for_a_change_if_its_checks_fail_at_first(app, start, log, tmp_path):
    (tmp_path / "urls.py").write_text("urlpatterns = [")
    start("django", settings="ROOT_URLCONF = 'urls'")
    eventually(lambda: "it starts again when a source file changes" in log())
    (tmp_path / "urls.py").write_text("urlpatterns = []")
    assert app.job("shop.tasks.version").enqueue().result(HANG) == 1


def test_invalid_flags_end_the_command(start, log):
    assert start("python", "--concurrency=0").wait(HANG) == 2
    assert "concurrency must be 1 to" in log()


def test_the_missing_library_is_named(python):
    program = "import sys; sys.modules['watchfiles'] = None; import carillon.__main__; carillon.__main__.main()"
    process = python("-c", program, "worker", "tasks", "--reload", stderr=subprocess.PIPE)
    assert process.communicate(timeout=HANG)[1] == "--reload needs the package watchfiles; run pip install watchfiles\n"
