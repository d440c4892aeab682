"""Market data: ITCH 5.0 over SoupBinTCP, GLIMPSE snapshots and reference data (docs/reference/market-data.md)."""

from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from struct import iter_unpack, unpack_from
from typing import Literal, Self

from .book import Book, RestingOrder
from .instrument import Instrument, Scale, text
from .soup import Connection, Login, MessagesLost, Position, Stream

#: The offset of a message's first field, after its type, locate, tracking number and timestamp.
BODY = 11


@dataclass(frozen=True)
class Update:
    """One ITCH message, after it was applied to the books; or a snapshot.

    - `snapshot`: `Feed.books` was replaced, and trades since the previous update may have been missed.
    - `book`: an order was added, reduced, replaced or deleted.
    - `trade`: has `price`, `quantity` and `match_number`. It may have changed the book.
    - `broken`: the trade with `match_number` is void.
    - `state`: `Book.state` has changed.
    - `directory`: an instrument was listed, or its `reference_data` has changed.
    - `other`: see `message`.
    """

    kind: Literal["snapshot", "book", "trade", "broken", "state", "directory", "other"]
    symbol: str = ""
    message: bytes = b""
    price: Decimal | None = None
    quantity: Decimal | None = None
    match_number: int = 0


class Feed:
    """The books of all instruments, and an iterator of their updates.

    It joins with a snapshot, and after a failure resumes on any node without a gap. If that is impossible, it takes a
    new snapshot. It raises `SessionEnded` at the end of the session, and `Unavailable` if no node serves it for
    `retry_seconds`. The books change only while the next update is awaited; cancelling that wait loses nothing.
    """

    def __init__(self, nodes: str | Sequence[str], *, retry_seconds: float = 30) -> None:
        #: By symbol.
        self.books: dict[str, Book] = {}
        self._by_locate: dict[int, Book] = {}
        self._glimpse = Login(nodes, "GLIMPS", "", retry_seconds)
        self._itch = Login(nodes, "ITCH", "", retry_seconds)
        self._stream: Stream | None = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._stream:
            self._stream.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Update:
        if self._stream:
            try:
                return self._apply(await self._stream.receive())
            except MessagesLost:
                self._stream = None
        messages, position = await _snapshot(self._glimpse)
        self.books.clear()
        self._by_locate.clear()
        for message in messages:
            self._apply(message)
        self._stream = Stream(self._itch, position)
        return Update("snapshot")

    def _apply(self, message: bytes) -> Update:
        kind, locate = chr(message[0]), int.from_bytes(message[1:3])
        if kind == "R":
            return Update("directory", self._list(locate, message).symbol, message)
        book = self._by_locate.get(locate)
        if book is None:
            return Update("other", "", message)
        if kind in "AFXDU":
            _change_order(book, kind, message)
            return Update("book", book.symbol, message)
        if kind in "ECPQ":
            return _trade(book, kind, message)
        if kind == "B":
            return Update("broken", book.symbol, message, match_number=int.from_bytes(message[BODY:]))
        if kind == "H":
            book.state = chr(message[19])
            return Update("state", book.symbol, message)
        return Update("other", book.symbol, message)

    def _list(self, locate: int, message: bytes) -> Book:
        # The field ETP Leverage Factor has the scale, unless that is ITCH's own.
        symbol, sign, price_decimals, quantity_exponent = unpack_from(">8s15xBBb", message, BODY)
        scale = Scale(price_decimals, quantity_exponent) if sign else Scale(4, 0)
        book = self._by_locate.setdefault(locate, Book(text(symbol), scale))
        # The instrument may have been renamed, or its locate reused.
        if self.books.get(book.symbol) is book:
            del self.books[book.symbol]
        book.symbol, book.scale = text(symbol), scale
        self.books[book.symbol] = book
        return book


def _change_order(book: Book, kind: str, message: bytes) -> None:
    scale, reference = book.scale, int.from_bytes(message[BODY:19])
    if kind in "AF":
        side, quantity, price = unpack_from(">cI8xi", message, 19)
        book.add(reference, RestingOrder("buy" if side == b"B" else "sell", scale.price(price), scale.quantity(quantity)))
    elif kind == "U":
        new_reference, quantity, price = unpack_from(">QIi", message, 19)
        book.add(new_reference, RestingOrder(book.reduce(reference).side, scale.price(price), scale.quantity(quantity)))
    else:
        book.reduce(reference, scale.quantity(int.from_bytes(message[19:])) if kind == "X" else None)


def _trade(book: Book, kind: str, message: bytes) -> Update:
    scale = book.scale
    if kind in "PQ":
        quantity, units, match_number = unpack_from(">9xI8xiQ" if kind == "P" else ">Q8xiQ", message, BODY)
        price, is_printable = scale.price(units), quantity > 0
    else:
        reference, quantity, match_number = unpack_from(">QIQ", message, BODY)
        price, is_printable = book.reduce(reference, scale.quantity(quantity)).price, True
        if kind == "C":
            price, is_printable = scale.price(int.from_bytes(message[32:], signed=True)), message[31:32] == b"Y"
    if not is_printable:    # the Cross Trade of its auction has this volume
        return Update("book", book.symbol, message)
    return Update("trade", book.symbol, message, price, scale.quantity(quantity), match_number)


async def _snapshot(login: Login) -> tuple[list[bytes], Position]:
    """Returns the messages of a snapshot, and the position in the ITCH stream that follows it."""

    async def read(connection: Connection) -> tuple[list[bytes], Position]:
        messages = []
        while (message := await connection.receive())[:1] != b"G":
            messages.append(message)
        return messages, Position(connection.position.session, int(message[1:]))

    connection, snapshot = await login.run(Position(), read)
    connection.close()
    return snapshot


async def reference_data(nodes: str | Sequence[str], *, retry_seconds: float = 30) -> dict[str, Instrument]:
    """Returns all instruments, by symbol."""
    messages, _ = await _snapshot(Login(nodes, "REFDAT", "", retry_seconds))
    instruments = [_instrument(message) for message in messages if message[:1] == b"r"]
    return {instrument.symbol: instrument for instrument in instruments}


def _instrument(message: bytes) -> Instrument:
    (symbol, name, base, quote, price_decimals, quantity_exponent, tick, lot, low, high, quantity_max, expires_at,
     bands) = unpack_from(">4x8s32s8s8s12xBbIIiiI2xQ12x160s", message, BODY)
    scale = Scale(price_decimals, quantity_exponent)
    tick_bands = tuple((scale.price(start), scale.price(size)) for start, size in iter_unpack(">II", bands) if size)
    # These fields are absent unless one of them is set.
    funded, maker, taker, settled, settlement, position_max, notional_min, quote_fee_max = unpack_from(
        ">cIIcqQQI", message.ljust(325, b"\0"), 287)
    no_price = -2**31
    band = unpack_from(">ii", message, 330) if len(message) >= 350 else (no_price, no_price)
    return Instrument(text(symbol), scale, scale.price(tick), scale.quantity(lot), scale.price(low), scale.price(high),
                      scale.quantity(quantity_max), text(name), text(base), text(quote), tick_bands, expires_at,
                      maker_fee=Decimal(f"{maker}e-6") if funded == b"Y" else None,
                      taker_fee=Decimal(f"{taker}e-6") if funded == b"Y" else None,
                      quote_fee_max=Decimal(f"{quote_fee_max}e-6") or None,
                      price_band=None if no_price in band else (scale.price(band[0]), scale.price(band[1])),
                      settlement_price=scale.price(settlement) if settled == b"Y" else None,
                      position_max=scale.quantity(position_max) if position_max else None,
                      order_notional_min=Decimal(f"{notional_min}e{quantity_exponent - price_decimals}") or None)
