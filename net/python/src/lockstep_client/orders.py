"""Order entry: OUCH 5.0 with decimal prices and quantities (docs/reference/wire-protocol.md).

After a reconnect the client first receives the responses that it missed, and then sends the requests that are still in
doubt again ("Resending requests" in that document).
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, replace
from decimal import Decimal, InvalidOperation
from fractions import Fraction
from struct import pack, unpack_from
from typing import Literal, Self

from .instrument import Fee, Instrument, Number, Scale, Side, amount, padded, text
from .rejects import REJECT_TEXTS
from .soup import Connection, Login, Position, Stream, VenueError

TimeInForce = Literal["day", "gtc", "ioc"]

SIDES = {"buy": b"B", "sell": b"S"}
TIMES_IN_FORCE = {"day": b"0", "gtc": b"1", "ioc": b"3"}
MARKET_PRICE = 0x7FFFFFFF
REF_MAX = 0xFFFFFFFF
NO_CLIENT_ORDER_ID = b" " * 14
#: The `reason` of a `rejected` event: a gateway held the order for too long; the venue is in a cancel-only window.
REJECTED_STALE, REJECTED_CANCEL_ONLY = "0x0101", "0x0102"
#: The reasons that only the venue's order rule gives, with their names in the rule.
RULE_REJECTS = {"0x0006": "fat_finger", "0x0022": "restricted", "0x0023": "short_sale", "0x0028": "message_rate", "0x002C": "market_order"}
# Option tags.
MAX_FLOOR, POST_ONLY, CHANNEL = 5, 12, 28
STOP_PRICE, STOP_KIND, OPEN_ORDERS, INSTRUMENT = 200, 201, 208, 209
BALANCES, FEE, FEE_ASSET, CASH_ORDER_QUANTITY = 212, 213, 214, 215
#: The offset of the options' length field, in the messages that are decoded here.
OPTIONS_AT = {"A": 62, "U": 66, "O": 64, "E": 34, "C": 18, "D": 32, "M": 18, "T": 30, "J": 29, "B": 36, "Q": 13}
#: The offset of the symbol, in the messages that describe a whole order.
SYMBOL_AT = {"A": 18, "O": 18, "U": 22}


@dataclass(frozen=True)
class Order:
    #: The UserRefNum.
    ref: int
    symbol: str
    side: Side
    #: None for a market order.
    price: Decimal | None
    open_quantity: Decimal
    #: The order reference, as in the feed and the drop copy. The feed shows an iceberg's refreshes under other numbers.
    reference: int
    #: The OUCH letters, which a replacement keeps.
    time_in_force: bytes
    display: bytes


@dataclass(frozen=True)
class Balance:
    """What a firm has of one asset."""

    total: Decimal
    #: The part of `total` that live orders hold.
    held: Decimal
    #: The rest, which new orders can use.
    available: Decimal


@dataclass(frozen=True)
class Event:
    """A response of the venue, after it was applied to `Orders.open`."""

    kind: Literal["accepted", "replaced", "executed", "canceled", "modified", "rejected", "broken"]
    ref: int
    #: The order after the event. None for `rejected` and `broken`.
    order: Order | None = None
    #: What was executed or cancelled.
    quantity: Decimal | None = None
    #: The price of an execution.
    price: Decimal | None = None
    match_number: int = 0
    #: The OUCH letter of a cancel or a break, or the code of a reject, such as `0x001D`.
    reason: str = ""
    #: Of an execution on a funded instrument.
    fee: Fee | None = None

    @property
    def reject_text(self) -> str:
        """The reason of a `rejected` event in words. Empty for other events."""
        return REJECT_TEXTS.get(self.reason, "unknown reason") if self.kind == "rejected" else ""


class Orders:
    """One order entry session, as an async context manager and an iterator of events.

    On entry it logs in at the leader among `nodes`, looks up `instruments` (symbols or long names) and restates the open
    orders. From then on a background task reads the responses and reconnects. A `VenueError` ends the iteration.
    """

    def __init__(self, nodes: str | Sequence[str], user: str, password: str, instruments: Sequence[str] = (), *,
                 retry_seconds: float = 30) -> None:
        #: By symbol, and by the names that were requested. Add later listings from `reference_data`.
        self.instruments: dict[str, Instrument] = {}
        #: The live orders that the venue has acknowledged, by UserRefNum. It may be ahead of the iterator.
        self.open: dict[int, Order] = {}
        #: True during a cancel-only window. It may be ahead of the iterator.
        self.is_cancel_only = False
        self._login = Login(nodes, user, password, retry_seconds)
        self._names = list(instruments)
        self._next_ref = 1
        #: The requests that may not have arrived, oldest first: (the UserRefNum that it consumes or 0, message).
        self._in_doubt: deque[tuple[int, bytes]] = deque()
        #: The channel of the latest query after a reconnect. Until its response arrives, requests are held.
        self._marker = 0
        self._is_catching_up = False
        self._events: asyncio.Queue[Event | Exception] = asyncio.Queue()
        #: One for each balances query without a response, oldest first; and the balances so far of the oldest.
        self._queries: deque[asyncio.Future[dict[str, Balance] | None]] = deque()
        self._balances: dict[str, Balance] = {}

    async def __aenter__(self) -> Self:
        connection, messages = await self._login.run(Position(number=0), self._begin)
        self._stream = Stream(self._login, connection.position, connection, self._catch_up)
        for message in messages:
            self._handle(message)
        self._reader = asyncio.create_task(self._read())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._reader.cancel()
        self._stream.close()
        self._events.put_nowait(StopAsyncIteration())
        self._fail_queries(VenueError("the session was closed before the balances arrived"))

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Event:
        event = await self._events.get()
        if isinstance(event, Exception):
            self._events.put_nowait(event)      # for the next call
            raise event
        return event

    def enter(self, side: Side, quantity: Number, instrument: str, price: Number | None, *,
              time_in_force: TimeInForce = "day", post_only: bool = False, hidden: bool = False,
              display_quantity: Number | None = None, stop_price: Number | None = None) -> int:
        """Sends an order and returns its UserRefNum. The price None makes it a market order.

        Raises ValueError or TypeError, and sends nothing, if a value does not fit the instrument.
        """
        terms = self._instrument(instrument)
        if side not in SIDES or time_in_force not in TIMES_IN_FORCE:
            raise ValueError(f"{side!r} must be one of {list(SIDES)}, and {time_in_force!r} of {list(TIMES_IN_FORCE)}")
        options = {POST_ONLY: b"P"} if post_only else {}
        if display_quantity is not None:
            options[MAX_FLOOR] = pack(">I", terms.quantity_units(display_quantity))
        if stop_price is not None:
            options |= {STOP_KIND: b"S", STOP_PRICE: pack(">q", terms.price_units(stop_price))}
        fields = pack(">cI8sqcc", SIDES[side], terms.quantity_units(quantity), padded("symbol", terms.symbol, 8),
                      MARKET_PRICE if price is None else terms.price_units(price), TIMES_IN_FORCE[time_in_force],
                      b"N" if hidden else b"Y")
        return self._request(b"O", fields + b"PNN" + NO_CLIENT_ORDER_ID + _encode_options(options))

    def spend(self, money: Number, instrument: str) -> int:
        """Sends a market buy that spends at most `money` of a funded instrument's quote currency, and returns its UserRefNum.

        The `accepted` event has the quantity. Raises ValueError or TypeError, and sends nothing, if the amount is not valid.
        """
        symbol = padded("symbol", self._instrument(instrument).symbol, 8)
        fields = pack(">cI8sqcc", SIDES["buy"], 0, symbol, MARKET_PRICE, TIMES_IN_FORCE["ioc"], b"Y")
        options = {CASH_ORDER_QUANTITY: _amount_units(money).to_bytes(16)}
        return self._request(b"O", fields + b"PNN" + NO_CLIENT_ORDER_ID + _encode_options(options))

    def replace(self, order: int | Order, quantity: Number, price: Number) -> int:
        """Replaces an order, which loses its priority, and returns the new UserRefNum.

        `order` is an `Order` or its UserRefNum, and need not be acknowledged yet. `quantity` includes what the order and
        its predecessors have executed. If the order is no longer live, there is no response. If the new values are
        invalid, the venue cancels it.
        """
        ref = _ref(order)
        if (kept := self._kept_by_replacement(ref)) is None:
            return self._take_ref()
        symbol, letters = kept
        terms = self.instruments[symbol]
        fields = pack(">Iq", terms.quantity_units(quantity), terms.price_units(price)) + letters
        return self._request(pack(">cI", b"U", ref), fields + b"N" + NO_CLIENT_ORDER_ID + _encode_options({}))

    def cancel(self, order: int | Order) -> None:
        """Cancels an order, given as for `replace`. If it is no longer live, there is no response."""
        self._send(0, pack(">cII", b"X", _ref(order), 0))

    async def balances(self) -> dict[str, Balance]:
        """Returns the balances of the session's firm by asset, as they are after all earlier requests of the session.

        An asset that is missing has the balance 0. Waits while the venue limits the session's queries. Raises `VenueError` if the
        session ends first.
        """
        while True:
            self._send(0, b"Q" + _encode_options({BALANCES: b"Y"}))
            self._queries.append(asyncio.get_running_loop().create_future())
            if (balances := await self._queries[-1]) is not None:
                return balances
            await asyncio.sleep(0.05)

    def _instrument(self, name: str) -> Instrument:
        terms = self.instruments.get(name) or next((it for it in self.instruments.values() if name in (it.symbol, it.name)), None)
        if terms is None:
            raise ValueError(f"the instrument {name} was not looked up: pass it to `Orders`, or add its `reference_data` to `instruments`")
        # Responses have only the symbol.
        self.instruments[terms.symbol] = terms
        return terms

    def _fail_queries(self, error: Exception) -> None:
        while self._queries:
            if not (query := self._queries.popleft()).cancelled():
                query.set_exception(error)

    def _handle_balances(self, kind: str, message: bytes) -> None:
        """Collects Balance messages up to the response. Every other query has a channel or the option OpenOrders."""
        if kind == "L":
            total, held = int.from_bytes(message[21:37]), int.from_bytes(message[37:53])
            self._balances[text(message[13:21])] = Balance(amount(total), amount(held), amount(total - held))
        elif (options := _decode_options(message)).keys() <= {BALANCES}:
            while self._in_doubt.popleft()[1][:1] != b"Q":
                pass
            if not (query := self._queries.popleft()).cancelled():
                query.set_result(None if options else self._balances)
            self._balances = {}

    def _kept_by_replacement(self, ref: int) -> tuple[str, bytes] | None:
        """Returns the symbol, and the letters of time in force and display, of an order that is live or in flight."""
        if order := self.open.get(ref):
            return order.symbol, order.time_in_force + order.display
        request = next((request for sent, request in self._in_doubt if sent and sent == ref), b"")
        if request[:1] == b"U":
            return self._kept_by_replacement(int.from_bytes(request[1:5]))
        return (text(request[10:18]), request[26:28]) if request else None

    def _take_ref(self) -> int:
        ref = self._next_ref
        while ref in self.open:     # only after a wrap-around
            ref = ref % REF_MAX + 1
        self._next_ref = ref % REF_MAX + 1
        return ref

    def _request(self, head: bytes, tail: bytes) -> int:
        ref = self._take_ref()
        self._send(ref, head + pack(">I", ref) + tail)
        return ref

    def _send(self, ref: int, message: bytes) -> None:
        if self._stream.is_closed or not self._is_catching_up:      # a closed stream raises
            self._stream.send(message)
        self._in_doubt.append((ref, message))

    async def _catch_up(self, connection: Connection) -> None:
        """Sends a query whose response follows all missed ones. Its channel distinguishes it from older queries."""
        self._marker, self._is_catching_up = self._marker % 255 + 1, True
        connection.send(b"Q" + _encode_options({CHANNEL: bytes([self._marker])}))

    def _settle(self, kind: str, ref: int, message: bytes) -> None:
        """The venue handles requests in order, so a response also settles all earlier ones."""
        is_requested_cancel = kind == "C" and message[17:18] == b"U"
        if kind not in "AUJ" and not is_requested_cancel:
            return
        for at, (sent, request) in enumerate(self._in_doubt):
            # A cancel and a replace both begin with the UserRefNum of the order that they cancel.
            if (request[:1] in b"XU" and int.from_bytes(request[1:5]) == ref) if is_requested_cancel else sent == ref:
                for _ in range(at + 1):
                    self._in_doubt.popleft()
                return

    async def _begin(self, connection: Connection) -> list[bytes]:
        """Makes the queries of a new client. Returns its System Events, and all messages since the start of the restatement."""
        messages: list[bytes] = []

        async def response() -> bytes:
            """Reads up to the next Account Query Response, and returns its option OpenOrders."""
            while (message := await connection.receive())[:1] != b"Q":
                messages.append(message)
            self._next_ref = int.from_bytes(message[9:13]) or 1
            return _decode_options(message).get(OPEN_ORDERS, b"")

        while True:
            connection.send(b"Q" + _encode_options({OPEN_ORDERS: b"Y"}))
            while (marker := await response()) not in (b"B", b"L"):
                pass    # the end of an earlier connection's restatement
            if marker == b"B":
                break
            await asyncio.sleep(0.2)
        messages[:] = [message for message in messages if message[:1] == b"S"]
        await response()
        symbols = {_symbol(message) for message in messages if chr(message[0]) in SYMBOL_AT}
        for name in symbols.union(self._names):
            connection.send(b"Q" + _encode_options({INSTRUMENT: padded("instrument", name, 32)}))
            start = len(messages)
            await response()
            terms = next((_terms(message) for message in messages[start:] if message[:1] == b"N"), None)
            if terms is None:
                raise ValueError(f"the venue has no instrument {name}")
            self.instruments[name] = self.instruments[terms.symbol] = terms
        return messages

    async def _read(self) -> None:
        try:
            while True:
                self._handle(await self._stream.receive())
        except Exception as error:      # raised again in the caller's task
            self._stream.close()
            self._events.put_nowait(error)
            self._fail_queries(error)

    def _handle(self, message: bytes) -> None:
        kind = chr(message[0])
        if kind == "S" and message[9:10] in (b"C", b"R"):
            self.is_cancel_only = message[9:10] == b"C"
        if kind == "Q" and self._is_catching_up and _decode_options(message).get(CHANNEL) == bytes([self._marker]):
            self._is_catching_up = False
            for _, request in self._in_doubt:
                self._stream.send(request)
        if kind in "LQ" and self._queries:
            self._handle_balances(kind, message)
        if kind not in OPTIONS_AT or kind == "Q" or CHANNEL in _decode_options(message):
            return
        ref = int.from_bytes(message[13:17] if kind == "U" else message[9:13])
        self._settle(kind, ref, message)
        event = self._decode(kind, ref, message)
        if event is None:
            return
        if kind == "U":
            self.open.pop(int.from_bytes(message[9:13]), None)
        if event.order and event.order.open_quantity:
            self.open[ref] = event.order
        elif event.order:
            self.open.pop(ref, None)
        if kind != "O":
            self._events.put_nowait(event)

    def _decode(self, kind: str, ref: int, message: bytes) -> Event | None:
        if kind in SYMBOL_AT:
            return Event("replaced" if kind == "U" else "accepted", ref, self._decode_order(kind, ref, message))
        if kind == "J":
            return Event("rejected", ref, reason=f"0x{int.from_bytes(message[13:15]):04X}")
        if kind == "B":
            return Event("broken", ref, match_number=int.from_bytes(message[13:21]), reason=chr(message[21]))
        order = self.open.get(ref)
        if order is None:   # it has not been restated yet
            return None
        scale = self.instruments[order.symbol].scale
        if kind == "T":
            price, display, reference = unpack_from(">qcQ", message, 13)
            return Event("modified", ref, replace(order, price=limit_price(scale, price), display=display, reference=reference))
        if kind == "M":
            return Event("modified", ref, replace(order, open_quantity=scale.quantity(int.from_bytes(message[14:18]))))
        quantity = scale.quantity(int.from_bytes(message[13:17]))
        order = replace(order, open_quantity=order.open_quantity - quantity)
        if kind == "E":
            price, match_number = unpack_from(">qxQ", message, 17)
            options = _decode_options(message)
            fee = Fee(text(options[FEE_ASSET]), amount(int.from_bytes(options[FEE]))) if FEE in options else None
            return Event("executed", ref, order, quantity, scale.price(price), match_number, fee=fee)
        return Event("canceled", ref, order, quantity, reason=chr(message[17]))

    def _decode_order(self, kind: str, ref: int, message: bytes) -> Order:
        side, quantity, symbol, price, time_in_force, display, reference = unpack_from(
            ">cI8sqccQ", message, SYMBOL_AT[kind] - 5)
        scale = self.instruments[text(symbol)].scale
        return Order(ref, text(symbol), "buy" if side == b"B" else "sell", limit_price(scale, price),
                     scale.quantity(quantity), reference, time_in_force, display)


def limit_price(scale: Scale, units: int) -> Decimal | None:
    """Returns None for a market order. Both market prices are at least 2,000,000,000, and no limit price is."""
    return None if units >= 2_000_000_000 else scale.price(units)


def _ref(order: int | Order) -> int:
    if not isinstance(order, int | Order):
        raise TypeError(f"{order!r} is neither an Order nor the number that `enter` returns")
    return order if isinstance(order, int) else order.ref


def _amount_units(given: Number) -> int:
    if isinstance(given, float):
        raise TypeError(f"amount {given} is a float: pass a Decimal or a string")
    try:
        is_in_range = Decimal("1e-18") <= Decimal(given) < 10**20
    except InvalidOperation:
        raise ValueError(f"amount {given!r} is not a decimal number") from None
    if not is_in_range or (units := Fraction(Decimal(given)) * 10**18).denominator != 1:
        raise ValueError(f"amount {given} must be above 0, with at most 20 digits before the point and 18 after it")
    return int(units)


def _symbol(message: bytes) -> str:
    return text(message[SYMBOL_AT[chr(message[0])]:][:8])


def _terms(message: bytes) -> Instrument:
    symbol, price_decimals, quantity_exponent, tick, lot, low, high, quantity_max = unpack_from(">8sBbIIqqI", message, 9)
    scale = Scale(price_decimals, quantity_exponent)
    return Instrument(text(symbol), scale, scale.price(tick), scale.quantity(lot), scale.price(low), scale.price(high),
                      scale.quantity(quantity_max))


def _encode_options(options: dict[int, bytes]) -> bytes:
    block = b"".join(bytes([len(value) + 1, tag]) + value for tag, value in options.items())
    return pack(">H", len(block)) + block


def _decode_options(message: bytes) -> dict[int, bytes]:
    options, block = {}, message[OPTIONS_AT[chr(message[0])] + 2:]
    while block:
        options[block[1]], block = block[2:1 + block[0]], block[1 + block[0]:]
    return options
