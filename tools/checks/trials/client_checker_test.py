"""Tests that the checker of the five clients detects each kind of violation: python3 client_checker_test.py"""

import unittest
from decimal import Decimal

from client_checker import CLIENTS, Export, Journal, Listing, Report, Request, Terms, check

TERMS = Terms("buy", "MAIN", Decimal("100.25"), Decimal(5))
A, B = ((id, "buy", TERMS.price, TERMS.quantity) for id in "AB")
FILL = ("A", "buy", 100, 2, 1)
LISTING = Listing("USER", is_at_old_site=False, follows="B", orders=[A, B], fills=[FILL], ended={})


class History:
    """One user of `client` buys with the order A, gets a fill, and enters the order B. Everything is reported correctly."""

    def __init__(self, client="python"):
        self.client, self.journal = client, Journal()
        self.orders, self.executions = [], []
        self.old_site = Export()
        self.enter("A", 10)
        self.fill("A", 10, match=1)
        self.enter("B", 20)

    def request(self, id, terms=TERMS, is_anonymous=False):
        self.journal.requests.append(Request(self.client, "USER", id, terms, is_anonymous))

    def report(self, kind, id, run=1, **fields):
        self.journal.reports.append(Report(self.client, "USER", run, kind, id, **fields))

    def row(self, event, id, sequence, **fields):
        self.orders.append({"event": event, "user": "USER", "client_order_id": id, "sequence": sequence, "side": "B",
                            "first_sequence": sequence, "symbol": "MAIN", "price": "100.2500", "quantity": "5.0", "open": "5.0",
                            "time": f"at {sequence}", **fields})

    def enter(self, id, sequence):
        self.request(id)
        self.row("accepted", id, sequence)
        self.report("accepted", id, side="buy", price=TERMS.price, quantity=TERMS.quantity, position=("DAY", sequence))

    def fill(self, id, sequence, match, is_reported=True):
        self.row("executed", id, sequence, first_sequence=10, price="100", quantity="2", open="3", match_number=match)
        self.executions.append(self.orders[-1])
        if is_reported:
            self.report("fill", id, side="buy", price=Decimal(100), quantity=Decimal(2), match=match, position=("DAY", sequence))

    def change_report(self, index, **fields):
        self.journal.reports[index] = self.journal.reports[index]._replace(**fields)

    def promote(self, first_lost):
        self.old_site = Export(self.orders, self.executions)
        self.orders = [row for row in self.orders if row["sequence"] < first_lost]
        self.executions = [row for row in self.executions if row["sequence"] < first_lost]

    def violations(self):
        return check(self.journal, Export(self.orders, self.executions), self.old_site)


class CheckerTest(unittest.TestCase):
    def expect(self, history, *kinds):
        found = {(it.client, it.kind) for it in history.violations() if it.kind != "too few reports"}
        self.assertEqual(found, {(history.client, kind) for kind in kinds})

    def test_a_correct_history_passes(self):
        for client in CLIENTS:
            self.expect(History(client))

    def test_a_short_history_is_not_enough(self):
        self.assertEqual({it.client for it in History().violations() if it.kind == "too few reports"}, set(CLIENTS))

    def test_an_order_at_another_scale(self):
        for field, value in [("price", "1.0025"), ("open", "0.5"), ("side", "S")]:
            history = History()
            history.orders[-1][field] = value
            self.expect(history, "executed with other terms", "reported terms differ")

    def test_an_order_for_another_symbol(self):
        history = History()
        history.orders[-1]["symbol"] = "OTHER"
        self.expect(history, "executed with other terms")

    def test_a_hash_instead_of_the_id(self):
        history = History()
        history.orders[-1]["client_order_id"] = "#hash"
        self.expect(history, "exported id was never requested", "reported order is not in the export")

    def test_the_answer_to_another_login(self):
        history = History()
        history.request("C")
        history.report("accepted", "C", side="sell", price=Decimal(9), quantity=Decimal(777))
        self.expect(history, "reported order is not in the export")

    def test_an_order_that_is_executed_twice(self):
        history = History("api")
        history.row("accepted", "B", 30)
        self.expect(history, "executed twice")

    def test_a_rejected_order_must_not_be_executed(self):
        history = History()
        history.request("C")
        history.report("rejected", "C")
        history.row("rejected", "C", 30, first_sequence="")
        self.expect(history)
        history.row("accepted", "C", 31)
        self.expect(history, "rejected order was executed")

    def test_a_request_needs_an_answer_or_is_unknown(self):
        for terms in (TERMS, None):
            history = History()
            history.request("C", terms)
            self.expect(history, "no answer")
            history.report("unknown", "C")
            self.expect(history)

    def test_an_anonymous_request_explains_one_order_if_its_outcome_is_unknown(self):
        for kind, orders, violations in [("unknown", 1, 0), ("unknown", 2, 1), ("rejected", 1, 1)]:
            history = History("command")
            history.request("C", is_anonymous=True)
            history.report(kind, "C")
            for number in range(orders):
                history.row("accepted", f"order-{number}", 30 + number)
            self.expect(history, *["exported id was never requested"] * violations)

    def test_a_replacement_includes_what_was_executed(self):
        for open, violations in [("2", []), ("4", ["executed with other terms", "reported terms differ"])]:
            history = History()
            history.request("C", TERMS._replace(quantity=Decimal(4)))
            history.row("replaced", "C", 30, first_sequence=10, open=open)
            history.report("replaced", "C", quantity=Decimal(4))
            self.expect(history, *violations)

    def test_a_decrement_lowers_the_size_only_in_the_trading_api(self):
        differ = ["reported terms differ"]
        for client, size, violations in [("api", 4, []), ("api", 3, differ), ("fix", 4, differ)]:
            history = History(client)
            history.row("self_match_canceled", "B", 20, quantity="1", open="4")
            history.change_report(2, quantity=Decimal(size))
            self.expect(history, *violations)

    def test_a_listing_must_show_an_earlier_decrement(self):
        for sequence, size, violations in [(15, 4, []), (15, 5, ["listed orders differ"]), (25, 4, []), (25, 5, [])]:
            history = History("api")
            history.row("self_match_canceled", "A", sequence, first_sequence=10, quantity="1", open="2")
            history.journal.listings.append(LISTING._replace(orders=[(*A[:3], size), B]))
            self.expect(history, *violations)

    def test_a_cancelled_order_must_have_ended(self):
        history = History()
        history.report("canceled", "B")
        self.expect(history, "cancelled order is open")
        history.row("canceled", "B", 30, first_sequence=20, open="0")
        self.expect(history)

    def test_a_fill_that_differs(self):
        for fields in [{"price": Decimal(1)}, {"quantity": Decimal(3)}, {"side": "sell"}, {"match": 2}]:
            history = History()
            history.change_report(1, **fields)
            self.expect(history, "wrong fill", "missing fill")

    def test_a_fill_needs_its_id_unless_the_client_states_none(self):
        for id, violations in [("#hash", ["fill under another id", "missing fill"]), (None, [])]:
            history = History()
            history.change_report(1, id=id)
            self.expect(history, *violations)

    def test_a_missing_fill(self):
        for client in CLIENTS:
            history = History(client)
            del history.journal.reports[1]
            self.expect(history, "missing fill")

    def test_only_clients_that_recover_must_report_a_fill_after_their_end(self):
        for client in CLIENTS:
            history = History(client)
            history.fill("A", 30, match=2, is_reported=False)
            self.expect(history, *["missing fill"] * (client in ("fix", "api")))

    def test_a_fill_between_two_runs_is_not_due(self):
        history = History()
        history.fill("A", 15, match=2, is_reported=False)
        self.expect(history, "missing fill")
        history.change_report(2, run=2)
        self.expect(history)

    def test_a_translator_without_state_must_repeat_fills(self):
        history = History("fix")
        history.report("restated", "B", run=2)
        self.expect(history, "missing fill")

    def test_a_promotion_excuses_only_what_the_old_site_had(self):
        history = History()
        history.fill("A", 30, match=2)
        history.promote(first_lost=20)
        self.expect(history)
        history.change_report(3, quantity=Decimal(1))
        self.expect(history, "wrong fill")

    def test_fix_must_name_exactly_the_lost_fills_as_void(self):
        cases = [(None, ["lost report is not void"]), (("DAY", 31), ["lost report is not void"]), (("DAY", 30), []),
                 (("OTHER", 1), ["lost report is not void"]), (("DAY", 10), ["void fill stands"])]
        for position, violations in cases:
            history = History("fix")
            history.fill("A", 30, match=2)
            history.promote(first_lost=30)
            if position:
                history.report("void", None, position=position)
            self.expect(history, *violations)

    def expect_listing(self, history, changes, *kinds):
        history.journal.listings = [LISTING._replace(**changes)]
        self.expect(history, *kinds)

    def test_a_listing_may_lack_only_what_is_newer_than_its_request(self):
        for changes in [{}, {"follows": "A"}, {"follows": "A", "orders": [A], "fills": []}]:
            self.expect_listing(History("api"), changes)
        for orders in [[], [A], [B], [B, A], [A, B, B], [A, (*B[:3], 4)]]:
            self.expect_listing(History("api"), {"orders": orders}, "listed orders differ")
        for fills in [[], [FILL, FILL], [("B", *FILL[1:])]]:
            self.expect_listing(History("api"), {"fills": fills}, "listed fills differ")

    def test_a_listed_order_has_ended_as_in_the_export(self):
        for canceled_at, ended, violations in [(15, {"A": 2}, 0), (25, {}, 0), (15, {}, 1), (25, {"A": 0}, 1), (25, {"B": 0}, 1)]:
            history = History("api")
            history.row("canceled", "A", canceled_at, first_sequence=10, open="0")
            self.expect_listing(history, {"ended": ended}, *["listed outcome differs"] * violations)

    def test_only_the_old_site_may_list_a_void_order(self):
        history = History("api")
        history.promote(first_lost=20)
        self.expect_listing(history, {"is_at_old_site": True})
        self.expect_listing(history, {"follows": None}, "listed orders differ")


if __name__ == "__main__":
    unittest.main()
