"""SoupBinTCP 3.00: one connection, and a stream that continues across connections and nodes.

Invariant: a stream never skips or repeats a message. It resumes at a number only together with its session's name.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple, Self, TypeVar

from .instrument import padded, text

T = TypeVar("T")

HEARTBEAT_SECONDS = 1.0
#: The venue sends a heartbeat each second, unless it has lost its leader.
SILENCE_SECONDS_MAX = 5.0
#: After a longer time without a byte, a stream does not count as current.
CURRENT_SECONDS_MAX = 2.5
#: A login waits in the venue's password queue.
LOGIN_SECONDS_MAX = 15.0
BACKOFF_SECONDS_MIN, BACKOFF_SECONDS_MAX = 0.05, 1.0
#: Part of the refusal of a position after the end of its session, which no other node can have either.
BEYOND_END = "it ended before"
SEQUENCED = ord("S")


class VenueError(Exception):
    """The base of this package's errors. After one, the object that raised it is closed."""


class NotAuthorized(VenueError):
    """The user or the password is wrong, or a `Wallet` lacks its role."""


class Unavailable(VenueError):
    """No node accepted the login, or a `Wallet`'s transfers, within `retry_seconds`."""


class SessionEnded(VenueError):
    """The trading session is over, or a newer login of the user has replaced this one."""

    next_session: str = ""
    """ITCH and drop copy: the session to read next, if it has begun. If empty, resume at the same position later."""


class MessagesLost(VenueError):
    """The stream cannot be resumed: its messages are no longer retained, or the venue lost some in a recovery."""


class Position(NamedTuple):
    """The next message of a stream. An empty session is the current one; number 0 requests only new messages."""

    session: str = ""
    number: int = 1


class Refused(ConnectionError):
    """A node rejected the login for now. The argument is the text of its Debug packet."""


class Connection:
    """A logged-in connection. It sends heartbeats in the background. A failure raises OSError."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, position: Position) -> None:
        self.position = position
        #: Drop copy: where the node has said that the last packet is stored. Empty if it has not.
        self.durability = ""
        #: When the last bytes were read, by `time.monotonic`.
        self.received_at = time.monotonic()
        self._reader, self._writer = reader, writer
        self._buffer = bytearray()
        self._debug = ""
        #: When the present wait for bytes times out. It outlasts a cancelled call, or frequent ones would hide silence.
        self._deadline: float | None = None
        self._heartbeat: asyncio.TimerHandle | None = None

    @classmethod
    async def open(cls, node: str, user: str, password: str, position: Position, debug: bytes = b"") -> Self:
        host, _, port = node.rpartition(":")
        if not host or not port.isdigit():
            raise ValueError(f"the node {node!r} must be HOST:PORT")
        login = (padded("user", user, 6) + padded("password", password, 10)
                 + padded("session", position.session.rjust(10), 10) + b"%20d" % position.number)
        async with asyncio.timeout(SILENCE_SECONDS_MAX):
            self = cls(*await asyncio.open_connection(host.strip("[]"), int(port)), position)
        try:
            if debug:
                self.send(debug, b"+")
            self.send(login, b"L")
            self._handle_login_response(user, *await self._packet(LOGIN_SECONDS_MAX))
        except BaseException:
            self.close()
            raise
        self._send_heartbeat()
        return self

    def _handle_login_response(self, user: str, kind: bytes, payload: bytes) -> None:
        session, number = self.position
        if (kind, payload) == (b"J", b"A"):
            raise NotAuthorized(f"the venue does not accept the user {user} with this password")
        if kind == b"J":
            is_final = self._debug.startswith(("first available", "unknown session")) or (session and not self._debug)
            if is_final:
                raise MessagesLost(f"cannot resume session {session!r} at {number}: {self._debug or 'unknown session'}")
            raise Refused(self._debug or "no trading session is open")
        if kind != b"A" or len(payload) != 30 or not payload[10:].strip().isdigit():
            raise ConnectionError(f"not a SoupBinTCP login response: {kind + payload[:40]!r}")
        self.position = Position(text(payload[:10]), int(payload[10:]))
        if number and self.position.number != number:
            raise MessagesLost(f"session {session!r} continues at {self.position.number}, not at {number}")

    def send(self, payload: bytes, kind: bytes = b"U") -> None:
        if not self._writer.is_closing():
            self._writer.write((len(payload) + 1).to_bytes(2) + kind + payload)

    def _send_heartbeat(self) -> None:
        self.send(b"", b"R")
        self._heartbeat = asyncio.get_running_loop().call_later(HEARTBEAT_SECONDS, self._send_heartbeat)

    async def receive(self) -> bytes:
        """Returns the next sequenced message. Cancelling it loses nothing."""
        kind, payload = await self._packet(SILENCE_SECONDS_MAX)
        if kind == b"Z":
            ended = SessionEnded(f"session {self.position.session} has ended, or the user has logged in elsewhere")
            ended.next_session = self._debug.partition("next session ")[2]
            raise ended
        if kind != b"S":
            raise ConnectionError(f"unexpected SoupBinTCP packet {kind!r}")
        self.position = Position(self.position.session, self.position.number + 1)
        return payload

    def take_buffered(self) -> list[bytes]:
        """Returns the messages that have arrived, up to any other packet. So `durability` holds for all of them."""
        messages = []
        buffer, at = bytes(self._buffer), 0
        size = len(buffer)
        while at + 2 < size and buffer[at + 2] == SEQUENCED and (end := at + 2 + (buffer[at] << 8 | buffer[at + 1])) <= size:
            messages.append(buffer[at + 3:end])
            at = end
        del self._buffer[:at]
        self.position = Position(self.position.session, self.position.number + len(messages))
        return messages

    async def _packet(self, silence_seconds: float) -> tuple[bytes, bytes]:
        while True:
            end = 2 + int.from_bytes(self._buffer[:2])
            if len(self._buffer) < end:
                self._deadline = self._deadline or asyncio.get_running_loop().time() + silence_seconds
                async with asyncio.timeout_at(self._deadline):
                    received = await self._reader.read(1 << 16)
                self._deadline = None
                if not received:
                    raise ConnectionError(f"closed by the venue {self._debug}".strip())
                self._buffer += received
                self.received_at = time.monotonic()
                continue
            packet = bytes(self._buffer[2:end])
            del self._buffer[:end]
            if packet.startswith(b"+durability "):
                self.durability = text(packet.partition(b" ")[2])
            elif packet[:1] == b"+":
                self._debug = packet[1:].decode("ascii", "replace")
            elif packet != b"H":
                return packet[:1], packet[1:]

    def close(self) -> None:
        if self._heartbeat:
            self._heartbeat.cancel()
        self._writer.close()


class Login:
    """The credentials of a service, and the nodes that offer it.

    `debug` is a Debug packet that precedes each login. With `awaits_all`, messages that one node does not retain count
    as lost only when all nodes agree, or after `retry_seconds`.
    """

    def __init__(self, nodes: str | Sequence[str], user: str, password: str, retry_seconds: float, *,
                 debug: bytes = b"", awaits_all: bool = False) -> None:
        self._nodes = nodes.split(",") if isinstance(nodes, str) else list(nodes)
        if not self._nodes:
            raise ValueError("the list of nodes is empty")
        self._user, self._password, self._retry_seconds = user, password, retry_seconds
        self._debug, self._awaits_all = debug, awaits_all

    @property
    def node(self) -> str:
        """The node that was tried last, or is tried next after `rotate`."""
        return self._nodes[0]

    def rotate(self) -> None:
        """Moves the node that was tried last to the end of the list."""
        self._nodes.append(self._nodes.pop(0))

    async def run(self, position: Position, begin: Callable[[Connection], Awaitable[T]]) -> tuple[Connection, T]:
        """Tries the nodes in turn until one accepts the login and `begin` completes on its connection."""
        clock = asyncio.get_running_loop().time
        deadline, backoff = clock() + self._retry_seconds, BACKOFF_SECONDS_MIN
        while True:
            failures: dict[str, Exception] = {}
            for node in list(self._nodes):
                try:
                    return await self._attempt(node, position, begin)
                except (OSError, MessagesLost) as failure:
                    failures[node] = failure
                    self.rotate()
                except asyncio.CancelledError:      # the caller's timeout may be shorter than ours
                    self.rotate()
                    raise
            # Only now, because another node may retain more.
            losses = [reason for reason in failures.values() if isinstance(reason, MessagesLost)]
            is_late = clock() >= deadline
            for loss in losses:
                if not self._awaits_all or is_late or len(losses) == len(failures) or BEYOND_END in str(loss):
                    raise loss
            if is_late:
                raise Unavailable("; ".join(f"{node}: {str(why) or 'timed out'}" for node, why in failures.items()))
            await asyncio.sleep(backoff)
            backoff = min(2 * backoff, BACKOFF_SECONDS_MAX)

    async def _attempt(self, node: str, position: Position,
                       begin: Callable[[Connection], Awaitable[T]]) -> tuple[Connection, T]:
        connection = await Connection.open(node, self._user, self._password, position, self._debug)
        try:
            return connection, await begin(connection)
        except BaseException:
            connection.close()
            raise


async def _nothing(_: Connection) -> None:
    pass


class Stream:
    """The sequenced messages of a service from `position` on. It reconnects while `receive` is awaited."""

    def __init__(self, login: Login, position: Position, connection: Connection | None = None,
                 on_connect: Callable[[Connection], Awaitable[None]] = _nothing) -> None:
        self.position = position
        self._login, self._connection, self._on_connect = login, connection, on_connect
        self.is_closed = False

    @property
    def is_current(self) -> bool:
        """Whether the stream has a connection, and has recently read from it."""
        return self._connection is not None and time.monotonic() - self._connection.received_at < CURRENT_SECONDS_MAX

    async def connect(self) -> Connection:
        if not self._connection and not self.is_closed:
            self._connection, _ = await self._login.run(self.position, self._on_connect)
            self.position = self._connection.position
        if self.is_closed or not self._connection:
            self._disconnect()
            raise VenueError("the client is closed")
        return self._connection

    async def receive(self) -> bytes:
        """Returns the next message. Cancelling it loses nothing."""
        try:
            while True:
                connection = await self.connect()
                try:
                    message = await connection.receive()
                except OSError:
                    self._disconnect()
                    self._login.rotate()
                    await asyncio.sleep(BACKOFF_SECONDS_MIN)
                else:
                    self.position = connection.position
                    return message
        except VenueError:
            self.close()
            raise

    def take_buffered(self) -> list[bytes]:
        """See `Connection.take_buffered`."""
        if not self._connection:
            return []
        messages = self._connection.take_buffered()
        self.position = self._connection.position
        return messages

    def send(self, message: bytes) -> None:
        """Sends a request if there is a connection. It may be lost."""
        if self.is_closed:
            raise VenueError("the client is closed")
        if self._connection:
            self._connection.send(message)

    def _disconnect(self) -> None:
        if self._connection:
            self._connection.close()
        self._connection = None

    def close(self) -> None:
        self.is_closed = True
        self._disconnect()
