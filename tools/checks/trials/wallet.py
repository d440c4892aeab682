"""The wallet of docs/how-to/wallet.md against a default cluster with a standby, while two firms trade.

The wallet, the leader and the whole site are killed, and a promotion loses withdrawals that the old site had applied.
Then the wallet's books must equal the exported ledger, and its payouts the ledger's withdrawals.
"""

import asyncio
import os
import random
import re
import sqlite3
import subprocess
import sys
import threading
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

from checker import check
from ledger import read_ledger, units
from network import Network
from nodes import DROP_COPY_PORT, DROP_COPY_USER, PASSWORD, PORT, PresetCluster

PACKAGE = Path(__file__).absolute().parents[3] / "net/python"
sys.path.insert(0, str(PACKAGE / "src"))
from lockstep_client import Orders, VenueError, Wallet  # noqa: E402

GUIDE = PACKAGE / "../../docs/how-to/wallet.md"
VOTERS = [1, 2, 3]
STANDBY = 4


class WalletTrial:
    def __init__(self, binary, directory, seed, nodes):
        self.directory = directory
        directory.mkdir()
        self.network = Network(range(1, nodes + 1))
        self.cluster = PresetCluster(binary, directory, self.network, VOTERS, [STANDBY])
        self.random = random.Random(seed)
        self.wallet = None
        self.executions = 0
        self.stopping = threading.Event()
        self.traders = [threading.Thread(target=asyncio.run, args=[self.trade(user, seed)], daemon=True)
                        for user in ("ALFA01", "BETA01")]
        self.db = sqlite3.connect(directory / "wallet.db", timeout=30, isolation_level=None)
        self.counts = Counter()

    def start(self):
        for number in self.cluster.nodes:
            self.cluster.start(number)
        self.cluster.leader()
        self.start_wallet()
        self.wait("the wallet's tables", lambda: self.one("count(*) FROM sqlite_schema WHERE name = 'cursor'"))
        self.request([(None, firm, "1000000000", asset) for firm in (1, 2) for asset in ("BTC", "USD")])
        self.settle()
        for trader in self.traders:
            trader.start()

    def close(self):
        self.stopping.set()
        self.kill_wallet()
        self.cluster.close()
        self.network.close()

    async def trade(self, user, seed):
        choose = random.Random(f"{seed} {user}")
        nodes = [f"10.87.2.{number}:{PORT}" for number in self.cluster.nodes]
        while not self.stopping.is_set():
            # A promotion ends the session.
            with suppress(VenueError):
                async with Orders(nodes, user, PASSWORD, ["BTC-USD"], retry_seconds=1) as orders:
                    while not self.stopping.is_set():
                        orders.enter(choose.choice(["buy", "sell"]), f"0.{choose.randint(1000, 99999):05}", "BTC-USD",
                                     f"95000.{choose.randint(0, 9):02}")
                        # The wallet syncs its disk for each message, so faster trading would leave it behind.
                        with suppress(TimeoutError):
                            while True:
                                self.executions += (await asyncio.wait_for(anext(orders), 0.1)).kind == "executed"

    def start_wallet(self, *durability, node=STANDBY):
        """It uses the admin socket of `node`. The voters are listed first, so that it must refuse their drop copies."""
        self.kill_wallet()
        nodes = ",".join(f"10.87.2.{number}:{DROP_COPY_PORT}" for number in self.cluster.nodes)
        words = [sys.executable, "-B", PACKAGE / "examples/wallet.py", self.cluster.socket(node), nodes, DROP_COPY_USER]
        environment = os.environ | {"LOCKSTEP_PASSWORD": PASSWORD, "PYTHONPATH": str(PACKAGE / "src")}
        with open(self.directory / "wallet.log", "a") as log:
            self.wallet = subprocess.Popen([*words, *durability], cwd=self.directory, env=environment, stderr=log)

    def kill_wallet(self):
        if self.wallet:
            self.wallet.kill()
            self.wallet.wait()

    def one(self, query):
        return self.db.execute(f"SELECT {query}").fetchone()[0]

    def wait(self, what, condition):
        until = time.monotonic() + 90
        while not condition():
            assert self.wallet.poll() is None, "the wallet has exited:\n" + (self.directory / "wallet.log").read_text()
            assert time.monotonic() < until, f"timed out waiting for {what}:\n{self.cluster.tails()}"
            time.sleep(0.002)

    def request(self, transfers):
        self.db.execute("BEGIN IMMEDIATE")
        self.db.executemany("INSERT INTO transfers (payer, payee, amount, asset) VALUES (?, ?, ?, ?)", transfers)
        self.db.execute("COMMIT")

    def burst(self):
        """Requests transfers of all kinds, and returns when the wallet has booked the first few."""
        goal = self.one("count(*) FROM transfers") + self.random.randint(1, 20)
        # Every fifth is too precise or void.
        amounts = [f"{self.random.randint(1, 99_999)}e-2" if at % 5 else self.random.choice(["1e-9", "0"]) for at in range(60)]
        self.request([(*self.random.sample([None, 0, 1, 2], 2), amount, self.random.choice(["BTC", "USD"])) for amount in amounts])
        self.wait("the first outcomes", lambda: self.one("booked FROM cursor") >= goal)

    def pending(self):
        return self.one("(SELECT count(*) FROM transfers WHERE outcome IS NULL) + (SELECT count(*) FROM due)")

    def settle(self):
        self.wait("all outcomes and payouts", lambda: not self.pending())

    def await_trades(self):
        goal = self.executions + 6
        self.wait("trades", lambda: self.executions >= goal)

    def next_number(self, node):
        return asyncio.run(Wallet(self.cluster.socket(node), "unused:0", "", "").send(1, []))

    def finish(self):
        self.stopping.set()
        for trader in self.traders:
            trader.join()
        # Its outcome follows the last trade.
        self.request([(1, None, "1", "USD")])
        self.settle()
        self.kill_wallet()
        self.cluster.stop(STANDBY)
        balances, transfers = read_ledger(self.cluster.export(STANDBY, "ledger"))
        books = Counter({(firm, asset): units(total) for firm, asset, total in self.db.execute("SELECT * FROM balances")})
        check(books == balances, f"the wallet has the balances {books}, but the ledger {balances}")
        paid = Counter()
        for path in self.directory.glob("payout-*"):
            firm, amount, asset = path.read_text().split()
            paid[1, int(path.name.partition("-")[2]), int(firm), "withdrawal", -units(amount), asset] += 1
        debited = Counter({row: count for row, count in transfers.items() if row[3] == "withdrawal"})
        check(paid == debited, f"paid out and not debited: {paid - debited}; debited and not paid out: {debited - paid}")
        applied = {number for number, in self.db.execute("SELECT number FROM transfers WHERE outcome = 'applied'")}
        check(applied == {row[1] for row in transfers if row[0] == 1}, "the wallet and the ledger have different transfers")
        return {"transfers": self.one("booked FROM cursor"), "payouts": len(paid), "executions": self.executions, **self.counts}


def wallet(trial):
    cluster = trial.cluster
    while trial.counts["kills of a busy wallet"] < 4:
        trial.burst()
        trial.kill_wallet()
        trial.counts["kills of a busy wallet"] += trial.pending() > 0
        trial.start_wallet()
    for victims in ([cluster.leader()], [*VOTERS, STANDBY]):
        trial.await_trades()
        trial.burst()
        trial.request([(1, None, "0.01", "USD")] * 100)
        time.sleep(trial.random.uniform(0, 0.15))
        for number in victims:
            cluster.kill(number)
        for number in victims:
            cluster.start(number)
        trial.settle()
    trial.await_trades()
    lose_the_site(trial)
    trial.await_trades()
    trial.burst()


def lose_the_site(trial):
    """The old site applies withdrawals that the standby never receives. After the promotion, their money is gone."""
    cluster = trial.cluster
    first = trial.one("booked FROM cursor") + 1
    trial.network.partition([STANDBY])
    leader = cluster.leader()
    # The withdrawals depend on this deposit, which is lost with them.
    cluster.run(leader, "admin", "deposit", "ALFA", "10", "ETH", "--id", "1")
    trial.request([(1, None, "1", "ETH")] * 10)
    trial.start_wallet(node=leader)
    trial.wait("the withdrawals at the old site", lambda: trial.next_number(leader) == first + 10)
    assert "ETH" not in cluster.run(leader, "admin", "show", "balances", "ALFA"), "the old site has refused a withdrawal"
    # A wallet that trusted the voters' drop copies would pay them out in this time.
    time.sleep(2)
    for number in VOTERS:
        cluster.kill(number)
    trial.kill_wallet()
    cluster.run(STANDBY, "cluster", "promote", "--force", "--yes", "--fenced-by", "killed", "--accept-loss", "unknown")
    assert trial.next_number(STANDBY) == first, "the promotion has not lost the withdrawals"
    trial.counts["lost withdrawals"] = 10
    trial.start_wallet("disk")
    trial.settle()
    refused = trial.one(f"count(*) FROM transfers WHERE number >= {first} AND outcome = 'insufficient_funds'")
    check(refused == 10, f"the wallet has booked only {refused} of the 10 lost withdrawals as refused")
    cluster.run(STANDBY, "admin", "enable", "--venue")


def wallet_on_disk(trial):
    """A wallet that trusts the voters has booked transfers that a promotion loses. The guide's steps repair its books."""
    cluster = trial.cluster
    first = trial.one("booked FROM cursor") + 1
    trial.network.partition([STANDBY])
    trial.start_wallet("disk", node=cluster.leader())
    # The withdrawal of ETH is refused, but would be applied if it were repeated after the deposit below.
    trial.request([(1, None, "1", "ETH"), (None, 2, "50", "usd"), (1, None, "60", "USD")])
    trial.settle()
    trial.kill_wallet()
    for number in VOTERS:
        cluster.kill(number)
    cluster.run(STANDBY, "cluster", "promote", "--force", "--yes", "--fenced-by", "killed", "--accept-loss", "unknown")
    check(trial.next_number(STANDBY) == first, "the promotion has not lost the transfers")
    cluster.run(STANDBY, "admin", "deposit", "ALFA", "10", "ETH", "--id", "1")
    trial.start_wallet("disk")
    check(trial.wallet.wait(60) != 0, "the wallet has not noticed the loss")
    session = re.search(r"open, session (\w+)", cluster.run(STANDBY, "admin", "status"))[1]
    rewind = re.search(r'sqlite3 wallet.db "(UPDATE.*?)"', GUIDE.read_text(), re.DOTALL)[1]
    trial.db.executescript(rewind.replace("$LOST", str(first)).replace("$SESSION", session))
    trial.start_wallet("disk")
    trial.settle()
    check(trial.one(f"outcome FROM transfers WHERE number = {first}") == "void", "a refused transfer was repeated")
    cluster.run(STANDBY, "admin", "enable", "--venue")
    trial.await_trades()
