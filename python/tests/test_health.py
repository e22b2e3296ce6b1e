"""The health probe fails when the worker cannot work, and only then."""

import asyncio
import os
import re
import signal
import socket
import subprocess
import threading
from pathlib import Path

import httpx
import pytest
from support import HANG, Reply, eventually

import carillon
from carillon import _health

ONE_ATTEMPT = carillon.Retry(max_attempts=1)
OK = (200, "ok")


def prober(read_log):
    """Returns a function that calls the probe whose address a worker has logged."""
    url = eventually(lambda: re.search(r"the health probe is at (\S+)", read_log()))[1]

    def probe(path="/healthz"):
        response = httpx.get(url.removesuffix("/healthz") + path, timeout=HANG, trust_env=False)
        assert response.headers["Content-Type"] == "text/plain; charset=utf-8"
        return response.status_code, response.text

    return probe


@pytest.fixture
def start(work, caplog):
    def start(app, **options):
        caplog.set_level("INFO", "carillon")
        return work(app, health_address="127.0.0.1:0", **options), prober(lambda: caplog.text)

    return start


def expect_problem(worker, probe, text):
    eventually(lambda: (found := probe())[0] == 503 and text in found[1])
    eventually(lambda: text in (worker.health_problem() or ""))


def expect_health(worker, probe):
    eventually(lambda: probe() == OK and worker.health_problem() is None)


def test_a_worker_is_healthy_while_it_is_busy_and_while_it_stops(app, start, caplog):
    started, finish = threading.Event(), threading.Event()
    task = app.task(name="wait")(lambda: started.set() or finish.wait(HANG))
    worker, probe = start(app, concurrency=1, grace=HANG)
    task.enqueue()
    assert started.wait(HANG)
    assert (probe(), probe("/healthz?verbose"), probe("/")[0], worker.health_problem()) == (OK, OK, 404, None)
    worker.stop()
    eventually(lambda: "stopping: 1 running" in caplog.text)
    assert (probe(), worker.health_problem()) == (OK, None)
    finish.set()
    eventually(lambda: worker.health_problem() == "the worker is not running")


def test_a_refused_token_is_a_problem_but_an_outage_is_not(make_app, proxy, start):
    app = make_app(proxy.address, token="crl_expired")
    app.task(os.getcwd)
    proxy.intercept = lambda call: Reply(401, {"code": "unauthenticated", "message": "the token has expired"})
    worker, probe = start(app)
    expect_problem(worker, probe, "the server refuses the worker's credentials (unauthenticated)")
    proxy.intercept = lambda call: None
    expect_health(worker, probe)
    proxy.intercept = lambda call: Reply(403, {"code": "permission_denied", "message": "no"})
    expect_problem(worker, probe, "permission_denied")
    proxy.intercept = lambda call: call.forward()
    expect_health(worker, probe)


def test_a_worker_says_that_its_server_is_too_old_and_works_after_the_upgrade(app, make_app, proxy, start, caplog):
    proxy.report_revision(5)
    worker_app = make_app(proxy.address)
    worker_app.task(name="answer")(lambda: 42)
    job = app.job("answer").enqueue()
    worker, probe = start(worker_app)
    expect_problem(worker, probe, "the server is older than 0.6.0, and must be upgraded first")
    eventually(lambda: "must be upgraded first" in caplog.text)
    assert not proxy.calls
    proxy.report_revision(6)
    assert job.result(HANG) == 42
    expect_health(worker, probe)


def test_an_outcome_waits_for_a_server_that_is_new_enough(app, make_app, proxy, start):
    def roll_back(call):
        if call.method != "Complete" or len(proxy.bodies("Complete")) > 1:
            return call.forward()
        proxy.intercept_clock = lambda call: checks.append(call) or Reply(200, {"apiRevision": 5})

    worker_app, checks, proxy.intercept = make_app(proxy.address), [], roll_back
    worker_app.task(name="answer")(lambda: 42)
    job = app.job("answer", retry=ONE_ATTEMPT).enqueue()
    start(worker_app)
    eventually(lambda: len(checks) >= 2)
    proxy.report_revision(6)
    assert job.result(HANG) == 42


def test_stuck_tasks_are_a_problem_when_they_hold_every_slot(app, start, caplog):
    finish = threading.Event()
    task = app.task(name="wait", retry=ONE_ATTEMPT, attempt_timeout=1)(lambda: finish.wait(HANG))
    worker, probe = start(app, concurrency=2, stuck_after=0.1, max_stuck=-1)
    task.enqueue()
    eventually(lambda: "cannot be stopped" in caplog.text)
    assert probe() == OK
    task.enqueue()
    expect_problem(worker, probe, "every slot is held by a task that cannot be stopped")
    finish.set()
    expect_health(worker, probe)


def test_a_blocked_event_loop_is_a_problem(app, start, monkeypatch):
    monkeypatch.setattr(_health, "BLOCKED_AFTER", 3)
    finish = threading.Event()

    @app.task
    async def block():
        finish.wait(HANG)

    worker, probe = start(app)
    block.enqueue()
    expect_problem(worker, probe, "the worker's event loop")
    finish.set()
    expect_health(worker, probe)


def test_a_frozen_lease_process_is_a_problem(app, start, monkeypatch, cleanup):
    monkeypatch.setattr(_health, "BLOCKED_AFTER", 3)
    started = []
    popen = subprocess.Popen
    monkeypatch.setattr(subprocess, "Popen", lambda *args, **options: started.append(popen(*args, **options)) or started[-1])
    app.task(os.getcwd)
    worker, probe = start(app)
    (lease_process,) = started
    cleanup.callback(lease_process.send_signal, signal.SIGCONT)
    lease_process.send_signal(signal.SIGSTOP)
    eventually(lambda: "lease process has not responded" in (worker.health_problem() or ""))
    lease_process.send_signal(signal.SIGCONT)
    expect_health(worker, probe)


@pytest.fixture
def start_command(python, tmp_path, queue, cleanup):
    def start(*args):
        log = cleanup.enter_context((tmp_path / "log").open("w"))
        python(*args, "--queue", queue, stderr=log)
        return prober((tmp_path / "log").read_text)

    (tmp_path / "tasks.py").write_text(Path(__file__).with_name("pool_tasks.py").read_text())
    return start


def test_processes_that_cannot_start_are_a_problem(app, start_command, tmp_path, monkeypatch):
    monkeypatch.setenv("CARILLON_HEALTH_ADDRESS", "127.0.0.1:0")
    probe = start_command("-m", "carillon", "worker", "tasks", "--processes=1", "--max-tasks-per-process=1")
    app.job("wait_for", {"name": "broken"}).enqueue()
    eventually((tmp_path / "waits for broken").exists)
    assert probe() == OK
    (tmp_path / "broken").touch()
    eventually(lambda: probe() == (503, "the task processes cannot start; see the worker's log"))
    (tmp_path / "broken").unlink()
    eventually(lambda: probe() == OK)


def test_the_command_of_django_serves_the_probe(start_command, tmp_path):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/tasks.py").write_text("import django.tasks\n@django.tasks.task\ndef nothing(): pass")
    (tmp_path / "settings.py").write_text(
        'INSTALLED_APPS = ["carillon.django", "shop"]\nTASKS = {"default": {"BACKEND": "carillon.django.TaskBackend"}}\n'
        'DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}}'
    )
    assert start_command("-m", "django", "carillon_worker", "--settings=settings", "--health-address=127.0.0.1:0")() == OK


def test_an_address_in_use_ends_the_worker_before_it_claims(app):
    job = app.task(os.getcwd).enqueue()
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        with pytest.raises(RuntimeError, match=f"the health probe cannot listen on {address}: .*in use"):
            asyncio.run(carillon.Worker(app, health_address=address).run_async())
    assert job.state() in ("waiting", "ready")


@pytest.mark.parametrize(
    ("text", "address"), [("", None), (":8080", ("", 8080)), ("[::1]:65535", ("::1", 65535)), ("localhost:1", ("localhost", 1))]
)
def test_an_address_has_a_port_and_an_optional_host(text, address):
    assert _health.parse_address(text) == address


@pytest.mark.parametrize("text", ["8080", 8080, "localhost", ":65536", ":-1", "::1:80", "http://localhost:80", "a b:80"])
def test_an_invalid_address_is_refused(app, text):
    app.task(os.getcwd)
    with pytest.raises(ValueError, match="health_address must be host:port"):
        carillon.Worker(app, health_address=text)
