"""Order entry: OUCH 5.0 with decimal prices and quantities (docs/reference/wire-protocol.md).

After a reconnect the client first receives the responses that it missed. Of the requests that are still in doubt, it then sends
the cancels and the recent orders again, and rejects the other orders itself ("Resending requests" in that document).
"""

import asyncio
import re
import secrets
import time
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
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
CLIENT_ORDER_ID_BYTES_MAX = 64
#: So many queries on random channels mark the end of a replay, which has the responses to the queries of earlier connections.
MARKER_QUERIES = 4
#: The `reason` of a `rejected` event: a gateway held the order for too long; the venue is in a cancel-only window.
REJECTED_STALE, REJECTED_CANCEL_ONLY = "0x0101", "0x0102"
#: The same: the instrument's decimals have changed, and the client has looked them up again; the order was lost with a connection.
REJECTED_SCALE, REJECTED_NOT_EXECUTED = "0x011D", "not_executed"
#: The reasons that only the venue's order rule gives, with their names in the rule.
RULE_REJECTS = {"0x0006": "fat_finger", "0x0022": "restricted", "0x0023": "short_sale", "0x0028": "message_rate", "0x002C": "market_order"}
# Option tags.
FIRM, MAX_FLOOR, POST_ONLY, CHANNEL = 2, 5, 12, 28
SCALE, LONG_CLIENT_ORDER_ID = 197, 198
STOP_PRICE, STOP_KIND, OPEN_ORDERS, INSTRUMENT = 200, 201, 208, 209
BALANCES, FEE, FEE_ASSET, CASH_ORDER_QUANTITY = 212, 213, 214, 215
#: The option Balances in the response to a broker's query that names no defined firm.
UNKNOWN_FIRM = b"F"
#: The offset of the options' length field, in the messages that are decoded here.
OPTIONS_AT = {"A": 62, "U": 66, "O": 64, "E": 34, "C": 18, "D": 32, "M": 18, "T": 30, "J": 29, "B": 36, "Q": 13}
#: The offset of the symbol, in the messages that describe a whole order.
SYMBOL_AT = {"A": 18, "O": 18, "U": 22}
#: The offset of the ClOrdID, in those and in Rejected.
CLIENT_ORDER_ID_AT = {"A": 48, "O": 50, "U": 52, "J": 15}


class AnswerDiffers(VenueError):
    """Another login of the user has taken the UserRefNum of a request, which was not executed."""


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
    #: The id that it was given, or else its OUCH ClOrdID, as in the venue's export.
    client_order_id: str
    #: Its units. They stay the same if another instrument gets the symbol.
    scale: Scale = field(repr=False)
    #: The code of a broker's customer, or of a permitted firm. It may be empty for the own firm of another session.
    firm: str = ""


@dataclass(frozen=True)
class _Request:
    """A request that may not have arrived."""

    message: bytes
    #: The UserRefNum that it consumes, or 0.
    ref: int = 0
    #: The firm of its order, or of its query.
    firm: str = ""
    sent_at: float = field(default_factory=time.monotonic)

    @property
    def target(self) -> int:
        """The UserRefNum of the order that a cancel or replace ends, or 0."""
        return int.from_bytes(self.message[1:5]) if self.message[:1] in b"XU" else 0

    def is_answered_by(self, kind: str, message: bytes) -> bool:
        """Whether a response with this request's number also has its ClOrdID and its terms."""
        if kind == "J" and not text(message[15:29]):    # the venue has not read the request: an operator may have skipped it
            return True
        is_order = self.message[:1] == b"O"
        client_order_id = self.message[31:45] if is_order else self.message[24:38]
        if message[CLIENT_ORDER_ID_AT[kind]:][:14] != client_order_id or kind not in ("AJ" if is_order else "UJ"):
            return False
        if kind == "A":
            # Side, quantity, symbol, price and time in force. The venue derives the quantity of an order for an amount.
            sent, is_by_amount = self.message[5:27], self.message[6:10] == bytes(4)
            return message[13:35] == (sent[:1] + message[14:18] + sent[5:] if is_by_amount else sent)
        return kind == "J" or (message[9:13], message[30:38]) == (self.message[1:5], self.message[13:21])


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
    """A response of the venue, after it was applied to `Orders.open`.

    `unknown` says that an order, a replace or the cancel of this order may or may not have been executed. It precedes the error that ends the iteration.
    """

    kind: Literal["accepted", "replaced", "executed", "canceled", "modified", "rejected", "broken", "unknown"]
    ref: int
    #: The order after the event. None for `rejected`, `broken` and `unknown`.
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
    #: As in `Order`. Empty if a `broken` trade's order has ended.
    firm: str = ""

    @property
    def reject_text(self) -> str:
        """The reason of a `rejected` event in words. Empty for other events."""
        if self.reason == REJECTED_NOT_EXECUTED:
            return "it was lost with a connection, and has become stale or lost its number"
        return REJECT_TEXTS.get(self.reason, "unknown reason") if self.kind == "rejected" else ""


class Orders:
    """One order entry session, as an async context manager and an iterator of events.

    On entry it logs in at the leader among `nodes`, looks up `instruments` (symbols or long names) and restates the open
    orders. From then on a background task reads the responses and reconnects. A `VenueError` ends the iteration.
    An order that is not at the venue within `stale_seconds` is not sent any more.
    """

    def __init__(self, nodes: str | Sequence[str], user: str, password: str, instruments: Sequence[str] = (), *,
                 retry_seconds: float = 30, stale_seconds: float = 1) -> None:
        #: By symbol, and by the names that were requested. Add later listings from `reference_data`.
        self.instruments: dict[str, Instrument] = {}
        #: The live orders that the venue has acknowledged, by UserRefNum. It may be ahead of the iterator.
        self.open: dict[int, Order] = {}
        #: True during a cancel-only window. It may be ahead of the iterator.
        self.is_cancel_only = False
        self._login = Login(nodes, user, password, retry_seconds)
        self._names = list(instruments)
        self._next_ref = 1
        self._stale_seconds = stale_seconds
        #: It begins each ClOrdID, so that the answer to an equal order of another login is not taken for this one's.
        self._prefix = secrets.token_hex(3).encode()
        #: Oldest first.
        self._in_doubt: deque[_Request] = deque()
        #: The channels of the queries after a reconnect, the last of which is 0. Until their responses arrive, requests are held.
        self._marker: list[int] = []
        self._last_channels: deque[int] = deque(maxlen=MARKER_QUERIES + 1)
        #: The numbers of requests in doubt that another login has taken. The session ends once its cancels are sent.
        self._taken: list[int] = []
        #: By symbol: the scale that the stream has last stated.
        self._scales: dict[str, Scale] = {}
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
              display_quantity: Number | None = None, stop_price: Number | None = None, client_order_id: str = "",
              firm: str | None = None) -> int:
        """Sends an order and returns its UserRefNum. The price None makes it a market order.

        `client_order_id` has up to 64 bytes in UTF-8. The venue keeps it if it has the feature `corrections_0_4`.
        `firm` is the code of a broker's customer, or of a permitted firm.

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
        return self._request(b"O", fields + b"PNN", options | _firm_option(firm), terms, client_order_id, firm or "")

    def spend(self, money: Number, instrument: str, *, client_order_id: str = "", firm: str | None = None) -> int:
        """Sends a market buy that spends at most `money` of a funded instrument's quote currency, and returns its UserRefNum.

        The `accepted` event has the quantity. Raises ValueError or TypeError, and sends nothing, if the amount is not valid.
        """
        terms = self._instrument(instrument)
        symbol = padded("symbol", terms.symbol, 8)
        fields = pack(">cI8sqcc", SIDES["buy"], 0, symbol, MARKET_PRICE, TIMES_IN_FORCE["ioc"], b"Y")
        options = {CASH_ORDER_QUANTITY: _amount_units(money).to_bytes(16)}
        return self._request(b"O", fields + b"PNN", options | _firm_option(firm), terms, client_order_id, firm or "")

    def replace(self, order: int | Order, quantity: Number, price: Number, *, client_order_id: str = "") -> int:
        """Replaces an order, which loses its priority and its `client_order_id`, and returns the new UserRefNum.

        `order` is an `Order` or its UserRefNum, and need not be acknowledged yet. `quantity` includes what the order and
        its predecessors have executed. If the order is no longer live, there is no response. If the new values are
        invalid, the venue cancels it.
        """
        ref = _ref(order)
        if (kept := self._kept_by_replacement(ref)) is None:
            return self._take_ref()
        symbol, letters = kept
        terms = self._instrument(symbol)
        if ref in self.open and self.open[ref].scale != terms.scale:
            raise ValueError(f"order {ref} has other decimals than `instruments` has for {symbol}: cancel it instead")
        fields = pack(">Iq", terms.quantity_units(quantity), terms.price_units(price)) + letters
        return self._request(pack(">cI", b"U", ref), fields + b"N", {}, terms, client_order_id, self._firm_of(ref))

    def cancel(self, order: int | Order) -> None:
        """Cancels an order, given as for `replace`. If it is no longer live, there is no response."""
        ref = _ref(order)
        self._send(_cancel(ref, self._firm_of(ref)))

    def open_orders(self, *, firm: str) -> list[Order]:
        """Returns the orders in `open` that name this firm. Those of its other sessions are not among them."""
        _check_firm(firm)
        return [order for order in self.open.values() if order.firm == firm]

    def cancel_all(self, *, firm: str) -> list[int]:
        """Cancels this session's orders that name the firm, including those that are not acknowledged yet.

        Returns their UserRefNums. It compares the exact code in `Order.firm`.
        """
        # Unlike a Mass Cancel, single cancels can be resent without hitting later orders.
        refs = [order.ref for order in self.open_orders(firm=firm)]
        refs += [request.ref for request in self._in_doubt if request.ref and request.firm == firm]
        for ref in refs:
            self._send(_cancel(ref, firm))
        return refs

    async def balances(self, *, firm: str | None = None) -> dict[str, Balance]:
        """Returns the balances of the session's firm, or of `firm`, by asset, as they are after all earlier requests.

        An asset that is missing has the balance 0. Calls may be concurrent, and wait while the venue limits queries.
        Raises `VenueError` if the session ends first, and ValueError if a broker names no defined firm. Another session
        gets no balances for a firm that is not permitted.
        """
        while True:
            self._send(_Request(b"Q" + _encode_options({BALANCES: b"Y"} | _firm_option(firm)), firm=firm or ""))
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
        elif (options := _decode_options(message)).keys() <= {BALANCES, FIRM}:
            while (request := self._in_doubt.popleft()).message[:1] != b"Q":
                pass
            balances, self._balances = self._balances, {}
            if (query := self._queries.popleft()).cancelled():
                return
            if options.get(BALANCES) == UNKNOWN_FIRM:
                query.set_exception(ValueError(f"no firm has the code {request.firm!r}: pass a customer's as `firm`"))
            else:
                query.set_result(None if BALANCES in options else balances)

    def _firm_of(self, ref: int) -> str:
        """Returns the firm of an order that is live or in flight."""
        if order := self.open.get(ref):
            return order.firm
        return next((request.firm for request in self._in_doubt if request.ref == ref), "")

    def _kept_by_replacement(self, ref: int) -> tuple[str, bytes] | None:
        """Returns the symbol, and the letters of time in force and display, of an order that is live or in flight."""
        if order := self.open.get(ref):
            return order.symbol, order.time_in_force + order.display
        request = next((request.message for request in self._in_doubt if request.ref and request.ref == ref), b"")
        if request[:1] == b"U":
            return self._kept_by_replacement(int.from_bytes(request[1:5]))
        return (text(request[10:18]), request[26:28]) if request else None

    def _take_ref(self) -> int:
        ref = self._next_ref
        while ref in self.open:     # only after a wrap-around
            ref = ref % REF_MAX + 1
        self._next_ref = ref % REF_MAX + 1
        return ref

    def _request(self, head: bytes, fields: bytes, options: dict[int, bytes], terms: Instrument, client_order_id: str,
                 firm: str) -> int:
        if len(name := client_order_id.encode()) > CLIENT_ORDER_ID_BYTES_MAX:
            raise ValueError(f"client_order_id has {len(name)} bytes; the limit is {CLIENT_ORDER_ID_BYTES_MAX}")
        options = options | {SCALE: pack(">Bb", terms.scale.price_decimals, terms.scale.quantity_exponent)}
        if name:
            options[LONG_CLIENT_ORDER_ID] = name
        ref = self._take_ref()
        message = head + pack(">I", ref) + fields + b"%s%08x" % (self._prefix, ref) + _encode_options(options)
        self._send(_Request(message, ref, firm))
        return ref

    def _send(self, request: _Request) -> None:
        if self._stream.is_closed or not self._marker:      # a closed stream raises
            self._stream.send(request.message)
        self._in_doubt.append(request)

    async def _catch_up(self, connection: Connection) -> None:
        """Sends queries whose responses follow all missed ones. The last has the next UserRefNum."""
        self._marker = [1 + secrets.randbelow(255) for _ in range(MARKER_QUERIES)] + [0]
        self._last_channels.clear()
        self._balances = {}
        for channel in self._marker:
            connection.send(b"Q" + _encode_options({CHANNEL: bytes([channel])}))

    def _handle_marker(self, response: bytes) -> None:
        options = _decode_options(response)
        if OPEN_ORDERS not in options:      # an earlier connection's restatement may end at any time
            self._last_channels.append(options.get(CHANNEL, b"\0")[0])
        if list(self._last_channels) == self._marker:
            self._marker = []
            self._resend(int.from_bytes(response[9:13]))

    def _resend(self, next_ref: int) -> None:
        """Resolves the requests in doubt. None of the orders among them was executed, or the replay would have had its answer."""
        def is_used(ref: int) -> bool:
            return not next_ref or 0 < (next_ref - ref) % 2**32 < 2**31 or (ref < next_ref and not has_wrapped)

        has_wrapped = any(request.ref >= next_ref for request in self._in_doubt)
        if next_ref and is_used(self._next_ref):
            self._next_ref = next_ref
        #: For each order that is not sent again: the order that it was to replace, or 0.
        originals: dict[int, int] = {}
        in_doubt, self._in_doubt = self._in_doubt, deque()
        for request in in_doubt:
            is_stale = time.monotonic() - request.sent_at > self._stale_seconds
            if request.ref and (self._taken or is_stale or is_used(request.ref) or request.target in originals):
                originals[request.ref] = originals.get(request.target, request.target)
                self._events.put_nowait(Event("rejected", request.ref, reason=REJECTED_NOT_EXECUTED, firm=request.firm))
            elif request.target not in originals:
                self._send(request)
            elif original := originals[request.target]:
                self._send(_cancel(original, request.firm))
        if self._taken:
            raise _answer_differs(self._taken[0])

    def _settle(self, kind: str, ref: int, message: bytes) -> None:
        """The venue handles requests in order, so a response also settles all earlier ones."""
        is_requested_cancel = kind == "C" and message[17:18] == b"U"
        if kind not in "AUJ" and not is_requested_cancel:
            return
        for at, request in enumerate(self._in_doubt):
            if (request.target if is_requested_cancel else request.ref) != ref:
                continue
            if not is_requested_cancel and not request.is_answered_by(kind, message):
                self._taken.append(ref)
                if not self._marker:
                    raise _answer_differs(ref)
                return
            if is_requested_cancel and self._marker:
                # Another login may have sent it, which says nothing about earlier requests, and may leave a part of the order.
                order = self.open.get(ref)
                if order is None or order.open_quantity <= order.scale.quantity(int.from_bytes(message[13:17])):
                    del self._in_doubt[at]
                return
            settled = [self._in_doubt.popleft() for _ in range(at + 1)]
            # Replayed balances are ignored, so their queries must be sent again.
            self._in_doubt.extendleft(it for it in reversed(settled) if self._marker and it.message[:1] == b"Q")
            if kind == "J" and f"0x{int.from_bytes(message[13:15]):04X}" == REJECTED_SCALE:
                self._look_up_again(request)
            return

    def _look_up_again(self, rejected: _Request) -> None:
        """Requests the terms of an order's instrument. The channel distinguishes this from a query of balances."""
        original = self.open.get(rejected.target)
        if original or not rejected.target:
            symbol = original.symbol.encode() if original else rejected.message[10:18]
            self._stream.send(b"Q" + _encode_options({INSTRUMENT: symbol.ljust(32), CHANNEL: b"\1"}))

    def _handle_terms(self, terms: Instrument) -> None:
        self._scales[terms.symbol] = terms.scale
        for name, known in self.instruments.items():
            if known.symbol == terms.symbol and known.scale != terms.scale:
                self.instruments[name] = terms

    async def _begin(self, connection: Connection) -> list[bytes]:
        """Makes the queries of a new client. Returns its System Events, and all messages since the start of the restatement."""
        messages: list[bytes] = []

        async def response() -> bytes:
            """Reads up to the next Account Query Response, and returns its option OpenOrders."""
            # With the option Firm, the response ends an earlier connection's listing of one customer's orders.
            while (message := await connection.receive())[:1] != b"Q" or FIRM in _decode_options(message):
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
            for request in self._in_doubt:
                if ref := request.ref or request.target:
                    self._events.put_nowait(Event("unknown", ref, firm=request.firm))
            self._events.put_nowait(error)
            self._fail_queries(error)

    def _handle(self, message: bytes) -> None:
        kind = chr(message[0])
        if kind == "S" and message[9:10] in (b"C", b"R"):
            self.is_cancel_only = message[9:10] == b"C"
        if kind == "N":
            self._handle_terms(_terms(message))
        if kind == "Q" and self._marker:
            self._handle_marker(message)
        elif kind in "LQ" and self._queries and not self._marker:   # replayed balances may be older than the query
            self._handle_balances(kind, message)
        if kind not in OPTIONS_AT or kind == "Q" or CHANNEL in _decode_options(message):
            return
        ref = int.from_bytes(message[13:17] if kind == "U" else message[9:13])
        # A reject does not state the firm, so the firm is read before the request is settled.
        firm = self._firm_of(ref) if kind in "JB" else ""
        if ref not in self._taken:
            self._settle(kind, ref, message)
        event = None if ref in self._taken else self._decode(kind, ref, message)
        if event is None:
            return
        if kind == "U":
            self.open.pop(int.from_bytes(message[9:13]), None)
        if event.order and event.order.open_quantity:
            self.open[ref] = event.order
        elif event.order:
            self.open.pop(ref, None)
        if kind != "O":
            self._events.put_nowait(replace(event, firm=event.order.firm if event.order else firm))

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
        scale = order.scale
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
        options = _decode_options(message)
        original = self.open.get(int.from_bytes(message[9:13])) if kind == "U" else None
        scale = original.scale if original else self._scale_of(text(symbol), options)
        name = options[LONG_CLIENT_ORDER_ID].decode(errors="replace") if LONG_CLIENT_ORDER_ID in options else text(
            message[CLIENT_ORDER_ID_AT[kind]:][:14])
        return Order(ref, text(symbol), "buy" if side == b"B" else "sell", limit_price(scale, price),
                     scale.quantity(quantity), reference, time_in_force, display, name, scale,
                     text(options.get(FIRM, b"")))

    def _scale_of(self, symbol: str, options: dict[int, bytes]) -> Scale:
        """The venue repeats the option Scale only if it has checked it."""
        if SCALE in options:
            return Scale(*unpack_from(">Bb", options[SCALE]))
        if symbol in self.instruments:
            return self.instruments[symbol].scale
        if symbol in self._scales:
            return self._scales[symbol]
        raise VenueError(f"another login of this user has entered an order in {symbol}, whose decimals are not known")


def _answer_differs(ref: int) -> AnswerDiffers:
    return AnswerDiffers(f"the answer for UserRefNum {ref} differs from the request: another login of this user has taken the "
                         "number. Give each program its own user")


def _cancel(ref: int, firm: str) -> _Request:
    return _Request(pack(">cII", b"X", ref, 0), firm=firm)


def _check_firm(firm: str) -> None:
    """A blank code would mean the session's own firm."""
    if not re.fullmatch("[!-~]{1,4}", firm):
        raise ValueError(f"the firm {firm!r} must be a code of 1 to 4 ASCII characters without spaces")


def _firm_option(firm: str | None) -> dict[int, bytes]:
    if firm is None:
        return {}
    _check_firm(firm)
    return {FIRM: padded("firm", firm, 4)}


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
