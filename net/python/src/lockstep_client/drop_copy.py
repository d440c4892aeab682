"""Drop copy: the order events and executions of the firms that a user is entitled to (docs/how-to/drop-copy.md)."""

from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from struct import unpack_from
from typing import Self

from .instrument import Scale, Side, text
from .orders import limit_price
from .soup import Login, Position, Stream

EVENTS = {"A": "accepted", "U": "replaced", "M": "modified", "R": "restated", "O": "open", "C": "canceled",
          "E": "executed", "B": "broken"}


@dataclass(frozen=True)
class Report:
    """An event of one order. A field that does not apply is zero or empty."""

    #: A value of `EVENTS`, or the letter of an event of a later release.
    kind: str
    #: In ns since the Unix epoch.
    timestamp: int
    #: The trading day, as YYYYMMDD.
    date: int
    firm: str
    user: str
    symbol: str
    side: Side
    reference: int
    previous_reference: int
    #: The UserRefNum.
    ref: int
    client_order_id: str
    #: None for a market order.
    order_price: Decimal | None
    #: What was accepted, cancelled, executed or broken.
    quantity: Decimal
    open_quantity: Decimal
    #: The price of an execution.
    price: Decimal
    match_number: int
    liquidity: str
    reason: str


class DropCopy:
    """An async context manager and an iterator of reports. After a failure it resumes on any node, without a gap.

    To continue after a restart, store `position` together with the effects of each report, and pass it in again.
    """

    def __init__(self, nodes: str | Sequence[str], user: str, password: str, position: Position = Position(), *,
                 retry_seconds: float = 30) -> None:
        self._stream = Stream(Login(nodes, user, password, retry_seconds), position)

    @property
    def position(self) -> Position:
        """The message after the last report."""
        return self._stream.position

    async def __aenter__(self) -> Self:
        await self._stream.connect()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._stream.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Report:
        while (message := await self._stream.receive())[:1] != b"X":
            pass
        (timestamp, event, date, firm, user, symbol, price_decimals, quantity_exponent, side, reference,
         previous_reference, ref, client_order_id, order_price, quantity, open_quantity, price, match_number, liquidity,
         reason) = unpack_from(">QcI4s4x6s4x8sBbcQQIx14sqIIqQcc", message, 1)
        scale = Scale(price_decimals, quantity_exponent)
        return Report(EVENTS.get(text(event), text(event)), timestamp, date, text(firm), text(user), text(symbol),
                      "buy" if side == b"B" else "sell", reference, previous_reference, ref, text(client_order_id),
                      limit_price(scale, order_price), scale.quantity(quantity), scale.quantity(open_quantity),
                      scale.price(price), match_number, text(liquidity), text(reason))
