"""Tests that the checker of funds detects each kind of violation: python3 ledger_test.py"""

import csv
import struct
import tempfile
import unittest

from checker import Violation
from ledger import ONE, Request, check_funds


def wide(amount):
    return (amount * ONE).to_bytes(16, signed=True)


def transfer(id, firm, kind, amount, total, asset=b"USD ", reason=0):
    return struct.pack(">c16x8sQ16s16sIBcH", b"N" if reason else b"T", asset.ljust(8), id, wide(amount),
                       wide(total), firm, 1, kind, reason)


def execution(firm, side, fee):
    """2 XAU at 10.00 USD."""
    return struct.pack(">c8xc30xBbc43xI4xq19x8s16s16sI", b"X", b"E", 2, -1, side, 20, 1000, b"USD     ",
                       wide(fee), b"XAU     USD     ", firm)


def balance(firm, asset, total):
    return struct.pack(">c16x8s16sI", b"L", asset.ljust(8), wide(total), firm)


MESSAGES = [transfer(1, 1, b"D", 100, 100), transfer(2, 2, b"D", 2, 2, b"XAU"), execution(1, b"B", 1), execution(2, b"S", 2),
            transfer(3, 1, b"P", -9, 70), transfer(3, 2, b"R", 9, 27), transfer(4, 2, b"W", -50, 0, reason=86),
            balance(0, b"USD", 3), balance(1, b"USD", 70), balance(1, b"XAU", 2), balance(2, b"USD", 27)]
REQUESTS = [Request(1, 1, None, 1, 100 * ONE, "USD", ["unknown", "decided_earlier"]), Request(1, 2, None, 2, 2 * ONE, "XAU", []),
            Request(1, 3, 1, 2, 9 * ONE, "USD", ["applied"]), Request(1, 4, 2, None, 50 * ONE, "USD", ["insufficient_funds"])]
# Account, asset, kind, change, balance and transfer id.
LEDGER = [(1, "USD", "deposit", 100, 100, 1), (2, "XAU", "deposit", 2, 2, 2), (1, "USD", "trade", -21, 79, ""),
          (1, "XAU", "trade", 2, 2, ""), (2, "XAU", "trade", -2, 0, ""), (2, "USD", "trade", 18, 18, ""),
          (0, "USD", "fee", 3, 3, ""), (1, "USD", "transfer", -9, 70, 3), (2, "USD", "transfer", 9, 27, 3)]


def replaced(items, at, *new):
    return [*items[:at], *new, *items[at + 1:]]


def check(messages=MESSAGES, requests=REQUESTS, ledger=LEDGER):
    with tempfile.NamedTemporaryFile("w", newline="") as table:
        header = ("transfer_series", "account", "asset", "kind", "change", "balance", "transfer_id")
        csv.writer(table).writerows([header, *((1, *row) for row in ledger)])
        table.flush()
        return check_funds(messages, requests, table.name)


class Funds(unittest.TestCase):
    def test_a_valid_history_passes(self):
        self.assertEqual(check(), {"postings of a series": 4, "funded executions": 2, "refusals": 1, "restated balances": 4})

    def test_each_planted_error_is_found(self):
        refusal = MESSAGES[6]
        for error, why, history in [
            ("a wrong fee", "states the total", {"messages": replaced(MESSAGES, 2, execution(1, b"B", 2))}),
            ("a trade with one side", "states the total", {"messages": replaced(MESSAGES, 3)}),
            ("a deposit paid twice", "states the total", {"messages": [MESSAGES[0], *MESSAGES]}),
            ("a payee that is not credited", "restates", {"messages": replaced(MESSAGES, 5)}),
            ("a wrong balance", "restates", {"messages": replaced(MESSAGES, 7, balance(0, b"USD", 4))}),
            ("a missing balance", "restates", {"messages": MESSAGES[:-1]}),
            ("a refusal as a transfer", "has the type", {"messages": replaced(MESSAGES, 6, b"T" + refusal[1:])}),
            ("a missing outcome", "has no outcome", {"messages": replaced(MESSAGES, 6)}),
            ("two outcomes", "differ from the requests", {"messages": [*MESSAGES, refusal]}),
            ("numbers out of order", "not in order", {"messages": [refusal, *replaced(MESSAGES, 6)]}),
            ("a transfer without a request", "differ from the requests", {"requests": REQUESTS[1:]}),
            ("other terms", "differ from the requests", {"requests": replaced(REQUESTS, 2, REQUESTS[2]._replace(payee=0))}),
            ("a refusal that is paid later", "but the replies",
             {"requests": replaced(REQUESTS, 2, REQUESTS[2]._replace(replies=["insufficient_funds", "applied"]))}),
            ("a gap in the ledger", "add up to", {"ledger": LEDGER[1:]}),
            ("a ledger without the fees", "has the balances", {"ledger": replaced(LEDGER, 6)}),
            ("another number in the ledger", "transfers differ", {"ledger": replaced(LEDGER, 0, (*LEDGER[0][:5], 9))}),
        ]:
            with self.subTest(error), self.assertRaisesRegex(Violation, why):
                check(**history)


if __name__ == "__main__":
    unittest.main()
