"""What a real venue does not produce on demand. tools/checks/interop/market_data.py tests the rest with real nodes."""

import asyncio
import unittest
from contextlib import asynccontextmanager, suppress
from decimal import Decimal
from struct import pack
from unittest.mock import patch

from lockstep_client import (REJECTED_CANCEL_ONLY, AnswerDiffers, Balance, DropCopy, Feed, Instrument, MessagesLost, NotAuthorized,
                             Order, Orders, Position, Scale, SessionEnded, StaleBook, Unavailable, soup)
from lockstep_client.orders import _amount_units


def packet(payload):
    return len(payload).to_bytes(2) + payload


def accepted(number, *messages):
    return packet(b"A%10s%20d" % (b"DAY1", number)) + b"".join(packet(b"S" + message) for message in messages)


def refused(reason):
    return packet(b"+" + reason) + packet(b"JS")


def itch(kind, layout, *fields):
    return kind + pack(">H8x" + layout, 1, *fields)


DIRECTORY = itch(b"R", "8s15xIx", b"AAPL    ", 1)


REFERENCE = accepted(1, itch(b"r", "4x8s32s16s12xBb218x", b"AAPL    ", b"Apple".ljust(32), b" " * 16, 4, 0), b"G%20d" % 1)


def add(reference, price):
    return itch(b"A", "QcI8si", reference, b"B", 10, b"AAPL    ", price)


class Decimals(unittest.TestCase):
    TERMS = Instrument("X", Scale(8, 3), Decimal("1e-8"), Decimal(1000), Decimal(-1), Decimal(18), Decimal(10**9))

    def test_conversions_are_exact(self):
        self.assertEqual(self.TERMS.price_units("-0.00000017"), -17)
        self.assertEqual(self.TERMS.scale.price(-17), Decimal("-0.00000017"))
        self.assertEqual(self.TERMS.quantity_units(5000), 5)
        self.assertEqual(str(self.TERMS.scale.quantity(5)), "5000")

    def test_amounts_of_money_are_exact(self):
        self.assertEqual(_amount_units("9" * 20 + "." + "9" * 18), 10**38 - 1)
        for money in [0, -1, 10**20, "1." + "0" * 18 + "1", "NaN", "Infinity", "one"]:
            self.assertRaises(ValueError, _amount_units, money)
        self.assertRaises(TypeError, _amount_units, 0.5)

    def test_nothing_is_rounded_or_becomes_a_market_order(self):
        for price in ["0.000000001", "1." + "0" * 40 + "1", "21.47483647", "-1.1", "NaN", "Infinity", "one"]:
            self.assertRaises(ValueError, self.TERMS.price_units, price)
        for quantity in [0, -1000, 1500, 10**9 + 1000]:
            self.assertRaises(ValueError, self.TERMS.quantity_units, quantity)
        self.assertRaises(TypeError, self.TERMS.price_units, 0.5)


class Streams(unittest.IsolatedAsyncioTestCase):
    async def node(self, *responses):
        """Returns the address of a node that sends one response to each login, a byte at a time, and closes.

        It stays connected after the last one. It also serves reference data.
        """
        responses, self.logins = list(responses), []

        async def serve(reader, writer):
            login = await reader.readexactly(49)
            self.logins.append((login[3:9].strip(), login[19:29].strip(), int(login[29:])))
            is_scripted = b"REFDAT" not in login
            for byte in responses.pop(0) if is_scripted else REFERENCE:
                writer.write(bytes([byte]))
                await asyncio.sleep(0)
            if is_scripted and not responses:
                self.last = writer
                with suppress(OSError, asyncio.CancelledError):
                    await reader.read()
            writer.close()

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        self.addCleanup(server.close)
        return f"127.0.0.1:{server.sockets[0].getsockname()[1]}"

    async def test_the_feed_resumes_and_takes_a_new_snapshot_only_if_it_cannot(self):
        node = await self.node(
            accepted(1, DIRECTORY, add(1, 10_000)),     # cut off before its end
            accepted(1, DIRECTORY, add(1, 10_000), b"G%20d" % 7),
            accepted(7, add(2, 20_000)) + packet(b"S" + add(3, 30_000))[:-1],
            refused(b"no leader"),
            accepted(8, itch(b"X", "QI", 2, 4)),
            refused(b"first available sequence number 50 of session DAY1"),
            accepted(1, DIRECTORY, add(9, -5), b"G%20d" % 60),
            accepted(60))
        async with Feed(node) as feed:
            book = feed.books["AAPL"]
            self.assertEqual([(await anext(feed)).kind for _ in range(4)], ["snapshot", "book", "book", "snapshot"])
            self.assertEqual(book.levels("buy"), [(Decimal("-0.0005"), 10, 1)])
        resumed = [login[1:] for login in self.logins if login[0] == b"ITCH"]
        self.assertEqual(resumed, [(b"DAY1", 7), (b"DAY1", 8), (b"DAY1", 8), (b"DAY1", 9), (b"DAY1", 60)])

    async def test_a_book_is_current_without_the_iterator_or_says_that_it_is_not(self):
        """Regression: `books` was empty until the feed was iterated, silently stale afterwards, and knew no names."""
        node = await self.node(accepted(1, DIRECTORY, add(1, 10_000), b"G%20d" % 7),
                               accepted(7, add(2, 20_000), itch(b"X", "QI", 2, 4)))
        async with asyncio.timeout(60), Feed(node) as feed:
            book = feed.books["Apple"]
            self.assertIs(book, feed.books["AAPL"])
            while not book.is_current or book.best("buy") != (2, 6, 1):
                await asyncio.sleep(0.01)
            # As after a blocked event loop.
            with patch.object(soup, "CURRENT_SECONDS_MAX", 0):
                self.assertRaises(StaleBook, book.best, "buy")
            self.last.write(packet(b"Z"))
            with self.assertRaises(SessionEnded):
                async for _ in feed:
                    pass
            self.assertRaises(StaleBook, book.levels, "buy")

    async def test_a_day_roll_removes_the_book_of_a_deleted_instrument(self):
        contract = pack(">cH8x8s15xIx", b"R", 2, b"RAIN    ", 1)
        day, market_hours = (pack(">c10xc", b"S", code) for code in (b"S", b"Q"))
        node = await self.node(accepted(1, DIRECTORY, contract, b"G%20d" % 7), accepted(7))
        async with asyncio.timeout(60), Feed(node) as feed:
            kept, deleted = feed.books["AAPL"], feed.books["RAIN"]
            for message in day, market_hours, DIRECTORY, itch(b"H", "8sc5x", b"AAPL    ", b"T"):
                self.last.write(packet(b"S" + message))
            while (await anext(feed)).kind != "state":
                pass
            self.assertEqual((feed.books, kept.state, deleted.is_current), ({"AAPL": kept}, "T", False))

    async def test_a_caller_with_a_short_timeout_leaves_a_silent_node(self):
        snapshot = accepted(1, DIRECTORY, b"G%20d" % 1)

        async def serve(reader, writer):
            user = (await reader.readexactly(49))[3:9]
            writer.write({b"GLIMPS": snapshot, b"REFDAT": REFERENCE}.get(user, accepted(1, add(1, 10_000))))
            await reader.read()
            writer.close()

        # It falls silent during a login, or afterwards.
        for response in [b"", snapshot]:
            async def hang(reader, writer):
                login = await reader.readexactly(49)
                writer.write({b"GLIMPS": response, b"REFDAT": REFERENCE}.get(login[3:9], accepted(1)))
                await reader.read()
                writer.close()

            silent = await asyncio.start_server(hang, "127.0.0.1", 0)
            self.addCleanup(silent.close)
            healthy = await asyncio.start_server(serve, "127.0.0.1", 0)
            self.addCleanup(healthy.close)
            nodes = [f"127.0.0.1:{server.sockets[0].getsockname()[1]}" for server in (silent, healthy)]
            with self.subTest(response), patch.multiple(soup, SILENCE_SECONDS_MAX=0.5, LOGIN_SECONDS_MAX=0.5):
                async with Feed(nodes) as feed:
                    for _ in range(100):
                        with suppress(TimeoutError):
                            if (await asyncio.wait_for(anext(feed), 0.1)).kind == "book":
                                break
                    else:
                        self.fail("it stays on the silent node")

    async def test_drop_copy_yields_balances_and_settlement_prices_and_skips_unknown_types(self):
        balance = b"L" + pack(">QI4s8s16s", 1, 2, b"    ", b"USD     ", (10**20).to_bytes(16))
        settlement = b"P" + pack(">QII8sBbq", 1, 2, 3, b"RAIN    ", 2, 0, -5)
        async with DropCopy(await self.node(accepted(1, balance, b"?", settlement)), "U", "P") as stream:
            first, second = await anext(stream), await anext(stream)
        self.assertEqual((first.kind, first.firm, first.asset, str(first.total)), ("balance", "", "USD", "100"))
        self.assertEqual((second.kind, second.symbol, str(second.price)), ("settlement", "RAIN", "-0.05"))

    async def test_a_login_that_cannot_succeed_raises(self):
        for response, error in [(accepted(4), MessagesLost), (accepted(6), MessagesLost), (packet(b"JS"), MessagesLost),
                                (packet(b"JA"), NotAuthorized), (refused(b"no leader"), Unavailable),
                                (packet(b"?"), Unavailable)]:
            with self.subTest(response), self.assertRaises(error):
                async with DropCopy(await self.node(response), "U", "P", Position("DAY1", 5), retry_seconds=0):
                    pass


def ouch(kind, layout, *fields):
    return kind + bytes(8) + pack(">" + layout, *fields)


def query_response(tag, value):
    return ouch(b"Q", "IHBBc", 1, 3, 2, tag, value)


async def request(reader):
    while (payload := await reader.readexactly(int.from_bytes(await reader.readexactly(2)))) == b"R":
        pass
    return payload[1:]


async def answer_marker(reader, writer, next_ref=1):
    """Answers the queries that follow a reconnect."""
    for query in [await request(reader) for _ in range(5)]:
        writer.write(packet(b"S" + (ouch(b"Q", "I", next_ref) + (query[1:] if query[-1] else b""))))


def acceptance(order, options=b""):
    """Accepted for an Enter Order."""
    return b"A" + bytes(8) + order[1:28] + (7).to_bytes(8) + b"PNNL" + order[31:45] + len(options).to_bytes(2) + options


TERMS = Instrument("A", Scale(0, 0), *map(Decimal, (1, 1, 1, 9, 9)))


class Resending(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        self.connections = asyncio.Queue()
        server = await asyncio.start_server(lambda *streams: self.connections.put_nowait(streams), "127.0.0.1", 0)
        self.addCleanup(server.close)
        self.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"

    async def login(self, number, *messages):
        reader, writer = await self.connections.get()
        self.addCleanup(writer.close)
        await reader.readexactly(49)
        writer.write(accepted(number, *messages))
        return reader, writer

    async def test_replace_takes_the_number_of_an_order_in_flight(self):
        """Regression: it failed with an AttributeError on what `enter` returns."""
        login = asyncio.create_task(self.login(1, query_response(208, b"B"), query_response(208, b"E")))
        async with asyncio.timeout(60), Orders(self.address, "U", "P") as orders:
            reader, _ = await login
            orders.instruments["A"] = TERMS
            orders.cancel(orders.replace(orders.replace(orders.enter("buy", 1, "A", 1, time_in_force="gtc"), 2, 3), 4, 5))
            *_, second, cancel = [await request(reader) for _ in range(5)]
            self.assertEqual([second[:23], cancel], [pack(">cIIIq2s", b"U", 2, 3, 4, 5, b"1Y"), pack(">cII", b"X", 3, 0)])

    async def test_an_instrument_that_was_added_later_is_known_by_its_name_and_its_symbol(self):
        """Regression: the response to an order ended the session with a KeyError, and the name was refused."""
        terms = Instrument("A", Scale(0, 0), *map(Decimal, (1, 1, 1, 9, 9)), name="Apple")
        for key, used in [("Apple", "Apple"), ("Apple", "A"), ("A", "Apple")]:
            login = asyncio.create_task(self.login(1, query_response(208, b"B"), query_response(208, b"E")))
            async with asyncio.timeout(60), Orders(self.address, "U", "P") as orders:
                reader, writer = await login
                orders.instruments[key] = terms
                orders.enter("buy", 1, used, 1)
                _, order = [await request(reader) for _ in range(2)]
                writer.write(packet(b"S" + acceptance(order)))
                self.assertEqual((await anext(orders)).order.symbol, "A")

    async def test_withheld_balances_are_requested_again(self):
        login = asyncio.create_task(self.login(1, query_response(208, b"B"), query_response(208, b"E")))
        async with asyncio.timeout(60), Orders(self.address, "U", "P") as orders:
            reader, writer = await login
            balances = asyncio.create_task(orders.balances())
            usd = ouch(b"L", "4s8s16s16sH", b"ACME", b"USD     ", (10**18).to_bytes(16), bytes(16), 0)
            for responses in [query_response(212, b"L")], [usd, ouch(b"Q", "I", 1)]:
                while not (await request(reader)).endswith(b"\xd4Y"):
                    pass
                writer.write(b"".join(packet(b"S" + response) for response in responses))
            self.assertEqual((await balances)["USD"].total, 1)

    async def test_each_balances_query_gets_its_own_response_across_a_reconnect(self):
        def balance(total, held):
            return ouch(b"L", "4s8s16s16sH", b"ACME", b"USD     ", total.to_bytes(16), held.to_bytes(16), 0)

        end = ouch(b"Q", "I", 1)
        first = asyncio.create_task(self.login(1, query_response(208, b"B"), query_response(208, b"E")))
        async with asyncio.timeout(60), Orders(self.address, "U", "P") as orders:
            abandoned, second, resent, unanswered = [asyncio.create_task(orders.balances()) for _ in range(4)]
            await asyncio.sleep(0)
            abandoned.cancel()
            (await first)[1].close()
            # These balances may answer another login's query, from before an order of this one.
            reader, writer = await self.login(3, balance(2, 0), end)
            await answer_marker(reader, writer)
            self.assertEqual([(await request(reader))[:1] for _ in range(4)], [b"Q"] * 4)
            writer.write(b"".join(packet(b"S" + message) for message in [balance(1, 0), end, balance(10**38 - 1, 1), end]))
            self.assertEqual(await second, {"USD": Balance(
                Decimal("9" * 20 + "." + "9" * 18), Decimal("1e-18"), Decimal("9" * 20 + "." + "9" * 17 + "8"))})
            writer.write(packet(b"S" + end) + packet(b"Z"))
            self.assertEqual(await resent, {})
            with self.assertRaises(SessionEnded):
                await unanswered

    async def test_only_requests_that_are_in_doubt_after_the_replay_are_resent(self):
        """Regression: all were resent at once, so a cancel that the venue had ignored hit the order that followed it."""
        first = asyncio.create_task(self.login(1, ouch(b"S", "c", b"C"), query_response(208, b"B"), query_response(208, b"E")))
        async with asyncio.timeout(60), Orders(self.address, "U", "P") as orders:
            self.assertTrue(orders.is_cancel_only)
            orders.instruments["A"] = TERMS
            orders.cancel(1)
            self.assertEqual(orders.enter("buy", 1, "A", 1), 1)
            orders.cancel(7)
            orders.cancel(8)
            reader, writer = await first
            *_, order = [await request(reader) for _ in range(3)]
            writer.close()
            reader, writer = await self.login(4, ouch(b"J", "IH14s", 1, 0x102, order[31:45]), query_response(28, b"\x09"),
                                              ouch(b"C", "IIc", 7, 1, b"U"), ouch(b"S", "c", b"R"))
            rejected = await anext(orders)
            self.assertEqual(rejected.reason, REJECTED_CANCEL_ONLY)
            self.assertEqual(rejected.reject_text, "the venue is in a cancel-only window")
            orders.cancel(9)
            await answer_marker(reader, writer, 2)
            self.assertEqual([await request(reader) for _ in range(2)], [pack(">cII", b"X", ref, 0) for ref in (8, 9)])
            self.assertFalse(orders.is_cancel_only)

    @asynccontextmanager
    async def session(self, **options):
        login = asyncio.create_task(self.login(1, query_response(208, b"B"), query_response(208, b"E")))
        async with asyncio.timeout(60), Orders(self.address, "U", "P", **options) as orders:
            orders.instruments["A"] = TERMS
            reader, writer = await login
            await request(reader)
            yield orders, reader, writer

    async def test_a_replayed_answer_drops_neither_a_query_of_balances_nor_a_cancel_that_it_leaves_open(self):
        async with self.session() as (orders, reader, writer):
            balances = asyncio.create_task(orders.balances())
            await asyncio.sleep(0)
            orders.cancel(orders.enter("buy", 5, "A", 1))
            _, order, cancel = [await request(reader) for _ in range(3)]
            writer.close()
            reader, writer = await self.login(3, ouch(b"Q", "I", 1), acceptance(order), ouch(b"C", "IIc", 1, 4, b"U"))
            await answer_marker(reader, writer, 2)
            self.assertEqual([await request(reader) for _ in range(2)], [b"Q\0\3\2\xd4Y", cancel])
            writer.write(packet(b"S" + ouch(b"Q", "I", 2)))
            self.assertEqual(await balances, {})

    async def test_a_recent_order_is_resent_and_an_old_one_is_rejected_only_after_the_replay(self):
        """Regression: a market order traded twelve seconds after `enter`."""
        for stale_seconds, rejected, resent in [(600, [], [b"O", b"X\0\0\0\1", b"U", b"X\0\0\0\2"]), (-1, [1, 2], [b"X\0\0\0\x09"])]:
            async with self.session(stale_seconds=stale_seconds) as (orders, _, writer):
                orders.open[9] = Order(9, "A", "buy", Decimal(1), Decimal(1), 1, b"0", b"Y", "", TERMS.scale)
                orders.cancel(orders.enter("buy", 1, "A", None))
                orders.cancel(orders.replace(9, 2, 2))
                writer.close()
                reader, writer = await self.login(3)
                with self.assertRaises(TimeoutError):
                    await asyncio.wait_for(anext(orders), 0.05)
                await answer_marker(reader, writer)
                self.assertEqual([(await request(reader))[:len(start)] for start in resent], resent)
                events = [await anext(orders) for _ in rejected]
                self.assertEqual([(it.kind, it.ref, it.reason) for it in events], [("rejected", ref, "not_executed") for ref in rejected])

    async def test_the_answer_to_another_logins_order_is_an_error(self):
        """Regression: a buy of 10 was acknowledged as a sell of 777. An equal order is not this one either."""
        async with self.session() as (orders, reader, writer):
            orders.enter("buy", 1, "A", 1)
            orders.enter("buy", 2, "A", 1)
            orders.cancel(1)
            orders.cancel(77)
            order = await request(reader)
            writer.close()
            reader, writer = await self.login(3, acceptance(order[:31] + b"another login "), ouch(b"E", "IIqcQ", 1, 1, 1, b"A", 5))
            await answer_marker(reader, writer, 2)
            self.assertEqual(await request(reader), pack(">cII", b"X", 77, 0))
            self.assertEqual([((event := await anext(orders)).kind, event.ref) for _ in range(3)],
                             [("rejected", 1), ("rejected", 2), ("unknown", 77)])
            with self.assertRaises(AnswerDiffers):
                await anext(orders)

    async def test_requests_that_are_lost_with_a_connection_keep_their_firms(self):
        async with self.session(stale_seconds=-1) as (orders, _, writer):
            orders.replace(orders.enter("buy", 1, "A", 1, firm="ANN"), 2, 2)
            ann, eve = [asyncio.create_task(orders.balances(firm=firm)) for firm in ("ANN", "EVE")]
            await asyncio.sleep(0)
            writer.close()
            reader, writer = await self.login(3)
            await answer_marker(reader, writer)
            self.assertEqual([(await request(reader))[-4:] for _ in range(2)], [b"ANN ", b"EVE "])
            orders.enter("buy", 1, "A", 1, firm="BOB")
            writer.write(packet(b"S" + ouch(b"Q", "IHBB4s", 1, 6, 5, 2, b"ANN ")))
            writer.write(packet(b"S" + query_response(212, b"F")) + packet(b"Z"))
            self.assertEqual(await ann, {})
            with self.assertRaisesRegex(ValueError, "EVE"):
                await eve
            events = [await anext(orders) for _ in range(3)]
            self.assertEqual([(it.kind, it.firm) for it in events], [("rejected", "ANN")] * 2 + [("unknown", "BOB")])

    async def test_a_firm_is_never_truncated_or_blank(self):
        async with self.session() as (orders, _, _):
            for firm in ["", " ", "ANN ", "ANNIE", "É"]:
                self.assertRaises(ValueError, orders.enter, "buy", 1, "A", 1, firm=firm)
                self.assertRaises(ValueError, orders.cancel_all, firm=firm)

    async def test_the_end_of_a_customers_listing_does_not_end_the_restatement(self):
        end_of_listing = ouch(b"Q", "IH9s", 1, 9, b"\2\xd0E\5\2ANN ")
        end = ouch(b"Q", "IH3s", 8, 3, b"\2\xd0E")
        login = asyncio.create_task(self.login(1, query_response(208, b"B"), end_of_listing, end))
        async with asyncio.timeout(60), Orders(self.address, "U", "P") as orders:
            await login
            orders.instruments["A"] = TERMS
            self.assertEqual(orders.enter("buy", 1, "A", 1), 8)

    async def test_numbers_that_another_login_has_passed_are_not_used(self):
        async with self.session() as (orders, _, writer):
            orders.enter("buy", 1, "A", 1)
            writer.close()
            await answer_marker(*await self.login(3), next_ref=50)
            self.assertEqual(((await anext(orders)).reason, orders.enter("buy", 1, "A", 1)), ("not_executed", 50))

    async def test_an_order_states_its_scale_and_a_mismatch_renews_the_terms(self):
        """Regression: after a correction of the decimals, a sell at 50 traded at 0.50."""
        async with self.session() as (orders, reader, writer):
            orders.enter("sell", 1, "A", 5, client_order_id="é")
            order = await request(reader)
            self.assertEqual(order[47:], b"\3\xc5\0\0\3\xc6" + "é".encode())
            writer.write(packet(b"S" + ouch(b"J", "IH14s", 1, 0x11D, order[31:45])))
            self.assertEqual((await request(reader))[4:6], b"\xd1A")
            writer.write(packet(b"S" + ouch(b"N", "8sBbIIqqIcH", b"A       ", 2, 0, 1, 1, 1, 900, 9, b"N", 0)))
            while orders.instruments["A"] == TERMS:
                await asyncio.sleep(0.01)
            orders.enter("sell", 1, "A", 5, client_order_id="é")
            order = await request(reader)
            writer.write(packet(b"S" + acceptance(order, order[47:])))
            _, event = await anext(orders), await anext(orders)
            self.assertEqual((int.from_bytes(order[18:26]), event.order.price, event.order.client_order_id), (500, 5, "é"))


if __name__ == "__main__":
    unittest.main()
