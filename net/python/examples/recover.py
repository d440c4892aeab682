"""Recovers wallet.py after data loss (docs/how-to/recover-wallet.md). Run it in the directory of wallet.db.

Usage: python3 recover.py rewind ADMIN_SOCKETS SESSION | list | apply FIRST_ID | book LEDGER NUMBER

Invariant: an id is stored before it is sent, and replaced only after a final refusal, so no transfer is applied twice.
"""

import asyncio, csv, json, sqlite3, subprocess, sys, time
from decimal import Decimal
from typing import Any

from lockstep_client import Wallet

db = sqlite3.connect("file:wallet.db?mode=rw", uri=True, timeout=30)
db.execute("PRAGMA synchronous = FULL")
#: The outcomes after which an id can never move the money.
REFUSALS = ("insufficient_funds", "unknown_asset", "too_precise", "supply_exceeded", "conflict", "canceled")
#: How long a running wallet may take to book the requests that exist.
CATCH_UP_SECONDS = 5


def admin(*words: str) -> Any:
    """Returns the reply, or None if there is none. Errors go to standard error."""
    return json.loads(subprocess.run(["lockstep", "admin", "--json", *words], stdout=subprocess.PIPE).stdout or "null")


def rewind(sockets: str, session: str) -> None:
    first_lost = asyncio.run(Wallet(sockets, "unused:0", "", "").send([]))
    with db:
        # A second rewind in one session would read outcomes that are booked already.
        if db.execute("UPDATE cursor SET session = ?, number = 1, booked = min(booked, ?) WHERE session <> ?",
                      [session, first_lost - 1, session]).rowcount:
            db.execute("DELETE FROM balances")
            # The loss may include the manual transfers of an earlier recovery.
            db.execute("UPDATE lost SET result = NULL WHERE result = 'applied'")


def book(ledger: str, end: int) -> None:
    """Books the numbers below `end`, whose outcomes the wallet can no longer read, from an exported ledger."""
    applied: dict[int, set[tuple[int, Decimal, str]]] = {}
    with open(ledger, newline="") as file:
        for row in csv.DictReader(file):
            if row["transfer_series"] == "1":
                change = (int(row["account"]), Decimal(row["change"]), row["asset"])
                applied.setdefault(int(row["transfer_id"]), set()).add(change)
    if not db.execute("SELECT 1 FROM transfers WHERE number = ?", [end]).fetchone():
        sys.exit(f"there is no transfer {end}: give the number with which drop copy continues")
    # The ledger has no refusals, so only a number between two of its transfers is known to be one.
    covered = range(min(applied, default=0), max(applied, default=0))
    unread = db.execute("""SELECT number, payer, payee, amount, asset, outcome FROM transfers
                           WHERE number < ? AND (number > (SELECT booked FROM cursor) OR outcome = 'unknown')""", [end])
    with db:
        for number, payer, payee, amount, asset, earlier in unread.fetchall():
            outcome = "applied" if number in applied else "refused" if number in covered else "unknown"
            sides = [(payer, Decimal(amount).copy_negate()), (payee, Decimal(amount))]
            expected = {(firm, change, asset.upper()) for firm, change in sides if firm is not None}
            if applied.get(number, expected) != expected:
                sys.exit(f"transfer {number} has other terms in the ledger; nothing was booked")
            if earlier in (None, "unknown"):
                db.execute("UPDATE transfers SET outcome = ? WHERE number = ?", [outcome, number])
                if outcome == "applied" and payee is None:
                    db.execute("INSERT INTO due VALUES (?)", [number])
            elif earlier == "applied" and outcome == "refused":
                db.execute("INSERT OR IGNORE INTO lost (number) VALUES (?)", [number])
            elif earlier == "applied" and outcome == "unknown":
                sys.exit(f"the ledger does not cover the repeat of transfer {number}; nothing was booked")
        db.execute("UPDATE cursor SET booked = max(booked, ?)", [end - 1])


def check_outcomes() -> None:
    """Exits unless each request has an outcome. Otherwise a withdrawal may be debited, and never be paid out."""
    [last] = db.execute("SELECT coalesce(max(number), 0) FROM transfers").fetchone()
    deadline = time.monotonic() + CATCH_UP_SECONDS
    while (booked := db.execute("SELECT booked FROM cursor").fetchone()[0]) < last:
        if time.monotonic() > deadline:
            sys.exit(f"the wallet has not read the outcome of transfer {booked + 1}; see docs/how-to/recover-wallet.md")
        time.sleep(0.1)
    if unknown := [number for number, in db.execute("SELECT number FROM transfers WHERE outcome = 'unknown'")]:
        sys.exit(f"the outcomes of the transfers {unknown} are unknown; see docs/how-to/recover-wallet.md")


def lost_transfers() -> list[tuple[int, list[str], str | None]]:
    """The number, admin command and last result of each lost transfer. Exits if the list may be incomplete."""
    session, booked = db.execute("SELECT session, booked FROM cursor").fetchone()
    if session != (admin("show", "day") or sys.exit(1))["session_name"]:
        sys.exit(f"the wallet is still in session {session}: start it, and rewind it if it reports a loss")
    if db.execute("SELECT 1 FROM transfers WHERE number > ? AND outcome NOT NULL", [booked]).fetchone():
        sys.exit(f"the wallet has not repeated the transfers after number {booked}: start it, and try again")
    transfers = []
    for number, payer, payee, amount, asset, result in db.execute(
            "SELECT number, payer, payee, amount, asset, result FROM lost JOIN transfers USING (number) ORDER BY number"):
        action = "deposit" if payer is None else "withdraw" if payee is None else "transfer"
        firms = [str(firm) for firm in (payer, payee) if firm is not None]
        transfers.append((number, [action, *firms, f"{Decimal(amount):f}", asset], result))
    return transfers


def refused_deposits() -> list[str]:
    """A line for each deposit whose firm or asset the loss may have undone. That money has arrived, and is not credited.

    They are not applied here, because the backend may have requested them again, or the id may be another firm's now.
    """
    rows = db.execute("""SELECT number, payee, amount, asset, outcome FROM transfers
                         WHERE payer IS NULL AND outcome IN ('unknown_firm', 'unknown_asset') ORDER BY number""")
    return [f"{number}: deposit {payee} {amount} {asset} ({outcome}: see docs/reference/funds.md#lost-firms-and-assets)"
            for number, payee, amount, asset, outcome in rows]


def list_outstanding() -> None:
    outstanding = [f"{number}: {' '.join(command)} ({result or 'to do'})"
                   for number, command, result in lost_transfers() if result != "applied"]
    for line in outstanding:
        print(line)
    check_outcomes()
    if refused := refused_deposits():
        print("\n".join(refused))
    elif not outstanding:
        print("nothing is outstanding")


def apply(first_id: str) -> None:
    # Applied transfers are sent again too, because a later loss may have undone them before the wallet read them.
    for number, command, _ in lost_transfers():
        # An id that the venue has used for equal terms would be reported as applied, and move nothing.
        used = [int(account["last_transfer_id"]) for account in admin("show", "balances") or sys.exit(1)]
        with db:
            db.execute(f"""UPDATE lost SET result = NULL, id = max(?, (SELECT coalesce(max(id), 0) + 1 FROM lost))
                           WHERE number = ? AND (id IS NULL OR result IN {REFUSALS})""",
                       [max(int(first_id), max(used) + 1), number])
            [id] = db.execute("SELECT id FROM lost WHERE number = ?", [number]).fetchone()
        result = (admin(*command, "--id", str(id)) or {}).get("transfer", "unknown")
        with db:
            db.execute("UPDATE lost SET result = ? WHERE number = ? AND id = ?", [result, number, id])
        print(f"{number}: {' '.join(command)} --id {id} ({result})", flush=True)
    check_outcomes()
    refused = refused_deposits()
    for line in refused:
        print(line)
    if count := len(refused) + db.execute("SELECT count(*) FROM lost WHERE result IS NOT 'applied'").fetchone()[0]:
        sys.exit(f"outstanding transfers: {count}; see docs/how-to/recover-wallet.md")


match sys.argv[1:]:
    case ["rewind", sockets, session] if session:
        rewind(sockets, session)
    case ["list"]:
        list_outstanding()
    case ["apply", first_id]:
        apply(first_id)
    case ["book", ledger, number] if number.isdecimal():
        book(ledger, int(number))
    case _:
        sys.exit(__doc__)
