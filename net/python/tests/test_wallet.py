"""What a real venue does not produce on demand. tools/checks/trials/wallet.py runs the example against real nodes."""

import asyncio
import json
import tempfile
import unittest
from collections import defaultdict
from contextlib import closing, suppress
from dataclasses import replace
from decimal import Decimal
from fractions import Fraction
from itertools import chain
from pathlib import Path
from random import Random
from struct import pack
from unittest.mock import patch

from lockstep_client import (BooksDiffer, Change, MessagesLost, NotAuthorized, Position, TransferRequest, Unavailable,
                             VenueError, Wallet, balance_changes)
from lockstep_client.drop_copy import decode

PACKAGE = Path(__file__).absolute().parents[1]
STANDBY, DISK, MEMORY = (b"+durability " + name for name in (b"standby", b"disk", b"memory"))
REQUEST = TransferRequest(1, 1, None, "5", "USD")
AWAIT_STANDBY = b"\0\x0e+await standby"


def requests(*numbers):
    return [replace(REQUEST, number=number) for number in numbers]


def order_report(event):
    return b"S" + pack(">c8xc111x", b"X", event)


def outcome(number, series=1, kind=b"W", reason=0):
    """The packet of a withdrawal of 5 USD by firm 1."""
    return b"S" + pack(">c12x4s8sQ16s16xIBcH", b"N" if reason else b"T", b"ALFA", b"USD     ", number,
                       (-5 * 10**18).to_bytes(16, signed=True), 1, series, kind, reason)


def execution(firm, side, quantity, price, fee, scale=(2, -5), assets=b"BTC     USD     ", fee_asset=b"USD     "):
    return b"S" + pack(">c8xc4x4s22xBbc43xI4xq19x8s16s16sI", b"X", b"E", b"ALFA", *scale, side, quantity, price, fee_asset,
                       fee.to_bytes(16), assets, firm)


def totals(messages):
    sums = defaultdict(Fraction)
    for change in chain.from_iterable(map(balance_changes, messages)):
        sums[change.firm_id, change.asset] += Fraction(change.amount)
    return sums


def accepted(session, number):
    return b"A%10s%20d" % (session, number)


class Books(unittest.TestCase):
    def test_a_trade_is_exact_beyond_28_digits(self):
        report = pack(">c8xc4x4s22xBbc43xI4xq19x8s16s", b"X", b"E", b"ALFA", 2, -5, b"B", 3, 7, b"USD     ", (1).to_bytes(16))
        changes = balance_changes(decode(report + b"BTC     USD     " + (1).to_bytes(4)))
        self.assertEqual(changes, [Change(1, "BTC", Decimal("3e-5")), Change(1, "USD", Decimal("-21e-7")),
                                   Change(1, "USD", Decimal("-1e-18")), Change(0, "USD", Decimal("1e-18"))])
        self.assertEqual(str(changes[2].apply(10**19)), "9" * 19 + "." + "9" * 18)
        self.assertRaisesRegex(VenueError, "corrections_0_3", balance_changes, decode(report))

    def test_a_stated_total_opens_a_balance_or_must_match_it(self):
        restated = pack(">c12x4s8s16sI", b"L", b"ALFA", b"USD     ", (10**18).to_bytes(16), 7)
        self.assertEqual(balance_changes(decode(restated)), [Change(7, "USD", 0, 1)])
        [change] = balance_changes(decode(outcome(1)[1:]))
        self.assertEqual([change.apply(None), change.apply("5")], [0, 0])
        self.assertRaises(BooksDiffer, change.apply, "6")

    def test_a_refusal_changes_nothing(self):
        for reason, name in [(86, "insufficient_funds"), (999, "refused")]:
            refusal = decode(outcome(1, reason=reason)[1:])
            self.assertEqual((refusal.kind, refusal.outcome, balance_changes(refusal)), ("refusal", name, []))

    def test_every_term_must_match(self):
        withdrawal = decode(outcome(1)[1:])
        REQUEST.check(withdrawal)
        replace(REQUEST, asset="usd").check(withdrawal)
        for other in [{"payer": 2}, {"payee": 2}, {"payer": None, "payee": 1}, {"amount": "5.01"}, {"asset": "BTC"},
                      {"number": 2}]:
            self.assertRaises(BooksDiffer, replace(REQUEST, **other).check, withdrawal)

    def test_the_guide_has_the_example(self):
        example = (PACKAGE / "examples/wallet.py").read_text()
        self.assertIn(f"```python\n{example}```", (PACKAGE / "../../docs/how-to/wallet.md").read_text())
        self.assertLess(len(example.splitlines()), 60)


class Venue(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        self.logins = []
        self.batches = []
        self.awaits_standby = False

    async def node(self, *responses):
        """Returns the address of a drop copy that sends one list of packets for each login, and repeats the last."""
        responses = list(responses)

        async def serve(reader, writer):
            login = await reader.readexactly(49)
            self.awaits_standby = login.startswith(AWAIT_STANDBY)
            if self.awaits_standby:
                login = login.removeprefix(AWAIT_STANDBY) + await reader.readexactly(len(AWAIT_STANDBY))
            self.logins.append((login[19:29].strip(), int(login[29:])))
            for packet in responses.pop(0) if len(responses) > 1 else responses[0]:
                writer.write(len(packet).to_bytes(2) + packet)
            # A close with an unread heartbeat would reset the connection, and discard a long response.
            with closing(writer), suppress(ConnectionError, asyncio.CancelledError):
                writer.write_eof()
                await reader.read()

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        self.addCleanup(server.close)
        return f"127.0.0.1:{server.sockets[0].getsockname()[1]}"

    async def socket(self, *responses):
        """Returns the path of an admin socket. A response is the next number, an error code, or None to disconnect."""
        responses = list(responses)

        async def serve(reader, writer):
            request = await reader.readexactly(int.from_bytes(await reader.readexactly(4), "little"))
            batch = json.loads(request)["command"]["transfers"]
            self.batches.append((int(batch["first"]), len(batch["transfers"])))
            if response := responses.pop(0):
                error = {"error": {"code": response, "message": "why"}}
                reply = json.dumps({"ok": {"next": str(response)}} if isinstance(response, int) else error).encode()
                writer.write(len(reply).to_bytes(4, "little") + reply)
            writer.close()

        path = self.enterContext(tempfile.TemporaryDirectory()) + "/admin.sock"
        self.addCleanup((await asyncio.start_unix_server(serve, path)).close)
        return path

    async def wallet(self, sockets="unused", nodes="unused:0", *arguments, **options):
        return await self.enterAsyncContext(Wallet(sockets, nodes, "U", "P", *arguments, **options))

    async def test_it_leaves_a_node_that_becomes_too_weak_and_follows_sessions(self):
        demoted = await self.node([accepted(b"A", 1), STANDBY, outcome(1), DISK, outcome(2, reason=86)])
        standby = await self.node([accepted(b"A", 2), STANDBY, outcome(2), b"+next session B", b"Z"],
                                  [accepted(b"B", 1), STANDBY, outcome(9, series=2), outcome(2, kind=b"R"), outcome(3)])
        wallet = await self.wallet(nodes=[demoted, standby], retry_seconds=0)
        messages = [await anext(wallet) for _ in range(5)]
        self.assertEqual([(it.id, it.outcome) for it in messages], [(id, "applied") for id in (1, 2, 9, 2, 3)])
        self.assertEqual(self.logins, [(b"", 1), (b"A", 2), (b"B", 1)])
        self.assertEqual((wallet.position, wallet.booked), (Position("B", 4), 3))

    async def test_nothing_weaker_is_yielded_or_moves_the_position(self):
        for required, packets in [("standby", [DISK, outcome(1)]), ("disk", [MEMORY, outcome(1)]), ("disk", [outcome(1)]),
                                  ("standby", [DISK, b"+next session B", b"Z"])]:
            self.logins.clear()
            weak = [accepted(b"A", 1), *packets]
            node = await self.node(weak, weak, weak, [accepted(b"A", 1), STANDBY, outcome(1, reason=136)])
            wallet = await self.wallet("unused", node, Position("A"), durability=required, retry_seconds=0)
            with patch("lockstep_client.wallet.BACKOFF_SECONDS_MAX", 0), self.assertLogs("lockstep_client") as logs:
                self.assertEqual((await anext(wallet)).outcome, "frozen")
            [warning] = logs.output
            self.assertIn(f"waiting for the durability {required}", warning)
            self.assertEqual((self.logins, self.awaits_standby), ([(b"A", 1)] * 4, required == "standby"))

    async def test_a_read_skips_order_events_and_ends_where_the_durability_changes(self):
        """Regression: the wallet committed once for each order event of the venue."""
        packets = [outcome(1), *map(order_report, [b"A", b"E", b"C"]), outcome(2), DISK, outcome(3, reason=86)]
        node = await self.node([accepted(b"A", 1), STANDBY, *packets],
                               [accepted(b"A", 6), STANDBY, order_report(b"A"), b"H", outcome(3), b"H", outcome(4), outcome(6)])
        wallet = await self.wallet(nodes=node)
        self.assertEqual([it.kind for it in await wallet.read()], ["transfer", "executed", "transfer"])
        with patch("lockstep_client.wallet.SKIP_SECONDS_MAX", 0):
            self.assertEqual((await wallet.read(), wallet.position), ([], Position("A", 7)))
        self.assertEqual([it.outcome for it in await wallet.read()], ["applied"])
        with self.assertRaises(BooksDiffer):
            await wallet.read()
        self.assertEqual((wallet.position, wallet.booked), (Position("A", 8), 3))

    async def test_a_burst_of_trades_is_booked_once_for_each_balance(self):
        """Regression: 100,000 trades cost the wallet 18 s, while another firm's withdrawal waited behind them."""
        random = Random(109)
        pairs = [{}, {"scale": (8, 3), "assets": b"SHIB    USDT    ", "fee_asset": b"SHIB    "},
                 {"assets": b" " * 16, "fee_asset": b" " * 8}]
        bursts = [[execution(random.randint(1, 3), random.choice([b"B", b"S", b"T"]), random.getrandbits(31),
                             random.getrandbits(30), random.getrandbits(80), **random.choice(pairs))
                   for _ in range(1500)] for _ in range(2)]
        packets = [STANDBY, *bursts[0], order_report(b"A"), outcome(1), *bursts[1], b"+next session B", b"Z"]
        node = await self.node([accepted(b"A", 1), *packets], [accepted(b"B", 1), STANDBY, order_report(b"A")])
        wallet, messages = await self.wallet("unused", node, Position("A")), []
        with patch("lockstep_client.wallet.SKIP_SECONDS_MAX", 3600):
            while wallet.position.session == "A":
                messages += await wallet.read(sum_trades=True)
        [at] = [at for at, it in enumerate(messages) if not isinstance(it, Change)]
        for sums, burst in zip([messages[:at], messages[at + 1:]], bursts):
            self.assertEqual(totals(sums), totals(decode(packet[1:]) for packet in burst))
        # Three firms have four assets each, and the fee account two.
        self.assertEqual((at, wallet.booked), (14, 1))

    async def test_sums_are_returned_when_no_message_follows_and_outlast_a_cancelled_read(self):
        trade = execution(1, b"B", 3, 7, 1)
        node = await self.node([accepted(b"A", 1), STANDBY, trade], [accepted(b"A", 2)])
        wallet = await self.wallet("unused", node, Position("A"))
        with patch("lockstep_client.wallet.SKIP_SECONDS_MAX", 3600):
            reading = asyncio.create_task(wallet.read(sum_trades=True))
            while len(self.logins) < 2:
                await asyncio.sleep(0.001)
            reading.cancel()
        self.assertEqual(wallet.position, Position("A", 1))
        with self.assertRaises(RuntimeError):
            await anext(wallet)
        with patch("lockstep_client.wallet.SKIP_SECONDS_MAX", 0):
            self.assertEqual(totals(await wallet.read(sum_trades=True)), totals([decode(trade[1:])]))
        self.assertEqual(wallet.position, Position("A", 2))

    async def test_the_first_read_returns_a_position_even_without_money(self):
        """Regression: a new wallet stored no session, and after a restart in the next one it skipped its outcomes."""
        wallet = await self.wallet(nodes=await self.node([accepted(b"A", 1), STANDBY, order_report(b"A"), b"H", outcome(1)]))
        self.assertEqual((await wallet.read(), wallet.position), ([], Position("A", 2)))

    async def test_messages_are_not_lost_while_an_absent_node_may_have_them(self):
        new_standby = await self.node([b"+unknown session A", b"JS"])
        restarting = await self.node([], [accepted(b"A", 1), STANDBY, outcome(1)])
        wallet = await self.wallet("unused", [new_standby, restarting], Position("A"))
        self.assertEqual((await anext(wallet)).id, 1)
        dead = await self.node([])
        promoted = await self.node([b"+unknown session A at sequence number 9: it ended before 7", b"JS"])
        for nodes, seconds in [([new_standby], 3600), ([new_standby, dead], 0), ([promoted, dead], 3600)]:
            with self.assertRaises(MessagesLost):
                await anext(await self.wallet("unused", nodes, Position("A", 9), retry_seconds=seconds))

    async def test_requests_wait_at_a_gap(self):
        """Regression: the requests after a missing one were sent under its number, and the last was paid twice."""
        # In the last case, release 0.3.0 has already sent request 4 as number 3.
        for numbers, batch, at_venue in [((1, 2, 4, 5), (1, 2), 3), ((4, 5), (3, 0), 3), ((4, 5), (3, 0), 4)]:
            wallet = await self.wallet(await self.socket(at_venue, 6, 7), booked=2)
            with self.assertLogs("lockstep_client") as logs:
                self.assertEqual(await wallet.send(requests(*numbers)), at_venue)
            self.assertIn("waits for transfer 3", logs.output[0])
            self.assertEqual(await wallet.send(requests(3, 4, 5)), 6)
            self.assertEqual(await wallet.send(requests(6)), 7)
            self.assertEqual(self.batches[-3:], [batch, (3, 3), (6, 1)])
        for numbers in [(1, 1), (1, 5, 3)]:
            with self.assertRaises(ValueError):
                await wallet.send(requests(*numbers))

    async def test_the_calls_of_release_0_3_raise(self):
        self.assertRaises(TypeError, TransferRequest, 1, None, "5", "USD")
        self.assertRaises(TypeError, TransferRequest, 1, None, amount="5", asset="USD")
        self.assertRaises(TypeError, (await self.wallet()).send, 1, [])

    async def test_a_stream_that_does_not_continue_the_books_raises(self):
        for packets, error in [([accepted(b"A", 9), DISK, outcome(5)], BooksDiffer),
                               ([accepted(b"A", 9), DISK, outcome(7)], BooksDiffer),
                               ([b"+unknown session A at sequence number 9: it ended before 7", b"JS"], MessagesLost)]:
            wallet = await self.wallet("unused", await self.node(packets), Position("A", 9), 5, durability="disk")
            with self.subTest(packets), self.assertRaises(error):
                await anext(wallet)

    async def test_a_batch_is_split_and_repeated_until_it_is_decided(self):
        # The 3 is the response of a deposed leader, and the 100 that of a batch that was cut short.
        sockets = ["/missing", await self.socket(None, "timed_out", 3, 100, 506, 507)]
        wallet = await self.wallet(sockets, booked=5)
        self.assertEqual(await wallet.send(requests(*range(6, 507))), 507)
        self.assertEqual(self.batches, [(6, 500)] * 5 + [(506, 1)])

    async def test_a_batch_that_cannot_succeed_raises(self):
        for response, error in [(5, BooksDiffer), ("not_leader", Unavailable), ("not_permitted", NotAuthorized),
                                ("malformed", ValueError)]:
            wallet = await self.wallet(await self.socket(response), booked=5, retry_seconds=0)
            with self.subTest(response), self.assertRaises(error):
                await wallet.send(requests(6))
        with self.assertRaises(TypeError):
            await wallet.send([replace(REQUEST, amount=0.1)])
        with self.assertRaises(ValueError):
            await wallet.send([replace(REQUEST, amount=None)])


if __name__ == "__main__":
    unittest.main()
