"""Drop copy: the order events, executions and transfers of the firms that a user is entitled to (docs/how-to/drop-copy.md)."""

from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from struct import unpack_from
from typing import Literal, Self

from .instrument import Fee, Scale, Side, amount, text
from .orders import limit_price
from .soup import Login, Position, Stream

EVENTS = {"A": "accepted", "U": "replaced", "M": "modified", "R": "restated", "O": "open", "C": "canceled",
          "E": "executed", "B": "broken"}
DIRECTIONS = {"D": "deposit", "W": "withdrawal", "P": "paid", "R": "received", "B": "booked"}
#: The reasons of a transfer, with their names in the admin protocol.
OUTCOMES = {0: "applied", 85: "unknown_asset", 86: "insufficient_funds", 87: "supply_exceeded", 127: "void",
            128: "unknown_firm", 129: "too_precise", 136: "frozen", 170: "canceled"}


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
    #: The OUCH option LongClOrdID, or else the ClOrdID.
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
    #: Of an execution on a funded instrument.
    fee: Fee | None = None
    #: This field and the following ones are set in such an execution, with the feature `corrections_0_3`.
    base_currency: str = ""
    quote_currency: str = ""
    firm_id: int | None = None


@dataclass(frozen=True)
class Transfer:
    """An applied transfer for one of its accounts, a refused one, or a restated balance."""

    kind: Literal["transfer", "refusal", "balance"]
    timestamp: int
    date: int
    #: Empty for the venue's fee account.
    firm: str
    asset: str
    #: The balance afterwards, including what orders hold. 0 in a refusal.
    total: Decimal
    #: Negative if the firm pays.
    amount: Decimal = Decimal(0)
    #: The number in its series, or the id of a manual transfer.
    id: int = 0
    #: This field and the following ones require the feature `corrections_0_3`.
    firm_id: int | None = None
    #: 0 for a manual transfer.
    series: int = 0
    #: A value of `DIRECTIONS`. A transfer between two accounts has two messages, `paid` and then `received`.
    direction: str = ""
    #: A value of `OUTCOMES`, or `refused` for a reason of a later release.
    outcome: str = ""


@dataclass(frozen=True)
class Settlement:
    """The settlement price of a contract. It may be repeated, and a later one replaces it."""

    kind: Literal["settlement"]
    timestamp: int
    date: int
    symbol: str
    price: Decimal


class DropCopy:
    """An async context manager and an iterator of messages. After a failure it resumes on any node, without a gap.

    To continue after a restart, store `position` together with the effects of each message, and pass it in again.
    """

    def __init__(self, nodes: str | Sequence[str], user: str, password: str, position: Position = Position(), *,
                 retry_seconds: float = 30) -> None:
        self._stream = Stream(Login(nodes, user, password, retry_seconds), position)

    @property
    def position(self) -> Position:
        """The message after the last one that was yielded."""
        return self._stream.position

    async def __aenter__(self) -> Self:
        await self._stream.connect()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._stream.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Report | Transfer | Settlement:
        while (decoded := decode(await self._stream.receive())) is None:
            pass
        return decoded


def decode(message: bytes) -> Report | Transfer | Settlement | None:
    """Returns None for a System Event, and for a type of a later release."""
    match message[:1]:
        case b"X":
            return _report(message)
        case b"T" | b"N":
            return _transfer(message)
        case b"L":
            timestamp, date, firm, asset, total = unpack_from(">QI4s8s16s", message, 1)
            return Transfer("balance", timestamp, date, text(firm), text(asset), amount(int.from_bytes(total)),
                            firm_id=_firm_id(message[41:45]))
        case b"P":
            timestamp, date, symbol, price_decimals, quantity_exponent, price = unpack_from(">QI4x8sBbq", message, 1)
            return Settlement("settlement", timestamp, date, text(symbol), Scale(price_decimals, quantity_exponent).price(price))
    return None


def is_order_event(message: bytes) -> bool:
    """True for any report but an execution. It is much cheaper than `decode`."""
    return message[:1] == b"X" and message[9:10] != b"E"


def _firm_id(field: bytes) -> int | None:
    return int.from_bytes(field) if field else None


def _transfer(message: bytes) -> Transfer:
    timestamp, date, firm, asset, id, change, total = unpack_from(">QI4s8sQ16s16s", message, 1)
    firm_id, series, kind, reason = unpack_from(">IBcH", message, 65) if len(message) >= 73 else (None, 0, b"", None)
    return Transfer("transfer" if message[:1] == b"T" else "refusal", timestamp, date, text(firm), text(asset),
                    amount(int.from_bytes(total)), amount(int.from_bytes(change, signed=True)), id, firm_id, series,
                    DIRECTIONS.get(text(kind), text(kind)), "" if reason is None else OUTCOMES.get(reason, "refused"))


def _report(message: bytes) -> Report:
    (timestamp, event, date, firm, user, symbol, price_decimals, quantity_exponent, side, reference,
     previous_reference, ref, client_order_id, order_price, quantity, open_quantity, price, match_number, liquidity,
     reason) = unpack_from(">QcI4s4x6s4x8sBbcQQIx14sqIIqQcc", message, 1)
    scale, fee_asset = Scale(price_decimals, quantity_exponent), text(message[121:129])
    name = message[166:166 + message[165]].decode(errors="replace") if len(message) > 165 else text(client_order_id)
    return Report(EVENTS.get(text(event), text(event)), timestamp, date, text(firm), text(user), text(symbol),
                  "buy" if side == b"B" else "sell", reference, previous_reference, ref, name,
                  limit_price(scale, order_price), scale.quantity(quantity), scale.quantity(open_quantity),
                  scale.price(price), match_number, text(liquidity), text(reason),
                  Fee(fee_asset, amount(int.from_bytes(message[129:145]))) if fee_asset else None,
                  text(message[145:153]), text(message[153:161]), _firm_id(message[161:165]))
