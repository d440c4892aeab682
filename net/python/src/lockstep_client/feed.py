"""Market data: ITCH 5.0 over SoupBinTCP, GLIMPSE snapshots and reference data (docs/reference/market-data.md)."""

import asyncio
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal
from struct import iter_unpack, unpack_from
from typing import Any, Literal, Self, TypeVar

from .book import Book, RestingOrder
from .instrument import Instrument, Scale, text
from .soup import Connection, Login, MessagesLost, Position, Stream, VenueError

T = TypeVar("T")

#: The offset of a message's first field, after its type, locate, tracking number and timestamp.
BODY = 11
#: If more updates wait for the iterator, a `snapshot` replaces them.
UPDATES_MAX = 100_000
POLL_SECONDS = 0.05


class BySymbol(dict[str, T]):
    """A dictionary by symbol. A lookup also takes an instrument's name."""

    def __init__(self) -> None:
        super().__init__()
        #: The symbol of each name.
        self.symbols: dict[str, str] = {}

    def __missing__(self, name: str) -> T:
        if name not in self:
            raise KeyError(f"no instrument has the symbol or name {name!r}")
        return self[self.symbols[name]]

    def __contains__(self, name: object) -> bool:
        return super().__contains__(name) or super().__contains__(self.symbols.get(str(name)))

    def get(self, name: str, default: Any = None) -> Any:
        return self[name] if name in self else default


@dataclass(frozen=True)
class Update:
    """One ITCH message, after it was applied to the books; or a snapshot.

    - `snapshot`: any book may have changed, and trades since the previous update may have been missed.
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
    """The books of all instruments, as an async context manager and an iterator of their updates.

    On entry it takes a snapshot. From then on a background task keeps the books current, so they may be ahead of the
    iterator, which waits while they are stale, unless the feed has ended. After a failure it resumes on any node without
    a gap. If that is impossible, it takes a new snapshot. The iterator raises `SessionEnded` at the end of the session,
    and `Unavailable` if no node serves it for `retry_seconds`.
    """

    def __init__(self, nodes: str | Sequence[str], *, retry_seconds: float = 30) -> None:
        #: By symbol or name. A book stays the same object while its instrument is listed.
        self.books: BySymbol[Book] = BySymbol()
        self._by_locate: dict[int, Book] = {}
        #: During a day roll, the locates that the new directory has not had yet.
        self._unlisted: set[int] = set()
        self._glimpse = Login(nodes, "GLIMPS", "", retry_seconds)
        self._itch = Login(nodes, "ITCH", "", retry_seconds)
        self._reference = Login(nodes, "REFDAT", "", retry_seconds)
        self._updates: deque[Update] = deque()
        self._end: Exception | None = None
        self._has_update, self._has_new_names = asyncio.Event(), asyncio.Event()

    async def __aenter__(self) -> Self:
        self.books.symbols = (await _reference_data(self._reference)).symbols
        await self._join()
        self._tasks = [asyncio.create_task(self._read()), asyncio.create_task(self._read_names())]
        return self

    async def __aexit__(self, *_: object) -> None:
        for task in self._tasks:
            task.cancel()
        self._finish(StopAsyncIteration())

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Update:
        while not (self._updates and (self._stream.is_current or self._end)):
            if self._end:
                raise self._end
            self._has_update.clear()
            # A reconnect or a heartbeat makes the books current without an update.
            await (asyncio.sleep(POLL_SECONDS) if self._updates else self._has_update.wait())
        return self._updates.popleft()

    async def _join(self) -> None:
        while True:
            messages, position = await _snapshot(self._glimpse)
            stream = Stream(self._itch, position)
            with suppress(MessagesLost):
                await stream.connect()
                break
            await asyncio.sleep(POLL_SECONDS)
        known = dict(self.books)
        self.books.clear()
        self._by_locate.clear()
        self._unlisted.clear()
        for message in messages:
            if message[:1] == b"R" and (book := known.get(text(message[BODY:19]))):
                book.clear()
                self._by_locate[int.from_bytes(message[1:3])] = book
            self._apply(message)
        self._stream = stream
        self._push(Update("snapshot"))

    async def _read(self) -> None:
        try:
            while True:
                try:
                    update = self._apply(await self._stream.receive())
                except MessagesLost:
                    await self._join()
                    self._has_new_names.set()
                else:
                    self._push(update)
                    if update.kind == "directory":
                        self._has_new_names.set()
        except Exception as error:      # raised again in the caller's task
            self._finish(error)

    async def _read_names(self) -> None:
        while await self._has_new_names.wait():
            self._has_new_names.clear()
            with suppress(VenueError):      # the iterator reports an outage
                self.books.symbols = (await _reference_data(self._reference)).symbols

    def _push(self, update: Update) -> None:
        if len(self._updates) == UPDATES_MAX:
            self._updates.clear()
            update = Update("snapshot")
        self._updates.append(update)
        self._has_update.set()

    def _finish(self, end: Exception) -> None:
        self._stream.close()
        self._end = end
        self._has_update.set()

    def _apply(self, message: bytes) -> Update:
        kind, locate = chr(message[0]), int.from_bytes(message[1:3])
        if kind == "R":
            self._unlisted.discard(locate)
            return Update("directory", self._list(locate, message).symbol, message)
        if kind != "S":
            self._remove_unlisted()
        elif message[BODY:] == b"S":
            self._unlisted = set(self._by_locate)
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

    def _remove_unlisted(self) -> None:
        """An instrument that is missing from a day's directory was deleted."""
        while self._unlisted:
            book = self._by_locate.pop(self._unlisted.pop())
            if self.books.get(book.symbol) is book:
                del self.books[book.symbol]

    def _list(self, locate: int, message: bytes) -> Book:
        # The field ETP Leverage Factor has the scale, unless that is ITCH's own.
        symbol, sign, price_decimals, quantity_exponent = unpack_from(">8s15xBBb", message, BODY)
        scale = Scale(price_decimals, quantity_exponent) if sign else Scale(4, 0)
        new = Book(text(symbol), scale, lambda: self._stream.is_current and self.books.get(new.symbol) is new)
        book = self._by_locate.setdefault(locate, new)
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


async def reference_data(nodes: str | Sequence[str], *, retry_seconds: float = 30) -> BySymbol[Instrument]:
    """Returns all instruments, by symbol or name."""
    return await _reference_data(Login(nodes, "REFDAT", "", retry_seconds))


async def _reference_data(login: Login) -> BySymbol[Instrument]:
    messages, _ = await _snapshot(login)
    instruments: BySymbol[Instrument] = BySymbol()
    for instrument in (_instrument(message) for message in messages if message[:1] == b"r"):
        instruments[instrument.symbol] = instrument
        if instrument.name:
            instruments.symbols[instrument.name] = instrument.symbol
    return instruments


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
