"""Tests that the checker detects each kind of violation: python3 checker_test.py"""

import csv
import json
import struct
import tempfile
import unittest

import checker


def accepted(ref, side, reference, quantity=100, at=0, time_in_force=b"0"):
    return struct.pack(">cQIcI8sQccQcccc14sH", b"A", at or reference, ref, side.encode(), quantity, b"AAAA    ",
                       10_000, time_in_force, b"Y", reference, b"P", b"N", b"N", b"L", b" " * 14, 0).hex()


def executed(ref, match, quantity=100, price=10_000):
    return struct.pack(">cQIIQcQH", b"E", match, ref, quantity, price, b"A", match, 0).hex()


def canceled(ref, quantity=100, reason=b"I"):
    return struct.pack(">cQIIc", b"C", 9, ref, quantity, reason).hex()


def replaced(original, ref, side, reference, quantity=100, price=10_000):
    return struct.pack(">cQIIcI8sQccQcccc14sH", b"U", reference, original, ref, side.encode(), quantity, b"AAAA    ",
                       price, b"0", b"Y", reference, b"P", b"N", b"N", b"L", b" " * 14, 0).hex()


def history(changes=None, without=()):
    """Alice and Bob buy at one price. Carol sells to Alice, who was first; then Alice sends another order.
    `changes`: other messages, by user and number."""
    messages = {("ALICE", 1): accepted(1, "B", 1), ("BOB", 1): accepted(1, "B", 2), ("CAROL", 1): accepted(1, "S", 3),
            ("ALICE", 2): executed(1, 1), ("CAROL", 2): executed(1, 1), ("ALICE", 3): accepted(2, "B", 4)}
    messages.update(changes or {})
    received = [{"event": "receive", "user": user, "number": number, "message": message}
                for (user, number), message in messages.items() if (user, number) not in without]
    events = [{"event": "send", "user": user, "ref": 1} for user in ("ALICE", "BOB", "CAROL")]
    events += [*received[:5], {"event": "send", "user": "ALICE", "ref": 2}, *received[5:]]
    events += [{**event, "event": "again"} for event in received]
    return [{"at": at, **event} for at, event in enumerate(events)]


# As `lockstep journal export` writes it, without the columns that the checker does not read.
LOG = [(1, "ALICE", 1, "accepted", 1), (2, "BOB", 1, "accepted", 1), (3, "CAROL", 1, "accepted", 1),
       (3, "ALICE", 2, "executed", 1), (3, "CAROL", 2, "executed", 1), (4, "ALICE", 3, "accepted", 2)]


def changes(responses=()):
    """Alice buys, cancels, buys again and replaces that order at a higher price. `responses` overrides the cancel's and the replace's."""
    cancel, replacement = [*responses, canceled(1, reason=b"U"), replaced(2, 3, "B", 3, 200, 10_100)][:2]
    requested = [{"ref": 1}, {"ref": 1, "cancel": 0}, {"ref": 2}, {"ref": 3, "original": 2, "total": 200, "price": 10_100}]
    messages = [accepted(1, "B", 1), cancel, accepted(2, "B", 2), replacement]
    events = []
    for number, (request, message) in enumerate(zip(requested, messages), 1):
        events.append({"event": "send", "user": "ALICE", **request})
        if message:
            events.append({"event": "receive", "user": "ALICE", "number": number, "message": message})
    events += [{**event, "event": "again"} for event in events if event["event"] == "receive"]
    events.append({"event": "settled", "user": "ALICE", "gone": [1, 2], "number": 4})
    rows = [(1, "accepted", 1), (2, "canceled", 1), (3, "accepted", 2), (4, "replaced", 3)]
    rows = [(number, "ALICE", number, event, ref) for number, event, ref in rows]
    return [{"at": at, **event} for at, event in enumerate(events)], rows


class Checker(unittest.TestCase):
    def check(self, events, log):
        with tempfile.NamedTemporaryFile("w") as file, tempfile.NamedTemporaryFile("w", newline="") as table:
            file.writelines(json.dumps(event) + "\n" for event in events)
            file.flush()
            csv.writer(table).writerows([("sequence", "user", "number", "event", "user_ref_num"), *log])
            table.flush()
            return checker.check_history(file.name, table.name)

    def finds(self, why, events=None, log=None):
        with self.assertRaisesRegex(checker.Violation, why):
            self.check(events or history(), LOG if log is None else log)

    def test_valid_history_passes(self):
        counts = self.check(history(), LOG)
        self.assertEqual(counts, {"messages": 6, "orders": 4, "changes": 0, "trades": 1, "events of the log": 6})

    def test_cancels_and_replacements(self):
        self.assertEqual(self.check(*changes())["changes"], 2)
        self.finds("ALICE received", *changes([canceled(1, 50, b"U")]))
        self.finds("not live", *changes([canceled(1, reason=b"U")] * 2))
        self.finds("never requested", *changes([canceled(1, reason=b"U"), canceled(7, reason=b"U")]))
        wrong = [canceled(1, reason=b"U"), replaced(2, 3, "B", 3, 200, 10_000)]
        self.finds("ALICE received", *changes(wrong))
        wrong = [canceled(1, reason=b"U"), replaced(2, 3, "B", 3, 300, 10_100)]
        self.finds("ALICE received", *changes(wrong))

    def test_a_cancel_that_does_nothing(self):
        events, log = changes()
        self.finds("it is live", [*events[:3], events[-1] | {"number": 1}, events[1] | {"event": "again"}], log[:1])

    def test_a_lost_acknowledgement(self):
        events = [event for event in history()
                  if not (event["event"] == "again" and event["user"] == "ALICE" and event["number"] == 3)]
        self.finds("not in the stream any more", events)

    def test_a_message_that_changes(self):
        events = history()
        events[-1]["message"] = accepted(2, "B", 5)
        self.finds("and is now", events)

    def test_a_gap(self):
        self.finds("stream of ALICE has a gap", history(without=[("ALICE", 2)]))

    def test_an_order_that_is_executed_twice(self):
        self.finds("two responses", history({("ALICE", 3): accepted(1, "B", 4)}))

    def test_an_order_that_was_never_sent(self):
        self.finds("never sent", history({("ALICE", 3): accepted(7, "B", 4)}))

    def test_a_gap_in_order_references(self):
        self.finds("references have a gap", history({("ALICE", 3): accepted(2, "B", 5)}))

    def test_a_real_time_order_violation(self):
        # Alice's second order was sent after the response to Bob's, but is sequenced before it.
        self.finds("sequenced later", history({
            ("ALICE", 3): accepted(2, "B", 2), ("BOB", 1): accepted(1, "B", 4)}))

    def test_time_that_goes_back(self):
        self.finds("different orders", history({("ALICE", 3): accepted(2, "B", 4, at=1)}))

    def test_a_trade_with_one_side(self):
        self.finds("CAROL received None", history(without=[("CAROL", 2)]))

    def test_a_trade_with_two_prices(self):
        self.finds("ALICE received", history({("ALICE", 2): executed(1, 1, price=9_999)}))

    def test_an_excess_quantity(self):
        self.finds("ALICE received", history({("ALICE", 2): executed(1, 1, quantity=200)}))

    def test_a_time_priority_violation(self):
        events = history({("BOB", 2): executed(1, 1)}, without=[("ALICE", 2), ("ALICE", 3)])
        self.finds("received", events)

    def test_an_order_that_is_canceled_without_a_reason(self):
        self.finds("BOB received", history({("BOB", 2): canceled(1)}))

    def test_an_immediate_order_that_stays(self):
        self.finds("ALICE received None", history({("ALICE", 3): accepted(2, "B", 4, time_in_force=b"3")}))

    def test_an_acknowledged_order_missing_from_the_log(self):
        self.finds("not in the log", log=LOG[:-1])

    def test_a_logged_order_that_no_client_received(self):
        self.finds("no client received", log=[*LOG, (5, "BOB", 2, "accepted", 2)])

    def test_a_log_out_of_order(self):
        self.finds("sequence numbers", log=[*LOG[1:], LOG[0]])


if __name__ == "__main__":
    unittest.main()
