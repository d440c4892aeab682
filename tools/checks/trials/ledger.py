"""Computes balances from drop copy alone (docs/reference/drop-copy.md), and compares them with the venue's.

It shares no code with the venue or the Python package. Amounts are integers in units of 10^-18.

1. Every `total` of a transfer, and every list of balances, equals the sum of the earlier transfers, trades and fees.
2. Every requested transfer has exactly one outcome, with its terms, which no reply contradicts. A series has no gap.
3. The exported ledger has the same balances, and exactly the applied transfers.
"""

import csv
import struct
from collections import Counter
from fractions import Fraction
from itertools import groupby
from typing import NamedTuple

from checker import check

ONE = 10**18
REASONS = {0: "applied", 86: "insufficient_funds", 127: "void"}
KINDS = {"D": "deposit", "W": "withdrawal", "P": "transfer", "R": "transfer"}


class Request(NamedTuple):
    """Series 0 is for manual transfers. `replies` has one outcome for each attempt."""

    series: int
    id: int
    payer: int | None
    payee: int | None
    amount: int
    asset: str
    replies: list


def text(field):
    return field.decode().strip()


def units(decimal):
    return int(Fraction(decimal) * ONE)


def read_ledger(path):
    """Returns the balances by account and asset, and the transfers as (series, id, account, kind, change, asset)."""
    balances = Counter()
    transfers = Counter()
    with open(path, newline="") as file:
        for row in csv.DictReader(file):
            key = (int(row["account"]), row["asset"])
            change = units(row["change"])
            balances[key] += change
            check(balances[key] == units(row["balance"]), f"the ledger's changes add up to {balances[key]} at {row}")
            if row["transfer_id"]:
                ids = [int(row[column]) for column in ("transfer_series", "transfer_id", "account")]
                transfers[*ids, row["kind"], change, row["asset"]] += 1
    return +balances, transfers


class Books:
    def __init__(self):
        self.balances = Counter()
        #: (series, id, firm id, kind, amount, asset, outcome) of each message of a transfer.
        self.outcomes = []
        self.counts = Counter()

    def execution(self, message):
        decimals, exponent, side, quantity, price = struct.unpack_from(">Bbc43xI4xq", message, 40)
        fee_asset, base, quote = (text(message[at:at + 8]) for at in (121, 145, 153))
        firm = int.from_bytes(message[161:165])
        bought = (quantity if side == b"B" else -quantity) * 10 ** (18 + exponent)
        fee = int.from_bytes(message[129:145])
        self.balances[firm, base] += bought
        self.balances[firm, quote] -= bought * price // 10**decimals
        self.balances[firm, fee_asset] -= fee
        self.balances[0, fee_asset] += fee
        self.counts["funded executions"] += 1

    def transfer(self, message):
        asset, id, amount, total, firm_id, series, kind, reason = struct.unpack_from(">8sQ16s16sIBcH", message, 17)
        key = (firm_id, text(asset))
        amount = int.from_bytes(amount, signed=True)
        check((message[:1] == b"N") == (reason != 0), f"transfer {id} has the type {message[:1]} and the reason {reason}")
        self.outcomes.append((series, id, firm_id, text(kind), amount, text(asset), REASONS.get(reason, reason)))
        self.counts["refusals" if reason else "postings of a series" if series else "manual postings"] += 1
        if not reason:
            self.balances[key] += amount
            check(self.balances[key] == int.from_bytes(total),
                  f"transfer {id} states the total {int.from_bytes(total)} for {key}, not {self.balances[key]}")

    def restatement(self, messages):
        stated = {(int.from_bytes(it[41:45]), text(it[17:25])): int.from_bytes(it[25:41]) for it in messages}
        check(Counter(stated) == self.balances, f"drop copy restates {stated}, not {self.balances}")
        self.counts["restated balances"] += len(stated)


def check_requests(requests, outcomes):
    decided = {(series, id): outcome for series, id, *_, outcome in outcomes}
    expected = Counter()
    for series, id, payer, payee, amount, asset, replies in requests:
        outcome = decided.get((series, id))
        check(outcome is not None, f"transfer {id} of series {series} has no outcome")
        check(set(replies) <= {outcome, "decided_earlier", "not_executed", "unknown"},
              f"transfer {id} of series {series} has the outcome {outcome}, but the replies {replies}")
        if payer is not None:
            expected[series, id, payer, "W" if payee is None else "P", -amount, asset, outcome] += 1
        if payer is None or (payee is not None and outcome == "applied"):
            expected[series, id, payee, "D" if payer is None else "R", amount, asset, outcome] += 1
    found = Counter(outcomes)
    check(found == expected, f"outcomes differ from the requests: surplus {found - expected}, missing {expected - found}")
    for series in {series for series, _ in decided} - {0}:
        numbers = [id for own, id, _, kind, *_ in outcomes if own == series and kind != "R"]
        check(numbers == list(range(1, len(numbers) + 1)), f"series {series} is not in order, or has a gap")


def check_funds(messages, requests, ledger):
    """Returns the counts, or raises Violation. `messages` is a `venue` user's whole stream."""
    books = Books()
    for is_restatement, run in groupby(messages, lambda message: message[:1] == b"L"):
        if is_restatement:
            books.restatement(run)
            continue
        for message in run:
            if message[:1] in b"TN":
                books.transfer(message)
            elif message[:1] + message[9:10] == b"XE" and len(message) > 121:
                books.execution(message)
    check_requests(requests, books.outcomes)
    balances, transfers = read_ledger(ledger)
    check(balances == books.balances, f"the ledger has the balances {balances}, but drop copy {books.balances}")
    applied = Counter((series, id, firm, KINDS[kind], amount, asset)
                      for series, id, firm, kind, amount, asset, outcome in books.outcomes if outcome == "applied")
    check(transfers == applied, f"the ledger's transfers differ: surplus {transfers - applied}, missing {applied - transfers}")
    return books.counts
