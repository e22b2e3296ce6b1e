from __future__ import annotations

import enum
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Literal, NewType, TypedDict
from uuid import UUID

import pytest
from support import HANG

import carillon
from carillon import _values, _wire

if TYPE_CHECKING:
    from nowhere import Unknown

UserId = NewType("UserId", int)


class Color(enum.Enum):
    RED = "red"


@dataclass
class Order:
    due: datetime
    parts: list[Order]
    note: str = ""


class Address(TypedDict):
    since: date


NOON = datetime(2026, 1, 1, 12, tzinfo=timezone.utc)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (int, 2**70),
        (float, 1.5),
        (str, "naïve \0 🔔"),
        (int | None, None),
        (UserId, 7),
        (Literal["a", "b"], "b"),
        (tuple[int, str], (1, "a")),
        (tuple[int, ...], (1, 2)),
        (set[str], {"a", "b"}),
        (dict[int, Decimal], {1: Decimal("0.10")}),
        (UUID, UUID(int=1)),
        (Color, Color.RED),
        (Order | None, Order(NOON, [Order(NOON, [], "inner")])),
        (Address, {"since": date(2026, 1, 1)}),
        (Any, {"a": [None]}),
    ],
)
def test_a_value_arrives_as_it_was_sent(hint, value):
    received = _values.convert(_values.parse(_values.encode(value, "x"), "x"), hint, "x")
    assert (received, type(received)) == (value, type(value))


@pytest.mark.parametrize(
    ("hint", "value", "message"),
    [
        (int, "2", "x must be int, but is '2'"),
        (int, True, "x must be int, but is True"),
        (bool, 1, "x must be bool, but is 1"),
        (str, None, "x must be str, but is None"),
        (list[int], [1, "a"], "x[1] must be int"),
        (list[str], "abc", "x must be list, but is 'abc'"),
        (tuple[int, int], [1], "x must be tuple[int, int]"),
        (Literal["a"], "b", "Literal['a'], but is 'b'"),
        (Color, "blue", "x must be Color"),
        (Order | None, {"due": "noon", "parts": []}, "x.due must be datetime"),
        (Order, {"parts": []}, "x is not a valid Order"),
    ],
)
def test_a_mismatch_names_its_place(hint, value, message):
    with pytest.raises(TypeError) as raised:
        _values.convert(value, hint, "x")
    assert message in str(raised.value)


def test_arguments_are_checked_before_anything_is_sent():
    @carillon.App().task
    def task(a: int, b: Unknown = None, **rest: str) -> None: ...

    assert task.job(1, b=[1], c="x").spec["payload"] == _wire.to_base64(b'{"a":1,"b":[1],"c":"x"}')
    for arguments, message in [
        ({}, "missing a required argument: 'a'"),
        ({"a": "one"}, "do not fit task task: a must be int"),
        ({"a": 1, "c": 2}, "c must be str"),
        ({"a": 1, "b": object()}, "as JSON: object is not supported"),
        ({"a": 1, "b": float("nan")}, "as JSON"),
        ({"a": 1, "b": "\ud800"}, "as JSON"),
    ]:
        with pytest.raises(TypeError, match=message):
            task.job(**arguments)


def test_arguments_are_stored_in_the_order_of_the_parameters_and_bound_as_in_a_call():
    @carillon.App().task
    def task(a: int, b: int = 0, *, c: int) -> None: ...

    assert task.job(c=3, a=1).spec["payload"] == _wire.to_base64(b'{"a":1,"c":3}')
    for args, kwargs, message in [
        ((1, 2, 3), {"c": 3}, "too many positional arguments"),
        ((1,), {"a": 1, "c": 3}, "multiple values for argument 'a'"),
        ((1,), {"c": 3, "d": 4}, "unexpected keyword argument 'd'"),
        ((1, 2), {}, "argument: 'c'"),
    ]:
        with pytest.raises(TypeError, match=message):
            task.job(*args, **kwargs)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"countdown": 5}, "unknown option 'countdown'"),
        ({"delay": -1}, "delay must be finite and not negative"),
        ({"delay": "5m"}, "delay must be a number of seconds"),
        ({"at": datetime(2030, 1, 1)}, "at has no time zone"),
        ({"at": NOON, "delay": 1}, "cannot be combined"),
        ({"retry": 3}, "retry must be a carillon.Retry"),
        ({"unique_key": ""}, "unique_key is empty"),
    ],
)
def test_an_invalid_option_fails_at_the_declaration(options, message):
    with pytest.raises((TypeError, ValueError), match=message):
        carillon.App().task(**options)(lambda: None)


def test_a_task_needs_named_parameters_and_a_name_of_its_own():
    app = carillon.App()
    with pytest.raises(TypeError, match="positional parameter"):
        app.task(lambda *numbers: None)
    app.task(name="twice")(lambda: None)
    with pytest.raises(ValueError, match="already has a task named 'twice'"):
        app.task(name="twice")(lambda: None)


def test_a_result_is_truncated_only_beyond_the_limit():
    largest = b"x" * _wire.MAX_RESULT
    assert _wire.truncate_result(largest) == largest
    cut = _wire.truncate_result(largest + b"x")
    assert len(cut) <= _wire.MAX_RESULT
    assert b"\n[carillon: output truncated, 129 of 262145 bytes omitted]\n" in cut
    assert b"\n[carillon: output truncated, 260097 of 262145 bytes omitted]\n" in _wire.brief_result(cut)


@pytest.mark.parametrize(("option", "allowed"), [("overlap", "'skip'"), ("catch_up", "'latest'")])
def test_an_unknown_policy_is_refused_with_the_allowed_ones(app, option, allowed):
    with pytest.raises(ValueError, match=f"{option} must be one of .*{allowed}.*, but is 'x'"):
        app.job("a").schedule("a", every=60, **{option: "x"})


def test_values_cross_a_real_worker(app, work):
    @app.task
    def extend(term: timedelta) -> timedelta:
        return 2 * term

    @app.task
    def today() -> datetime | date:
        return NOON.date()

    work(app)
    assert extend.enqueue(timedelta(days=1)).result(HANG) == timedelta(days=2)
    with pytest.raises(carillon.ResultUnavailable, match="is date, but would arrive as datetime"):
        today.enqueue().result(HANG)
