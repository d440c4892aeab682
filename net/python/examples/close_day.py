"""Proves a day's balances, and writes its statements, fees and totals (docs/how-to/close-day.md).

    python3 close_day.py DIRECTORY

DIRECTORY has the day's ledger.csv, later/ledger.csv of all later days, and supply.json. If a release was backed out,
rest/ledger.csv beside any ledger continues it.
"""
import csv
import decimal
import json
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any, NoReturn

FEE_ACCOUNT = 0
EXTERNAL = ["deposit", "withdrawal"]
INTERNAL = ["transfer", "trade", "fee"]
#: What a wrong release has invented or lost, and what an operator has booked against it.
CORRECTIONS = ["unexplained", "booking"]
COLUMNS = ["opening", *EXTERNAL, *INTERNAL, *CORRECTIONS, "closing"]
#: The id of a firm, because its code can change, and an asset.
Key = tuple[int, str]

# An amount has up to 38 digits, and Python rounds to 28 by default.
decimal.setcontext(decimal.Context(prec=60, traps=[decimal.Inexact, decimal.InvalidOperation]))


def fail(why: str) -> NoReturn:
    sys.exit(f"the proof fails: {why}")


def zeros() -> dict[str, Decimal]:
    return dict.fromkeys(COLUMNS, Decimal(0))


def read_ledger(path: Path) -> Iterator[tuple[Key, Decimal, dict[str, str]]]:
    """Yields the key, the change and all columns of each row, also of the part after a back-out."""
    balances: dict[Key, Decimal] = {}
    for key, change, row in read_file(path):
        if not row["position"]:
            fail(f"{path} begins at a snapshot, not at the start of a day: export it with the archive")
        balances[key] = Decimal(row["balance"])
        yield key, change, row
    rest = path.parent / "rest" / path.name
    while rest.exists():
        opening = {key: change for key, change, row in read_file(rest) if row["kind"] == "opening"}
        if opening != {key: balance for key, balance in balances.items() if balance}:
            fail(f"{rest} does not begin with the balances with which {path} ends")
        for key, change, row in read_file(rest):
            if row["kind"] != "opening":
                balances[key] = Decimal(row["balance"])
                yield key, change, row
        path, rest = rest, rest.parent / "rest" / rest.name


def read_file(path: Path) -> Iterator[tuple[Key, Decimal, dict[str, str]]]:
    with open(path, newline="") as file:
        for row in csv.DictReader(file):
            yield (int(row["account"]), row["asset"]), Decimal(row["change"]), row


def write_table(path: Path, header: list[str], rows: Iterable[list[object]]) -> None:
    with open(path, "w", newline="") as file:
        writer = csv.writer(file, lineterminator="\n")
        writer.writerow(header)
        for row in rows:
            writer.writerow(f"{cell.normalize():f}" if isinstance(cell, Decimal) else cell for cell in row)


class Day:
    def __init__(self, ledger: Path) -> None:
        self.statements: dict[Key, dict[str, Decimal]] = defaultdict(zeros)
        self.totals: dict[str, dict[str, Decimal]] = defaultdict(zeros)  # by asset
        self.fees: dict[tuple[str, str], Decimal] = defaultdict(Decimal)  # by symbol and asset
        self.codes: dict[int, str] = {}
        self.unbooked: dict[str, Decimal] = defaultdict(Decimal)  # by asset, when the day ended
        for (account, asset), change, row in read_ledger(ledger):
            self.codes[account] = row["firm"]
            for sums in self.statements[account, asset], self.totals[asset]:
                sums[row["kind"]] += change
                sums["closing"] += change
            if self.statements[account, asset]["closing"] != Decimal(row["balance"]):
                fail(f"sequence {row['sequence']}: {change:f} {asset} does not lead to the balance of {row['firm']}")
            if row["kind"] == "fee" and account == FEE_ACCOUNT:
                self.fees[row["symbol"], asset] += change

    def prove(self, later_ledger: Path, supply: dict[str, Any]) -> None:
        next_opening: dict[Key, Decimal] = defaultdict(Decimal)
        # The venue's supply, less what was deposited and withdrawn since the day ended.
        closing_supply = defaultdict(Decimal, {it["asset"]: Decimal(it["total"]) for it in supply["assets"]})
        for (account, asset), change, row in read_ledger(later_ledger):
            if row["kind"] == "opening":
                next_opening[account, asset] += change
                self.codes[account] = row["firm"]
            elif row["kind"] in EXTERNAL and int(row["sequence"]) <= supply["sequence"]:
                closing_supply[asset] -= change
            elif row["kind"] in CORRECTIONS and int(row["sequence"]) <= supply["sequence"]:
                self.unbooked[asset] -= change

        for account, asset in sorted({*self.statements, *next_opening}):
            closing, opening = self.statements[account, asset]["closing"], next_opening[account, asset]
            if closing != opening:
                fail(f"{self.codes[account]} closes with {closing:f} {asset}, but the next day opens with {opening:f}")
        for asset in sorted({*self.totals, *closing_supply}):
            sums = self.totals[asset]
            for kind in INTERNAL:
                if sums[kind] != 0:
                    fail(f"{asset}: the rows of kind {kind} add up to {sums[kind]:f}, not to 0")
            if sums["closing"] != closing_supply[asset] + self.unbooked[asset]:
                fail(f"{asset}: the venue's supply was {closing_supply[asset]:f}, but the sum is {sums['closing']:f}")

    def write(self, directory: Path) -> None:
        write_table(directory / "statements.csv", ["account", "firm", "asset", *COLUMNS],
                    ([account, self.codes[account], asset, *sums.values()]
                     for (account, asset), sums in sorted(self.statements.items())))
        write_table(directory / "fees.csv", ["symbol", "asset", "fees"],
                    ([*key, fees] for key, fees in sorted(self.fees.items())))
        write_table(directory / "totals.csv", ["asset", *COLUMNS],
                    ([asset, *sums.values()] for asset, sums in sorted(self.totals.items()) if any(sums.values())))


def main(directory: Path) -> None:
    [fee_account] = json.loads((directory / "supply.json").read_text())
    if "supply" not in fee_account:
        fail("supply.json has no supply: the venue has no asset, or the node's release is before 0.4.0")
    day = Day(directory / "ledger.csv")
    day.prove(directory / "later/ledger.csv", fee_account["supply"])
    day.write(directory)
    unbooked = ", ".join(f"{amount:+f} {asset}" for asset, amount in day.unbooked.items() if amount)
    print(f"proved: {len(day.statements)} balances of {len(day.codes)} accounts add up to the supply"
          + (f", apart from {unbooked} that an operator has booked on a later day" if unbooked else ""))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(Path(sys.argv[1]))
