"""Clusters with several leaders. Two proxies add their headers to one server's responses."""

from __future__ import annotations

import asyncio

import pytest
from support import Proxy, Reply, eventually

import carillon
from carillon import _failover
from carillon._connection import Connection
from carillon._settings import Settings


def node(name, *, home="", leader=""):
    def intercept(call):
        reply = call.forward()
        named = {"Check": name, "Claim": home, "Exchange": home}.get(call.method, "")
        return Reply(reply.status, reply.body, {"Carillon-Leader": leader, "Carillon-Home": named})

    return intercept


@pytest.fixture
def second(server, cleanup):
    return cleanup.enter_context(Proxy(server.address))


@pytest.fixture
def connect(proxy, second, queue, cleanup, monkeypatch):
    """Makes a worker's connection, as a function that makes a call, waits for the searches, and returns the proxies that got the call."""
    monkeypatch.setattr("carillon._node._PROBE_TIMEOUT", 60)
    monkeypatch.setattr(_failover, "_RETURN_INTERVAL", 0)
    loop = asyncio.new_event_loop()
    cleanup.callback(loop.close)

    def make(**options):
        connection = Connection(Settings([proxy.address, second.address], options), for_worker=True)
        cleanup.callback(lambda: loop.run_until_complete(connection.close()))

        async def call(method):
            proxy.calls.clear()
            second.calls.clear()
            if method == "Claim":
                await connection.call("WorkerService/Claim", {"worker": "w", "queues": [queue], "wait": "0s"})
            else:
                await connection.call(f"JobService/{method}", {"queue": queue})
            await asyncio.gather(*(task for name, task in connection._failover._activities.items() if isinstance(name, str)))
            return [each for each in (proxy, second) if each.bodies(method)]

        return lambda method: loop.run_until_complete(call(method))

    return make


@pytest.mark.parametrize(("name", "spread", "moves"), [("b", True, True), ("b", False, False), ("", True, False)])
def test_a_client_moves_to_a_node_that_leads_shards_and_stays(connect, proxy, second, name, spread, moves):
    proxy.intercept, second.intercept = node("", home="b", leader="none"), node(name, leader="none")
    call = connect(spread=spread)
    assert call("ListJobs") == [proxy]
    assert [call("Claim") for _ in range(3)] == [[second if moves else proxy]] * 3


@pytest.mark.parametrize(
    "reply",
    [
        None,
        Reply(200, {}),
        Reply(200, {}, {"Carillon-Home": "b", "Carillon-Isolated": "true"}),
        Reply(200, {"results": [{"error": {"code": "unavailable"}}]}, {"Carillon-Home": "b"}),
    ],
)
def test_claims_go_to_their_home_until_it_is_dropped(connect, proxy, second, reply):
    proxy.intercept, second.intercept = node("a", home="b"), node("b", home="a node without an address")
    call = connect()
    assert [call(method) for method in ("Claim", "Claim", "Claim", "ListJobs")] == [[proxy], [proxy], [second], [proxy]]
    second.intercept = lambda call: reply
    assert second in call("Claim")
    assert call("Claim") == [proxy]


def test_a_worker_reports_to_its_home_and_leaves_it_when_it_freezes(make_app, work, proxy, second):
    proxy.intercept, second.intercept = node("a", home="b"), node("b", home="b")
    app = make_app([proxy.address, second.address])

    @app.task(name="one")
    def one() -> int:
        return 1

    work(app)
    eventually(lambda: one.enqueue().result() and (second.bodies("Complete") or second.bodies("Exchange")))
    proxy.calls.clear()
    second.intercept = lambda call: second.closed.wait() and None
    eventually(lambda: proxy.bodies("Claim"))


def test_spread_must_be_a_boolean():
    with pytest.raises(TypeError, match="spread must be True or False, not 'false'"):
        carillon.App(spread="false")
