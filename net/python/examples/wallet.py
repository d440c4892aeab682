"""Usage: LOCKSTEP_PASSWORD=... python3 wallet.py ADMIN_SOCKETS DROP_COPY_NODES USER [standby|disk]"""
import asyncio, os, sqlite3, sys
from pathlib import Path
from lockstep_client import Position, Transfer, TransferRequest, Wallet, balance_changes

db = sqlite3.connect("wallet.db")
db.executescript("""PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;
    CREATE TABLE IF NOT EXISTS transfers (number INTEGER PRIMARY KEY AUTOINCREMENT, payer INT, payee INT, amount TEXT,
                                          asset TEXT, outcome TEXT, CHECK (payer IS NOT payee));
    CREATE TABLE IF NOT EXISTS balances (firm INT, asset TEXT, total TEXT, PRIMARY KEY (firm, asset));
    CREATE TABLE IF NOT EXISTS due (number INTEGER PRIMARY KEY);
    CREATE TABLE IF NOT EXISTS lost (number INTEGER PRIMARY KEY, id INT, result TEXT);
    CREATE TABLE IF NOT EXISTS cursor AS SELECT '' AS session, 1 AS number, 0 AS booked;
    CREATE TRIGGER IF NOT EXISTS reuse AFTER INSERT ON transfers
        BEGIN SELECT raise(ABORT, 'number already used') FROM cursor WHERE new.number <= booked; END;""")
# After data loss, a transfer that was refused, or is left to an operator, only uses up its number.
REQUESTS = """SELECT number, payer, payee, iif(outcome <> 'applied' OR number IN (SELECT number FROM lost), '0', amount),
              asset FROM transfers WHERE number >= ? ORDER BY number LIMIT ?"""

def pay_out() -> None:
    for number, *terms in db.execute("SELECT number, payer, amount, asset FROM due JOIN transfers USING (number)").fetchall():
        # Call your bank here, with the number as the idempotency key: a crash repeats this call.
        Path(f"payout-{number}").write_text(" ".join(map(str, terms)))
        with db:
            db.execute("DELETE FROM due WHERE number = ?", [number])

async def send(wallet: Wallet) -> None:
    while True:
        [session] = db.execute("SELECT session FROM cursor").fetchone()  # without one, a restart could skip outcomes
        if session and (rows := db.execute(REQUESTS, [wallet.booked + 1, 500]).fetchall()):
            await wallet.send([TransferRequest(*row) for row in rows])
        await asyncio.sleep(0.1)

async def book(wallet: Wallet) -> None:
    while True:
        pay_out()
        messages = await wallet.read(sum_trades=True)
        with db:
            for message in messages:
                for change in balance_changes(message):
                    key = [change.firm_id, change.asset]
                    [before] = db.execute("SELECT total FROM balances WHERE firm = ? AND asset = ?", key).fetchone() or [None]
                    db.execute("REPLACE INTO balances VALUES (?, ?, ?)", [*key, f"{change.apply(before):f}"])
                if isinstance(message, Transfer) and wallet.is_outcome(message):
                    TransferRequest(*db.execute(REQUESTS, [message.id, 1]).fetchone()).check(message)
                    [first] = db.execute("SELECT outcome FROM transfers WHERE number = ?", [message.id]).fetchone()
                    db.execute("UPDATE transfers SET outcome = ? WHERE number = ?", [first or message.outcome, message.id])
                    if (first, message.direction, message.outcome) == (None, "withdrawal", "applied"):
                        db.execute("INSERT INTO due VALUES (?)", [message.id])
                    elif first == "applied" and message.outcome != "applied":
                        db.execute("INSERT OR IGNORE INTO lost (number) VALUES (?)", [message.id])
            db.execute("UPDATE cursor SET session = ?, number = ?, booked = ?", [*wallet.position, wallet.booked])

async def main(sockets: str, nodes: str, user: str, durability: str = "standby") -> None:
    session, number, booked = db.execute("SELECT * FROM cursor").fetchone()
    async with Wallet(sockets, nodes, user, os.environ["LOCKSTEP_PASSWORD"], Position(session, number), booked, durability=durability) as wallet:
        await asyncio.gather(send(wallet), book(wallet))

asyncio.run(main(*sys.argv[1:]))
