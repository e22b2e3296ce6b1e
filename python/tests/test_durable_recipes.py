"""Runs the recipes of docs/guides/durable-steps.md, with and without forced replays."""

import functools
import re
import shlex
import sys
import types
from unittest import mock

import pytest
from support import ROOT, binary, run

import carillon

PAGE = (ROOT / "docs/guides/durable-steps.md").read_text()
DAY = 86400


class Shop:
    """Lists the calls of its functions, each of which first runs the hook of that name."""

    def __init__(self):
        self.calls, self.hooks = [], {}

    def __getattr__(self, name):
        if name.startswith("_"):
            raise AttributeError(name)

        def function(*arguments):
            self.calls.append(call := " ".join(map(str, (name, *arguments))))
            self.hooks.get(name, lambda: None)()
            return call

        return function


@pytest.fixture
def shop(monkeypatch):
    monkeypatch.setitem(sys.modules, "shop", shop := Shop())
    return shop


@pytest.fixture(params=[False, True], ids=["plain", "replayed"])
def recipes(request, shop, carillon_server, cleanup):
    module = types.ModuleType("recipes")
    exec("\n".join(re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)), vars(module))
    cleanup.enter_context(module.app.client)
    carillon_server.work(module.app, force_replay=request.param)
    return module


def test_an_approval_with_a_timeout(recipes, shop, carillon_server):
    approved, rejected, ignored = (recipes.approve_expense.options(id=f"expense-{n}", retention=9 * DAY).enqueue(n) for n in (42, 43, 44))
    carillon_server.advance(3 * DAY - 1)
    command = shlex.split(re.search(r"^carillon (jobs signal .*)", PAGE, re.MULTILINE)[1])
    run(binary(), *command, env={"CARILLON_ADDR": carillon_server.address})
    rejected.signal("decision", "rejected")
    carillon_server.advance(2)
    assert [job.result(0) for job in (approved, rejected, ignored)] == ["approved", "rejected", "expired"]
    assert sorted(shop.calls) == ["ask_manager 42", "ask_manager 43", "ask_manager 44", "pay 42"]


@pytest.mark.parametrize(
    ("errors", "is_cancelled", "state", "calls"),
    [
        ({"ship": [OSError, None]}, False, "succeeded", "reserve charge ship ship"),
        ({"ship": OSError}, False, "dead", "reserve charge ship ship ship ship ship refund release"),
        ({"reserve": carillon.NonRetryable}, False, "dead", "reserve release"),
        ({"ship": OSError}, True, "cancelled", "reserve charge ship refund release"),
        ({"ship": carillon.NonRetryable, "refund": [OSError, None]}, True, "cancelled", "reserve charge ship refund refund release"),
    ],
)
def test_a_saga_with_compensation(recipes, shop, carillon_server, errors, is_cancelled, state, calls):
    shop.hooks = {name: mock.Mock(side_effect=error) for name, error in errors.items()}
    job = recipes.place_order.enqueue(7)
    carillon_server.advance(1)
    if is_cancelled:
        job.cancel()
    carillon_server.advance(3600)
    assert job.state() == state and shop.calls == [f"{name} 7" for name in calls.split()]


@pytest.mark.parametrize(
    ("refund_errors", "cancelled_in", "calls"),
    [
        ([None], "ship", "refund release"),
        ([None], "refund", "refund release"),
        ([OSError, None], "refund", "refund refund release"),
        ([OSError, OSError, None], "a delay", "refund refund refund release"),
    ],
)
def test_a_saga_finishes_its_compensations_after_a_cancellation(recipes, shop, carillon_server, refund_errors, cancelled_in, calls):
    errors = {"ship": mock.Mock(side_effect=carillon.NonRetryable), "refund": mock.Mock(side_effect=refund_errors)}

    def hook(name):
        if name == cancelled_in:
            recipes.app.client.handle("order").cancel()
        errors[name]()

    shop.hooks = {name: functools.partial(hook, name) for name in errors}
    job = recipes.place_order.options(id="order").enqueue(7)
    carillon_server.advance(1)
    if cancelled_in == "a delay":
        job.cancel()
    carillon_server.advance(3600)
    assert job.state() == "cancelled" and shop.calls == [f"{name} 7" for name in f"reserve charge ship {calls}".split()]


def test_a_fan_out_with_a_limit(recipes, shop, carillon_server):
    photos, unfinished = list("abcdefgh"), []
    job = recipes.resize_album.enqueue(photos)
    shop.hooks["resize"] = lambda: unfinished.append(sum(entry.state == "pending" for entry in job.journal()))
    carillon_server.advance(1)
    assert job.result(0) == sorted(shop.calls) == [f"resize {photo}" for photo in photos]
    assert max(unfinished) == 3


def test_a_reminder_loop(recipes, shop, carillon_server):
    paid, overdue = (recipes.collect.options(retention=30 * DAY).enqueue(n) for n in (1, 2))
    carillon_server.advance(8 * DAY)
    paid.signal("paid")
    carillon_server.advance(14 * DAY)
    assert [paid.result(0), overdue.result(0)] == ["paid", "overdue"]
    assert sorted(shop.calls) == ["remind 1 1", "remind 2 1", "remind 2 2", "remind 2 3"]
