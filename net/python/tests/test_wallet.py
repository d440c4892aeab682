"""What a real venue does not produce on demand. tools/checks/trials/wallet.py runs the example against real nodes."""

import asyncio
import json
import tempfile
import unittest
from dataclasses import replace
from decimal import Decimal
from pathlib import Path
from struct import pack

from lockstep_client import (BooksDiffer, Change, MessagesLost, NotAuthorized, Position, TransferRequest, Unavailable,
                             VenueError, Wallet, balance_changes)
from lockstep_client.drop_copy import decode

PACKAGE = Path(__file__).absolute().parents[1]
STANDBY, DISK, MEMORY = (b"+durability " + name for name in (b"standby", b"disk", b"memory"))
REQUEST = TransferRequest(1, None, "5", "USD")


def outcome(number, series=1, kind=b"W", reason=0):
    """The packet of a withdrawal of 5 USD by firm 1."""
    return b"S" + pack(">c12x4s8sQ16s16xIBcH", b"N" if reason else b"T", b"ALFA", b"USD     ", number,
                       (-5 * 10**18).to_bytes(16, signed=True), 1, series, kind, reason)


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
        for other in [{"payer": 2}, {"payee": 2}, {"payer": None, "payee": 1}, {"amount": "5.01"}, {"asset": "BTC"}]:
            self.assertRaises(BooksDiffer, replace(REQUEST, **other).check, withdrawal)

    def test_the_guide_has_the_example(self):
        example = (PACKAGE / "examples/wallet.py").read_text()
        self.assertIn(f"```python\n{example}```", (PACKAGE / "../../docs/how-to/wallet.md").read_text())
        self.assertLess(len(example.splitlines()), 60)


class Venue(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        self.logins = []
        self.batches = []

    async def node(self, *responses):
        """Returns the address of a drop copy that sends one list of packets for each login, and repeats the last."""
        responses = list(responses)

        async def serve(reader, writer):
            login = await reader.readexactly(49)
            self.logins.append((login[19:29].strip(), int(login[29:])))
            for packet in responses.pop(0) if len(responses) > 1 else responses[0]:
                writer.write(len(packet).to_bytes(2) + packet)
            writer.close()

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
            node = await self.node([accepted(b"A", 1), *packets])
            wallet = await self.wallet("unused", node, Position("A"), durability=required, retry_seconds=0)
            with self.subTest(packets), self.assertRaisesRegex(Unavailable, f"durability {required}"):
                await anext(wallet)
            self.assertEqual((wallet.position, wallet.booked), (Position("A"), 0))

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
        self.assertEqual(await wallet.send(6, [REQUEST] * 501), 507)
        self.assertEqual(self.batches, [(6, 500)] * 5 + [(506, 1)])

    async def test_a_batch_that_cannot_succeed_raises(self):
        for response, error in [(5, BooksDiffer), ("not_leader", Unavailable), ("not_permitted", NotAuthorized),
                                ("malformed", ValueError)]:
            wallet = await self.wallet(await self.socket(response), booked=5, retry_seconds=0)
            with self.subTest(response), self.assertRaises(error):
                await wallet.send(6, [REQUEST])
        with self.assertRaises(TypeError):
            await wallet.send(6, [replace(REQUEST, amount=0.1)])


if __name__ == "__main__":
    unittest.main()
