"""Transfers: batches go to the admin socket, and their outcomes come from drop copy (docs/how-to/wallet.md).

Invariant: no message is yielded, and the position does not move, under a weaker durability than the required one.
"""

import asyncio
import json
import logging
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from decimal import Context, Decimal, Inexact, InvalidOperation
from itertools import pairwise
from struct import Struct
from typing import Any, Self

from .drop_copy import Report, Settlement, Transfer, decode, is_order_event
from .instrument import Number, amount, text
from .soup import (BACKOFF_SECONDS_MAX, BACKOFF_SECONDS_MIN, Connection, Login, NotAuthorized, Position, SessionEnded,
                   Stream, Unavailable, VenueError)

BATCH_TRANSFERS_MAX = 500
FEE_ACCOUNT = 0
#: A node waits 3 s for a leader, which then needs time of its own.
RESPONSE_SECONDS_MAX = 10.0
#: The durabilities that satisfy each requirement.
SUFFICIENT = {"standby": ("standby",), "disk": ("standby", "disk")}
#: An amount has up to 38 digits, and the default context rounds to 28.
EXACT = Context(prec=80, traps=[Inexact, InvalidOperation])
#: `read` returns after this time of skipping or summing messages, so that the stored position keeps up.
SKIP_SECONDS_MAX = 1.0
#: After skipping fewer messages, `read` pauses. Otherwise each order of the venue would wake the process.
SKIP_MESSAGES_MIN, SKIP_PAUSE_SECONDS = 100, 0.01
#: While a wallet waits, it repeats the reason in this interval.
WARNING_SECONDS = 30.0

#: The fields of a funded execution: scale and side, quantity, price, the fee's asset, the two halves of the fee, and
#: both currencies with the firm's id.
EXECUTION = Struct(">40x3s43xI4xq19x8sQQ20s")

log = logging.getLogger(__name__)


class BooksDiffer(VenueError):
    """The venue contradicts what was booked or requested. Pay nothing out until they are reconciled."""


@dataclass(frozen=True)
class TransferRequest:
    """A deposit has no payer, and a withdrawal no payee. Both are firm ids; 0 is the fee account."""

    #: Its place in the series, from 1 and without gaps. Each number takes effect once.
    number: int
    payer: int | None
    payee: int | None
    #: 0 only uses up the number.
    amount: Number
    asset: str

    def check(self, outcome: Transfer) -> None:
        """Raises `BooksDiffer` unless number, firm, direction, asset and amount are this request's."""
        amount = _decimal(self.amount)
        if self.payer is None or outcome.direction == "received":
            terms = (self.payee, "deposit" if self.payer is None else "received", amount)
        else:
            terms = (self.payer, "withdrawal" if self.payee is None else "paid", amount.copy_negate())
        found = (outcome.id, outcome.firm_id, outcome.direction, outcome.amount, outcome.asset)
        if found != (self.number, *terms, self.asset.upper()):
            raise BooksDiffer(f"the request is {self}, but the venue has {outcome}")


@dataclass(frozen=True)
class Change:
    """The effect of a message on one balance."""

    #: The firm's id, which stays if its code changes; 0 is the fee account.
    firm_id: int
    asset: str
    amount: Decimal
    #: The balance afterwards, if the message states it.
    total: Decimal | None = None

    def apply(self, before: Number | None) -> Decimal:
        """Returns the new balance, exactly. `before` is None if the books have none yet.

        Raises `BooksDiffer` if the message states another total.
        """
        if before is None:
            return self.amount if self.total is None else self.total
        after = EXACT.add(_decimal(before), self.amount)
        if self.total is not None and after != self.total:
            raise BooksDiffer(f"firm {self.firm_id} has {after:f} {self.asset} in the books, "
                              f"but {self.total:f} at the venue")
        return after


def balance_changes(message: Report | Transfer | Settlement | Change) -> list[Change]:
    """All effects of a drop copy message on balances. A restated balance's effect has the amount 0."""
    if isinstance(message, Change):
        return [message]
    if isinstance(message, Transfer) and message.kind != "refusal":
        return [Change(_account(message), message.asset, message.amount, message.total)]
    if not isinstance(message, Report) or not message.fee:
        return []
    firm = _account(message)
    bought = message.quantity if message.side == "buy" else message.quantity.copy_negate()
    return [Change(firm, message.base_currency, bought),
            Change(firm, message.quote_currency, EXACT.multiply(bought, message.price).copy_negate()),
            Change(firm, message.fee.asset, message.fee.amount.copy_negate()),
            Change(FEE_ACCOUNT, message.fee.asset, message.fee.amount)]


def _account(message: Report | Transfer) -> int:
    if message.firm_id is None:
        raise VenueError(f"{message} has no firm id: activate the feature corrections_0_3, then use a new drop copy user")
    return message.firm_id


class _TradeSums:
    """Adds up funded executions in integers, which takes a small fraction of the time to decode and book each."""

    def __init__(self) -> None:
        #: Quantity, price times quantity and the two halves of the fee, by the text fields of `EXECUTION`.
        self._sums: dict[tuple[bytes, bytes, bytes], list[int]] = defaultdict(lambda: [0, 0, 0, 0])

    def __bool__(self) -> bool:
        return bool(self._sums)

    def add(self, executions: list[bytes]) -> None:
        for scale_and_side, quantity, price, fee_asset, fee_high, fee_low, owner in map(EXECUTION.unpack_from, executions):
            sums = self._sums[scale_and_side, fee_asset, owner]
            sums[0] += quantity
            sums[1] += quantity * price
            sums[2] += fee_high
            sums[3] += fee_low

    def take(self) -> list[Change]:
        """Returns one change for each balance, as `balance_changes` would add up, and starts again."""
        # In 10^-18, the unit of an amount.
        changes: dict[tuple[int, bytes], int] = defaultdict(int)
        for (scale_and_side, fee_asset, owner), (quantity, notional, fee_high, fee_low) in self._sums.items():
            if fee_asset.isspace():     # the instrument is not funded
                continue
            firm, sign = int.from_bytes(owner[16:]), 1 if scale_and_side.endswith(b"B") else -1
            fee = (fee_high << 64) + fee_low
            exponent = 18 + int.from_bytes(scale_and_side[1:2], signed=True)
            changes[firm, owner[:8]] += sign * quantity * 10 ** exponent
            changes[firm, owner[8:16]] -= sign * notional * 10 ** (exponent - scale_and_side[0])
            changes[firm, fee_asset] -= fee
            changes[FEE_ACCOUNT, fee_asset] += fee
        self._sums.clear()
        return [Change(firm, text(asset), amount(units)) for (firm, asset), units in changes.items()]


class Wallet:
    """One series of transfers, as an async context manager and an iterator of drop copy messages.

    `sockets` are paths of admin sockets, and `nodes` drop copy addresses. `user`'s entitlement is `funds` or `venue`.
    Store `position` and `booked` together with the effects of each `read`, and pass them in again after a restart.
    Store a position before the first `send`: a blank one means the newest session, which lacks earlier outcomes.
    `durability` is `standby`, or `disk` if the venue has none: the loss of the site can then undo what was yielded.
    While no node offers it, the wallet waits, and logs warnings.
    """

    def __init__(self, sockets: str | Sequence[str], nodes: str | Sequence[str], user: str, password: str,
                 position: Position = Position(), booked: int = 0, *, series: int = 1, durability: str = "standby",
                 retry_seconds: float = 30) -> None:
        if durability not in SUFFICIENT:
            raise ValueError(f"the durability {durability!r} must be one of {list(SUFFICIENT)}")
        self._sockets = sockets.split(",") if isinstance(sockets, str) else list(sockets)
        if not self._sockets:
            raise ValueError("the list of sockets is empty")
        #: The message after the last one that was yielded.
        self.position = position
        #: The highest number of the series whose outcome was yielded.
        self.booked = booked
        #: The highest number that this object has sent.
        self._sent = 0
        self._series, self._durability, self._retry_seconds = series, durability, retry_seconds
        # A new standby lacks old messages, which a voter that is restarting still has.
        self._login = Login(nodes, user, password, retry_seconds, awaits_all=True,
                            debug=b"await standby" if durability == "standby" else b"")
        self._stream = Stream(self._login, position, on_connect=self._remember)
        #: The nodes whose durability was too weak since the last message.
        self._weak: set[str] = set()
        #: When each warning was last logged, by its format.
        self._warned_at: dict[str, float] = {}
        #: The earliest time of the next login.
        self._login_at = 0.0
        #: The executions from `position` on that `read` has summed, but not returned yet.
        self._trades = _TradeSums()
        #: The message after those executions. Without any, it is `position`.
        self._next = position

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self._stream.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Report | Transfer | Settlement:
        """Raises `BooksDiffer` if the outcomes do not continue at `booked`. Cancelling it loses nothing."""
        if self._trades:
            raise RuntimeError("a cancelled read has summed trades: call read again before you iterate")
        while True:
            message = decode(await self._receive())
            self._advance([message])
            self.position = self._next
            if message:
                return message

    async def read(self, *, sum_trades: bool = False) -> list[Report | Transfer | Settlement | Change]:
        """Like the iterator, but returns many messages for one commit, and skips all reports but executions.

        The list is empty if only the position has advanced. With `sum_trades`, the executions between two other
        messages become one `Change` for each balance, so that a burst of trades does not delay the transfers behind it.
        If such a call is cancelled, `position` stays before its sums, and the next `read` returns them.
        """
        clock = asyncio.get_running_loop().time
        until = clock() + SKIP_SECONDS_MAX
        session = self.position.session
        while True:
            try:
                async with asyncio.timeout_at(until if self._trades else None):
                    received = [await self._receive(), *self._stream.take_buffered()]
            except TimeoutError:
                received = []
            messages = self._decode(received, sum_trades)
            if received:
                self._advance(messages)
            if messages or not received or self._next.session != session or clock() >= until:
                self.position = self._next
                return messages + self._trades.take()
            if not self._trades:
                self.position = self._next
            if len(received) < SKIP_MESSAGES_MIN:
                await asyncio.sleep(SKIP_PAUSE_SECONDS)

    def _decode(self, received: list[bytes], sum_trades: bool) -> list[Report | Transfer | Settlement | Change]:
        messages: list[Report | Transfer | Settlement | Change] = []
        executions: list[bytes] = []
        size_min = EXECUTION.size
        for encoded in received:
            # Bytes 0 and 9 are the type and the event. This runs for every message, so it is kept short.
            if sum_trades and encoded[:10:9] == b"XE" and len(encoded) >= size_min:
                executions.append(encoded)
            elif not is_order_event(encoded) and (message := decode(encoded)):
                # A transfer states a balance that includes all earlier trades.
                self._trades.add(executions)
                executions.clear()
                messages += [*self._trades.take(), message]
        self._trades.add(executions)
        return messages

    def _advance(self, messages: Sequence[object]) -> None:
        """Moves `_next` and `booked` over the last messages of the stream, or raises and moves neither."""
        booked = self.booked
        for message in messages:
            if isinstance(message, Transfer) and self.is_outcome(message):
                if message.id != booked + 1:
                    self._stream.close()
                    raise BooksDiffer(f"series {self._series} is booked up to {booked}, but drop copy continues with "
                                      f"{message.id}: see docs/how-to/recover-wallet.md")
                booked = message.id
        self._next, self.booked = self._stream.position, booked

    def is_outcome(self, message: Transfer) -> bool:
        """True for exactly one message of each number of this series."""
        return message.series == self._series and message.direction != "received"

    async def send(self, requests: Sequence[TransferRequest]) -> int:
        """Sends transfers with ascending numbers, retries until they are decided, and returns the venue's next number.

        That proves no outcome, and a promotion may lose them: store each request first, and resend it unchanged until
        its outcome is yielded. Each number must follow one that is booked, or that this object has sent. The requests
        after a gap are not sent, with a warning, because the missing one may yet be stored.
        Raises `BooksDiffer` if the venue has lost numbers up to `booked`.
        """
        for earlier, later in pairwise(requests):
            if later.number <= earlier.number:
                raise ValueError(f"transfer {later.number} follows {earlier.number}: the numbers must ascend")
        # The venue sees no gap if release 0.3.0 has sent a later request under the missing number.
        first = min(requests[0].number, max(self.booked, self._sent) + 1) if requests else 1
        # The venue numbers the entries of a batch by their position.
        entries = [{"from": it.payer, "to": it.payee, "amount": f"{_decimal(it.amount):f}", "asset": it.asset}
                   for number, it in enumerate(requests, first) if it.number == number]
        self._sent = max(self._sent, first + len(entries) - 1)
        try:
            for at in range(0, len(entries) or 1, BATCH_TRANSFERS_MAX):
                next_number = await self._send_batch(first + at, entries[at:at + BATCH_TRANSFERS_MAX])
                if next_number < first + at:
                    break
        except VenueError:
            self._stream.close()
            raise
        missing = min(next_number, first + len(entries))
        if requests and missing <= requests[-1].number:
            self._warn("series %d waits for transfer %d, which is missing. To skip it, request it with the amount 0",
                       self._series, missing)
        return next_number

    async def _send_batch(self, first: int, entries: list[dict[str, Any]]) -> int:
        command = {"transfers": {"series": self._series, "first": str(first), "transfers": entries}}
        clock = asyncio.get_running_loop().time
        deadline = clock() + self._retry_seconds
        backoff = BACKOFF_SECONDS_MIN
        # Read before the request, because the iterator may overtake the response.
        booked = self.booked
        while True:
            failures: dict[str, str] = {}
            rewound = None
            for path in list(self._sockets):
                try:
                    next_number = int((await _call(path, command))["next"])
                except (OSError, EOFError) as failure:
                    failures[path] = str(failure) or "timed out"
                else:
                    if next_number <= booked:       # not final yet: a deposed leader responds from an old state
                        rewound = next_number
                    elif not first <= next_number < first + len(entries):
                        return next_number
                    failures[path] = f"transfer {next_number} is not decided; is a trading day open?"
                self._sockets.append(self._sockets.pop(0))
            if clock() >= deadline:
                if rewound is not None:
                    raise BooksDiffer(f"series {self._series} is booked up to {booked}, but the venue has lost the numbers "
                                      f"from {rewound} on: see docs/how-to/recover-wallet.md")
                raise Unavailable("; ".join(f"{path}: {why}" for path, why in failures.items()))
            await asyncio.sleep(backoff)
            backoff = min(2 * backoff, BACKOFF_SECONDS_MAX)

    async def _remember(self, connection: Connection) -> None:
        self._connection = connection

    async def _receive(self) -> bytes:
        """Returns the next message that is durable enough, from any node and in any session."""
        clock = asyncio.get_running_loop().time
        while True:
            # This sleep always yields to the event loop. Without it, a backlog would delay the heartbeats and `send`.
            await asyncio.sleep(max(self._login_at - clock(), 0))
            try:
                received: bytes | SessionEnded = await self._stream.receive()
            except SessionEnded as ended:
                received = ended
            if self._connection.durability not in SUFFICIENT[self._durability]:
                self._leave_weak_node(clock())
            elif isinstance(received, bytes):
                self._weak.clear()
                return received
            else:
                self._weak.clear()
                if received.next_session:
                    self._next = Position(received.next_session)
                    if not self._trades:
                        self.position = self._next
                self._reconnect(self._next, clock() + (0 if received.next_session else BACKOFF_SECONDS_MAX))

    def _leave_weak_node(self, now: float) -> None:
        node = self._login.node
        self._warn("waiting for the durability %s; %s offers %s. Start or add a standby. If the venue has none, use "
                   'the policy durable and pass durability="disk"',
                   self._durability, node, self._connection.durability or "none, because its release is too old")
        self._login.rotate()
        # A new wallet's position has no session yet, and the current one may end during the wait.
        position = Position(self._stream.position.session, self._next.number)
        self._reconnect(position, now + (BACKOFF_SECONDS_MAX if node in self._weak else 0))
        self._weak.add(node)

    def _warn(self, text: str, *values: object) -> None:
        now = time.monotonic()
        if text not in self._warned_at or now >= self._warned_at[text] + WARNING_SECONDS:
            self._warned_at[text] = now
            log.warning(text, *values)

    def _reconnect(self, position: Position, at: float) -> None:
        self._stream.close()
        self._stream = Stream(self._login, position, on_connect=self._remember)
        self._login_at = at


async def _call(path: str, command: object) -> Any:
    """Returns the reply to an admin command. Raises OSError or EOFError if a retry may succeed."""
    request = json.dumps({"version": 0, "command": command}, separators=(",", ":")).encode()
    async with asyncio.timeout(RESPONSE_SECONDS_MAX):
        reader, writer = await asyncio.open_unix_connection(path)
        with closing(writer):
            writer.write(len(request).to_bytes(4, "little") + request)
            response = json.loads(await reader.readexactly(int.from_bytes(await reader.readexactly(4), "little")))
    match response.get("error"):
        case None:
            return response["ok"]
        case {"code": "not_permitted", "message": why}:
            raise NotAuthorized(f"{path}: {why}")
        case {"code": "malformed", "message": why}:
            raise ValueError(f"{path}: {why}")
        case error:
            raise ConnectionError(error["message"])


def _decimal(given: Number) -> Decimal:
    if isinstance(given, float):
        raise TypeError(f"the amount {given} is a float: pass a Decimal or a string")
    try:
        return Decimal(given)
    except (InvalidOperation, TypeError):
        raise ValueError(f"the amount {given!r} is not a decimal number") from None
