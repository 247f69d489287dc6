"""Keys made of a call's arguments: the same in each process that means the same, or refused."""

from __future__ import annotations

import enum
import functools
import itertools
import re
import threading
from dataclasses import dataclass, field
from decimal import Decimal
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from uuid import UUID

import pytest
from quorlock import Client, Guard, InvalidArgumentError

if TYPE_CHECKING:
    from collections.abc import Callable


class Colour(enum.Enum):
    """Shown with a colon in sets and dicts."""

    RED = 1
    BLUE = 2


class Customer:
    """Has no text of its own."""

    def __init__(self, number: int) -> None:
        self.number = number

    def name(self) -> str:
        return f"customer {self.number}"


class Unsaved:
    """A row that has no number yet."""

    def __init__(self, shown: str) -> None:
        self.shown = shown

    def __str__(self) -> str:
        return self.shown


@dataclass
class Basket:
    """Shows all that it has."""

    number: int
    customer: Customer | None = None
    tags: frozenset[str] = frozenset()
    lines: list[int] = field(default_factory=list)


ADDRESS, ORDER, BYTES, MISSING = (
    "address in memory",
    "order differs",
    "Decode it",
    "would share one lock",
)
UNSTABLE = [
    (Customer(7), ADDRESS),
    ([1, Customer(7)], ADDRESS),
    ({"by": (Customer(7),)}, ADDRESS),
    (Basket(1, Customer(7)), ADDRESS),
    (lambda: None, ADDRESS),
    (functools.partial(print, Customer(7)), ADDRESS),
    (Customer(7).name, ADDRESS),
    ((number for number in range(3)), ADDRESS),
    (map(str, [1]), ADDRESS),
    (threading.Lock(), ADDRESS),
    ({"a"}, ORDER),
    (frozenset({3}), ORDER),
    ([{"a: b", "c"}], ORDER),
    ({"tags": {"{a}", "b"}}, ORDER),
    ([{Colour.RED, Colour.BLUE}], ORDER),
    (Basket(1, tags=frozenset({"a"})), ORDER),
    (b"42", BYTES),
    (bytearray(b"42"), BYTES),
    ([b"it's"], BYTES),
    (float("nan"), MISSING),
    (Decimal("nan"), MISSING),
    ([None], MISSING),
    ((None, [None]), MISSING),
    (Unsaved("Order object (None)"), MISSING),
    (Unsaved("Order None"), MISSING),
]


@pytest.mark.parametrize(("value", "why"), UNSTABLE, ids=lambda value: type(value).__name__)
@pytest.mark.parametrize("template", ["a:{it}", "a:{it!r}", "a:{it!s:.3}"])
def test_what_has_no_text_of_its_own_is_no_key(
    template: str, value: object, why: str, client: Client
) -> None:
    @client.locked(template)
    def function(it: object) -> None:
        raise AssertionError("ran")

    with pytest.raises(InvalidArgumentError, match=why) as error:
        function(value)
    assert error.value.field == "it"


STABLE = [
    (42, "42"),
    ("None", "None"),
    ("{a, b}", "{a, b}"),
    (0.5, "0.5"),
    (Colour.RED, "Colour.RED"),
    (UUID(int=7), "00000000-0000-0000-0000-000000000007"),
    ([1, None], "[1, None]"),
    ({"a": 1, "b": {"c": "d, e"}}, "{'a': 1, 'b': {'c': 'd, e'}}"),
    ({Colour.RED: 1, Colour.BLUE: 2}, "{<Colour.RED: 1>: 1, <Colour.BLUE: 2>: 2}"),
    (Unsaved("Nonesuch (None left)"), "Nonesuch (None left)"),
    (Customer, f"<class '{__name__}.Customer'>"),
]


@pytest.mark.filterwarnings("ignore:the name .* ends in None")
@pytest.mark.parametrize(("value", "text"), STABLE, ids=lambda value: type(value).__name__)
def test_any_other_text_is_taken(value: object, text: str, client: Client) -> None:
    @client.locked("a:{it}")
    def function(it: object) -> str:
        return Guard.current().resource

    assert function(value) == f"a:{text}"


@pytest.mark.parametrize(
    ("name", "why"),
    [
        ("invoice:None", MISSING),
        ("invoiceNone", MISSING),
        ("None/7", MISSING),
        ("tenant None 7", MISSING),
        ("(7, None)", MISSING),
        (f"user:{Customer(7)}", ADDRESS),
        (f"tags:{ {'red', 'green'} }", ORDER),
        (f"invoice:{b'42'!r}", BYTES),
    ],
    # The names themselves differ from process to process, and so from worker to worker.
    ids=itertools.count(),
)
def test_a_function_gives_no_such_text_either(name: str, why: str, client: Client) -> None:
    @client.locked(lambda: name)
    def function() -> None:
        raise AssertionError("ran")

    with pytest.raises(InvalidArgumentError, match=why) as error:
        function()
    assert error.value.field == "key"


@pytest.mark.parametrize(
    "name",
    ["{invoice}:42", "{42}", "book:None of these", "Nonesuch", '{"a":1,"b":"c, d"}', "crash at 0x7f"],
)
def test_a_function_gives_any_other_text(name: str, client: Client) -> None:
    assert client.locked(lambda: name)(lambda: Guard.current().resource)() == name
    # A lock is taken as it is: whoever makes one names it.
    by_lock = client.locked(lambda: client.mutex("plan:None"))
    with pytest.warns(RuntimeWarning, match="ends in None"):
        assert by_lock(lambda: Guard.current().resource)() == "plan:None"


def taking_anything(function: Callable[..., Any]) -> Callable[..., Any]:
    """A decorator as people write it."""

    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return function(*args, **kwargs)

    return wrapper


def test_a_function_that_takes_anything_is_judged_by_its_calls(client: Client) -> None:
    @client.locked("order:{pk}:{request.user}")
    @taking_anything
    def dispatch(request: object, pk: int) -> str:
        return Guard.current().resource

    request = SimpleNamespace(user="ada")
    assert dispatch(request=request, pk=7) == "order:7:ada"
    with pytest.raises(
        InvalidArgumentError, match="uses 'pk', which this call must pass as a keyword argument"
    ):
        dispatch(request, 7)


def test_a_method_is_called_as_it_is_bound(client: Client) -> None:
    """As by Django's `method_decorator`: what it decorates looks like the method, and has a self."""

    class View:
        def post(self, request: str, pk: int = 1) -> str:
            return f"{request} under {Guard.current().resource}"

    bound = functools.wraps(View.post)(functools.partial(View.post.__get__(View())))
    assert client.locked("order:{pk}")(bound)("paid", pk=7) == "paid under order:7"
    assert client.locked("order:{pk}")(bound)("paid", 8) == "paid under order:8"
    assert client.locked("order:{pk}")(bound)("paid") == "paid under order:1"
    assert client.locked("orders")(bound)("paid", pk=7) == "paid under orders"


def test_a_key_names_what_a_wrapped_function_takes(client: Client) -> None:
    def logged(function: Callable[..., str]) -> Callable[..., str]:
        return functools.wraps(function)(taking_anything(function))

    @client.locked("invoice:{number}:{kind}")
    @logged
    def charge(number: int, kind: str = "full") -> str:
        return Guard.current().resource

    assert [charge(7), charge(number=8, kind="half")] == ["invoice:7:full", "invoice:8:half"]
    with pytest.raises(InvalidArgumentError, match=re.escape("uses 'nr', which is not a parameter")):
        client.locked("invoice:{nr}")(charge)
    with pytest.raises(TypeError, match="missing a required argument: 'number'"):
        charge()


def test_equal_calls_have_one_key_in_whatever_order_they_name_their_arguments(client: Client) -> None:
    @client.locked("report:{filters}")
    def report(**filters: object) -> str:
        return Guard.current().resource

    assert report(year=2024, area="eu") == report(area="eu", year=2024)
    assert report(by={"b": 1, "a": 2}) == "report:{'by': {'b': 1, 'a': 2}}"
