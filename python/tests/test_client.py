import asyncio
import contextlib
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from support import HANG, Proxy, Reply, binary, eventually, free_port, jobs_in, run

import carillon


def test_options_reach_the_server(app, queue):
    @app.task(priority=1, labels={"team": "a"}, retry=carillon.Retry(max_attempts=7, first_delay=2, factor=1.5, jitter=0))
    def task() -> None: ...

    job = task.options(priority=0, delay=timedelta(hours=1), attempt_timeout=90, labels={"urgent": "no"}).enqueue()
    stored = app.client.call("JobService/GetJob", {"id": job.id})["job"]
    assert (stored["queue"], stored["priority"], stored["attemptTimeout"]) == (queue, 0, "90s")
    assert (stored["headers"], stored["contentType"]) == ({"handler": "task"}, "application/json")
    assert stored["labels"] == {"team": "a", "urgent": "no"}
    assert stored["retry"].items() >= {"maxAttempts": 7, "firstDelay": "2s", "factorThousandths": 1500, "jitterThousandths": 0}.items()
    assert job.state() == "waiting"
    with pytest.raises(TimeoutError):
        job.result(timeout=0.05)
    job.cancel()
    with pytest.raises(carillon.JobFailed, match="is cancelled"):
        app.client.handle(job.id).result(HANG)


def test_a_ready_job_is_cancelled_without_a_worker(app):
    job = app.job("a").enqueue()
    eventually(lambda: job.state() == "ready")
    for _ in range(2):
        job.cancel()
        assert job.state() == "cancelled"


def test_unique_keys_are_scoped_by_kind(app):
    first, again, other = (app.job(kind, unique_key="7").enqueue() for kind in ("a", "a", "b"))
    assert (again.id, again.existed) == (first.id, True)
    assert other.id != first.id and not other.existed


def test_an_idempotency_key_identifies_one_request(app, queue):
    assert app.job("a", 1, idempotency_key=queue).enqueue().id == app.job("a", 1, idempotency_key=queue).enqueue().id
    with pytest.raises(carillon.CarillonError) as raised:
        app.job("a", 2, idempotency_key=queue).enqueue()
    assert (raised.value.code, raised.value.not_applied) == ("already_exists", True)


def test_a_lost_response_creates_no_second_job(make_app, proxy, queue):
    app = make_app(proxy.address)
    proxy.lose_first_response("CreateJob", "BatchCreateJobs")
    handles = [app.job("a").enqueue(), *app.enqueue_many([app.job("a")] * 2)]
    assert len(proxy.calls) == 4
    assert sorted(job["id"] for job in jobs_in(app.client, queue)) == sorted(handle.id for handle in handles)


def test_an_ambiguous_try_is_remembered_and_not_repeated_unless_that_is_safe(make_app, proxy):
    app = make_app(proxy.address)
    proxy.intercept = lambda call: None if len(proxy.calls) == 1 else Reply(403, {"code": "permission_denied"})
    with pytest.raises(carillon.CarillonError) as raised:
        app.job("a").enqueue()
    assert (raised.value.code, raised.value.not_applied) == ("permission_denied", False)

    proxy.calls.clear()
    with pytest.raises(carillon.CarillonError, match="unavailable"):
        app.client.call("QueueService/DeleteQueue", {"name": "q"})
    assert len(proxy.calls) == 1


def test_queue_demand_counts_due_jobs(app, queue):
    assert app.client.queue_demand(queue) == 0
    app.job("a").enqueue()
    eventually(lambda: app.client.queue_demand(queue) == 1)


def test_a_broken_wait_does_not_use_up_the_timeout(make_app, proxy, server):
    app = make_app(proxy.address)
    job = app.job("a").enqueue()
    server.client.handle(job.id).cancel()
    proxy.lose_first_response("WaitJob")
    with pytest.raises(carillon.JobFailed):
        job.result()
    assert [body["wait"] for body in proxy.bodies("WaitJob")] == ["30.000s", "0s"]


def test_an_outage_ends_at_the_timeout(make_app):
    app = make_app(f"127.0.0.1:{free_port()}", timeout=0.3)
    with pytest.raises(carillon.BatchError) as raised:
        app.enqueue_many([app.job("a")] * 1001)
    assert raised.value.results[0].retryable
    assert raised.value.results[-1].not_applied and "not sent" in str(raised.value.results[-1])


def test_a_batch_reports_each_job_and_is_split_for_a_proxy(make_app, proxy, queue):
    app = make_app(proxy.address)
    proxy.limit_size(4000)
    jobs = [app.job("a", "x" * 1000) for _ in range(6)]
    jobs[1], jobs[3], jobs[4] = app.job("a", priority=10), app.job("a", "x" * 5000), app.job("a", priority=-1)
    with pytest.raises(carillon.BatchError, match=r"3 of 6 jobs failed; the first is at index 1: .*priority") as raised:
        app.enqueue_many(jobs)
    assert "HTTP 413" in str(raised.value.results[3])
    assert {job["id"] for job in jobs_in(app.client, queue)} == {raised.value.results[index].id for index in (0, 2, 5)}


def test_a_batch_repeats_only_the_items_that_were_shed(make_app, proxy, queue):
    def shed_last(call):
        reply = call.forward()
        if len(proxy.calls) == 1:
            reply.body["results"][-1] = {"error": {"code": "resource_exhausted", "retryAfter": "0.010s"}}
        return reply

    app, proxy.intercept = make_app(proxy.address), shed_last
    assert len(app.enqueue_many(app.job("a") for _ in range(1002))) == 1002
    assert [len(body["items"]) for body in proxy.bodies("BatchCreateJobs")] == [1000, 1, 2]
    assert len(jobs_in(app.client, queue)) == 1002


def test_a_quota_is_final_but_overload_is_retried_within_a_budget(make_app, proxy):
    app = make_app(proxy.address)
    error = {"code": "resource_exhausted", "message": "full"}
    proxy.intercept = lambda call: Reply(429, error)
    with pytest.raises(carillon.CarillonError, match="full"):
        app.job("a").enqueue()
    assert len(proxy.calls) == 1

    error["details"] = [{"type": "carillon.v1.RetryHint", "debug": {"retryAfter": "0.010s"}}]
    with ThreadPoolExecutor(10) as pool:
        failures = [pool.submit(app.job("a").enqueue) for _ in range(10)]
    assert {(future.exception().retry_after, future.exception().not_applied) for future in failures} == {(0.01, True)}
    assert 20 < sum(len(call.body.get("items", [call])) for call in proxy.calls) < 60


def test_a_server_before_0_6_0_gets_only_the_calls_of_the_cluster_service_until_it_is_upgraded(make_app, proxy, server):
    proxy.report_revision(5)
    app = make_app(proxy.address)
    with pytest.raises(carillon.CarillonError, match=r"older than 0\.6\.0, and must be upgraded first") as raised:
        app.job("a").enqueue()
    assert (raised.value.code, raised.value.not_applied) == ("failed_precondition", True)
    make_app([proxy.address, f"127.0.0.1:{free_port()}", server.address]).job("a").enqueue()
    app.client.call("ClusterService/GetCluster", {})
    assert [call.method for call in proxy.calls if call.method != "Check"] == ["GetCluster"]

    def enqueue():
        with contextlib.suppress(carillon.CarillonError):
            return app.job("a").enqueue()

    proxy.report_revision(6)
    eventually(enqueue)


def test_an_address_is_checked_once_and_again_after_it_was_unavailable(make_app, proxy):
    app = make_app(proxy.address)
    app.job("a").enqueue()
    proxy.report_revision(5)
    app.job("a").enqueue()
    proxy.intercept = lambda call: None
    with pytest.raises(carillon.CarillonError, match="must be upgraded") as raised:
        app.job("a").enqueue()
    assert not raised.value.not_applied and len(proxy.calls) == 3


@pytest.mark.parametrize("fault", ["refused", "bad gateway", "isolated", "frozen"])
def test_a_call_moves_to_another_node(make_app, proxy, server, queue, fault):
    proxy.intercept = {
        "bad gateway": lambda call: Reply(502),
        "isolated": lambda call: Reply(503, {"code": "unavailable"}, {"Carillon-Isolated": "true"}),
        "frozen": lambda call: proxy.closed.wait() and None,
    }.get(fault)
    proxy.intercept_clock = proxy.intercept
    app = make_app([f"127.0.0.1:{free_port()}" if fault == "refused" else proxy.address, server.address])
    # The long poll would stay at a frozen node for 40 seconds.
    job = server.client.enqueue(app.job("a"))
    job.cancel()
    with pytest.raises(carillon.JobFailed):
        app.client.handle(job.id).result(30)
    app.job("a").enqueue()
    assert not proxy.bodies("CreateJob")


def test_a_call_moves_on_from_a_node_that_has_served_earlier_ones(make_app, proxy, server):
    app = make_app([proxy.address, server.address])
    app.job("a").enqueue()
    proxy.intercept = lambda call: Reply(502)
    assert app.job("a").enqueue().state()


def test_a_client_follows_the_leader(make_app, proxy, server, cleanup):
    def hinting(hint):
        return lambda call: Reply((reply := call.forward()).status, reply.body, {"Carillon-Leader": hint})

    leader = cleanup.enter_context(Proxy(server.address))
    proxy.intercept, leader.intercept = hinting("other"), hinting("self")
    app = make_app([proxy.address, leader.address])
    eventually(lambda: app.job("a").enqueue() and leader.bodies("CreateJob"))


def test_a_warning_is_logged_once(app, caplog, queue):
    for _ in range(2):
        app.job("a").schedule(queue, cron="0 0 13 * FRI")
    assert caplog.text.count("server warning cron_dialect") == 1


def test_the_async_client_works_from_several_loops(app, server, queue):
    client = carillon.AsyncClient(server.address)

    async def enqueue() -> None:
        async with client:
            await asyncio.gather(*(client.enqueue(app.job("a")) for _ in range(50)), client.enqueue_many([app.job("a")]))

    asyncio.run(enqueue())
    asyncio.run(enqueue())
    assert len(jobs_in(app.client, queue)) == 102


def test_a_client_works_on_both_sides_of_a_fork(python, app, queue):
    program = f"""
import os, carillon
job = carillon.App().job("a", queue={queue!r})
job.enqueue()
if child := os.fork():
    assert os.waitpid(child, 0)[1] == 0
job.enqueue()
"""
    assert python("-c", program).wait(HANG) == 0
    assert len(jobs_in(app.client, queue)) == 3


@pytest.mark.parametrize(
    ("addresses", "options", "message"),
    [
        ("jobs.invalid:7070", {"token": "secret"}, "without TLS"),
        ("localhost:7070", {"token": "Bearer secret"}, 'without "Bearer"'),
        ("localhost:7070", {"token_file": "crl_secret"}, "looks like a token"),
        ("localhost:7070", {"token_file": os.devnull}, "the token is empty"),
        ("localhost:7070", {"tls_ca": os.devnull}, "cannot load tls_ca"),
        ("user:secret@localhost", {}, "cannot have a user name"),
        ("localhost:port", {}, "must be host:port"),
        ("localhost:1,", {}, "must be host:port"),
    ],
)
def test_invalid_settings_are_refused_without_quoting_a_secret(addresses, options, message):
    with pytest.raises(ValueError, match=message) as raised:
        carillon.Client(addresses, **options)
    assert "secret" not in str(raised.value)


def test_tls_tokens_and_client_certificates(tmp_path, cleanup, work, make_app, monkeypatch, caplog):
    run(binary(), "certs", "create", "--dir", tmp_path, "--host", "127.0.0.1")
    run(binary(), "certs", "client", "--dir", tmp_path, "producer")
    (tmp_path / "admin").write_text(admin_token := os.urandom(32).hex())
    (tmp_path / "token").write_text("revoked")
    flags = ["--tls-cert=server.pem", "--tls-key=server-key.pem", "--tls-client-ca=ca.pem", "--admin-token-file=admin", "--log-level=error"]
    node = cleanup.enter_context(subprocess.Popen([binary(), "serve", "--data=data", "--listen=127.0.0.1:0", *flags], cwd=tmp_path))
    cleanup.callback(node.kill)
    address = eventually(lambda: (tmp_path / "data/address").exists() and (tmp_path / "data/address").read_text().strip())
    address = address.removeprefix("https://")

    with pytest.raises(carillon.CarillonError, match="CERTIFICATE_VERIFY_FAILED"):
        make_app(f"https://{address}").job("a").enqueue()
    monkeypatch.setenv("CARILLON_TLS_CA", str(tmp_path / "ca.pem"))
    certified = make_app(address, tls_client_cert=tmp_path / "client-producer.pem", tls_client_key=tmp_path / "client-producer-key.pem")
    with pytest.raises(carillon.CarillonError, match="producer"):
        certified.job("a").enqueue()

    app = make_app(address, token_file=tmp_path / "token")
    task = app.task(name="answer")(lambda: 42)
    work(app)
    eventually(lambda: "unauthenticated" in caplog.text)
    (tmp_path / "token").write_text(admin_token + "\n")
    assert task.enqueue().result(HANG) == 42

    anonymous = make_app(address)
    anonymous.task(task.function)
    with pytest.raises(carillon.CarillonError, match="unauthenticated"):
        carillon.Worker(anonymous).run()
