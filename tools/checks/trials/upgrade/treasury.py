"""Requests transfers from the example wallet. The wallets of both releases take turns on one database."""

import os
import random
import sqlite3
import sys
import threading
from collections import Counter
from contextlib import closing
from pathlib import Path

from checker import check
from launcher import PASSWORD
from ledger import read_ledger, units
from nodes import DROP_COPY_PORT, DROP_COPY_USER
from upgrade.site import NODES, STANDBY

#: The wallet syncs each transaction, and the disk is busy with four nodes.
DATABASE = Path("/dev/shm/wallet.db")
PAUSE_SECONDS = 0.3
#: More than any firm has.
TOO_MUCH = "1000000000000"


class Treasury(threading.Thread):
    def __init__(self, site, seed):
        super().__init__(daemon=True)
        self.site, self.random = site, random.Random(seed)
        self.stopping, self.failure = threading.Event(), None
        #: Whoever holds it pauses the random requests.
        self.lock = threading.RLock()
        self.package, self.restarts = None, 0
        (site.directory / "wallet.db").symlink_to(DATABASE)

    def run_wallet(self, package):
        """Kills the wallet, and starts that of a release's Python package on the standby's host."""
        site = self.site
        nodes = ",".join(f"{host}:{DROP_COPY_PORT}" for host, _ in reversed(NODES))
        words = [*site.network.inside(STANDBY), sys.executable, "-B", package / "examples/wallet.py",
                 site.cluster.socket(STANDBY), nodes, DROP_COPY_USER]
        environment = os.environ | {"LOCKSTEP_PASSWORD": PASSWORD, "PYTHONPATH": str(package / "src")}
        with self.lock:
            self.package = package
            site.kill("wallet")
            site.start("wallet", *words, env=environment)
        site.wait("the wallet's tables", lambda: DATABASE.with_suffix(".db-wal").exists()
                  and self.sql("SELECT 1 FROM sqlite_schema WHERE name = 'cursor'"))
        # A second payout would only overwrite the file of the first, so the decisions to pay are recorded.
        self.sql("CREATE TABLE IF NOT EXISTS decisions (number INT)")
        self.sql("CREATE TRIGGER IF NOT EXISTS decide AFTER INSERT ON due BEGIN INSERT INTO decisions VALUES (new.number); END")

    def sql(self, statement, *values):
        with closing(sqlite3.connect(DATABASE, timeout=60, isolation_level=None)) as db:
            return db.execute(statement, values).fetchall()

    def request(self, payer, payee, amount, asset):
        self.sql("INSERT INTO transfers (payer, payee, amount, asset) VALUES (?, ?, ?, ?)", payer, payee, amount, asset)

    def run(self):
        try:
            while not self.stopping.wait(PAUSE_SECONDS):
                payer, payee = self.random.sample([None, 1, 2], 2)
                amount = TOO_MUCH if payer and self.random.random() < 0.1 else f"{self.random.randint(1, 9999)}e-2"
                with self.lock:
                    self.request(payer, payee, amount, self.random.choice(["BTC", "USD"]))
                self.supervise()
        except Exception as failure:    # the trial raises it
            self.failure = failure

    def supervise(self):
        """The guide requires a supervisor, because a wallet exits after 30 s without a node. Any other exit is a failure."""
        with self.lock:
            if self.site.runs("wallet"):
                return
            error = self.site.log("wallet").strip().rpartition("\n")[2]
            check(error.startswith("lockstep_client.soup.Unavailable"), f"the wallet has exited: {error}")
            self.restarts += 1
            self.run_wallet(self.package)

    def fund(self, *firms):
        for firm in firms:
            for asset in ("BTC", "USD"):
                self.request(None, firm, "1000000000", asset)
        self.settle()

    def settle(self):
        """Requests a withdrawal, and waits for its payout. The wallet has then booked every earlier transfer and trade."""
        [[number]] = self.sql("INSERT INTO transfers (payer, amount, asset) VALUES (1, '1', 'USD') RETURNING number")
        self.site.wait(f"payout {number}", (self.site.directory / f"payout-{number}").exists)

    def check(self, ledger):
        """Each request has taken effect once in the ledger, and each withdrawal was paid once. Returns the counts."""
        balances, exported = read_ledger(ledger)
        books = Counter({(firm, asset): units(total) for firm, asset, total in self.sql("SELECT * FROM balances")})
        check(books == balances, f"the wallet has the balances {books}, but the ledger {balances}")
        postings, owed = Counter(), {}
        transfers = self.sql("SELECT * FROM transfers")
        for number, payer, payee, amount, asset, outcome in transfers:
            check(outcome == ("insufficient_funds" if amount == TOO_MUCH else "applied"), f"transfer {number} is {outcome}")
            if outcome != "applied":
                continue
            kind = "transfer" if payer and payee else "withdrawal" if payer else "deposit"
            postings.update((1, number, firm, kind, sign * units(amount), asset) for firm, sign in [(payer, -1), (payee, 1)] if firm)
            if kind == "withdrawal":
                owed[number] = f"{payer} {amount} {asset}"
        check(postings == exported, f"the ledger lacks {postings - exported}, and has a surplus of {exported - postings}")
        paid = {int(path.name.partition("-")[2]): path.read_text() for path in self.site.directory.glob("payout-*")}
        check(paid == owed, f"the payouts and the withdrawals differ in {paid.items() ^ owed.items()}")
        check([number for number, in self.sql("SELECT * FROM decisions")] == list(owed), "a withdrawal has not become due exactly once")
        return f"{len(transfers)} transfers, {len(paid)} payouts, {self.restarts} timeouts of the wallet"
