"""The displayed orders of one instrument."""

from collections.abc import Callable
from dataclasses import dataclass
from decimal import Decimal
from typing import NamedTuple

from .instrument import Scale, Side


class StaleBook(Exception):
    """The feed is reconnecting or closed, or the event loop was blocked. The feed may recover."""


class Level(NamedTuple):
    price: Decimal
    quantity: Decimal
    orders: int


@dataclass
class RestingOrder:
    side: Side
    price: Decimal
    quantity: Decimal


class Book:
    """An order book. `Feed` changes it; everything else only reads. Reading raises `StaleBook` unless it `is_current`."""

    def __init__(self, symbol: str, scale: Scale, is_current: Callable[[], bool] = lambda: True) -> None:
        self.symbol, self.scale = symbol, scale
        self._is_current = is_current
        self._state = "H"
        self._orders: dict[int, RestingOrder] = {}
        self._levels: dict[Side, dict[Decimal, Level]] = {"buy": {}, "sell": {}}

    @property
    def is_current(self) -> bool:
        return self._is_current()

    @property
    def state(self) -> str:
        """The trading state, as in ITCH: `T` trading, `H` halted or closed, `P` paused, `Q` quotation only."""
        self._check()
        return self._state

    @state.setter
    def state(self, state: str) -> None:
        self._state = state

    @property
    def orders(self) -> dict[int, RestingOrder]:
        """The resting orders, by order reference. Orders of one price are in priority order."""
        self._check()
        return self._orders

    def levels(self, side: Side) -> list[Level]:
        """Returns the price levels, best first."""
        self._check()
        return sorted(self._levels[side].values(), reverse=side == "buy")

    def best(self, side: Side) -> Level | None:
        self._check()
        return (max if side == "buy" else min)(self._levels[side].values(), default=None)

    def _check(self) -> None:
        if not self.is_current:
            raise StaleBook(f"the book of {self.symbol} is not current: check `is_current`, or await the feed's next update")

    def clear(self) -> None:
        self._state, self._orders, self._levels = "H", {}, {"buy": {}, "sell": {}}

    def add(self, reference: int, order: RestingOrder) -> None:
        self._orders[reference] = order
        self._change_level(order, order.quantity, 1)

    def reduce(self, reference: int, quantity: Decimal | None = None) -> RestingOrder:
        """Removes `quantity` from an order, by default all of it."""
        order = self._orders[reference]
        quantity = order.quantity if quantity is None else quantity
        order.quantity -= quantity
        self._change_level(order, -quantity, 0 if order.quantity else -1)
        if not order.quantity:
            del self._orders[reference]
        return order

    def _change_level(self, order: RestingOrder, quantity: Decimal, orders: int) -> None:
        levels = self._levels[order.side]
        old = levels.pop(order.price, Level(order.price, Decimal(0), 0))
        if old.orders + orders:
            levels[order.price] = Level(order.price, old.quantity + quantity, old.orders + orders)
