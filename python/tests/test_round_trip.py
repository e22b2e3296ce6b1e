"""Has no `from __future__ import annotations`, so that it tests each Python version's own evaluation of them."""

import base64
import enum
import json
import re
import sys
import uuid
from collections import Counter, OrderedDict
from collections.abc import Sequence, Set
from contextlib import nullcontext
from dataclasses import InitVar, dataclass, field
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypedDict, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import pytest

import carillon
from carillon import _results, _values, _wire

T = TypeVar("T")
ID = UUID(int=1)
DAY = date(2026, 1, 1)


@dataclass(frozen=True)
class Charge:
    cents: int


@dataclass(frozen=True)
class Refund:
    cents: int


class Tip(Charge):
    pass


@dataclass
class Credit:
    cents: int
    kind: Literal["credit"] = "credit"


@dataclass
class Debit:
    cents: int
    kind: Literal["debit"] = "debit"


@dataclass
class Box(Generic[T]):
    item: T


@dataclass
class Doubled:
    cents: int

    def __post_init__(self):
        self.cents *= 2


@dataclass
class Stamped:
    id: UUID = field(init=False, default_factory=uuid.uuid4)


class Entry(TypedDict):
    event: Charge | Refund


Color = enum.Enum("Color", {"RED": "red"}, type=str)
Alarm = enum.Enum("Alarm", {"RED": "red"})


class Invoice(pydantic.BaseModel, strict=True, extra="forbid"):
    due: date = pydantic.Field(alias="dueOn")
    terms: timedelta = timedelta(days=30)
    ids: set[UUID] = {ID}
    note: Any = None


class Reminder(Invoice):
    pass


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Tax(pydantic.BaseModel, use_enum_values=True):
    """pydantic converts none of these defaults."""

    rate: float = 0
    bands: list[float] = [1]
    color: Color = Color.RED


class Basket(pydantic.BaseModel):
    taxes: dict[str, Tax] = pydantic.Field({}, alias="Taxes")
    charge: Charge | None = pydantic.Field(None, validation_alias=pydantic.AliasChoices("fee", pydantic.AliasPath("fees", 0)))


class Level(enum.Enum):
    LOW = 1


class Slot(NamedTuple):
    id: UUID
    day: date | None = None


class Open(pydantic.BaseModel, extra="allow"):
    pass


class Partial(pydantic.BaseModel, extra="ignore"):
    pass


def task_for(hint):
    def function(x: hint) -> hint: ...

    return carillon.App().task(name=uuid.uuid4().hex)(function)


def deliver(task, *args):
    return task._signature.decode(base64.b64decode(task.job(*args).spec["payload"]))


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Charge | Refund, Charge(5)),
        (list[Credit | Debit], [Debit(5), Credit(5)]),
        (UUID | str, str(ID)),
        (int | UUID, ID),
        (date | datetime, datetime(2026, 1, 1)),
        (Box[list[Decimal]], Box([Decimal("0.10")])),
        (frozenset[tuple[int, date]], frozenset({(1, DAY)})),
        (dict[int, Color], {1: Color.RED}),
        (dict[UUID, int], {ID: 1}),
        (list[dict[date, dict[Decimal, Color]]], [{DAY: {Decimal("0.10"): Color.RED}}]),
        (Box[dict[datetime, int]], Box({datetime(2026, 1, 1): 1})),
        (dict[Level, timedelta] | None, {Level.LOW: timedelta(1)}),
        (dict[timedelta | None, bool], {timedelta(1): True, None: False}),
        (OrderedDict[UUID, date], OrderedDict({ID: DAY})),
        (Counter[UUID], Counter({ID: 2})),
        (Set[UUID], {ID}),
        (time, time(9, 30)),
        (Path, Path("a/b")),
        (list[Slot], [Slot(ID, DAY), Slot(ID)]),
        (Decimal, Decimal("NaN")),
        (list[timedelta], [timedelta.min, timedelta.max, timedelta(0), timedelta(seconds=100), -timedelta.resolution]),
        (list[Invoice] | None, [Invoice(dueOn=DAY)]),
        (pydantic.RootModel[list[date]], pydantic.RootModel[list[date]]([DAY])),
    ],
)
def test_a_declared_value_arrives_unchanged(hint, value, caplog):
    task = task_for(hint)
    assert repr(deliver(task, value)["x"]) == repr(value)
    assert repr(_results.result_of({"result": _wire.to_base64(task._signature.encode_result(value))}, hint, "job")) == repr(value)
    assert not caplog.text


@pytest.mark.parametrize(
    ("hint", "value", "text"),
    [
        (float | Decimal, 1, "1"),
        (str | Sequence[int], (1, 2), "[1,2]"),
        (set[int], [1, 1], "[1,1]"),
        (str, Color.RED, '"red"'),
        (str | None, ID, f'"{ID}"'),
        (UUID, str(ID), f'"{ID}"'),
        (Charge, {"cents": 5}, '{"cents":5}'),
        (Doubled, {"cents": 5}, '{"cents":5}'),
        (Tax, Tax(), '{"rate":0.0,"bands":[1.0],"color":"red"}'),
        (dict[str, int], Charge(5), '{"cents":5}'),
        (datetime, datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")), '"2026-10-25T02:30:00+01:00"'),
        (timedelta, timedelta(seconds=90.5), '"PT90.5S"'),
    ],
)
def test_a_value_that_becomes_the_declared_type_keeps_its_bytes(hint, value, text, caplog):
    assert base64.b64decode(task_for(hint).job(value).spec["payload"]).decode() == f'{{"x":{text}}}'
    assert not caplog.text


@pytest.mark.parametrize(
    ("hint", "value", "message"),
    [
        (Charge | Refund, Refund(5), "x is Refund, but would arrive as Charge: members of its union"),
        (dict[str, list[Charge | Refund]], {"a": [Refund(5)]}, "x['a'][0] is Refund"),
        (set[Charge | Refund], {Charge(5), Refund(5)}, "is Refund"),
        (Box[Charge | Refund], Box(Refund(5)), "x.item is Refund"),
        (Entry, {"event": Refund(5)}, "x['event'] is Refund"),
        (Charge, Refund(5), "x is Refund"),
        (Charge | Tip, Tip(5), "x is Tip"),
        (Refund | Charge, Tip(5), "would arrive as Refund"),
        (tuple[UUID, Charge | Refund], (ID, Refund(5)), "x[1] is Refund"),
        (Invoice | dict, Invoice(dueOn=DAY), "would arrive as dict"),
        (set[int] | list[int], [1, 1], "x is list"),
        (str | timedelta, timedelta(1), "x is timedelta"),
        (Charge | dict[str, int], {"cents": 5}, "x is dict"),
        (Color | Alarm, Alarm.RED, "x is Alarm"),
        (datetime | date, DAY, "x is date"),
        (dict, {1: 1, "1": 2}, "keys must also differ"),
        (dict, {ID: 1, str(ID): 2}, "keys must also differ"),
        (dict, {(1, 2): 1}, "tuple is not supported as the key"),
        (float, 2**53 + 1, "x is int"),
        (Doubled, Doubled(1), "x.cents would arrive with another value"),
        (Invoice, Reminder(dueOn=DAY), "x is Reminder"),
        (Invoice, Invoice(dueOn=DAY, note=ID), "x.note is UUID"),
        (Login, Login(password="secret"), "x.password would arrive with another value"),
        (Any, Invoice(dueOn=DAY), "annotate it"),
        (Any, [1, timedelta(1)], "x[1] is timedelta"),
    ],
)
def test_a_value_that_would_change_is_refused(hint, value, message):
    task = task_for(hint)
    for send in (task.job, lambda value: task.step(payload=value)):
        with pytest.raises(TypeError) as raised:
            send(value)
        assert message in str(raised.value)


@pytest.mark.parametrize(
    ("hint", "value", "message"),
    [
        (Any, (1, 2), "x is tuple, but would arrive as list"),
        ("OnlyForTypeCheckers", Decimal(1), "x is Decimal, but would arrive as str"),
        (dict[str, Any] | str, {"id": ID}, "x['id'] is UUID"),
        (dict, {1: 2}, "a key of x is int"),
        (Box, Box(DAY), "x.item is date"),
        (Stamped, Stamped(), "init=False"),
        (str | UUID, ID, "x is UUID, but would arrive as str"),
        (list[str] | list[UUID], [ID], "x[0] is UUID"),
        (str | Color, Color.RED, "x is Color"),
        (list[int] | tuple[int, ...], (1,), "x is tuple"),
        (tuple[int, ...] | list[int], [1], "x is list"),
        (Charge | dict, Charge(5), "would arrive as dict"),
        (dict[int | str, int], {1: 1}, "a key of x is int"),
        (Charge | None, Tip(5), "x is Tip, but would arrive as Charge"),
        (Charge | Refund, Tip(5), "x is Tip, but would arrive as Charge"),
    ],
)
def test_a_value_that_would_arrive_in_its_json_form_or_as_its_base_class_is_refused(hint, value, message):
    task = task_for(hint)
    with pytest.raises(TypeError) as raised:
        task.job(value)
    assert message in str(raised.value)
    with pytest.raises(TypeError, match="would arrive"):
        task._signature.encode_result(value)


@dataclass
class Line:
    id: UUID
    color: Color
    price: float
    tags: list[str]
    event: Credit | Debit | None


class Page(pydantic.BaseModel):
    title: str = pydantic.Field(alias="Title")
    at: datetime
    tax: float = 0
    pages: list["Page"] = []


class Positive(pydantic.BaseModel):
    cents: int = pydantic.Field(gt=0)


def calls_into(module, action):
    """Counts the calls of the functions in one of the SDK's modules."""
    calls = []
    sys.setprofile(lambda frame, event, argument: event == "call" and frame.f_code.co_filename.endswith(module) and calls.append(1))
    try:
        action()
    finally:
        sys.setprofile(None)
    return len(calls)


@pytest.mark.parametrize(
    ("hint", "make", "is_decoded"),
    [
        (Line, lambda n: Line(ID, Color.RED, n, ["a"], (Credit(n), Debit(n), None)[n % 3]), False),
        (Page, lambda n: Page(Title="a", at=datetime(2026, 1, 1), pages=[Page(Title="b", at=datetime(2026, 1, 1))]), False),
        (dict[str, Any], lambda n: {"a": [n, None, 0.5]}, False),
        (tuple[int, Slot], lambda n: (n, Slot(ID, DAY)), False),
        (Positive, lambda n: Positive(cents=n + 1), True),
    ],
)
def test_the_check_of_a_list_does_not_grow_with_its_length(hint, make, is_decoded):
    task, short, long = task_for(list[hint]), [make(n) for n in range(3)], [make(n) for n in range(300)]
    assert deliver(task, long) == {"x": long}
    for module in ("_columns.py", "_round_trip.py"):
        assert calls_into(module, lambda: task.job(long)) <= 2 * calls_into(module, lambda: task.job(short))
    assert bool(calls_into("_ignored_fields.py", lambda: task.job(short))) == is_decoded


@dataclass
class OwnInit:
    cents: int

    def __init__(self, cents):
        self.cents = cents + 1


@dataclass
class OwnSetter:
    cents: int

    def __setattr__(self, name, value):
        super().__setattr__(name, value + 1)


@dataclass
class NeedsSecret:
    secret: InitVar[str]


class Tagged:
    kind: Literal["debit"]


@dataclass
class Untagged(Tagged):
    cents: int


def model(hint, default=..., **config):
    return pydantic.create_model("Model", __config__=config, a=(hint, default))


@pytest.mark.parametrize(
    "value",
    [
        OwnInit(1),
        OwnSetter(1),
        NeedsSecret("a"),
        Positive.model_construct(cents=0),
        model(Annotated[int, pydantic.AfterValidator(lambda a: a + 1)])(a=1),
        model(Annotated[int, pydantic.PlainSerializer(lambda a: a + 1)])(a=1),
        model(int, pydantic.Field(0, exclude=True))(a=1),
        model(int, pydantic.Field(0, serialization_alias="b"))(a=1),
        model(str, str_to_lower=True).model_construct(a="A"),
        model(float | None)(a=float("inf")),
        model(Decimal).model_construct(a=Decimal("NaN")),
        model(Any)(a=(1,)),
        model(datetime)(a=datetime(2026, 1, 1, tzinfo=timezone(timedelta(seconds=1)))),
    ],
)
def test_a_class_whose_code_or_settings_change_a_value_is_refused(value):
    with pytest.raises(TypeError):
        task_for(list[type(value)]).job([value] * 3)


def test_a_tag_that_is_not_sent_tells_no_members_apart():
    with pytest.raises(TypeError, match="would arrive as Credit"):
        task_for(Credit | Untagged).job(Untagged(5))


def test_a_stored_payload_is_read_in_its_json_form_without_an_annotation():
    assert task_for(Any)._signature.decode(b'{"x":"1.10"}') == {"x": "1.10"}


def test_a_name_for_type_checkers_affects_only_its_own_annotation():
    names = {"date": date, "dataclass": dataclass, "__name__": __name__}
    missing = "Missing" if sys.version_info >= (3, 14) else "'Missing'"
    exec(f"@dataclass\nclass Line:\n a: {missing}\n b: date\ndef pay(a: {missing}, line: Line) -> list[{missing}]: ...", names)
    line, pay = names["Line"](1, DAY), carillon.App().task(names["pay"])
    assert deliver(pay, 1, line) == {"a": 1, "line": line}
    with pytest.raises(TypeError, match="TYPE_CHECKING"):
        pay.job(Decimal(1), line)


def test_a_type_alias_is_followed():
    from typing_extensions import TypeAliasType

    events = TypeAliasType("Events", list[T], type_params=(T,))[TypeAliasType("Event", Charge | Refund)]
    assert deliver(task_for(events), [Charge(5)]) == {"x": [Charge(5)]}
    with pytest.raises(TypeError, match="is Refund"):
        task_for(events).job([Refund(5)])


def test_a_result_is_refused_only_if_it_would_be_read_as_another_value():
    with pytest.raises(TypeError, match="the result is Refund"):
        task_for(Charge | Refund)._signature.encode_result(Refund(5))
    assert task_for(int)._signature.encode_result("a") == b'"a"'


def test_every_error_of_a_result_is_a_type_error_so_that_the_task_does_not_fail():
    class Incomparable:
        def __eq__(self, other):
            raise RuntimeError

    stamped, box = Stamped(), Box(1)
    stamped.id = Incomparable()
    with pytest.raises(TypeError, match="init=False"):
        task_for(Stamped)._signature.encode_result(stamped)
    del box.item
    with pytest.raises(TypeError, match="AttributeError"):
        task_for(Box)._signature.encode_result(box)


@pytest.mark.parametrize(
    ("hint", "value", "ignored"),
    [
        (Tax | None, {"rate": 1, "new": 1}, "x.new"),
        (list[Basket], [{"Taxes": {"a": {"new": 1}}}], "x[0].Taxes['a'].new"),
        (Box[pydantic.RootModel[list[Tax]]], {"item": [{"new": 1}]}, "x.item[0].new"),
        (Basket, {"fee": {"cents": 1, "new": 1}}, "x.fee.new"),
        (Basket, {"Taxes": {"a": {"rate": 1}}, "fees": [{"cents": 1}]}, None),
        (Open, {"new": 1}, None),
        (Partial, {"new": 1}, None),
    ],
)
def test_a_field_that_a_model_would_drop_needs_a_newer_worker_except_in_a_step(hint, value, ignored):
    signature = task_for(hint)._signature
    with pytest.raises(_values.UnknownArgument, match=re.escape(f"{ignored} is not a field")) if ignored else nullcontext():
        signature.decode(json.dumps({"x": value}).encode())
    signature.decode_step(json.dumps(value).encode())


def test_a_step_refuses_a_payload_that_fits_several_classes():
    assert task_for(Credit | Debit)._signature.decode_step(b'{"cents":5,"kind":"debit"}') == {"x": Debit(5)}
    assert task_for(list[int] | list[float])._signature.decode_step(b"[1]") == {"x": [1]}
    ambiguous = task_for(Charge | Refund)
    with pytest.raises(TypeError, match="x would be read as Charge"):
        ambiguous._signature.decode_step(b'{"cents":5}')
    with pytest.raises(TypeError, match="x would be read as Charge"):
        ambiguous.step(payload=Charge(5))


@pytest.mark.parametrize(
    ("hint", "arguments", "unknown"),
    [
        (int, {"renamed": 1}, True),
        (list[Charge], {"x": [{"cents": 1, "new": 1}]}, True),
        (Color | int, {"x": "blue"}, True),
        (dict[Color, int], {"x": {"blue": 1}}, True),
        (Credit | Debit, {"x": {"cents": 1, "kind": "new"}}, True),
        (Invoice, {"x": {"dueOn": "2026-01-01", "new": 1}}, True),
        (int, {}, False),
        (Color, {"x": 1}, False),
        (int | str, {"x": []}, False),
        (Credit | Debit, {"x": {"kind": "debit", "cents": "1"}}, False),
        (Invoice, {"x": {"dueOn": []}}, False),
        (timedelta, {"x": "PT"}, False),
    ],
)
def test_what_a_newer_task_could_know_is_distinct_from_a_wrong_type(hint, arguments, unknown):
    with pytest.raises(TypeError) as raised:
        task_for(hint)._signature.decode(json.dumps(arguments).encode())
    assert isinstance(raised.value, _values.UnknownArgument) == unknown


def test_the_reason_for_an_unavailable_result_is_one_line_of_500_bytes():
    assert _wire.unavailable_result("a\n" + "é" * 250).decode() == f"[carillon: result unavailable: a {'é' * 249}]"
    with pytest.raises(carillon.ResultUnavailable, match=r"unavailable: why$"):
        _results.result_of({"result": _wire.to_base64(_wire.unavailable_result("why"))}, Any, "job")
