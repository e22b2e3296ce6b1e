"""Workers with the real SDKs of Sentry and OpenTelemetry, which report to a collector on loopback."""

import asyncio
import gzip
import json
import os
import sqlite3
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import databases
import pytest
from opentelemetry import trace
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.sdk.trace import TracerProvider
from sentry_sdk.envelope import Envelope
from support import HANG, eventually, jobs_in

import carillon

TASKS = Path(__file__).with_name("telemetry_tasks.py").read_text()
ONE_ATTEMPT = carillon.Retry(max_attempts=1)
THREE_ATTEMPTS = carillon.Retry(max_attempts=3, first_delay=0.01)

SENTRY = """
import sentry_sdk, telemetry_tasks
sentry_sdk.init(
    "http://key@{address}/1", release="v1", before_send=telemetry_tasks.before_send, _experiments={{"transport_compression_algo": "gzip"}},
    auto_enabling_integrations=False, integrations={integrations},
)
"""
OPENTELEMETRY = """
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter("http://{address}/v1/traces"), schedule_delay_millis=3_600_000))
trace.set_tracer_provider(provider)
"""

in_threads_and_processes = pytest.mark.parametrize("mode", ["--concurrency=1", "--processes=1"])


class Collector(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), _CollectorHandler)
        self.address = f"127.0.0.1:{self.server_port}"
        self.events, self.spans = [], []
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def __exit__(self, *exception):
        self.shutdown()
        self.server_close()

    def events_of(self, job):
        return [event for event in self.events if event.get("tags", {}).get("carillon.job_id") == job.id]


class _CollectorHandler(BaseHTTPRequestHandler):
    def log_message(self, *args):
        pass

    def do_POST(self):
        data = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path == "/v1/traces":
            resources = ExportTraceServiceRequest.FromString(data).resource_spans
            self.server.spans += [span for resource in resources for scope in resource.scope_spans for span in scope.spans]
        elif event := Envelope.deserialize(gzip.decompress(data)).get_event():
            self.server.events.append(event)
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()


@pytest.fixture
def collector(cleanup):
    return cleanup.enter_context(Collector())


@pytest.fixture(autouse=True)
def tasks(tmp_path, queue, monkeypatch):
    monkeypatch.setenv("TEST_QUEUE", queue)
    (tmp_path / "telemetry_tasks.py").write_text(TASKS)


@pytest.fixture
def start_worker(python, tmp_path):
    def start(setup, *flags):
        (tmp_path / "main.py").write_text(f"{setup}\nfrom telemetry_tasks import app")
        return python("-m", "carillon", "worker", "main", "--linger=0", *flags)

    return start


def finish(worker, jobs):
    """Waits for the jobs, and then for the worker's exit, at which both SDKs send what remains."""
    eventually(lambda: all(job.state() in ("succeeded", "dead") for job in jobs))
    worker.terminate()
    assert worker.wait(HANG) == 0


def exception_of(event):
    exception = event["exception"]["values"][-1]
    return exception["type"], exception["stacktrace"]["frames"][-1]


@in_threads_and_processes
def test_sentry_gets_one_event_for_each_final_failure(app, start_worker, collector, mode):
    worker = start_worker(SENTRY.format(address=collector.address, integrations=[]), mode)
    out_of_time = carillon.Retry(max_attempts=100, first_delay=3600, max_delay=3600, max_elapsed=60)
    declined = {
        "exhausted": app.job("decline", {"card": "exhausted"}, retry=THREE_ATTEMPTS).enqueue(),
        "async": app.job("decline_async", {"card": "async"}, retry=THREE_ATTEMPTS).enqueue(),
        "elapsed": app.job("decline", {"card": "elapsed"}, retry=out_of_time).enqueue(),
    }
    timed_out = app.job("hang", attempt_timeout=1, retry=ONE_ATTEMPT).enqueue()
    own = [app.job(task, retry=ONE_ATTEMPT).enqueue() for task in ("log_error", "report_and_raise")]
    silent = [app.job("recover", retry=THREE_ATTEMPTS).enqueue()]
    silent.append(app.job("decline", {"card": "ignored", "code": "expected"}, retry=ONE_ATTEMPT).enqueue())
    eventually(lambda: collector.events_of(timed_out))
    finish(worker, [*declined.values(), *own, *silent])

    for card, job in declined.items():
        (event,) = collector.events_of(job)
        kind, frame = exception_of(event)
        assert (kind, frame["function"], frame["vars"]["card"]) == ("Declined", "decline", repr(card))
        assert event["tags"].keys() & declined.keys() == {card}
        assert [crumb["message"] for crumb in event["breadcrumbs"]["values"] if crumb["category"] == "shop"] == [f"charging {card}"]
        assert (event["fingerprint"], event["release"]) == (["filtered"], "v1")
    assert [exception_of(event)[0] for event in collector.events_of(timed_out)] == ["TimeoutError"]
    assert [len(collector.events_of(job)) for job in own + silent] == [1, 1, 0, 0]
    assert len(collector.events) == 6


@in_threads_and_processes
def test_an_argument_that_sentry_filters_is_in_no_other_frame(app, start_worker, collector, mode):
    worker = start_worker(SENTRY.format(address=collector.address, integrations=[]), mode)
    finish(worker, [app.job("log_in", {"password": "hunter2"}, retry=ONE_ATTEMPT).enqueue()])
    (event,) = collector.events
    assert exception_of(event)[1]["vars"] == {"password": "[Filtered]"}
    assert "hunter2" not in json.dumps(event)


FILTERING_SCRIPT = """
import carillon, sentry_sdk
from sentry_sdk.integrations import logging
from telemetry_tasks import app

def before_breadcrumb(crumb, hint):
    is_secret = hint.get("is_secret") or ("log_record" in hint and hint["log_record"].name == "cards")
    return None if is_secret else crumb | {{"category": "filtered"}}

if __name__ == "__main__":
    # Sentry 2.70 has replaced the option.
    without_variables = {{"data_collection": {{"stack_frame_variables": False}}}}
    if "data_collection" not in sentry_sdk.consts.DEFAULT_OPTIONS:
        without_variables = {{"include_local_variables": False}}
    getattr(logging, "ignore_logger_for_events", logging.ignore_logger)("ignored")
    sentry_sdk.init(
        "http://key@{address}/1", release="v1", auto_enabling_integrations=False, _experiments={{"transport_compression_algo": "gzip"}},
        before_breadcrumb=before_breadcrumb, ignore_errors=[LookupError], integrations=[logging.LoggingIntegration()], **{options},
    )
    carillon.Worker(app, {mode}).run()
"""


@pytest.mark.parametrize("mode", ["concurrency=1", "processes=1"])
@pytest.mark.parametrize(
    "options", ["dict(without_variables, attach_stacktrace=True)", "dict(custom_repr=lambda value: 'hidden', attach_stacktrace=False)"]
)
def test_the_filters_of_the_main_script_apply_to_everything_that_is_sent(app, python, tmp_path, collector, mode, options):
    (tmp_path / "main.py").write_text(FILTERING_SCRIPT.format(address=collector.address, mode=mode, options=options))
    jobs = [app.job("leak", {"card": card}, retry=ONE_ATTEMPT).enqueue() for card in ("visa-4242", "visa-4343", "expected")]
    finish(python("main.py"), jobs)
    assert [len(collector.events_of(job)) for job in jobs] == [2, 2, 0]
    assert "visa-4" not in json.dumps(collector.events)
    for event in collector.events:
        crumbs = [(crumb["category"], crumb["message"]) for crumb in event["breadcrumbs"]["values"] if "has" in crumb.get("message", "")]
        assert crumbs == [("filtered", "shop has nothing")]
    assert len({event["contexts"]["trace"]["trace_id"] for event in collector.events}) == 2


def test_a_success_is_kept_if_its_process_is_killed_while_it_exports_spans(app, start_worker, collector, tmp_path):
    setup = OPENTELEMETRY.format(address=collector.address) + "import os\nprovider.force_flush = lambda _: os.kill(os.getpid(), 9)"
    worker = start_worker(setup, "--processes=1", "--grace=0")
    job = app.job("succeed_when_stopped").enqueue()
    eventually((tmp_path / "started").exists)
    worker.terminate()
    assert (worker.wait(HANG), job.state()) == (0, "succeeded")


def test_sentry_learns_of_a_process_that_has_crashed(app, start_worker, collector):
    worker = start_worker(SENTRY.format(address=collector.address, integrations=[]), "--processes=1")
    job = app.job("crash", retry=carillon.Retry(max_attempts=2, first_delay=0.01)).enqueue()
    finish(worker, [job])
    (event,) = collector.events
    kind, frame = exception_of(event)
    assert (kind, frame["filename"], event["tags"]["carillon.attempt"]) == ("SIGSEGV", "telemetry_tasks.py", "2")


def test_sentry_does_not_wait_for_a_thread_that_is_stuck(app, start_worker, collector, tmp_path):
    os.mkfifo(tmp_path / "pipe")
    worker = start_worker(SENTRY.format(address=collector.address, integrations=[]), "--stuck-after=0.1")
    job = app.job("read_pipe", attempt_timeout=1, retry=ONE_ATTEMPT).enqueue()
    eventually(lambda: collector.events and job.state() == "dead")
    (tmp_path / "pipe").write_text("")
    finish(worker, [job])
    (event,) = collector.events
    kind, frame = exception_of(event)
    assert (kind, frame["filename"]) == ("TimeoutError", "telemetry_tasks.py")


DJANGO_TASKS = """
from django.tasks import task
import telemetry_tasks

@task
def call(name, **arguments):
    getattr(telemetry_tasks, name)(**arguments)

@task
async def log_in(password):
    telemetry_tasks.log_in(password)
"""
SETTINGS = """
INSTALLED_APPS = ["carillon.django", "shop"]
TASKS = {"default": {"BACKEND": "carillon.django.TaskBackend", "QUEUES": []}}
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}}
"""
MANAGE = """
import os, sys
from django.core.management import execute_from_command_line

if __name__ == "__main__":
    os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
    exec({setup!r})
    execute_from_command_line(sys.argv)
"""


@in_threads_and_processes
@pytest.mark.parametrize("place", ["manage.py", "settings.py"])
def test_sentry_may_be_set_up_in_either_file_of_django(app, python, tmp_path, queue, collector, mode, place):
    setup = "from sentry_sdk.integrations.django import DjangoIntegration"
    setup += SENTRY.format(address=collector.address, integrations="[DjangoIntegration()]")
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/tasks.py").write_text(DJANGO_TASKS)
    (tmp_path / "settings.py").write_text(SETTINGS + (setup if place == "settings.py" else ""))
    (tmp_path / "manage.py").write_text(MANAGE.format(setup=setup if place == "manage.py" else ""))
    worker = python("manage.py", "carillon_worker", "--queue", queue, "--linger=0", mode)
    calls = [
        ({"name": "decline", "card": "visa"}, THREE_ATTEMPTS),
        ({"name": "log_error"}, ONE_ATTEMPT),
        ({"name": "report_and_raise"}, ONE_ATTEMPT),
        ({"name": "decline", "card": "visa", "code": "expected"}, ONE_ATTEMPT),
        ({"name": "recover"}, THREE_ATTEMPTS),
    ]
    jobs = app.enqueue_many(app.job("shop.tasks.call", arguments, retry=retry) for arguments, retry in calls)
    jobs.append(app.job("shop.tasks.log_in", {"password": "hunter2"}, retry=ONE_ATTEMPT).enqueue())
    finish(worker, jobs)

    assert [len(collector.events_of(job)) for job in jobs] == [1, 1, 1, 0, 0, 1] and len(collector.events) == 4
    assert "hunter2" not in json.dumps(collector.events)
    (event,) = collector.events_of(jobs[0])
    kind, frame = exception_of(event)
    assert (kind, frame["function"], event["tags"]["visa"], event["release"]) == ("Declined", "decline", "yes", "v1")


@pytest.fixture
def tracer():
    return TracerProvider().get_tracer("web")


def traceparent_of(span):
    context = span.get_span_context()
    return f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}"


@in_threads_and_processes
def test_a_trace_continues_in_the_task(app, start_worker, collector, tracer, mode):
    worker = start_worker(OPENTELEMETRY.format(address=collector.address), mode)
    with tracer.start_as_current_span("request") as request:
        jobs = [app.job("traced", {"name": "plain"}).enqueue(), asyncio.run(app.job("traced_async", {"name": "async"}).enqueue_async())]
        jobs += app.enqueue_many([app.job("traced", {"name": "batch"}), app.job("parent")])
        jobs.append(app.workflow(app.step("traced", payload="step")).enqueue())
        jobs.append(app.job("traced_hang", attempt_timeout=1, retry=ONE_ATTEMPT).enqueue())
    eventually(lambda: all(job.state() in ("succeeded", "dead") for job in jobs))
    finish(worker, [app.job("traced", {"name": "untraced"}).enqueue()])

    spans = {span.name: span for span in reversed(collector.spans)}
    context = request.get_span_context()
    for name in ("plain", "async", "batch", "step", "parent", "interrupted"):
        ids = [int.from_bytes(data, "big") for data in (spans[name].trace_id, spans[name].parent_span_id)]
        assert ids == [context.trace_id, context.span_id], name
    assert spans["child"].parent_span_id in {span.span_id for span in collector.spans if span.name == "parent"}
    assert not spans["untraced"].parent_span_id


@pytest.mark.parametrize(("condition", "warnings"), [("__name__ == '__main__'", 1), ("True", 0)])
def test_a_worker_warns_if_its_processes_would_lose_spans(app, python, tmp_path, collector, condition, warnings):
    setup = OPENTELEMETRY.format(address=collector.address)
    run = "carillon.Worker(app, processes=1, max_tasks_per_process=1).run()"
    (tmp_path / "main.py").write_text(
        f"import carillon\nfrom telemetry_tasks import app\napp.task(name='own')(lambda: None)\nif {condition}: exec({setup!r})\n"
        f"if __name__ == '__main__': {run}"
    )
    worker = python("main.py", stderr=subprocess.PIPE)
    finish(worker, app.enqueue_many([app.job("own")] * 2))
    assert worker.stderr.read().count("the spans of tasks are lost") == warnings


def test_the_outbox_stores_the_trace(app, tracer, cleanup):
    connection = sqlite3.connect(":memory:")
    cleanup.callback(connection.close)
    for statement in databases.schema("sqlite"):
        connection.execute(statement)
    with tracer.start_as_current_span("request") as request, connection:
        carillon.outbox.enqueue(connection, app.job("traced"))
    (row,) = connection.execute("SELECT job FROM carillon_outbox").fetchone()
    assert json.loads(row)["headers"]["traceparent"] == traceparent_of(request)


def test_the_trace_is_added_only_where_it_belongs(app, queue, tracer):
    state = trace.TraceState([("vendor", "value")])
    remote = trace.NonRecordingSpan(trace.SpanContext(1, 2, is_remote=True, trace_flags=trace.TraceFlags(1), trace_state=state))
    with tracer.start_as_current_span("request", trace.set_span_in_context(remote)) as request:
        app.job("traced").schedule(f"{queue}-recurring", every=3600)
        app.job("traced", id=f"{queue}-own", headers={"traceparent": "mine"}).enqueue()
        for count in (61, 62, 63):  # The header "handler" comes on top.
            app.job("traced", id=f"{queue}-{count}", headers={str(number): "" for number in range(count)}).enqueue()
        repeated = app.job("traced", id=f"{queue}-repeated", idempotency_key="key")
        repeated.enqueue()
    with tracer.start_as_current_span("retry"):
        repeated.enqueue()
    found = {}
    for job in jobs_in(app.client, queue):
        headers = app.client.call("JobService/GetJob", {"id": job["id"]})["job"]["headers"]
        found[job["id"].removeprefix(f"{queue}-")] = (headers.get("traceparent"), headers.get("tracestate"))
    whole = (traceparent_of(request), "vendor=value")
    assert found == {
        "recurring": (None, None),
        "own": ("mine", None),
        "61": whole,
        "62": (traceparent_of(request), None),
        "63": (None, None),
        "repeated": whole,
    }


WITHOUT_LIBRARIES = """
import sys
sys.modules.update(opentelemetry=None, sentry_sdk=None, watchfiles=None)
import carillon

app = carillon.App()

@app.task
def fail():
    raise OSError("as usual")
"""


@in_threads_and_processes
def test_a_worker_needs_neither_library(app, python, tmp_path, queue, tracer, mode):
    (tmp_path / "bare.py").write_text(WITHOUT_LIBRARIES)
    python("-m", "carillon", "worker", "bare", "--queue", queue, mode)
    with tracer.start_as_current_span("request"), pytest.raises(carillon.JobFailed, match="OSError: as usual"):
        app.job("fail", retry=ONE_ATTEMPT).enqueue().result(HANG)
