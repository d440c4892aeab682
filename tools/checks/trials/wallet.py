"""The wallet of docs/how-to/wallet.md against a default cluster with a standby, while two firms trade.

The wallet, the leader and the whole site are killed, and a promotion loses withdrawals that the old site had applied.
The wallet reads from voters, and after the promotion it waits for a new standby.
`wallet_on_disk` loses withdrawals that were paid out, and runs the commands of docs/how-to/recover-wallet.md.
Then the wallet's books must equal the exported ledger, and its payouts the ledger's withdrawals.
"""

import asyncio
import json
import os
import random
import re
import shutil
import sqlite3
import sys
import threading
import time
from collections import Counter
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path

from checker import check
from ledger import read_ledger, units
from launcher import PASSWORD, Launcher, wait_until
from network import Network
from nodes import DROP_COPY_PORT, DROP_COPY_USER, PORT, PresetCluster

PACKAGE = Path(__file__).absolute().parents[3] / "net/python"
sys.path.insert(0, str(PACKAGE / "src"))
from lockstep_client import DropCopy, Orders, Transfer, TransferRequest, VenueError, Wallet  # noqa: E402

GUIDE = PACKAGE / "../../docs/how-to/recover-wallet.md"
VOTERS = [1, 2, 3]
STANDBY = 4
NEW_STANDBY = 5
WAIT_SECONDS_MAX = 90


class WalletTrial:
    def __init__(self, binary, directory, seed, nodes):
        self.directory = directory
        self.launcher = Launcher(binary, directory, WAIT_SECONDS_MAX)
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
        #: The amounts that the trial has deposited manually, by asset.
        self.manual_deposits = Counter()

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
                                     f"100000.{choose.randint(0, 9):02}")
                        with suppress(TimeoutError):
                            while True:
                                self.executions += (await asyncio.wait_for(anext(orders), 0.1)).kind == "executed"

    def start_wallet(self, *durability, node=STANDBY):
        """The wallet uses the admin socket of `node`. It tries the drop copy of every node, even a dead one, the voters' first."""
        self.kill_wallet()
        nodes = ",".join(f"10.87.2.{number}:{DROP_COPY_PORT}" for number in self.cluster.nodes)
        words = [sys.executable, "-B", PACKAGE / "examples/wallet.py", self.cluster.socket(node), nodes, DROP_COPY_USER]
        environment = os.environ | {"LOCKSTEP_PASSWORD": PASSWORD, "PYTHONPATH": str(PACKAGE / "src")}
        self.wallet = self.launcher.start("wallet", *words, *durability, env=environment)

    def kill_wallet(self):
        self.launcher.kill("wallet")

    def await_warning(self, text):
        """Waits until the running wallet has logged `text`."""
        self.wait(f"the warning {text!r}", lambda: text in self.launcher.log("wallet"))

    def one(self, query):
        return self.db.execute(f"SELECT {query}").fetchone()[0]

    def wait(self, what, condition):
        """The wallet must keep running meanwhile."""
        wait_until(what, lambda: condition() or self.launcher.check_runs("wallet"), WAIT_SECONDS_MAX, 0.002, self.cluster.tails)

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
        return asyncio.run(Wallet(self.cluster.socket(node), "unused:0", "", "").send([]))

    def outcomes(self, first):
        return [outcome for outcome, in self.db.execute("SELECT outcome FROM transfers WHERE number >= ? ORDER BY number", [first])]

    def payouts(self):
        """The firm, amount and asset of each payout, by number."""
        terms = {int(path.name.partition("-")[2]): path.read_text().split() for path in self.directory.glob("payout-*")}
        return {number: (int(firm), units(amount), asset) for number, (firm, amount, asset) in terms.items()}

    def surplus(self):
        """By asset, how far the promoted node's balances exceed the deposits minus the payouts."""
        surplus = Counter()
        for account in json.loads(self.cluster.run(STANDBY, "admin", "show", "balances", "--json")):
            surplus.update({balance["asset"]: units(balance["total"]) for balance in account["balances"]})
        surplus.subtract(self.manual_deposits)
        for amount, asset in self.db.execute("SELECT amount, asset FROM transfers WHERE payer IS NULL AND outcome = 'applied'"):
            surplus[asset.upper()] -= units(amount)
        for _, amount, asset in self.payouts().values():
            surplus[asset] += amount
        return {asset: amount for asset, amount in surplus.items() if amount}

    def guide(self, word, code=0, lockstep='exec "$BINARY" "$@"', **variables):
        """Runs the guide's command that contains `word`, and returns its output. `lockstep` is that command's script."""
        [command] = [block for block in re.findall(r"```sh\n(.*?)```", GUIDE.read_text(), re.DOTALL) if word in block]
        shutil.copy(PACKAGE / "examples/recover.py", self.directory)
        (self.directory / "lockstep").write_text(f"#!/bin/sh\n{lockstep}\n")
        (self.directory / "lockstep").chmod(0o755)
        environment = os.environ | variables | {
            "PATH": f"{self.directory}:{Path(sys.executable).parent}:{os.environ['PATH']}", "BINARY": self.cluster.binary,
            "PYTHONPATH": str(PACKAGE / "src"), "PYTHONDONTWRITEBYTECODE": "1",
            "LOCKSTEP_CONFIG": str(self.cluster.nodes[STANDBY].config), "ADMIN_SOCKET": self.cluster.socket(STANDBY)}
        return self.launcher.run("sh", "-ec", command, code=code, env=environment)

    def finish(self):
        self.stopping.set()
        for trader in self.traders:
            trader.join()
        # In drop copy, this transfer's outcome follows the last trade.
        self.request([(1, None, "1", "USD")])
        self.settle()
        self.kill_wallet()
        self.cluster.stop(STANDBY)
        balances, transfers = read_ledger(self.cluster.export(STANDBY, "ledger"))
        books = Counter({(firm, asset): units(total) for firm, asset, total in self.db.execute("SELECT * FROM balances")})
        check(books == balances, f"the wallet has the balances {books}, but the ledger {balances}")
        # An operator's transfer takes the place of the number that the venue lost.
        manual = {number: (0, id) for number, id in self.db.execute("SELECT number, id FROM lost")}
        paid = Counter((*manual.get(number, (1, number)), firm, "withdrawal", -amount, asset)
                       for number, (firm, amount, asset) in self.payouts().items())
        debited = Counter({row: count for row, count in transfers.items() if row[3] == "withdrawal"})
        check(paid == debited, f"paid out and not debited: {paid - debited}; debited and not paid out: {debited - paid}")
        applied = {number for number, in self.db.execute("SELECT number FROM transfers WHERE outcome = 'applied'")}
        check(applied - set(manual) == {row[1] for row in transfers if row[0] == 1}, "the wallet and the ledger have different transfers")
        return {"transfers": self.one("booked FROM cursor"), "payouts": len(paid), "executions": self.executions, **self.counts}


def wallet(trial):
    cluster = trial.cluster
    while trial.counts["kills of a busy wallet"] < 4:
        trial.burst()
        trial.request([(1, None, "0.01", "USD")] * 10)
        time.sleep(trial.random.choice([0, trial.random.uniform(0, 0.2)]))
        trial.kill_wallet()
        trial.counts["kills of a busy wallet"] += trial.pending() > 0
        trial.start_wallet()
    cluster.run(STANDBY, "admin", "define", "session", "--user", DROP_COPY_USER, "--drop-copy", "funds")
    commit_a_row_late(trial)
    # The wallet reads from this node, and must leave it.
    trial.network.partition(VOTERS[:1])
    trial.burst()
    trial.network.heal()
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
    kill_a_firm(trial)
    lose_the_site(trial)
    trial.await_trades()
    trial.burst()


def commit_a_row_late(trial):
    """Regression: the row after a missing one was sent under both numbers."""
    missing = trial.one("max(number) FROM transfers") + 1
    insert = "INSERT INTO transfers (number, payer, amount, asset) VALUES (?, 1, ?, 'USD')"
    trial.db.execute(insert, [missing + 1, "7"])
    trial.await_warning(f"waits for transfer {missing}")
    trial.db.execute(insert, [missing, "8"])
    trial.settle()
    check(trial.outcomes(missing) == ["applied"] * 2, f"around a gap, the outcomes are {trial.outcomes(missing)}")


def kill_a_firm(trial):
    """Regression: the wallet paid out the withdrawals of a killed firm."""
    first = trial.one("booked FROM cursor") + 1
    leader = trial.cluster.leader()
    trial.cluster.run(leader, "admin", "--yes", "kill", "--firm", "ALFA")
    trial.request([(1, None, "5", "USD"), (1, 2, "5", "USD"), (None, 1, "5", "USD"), (2, None, "5", "USD")])
    trial.settle()
    trial.cluster.run(leader, "admin", "enable", "--firm", "ALFA")
    trial.request([(1, None, "5", "USD")])
    trial.settle()
    outcomes = trial.outcomes(first)
    check(outcomes == ["frozen", "frozen", "applied", "applied", "applied"], f"around a kill, the outcomes are {outcomes}")
    check(first not in trial.payouts(), "the withdrawal of a killed firm was paid out")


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
    # A wallet that trusted the voters' drop copies would pay them out instead.
    trial.await_warning("waiting for the durability standby")
    for number in VOTERS:
        cluster.kill(number)
    trial.kill_wallet()
    promote(trial)
    assert trial.next_number(STANDBY) == first, "the promotion has not lost the withdrawals"
    trial.counts["lost withdrawals"] = 10
    trial.start_wallet()
    today = datetime.strptime(str(json.loads(cluster.run(STANDBY, "admin", "show", "day", "--json"))["date"]), "%Y%m%d")
    cluster.run(STANDBY, "admin", "--yes", "open-day", "--date", f"{today + timedelta(1):%Y%m%d}", "--far-ahead")
    cluster.run(STANDBY, "snapshot", "take")
    trial.await_warning("waiting for the durability standby")
    check(trial.pending() == 10, "the wallet has booked transfers without a standby")
    # Regression: the wallet could read only from the new standby, which lacked its position.
    add_standby(trial)
    trial.settle()
    refused = trial.one(f"count(*) FROM transfers WHERE number >= {first} AND outcome = 'frozen'")
    check(refused == 10, f"the wallet has booked only {refused} of the 10 lost withdrawals as frozen")
    check(trial.guide("list") == "nothing is outstanding\n", "withdrawals that were not paid out are listed")
    cluster.run(STANDBY, "admin", "enable", "--venue")


def add_standby(trial):
    """The new node has no drop copy."""
    trial.network.heal()
    trial.network.add(NEW_STANDBY)
    trial.cluster.add_standby(STANDBY, NEW_STANDBY)


def wallet_on_disk(trial):
    """A wallet that trusts the voters has paid out withdrawals that a promotion loses. The guide debits each once."""
    cluster = trial.cluster
    first = lose_payouts(trial)
    check(trial.surplus().get("USD"), "the promotion has not changed the balances")
    # Step 1. The withdrawal of USDT that was refused would be applied if it were repeated after this deposit.
    cluster.run(STANDBY, "admin", "deposit", "ALFA", "10", "USDT", "--id", "1")
    trial.manual_deposits["USDT"] += units("10")
    before_repeats = copy_data(trial, "before-repeats")
    payouts = {path: path.stat().st_mtime_ns for path in trial.directory.glob("payout-*")}
    # The wallet was killed between its last payout and the record of it.
    trial.db.execute("INSERT INTO due VALUES (?)", [first + 6])
    del payouts[trial.directory / f"payout-{first + 6}"]
    rewind(trial)
    repeats = asyncio.run(outcomes_at_the_venue(trial, 7))
    check(repeats == ["void", "applied", *["frozen"] * 5], f"the repeats have the outcomes {repeats}")
    trial.request([(1, None, "7", "USD")])
    trial.settle()
    check(trial.outcomes(first)[1:] == [*["applied"] * 6, "frozen"], f"the wallet has the outcomes {trial.outcomes(first)}")
    commands = ["transfer 2 1 4 SHIB", "withdraw 1 4 SHIB", "withdraw 1 60 USD", "withdraw 1 10 ETH", "withdraw 2 3 ETH"]
    listed = trial.guide("list").splitlines()
    check(listed == [f"{number}: {command} (to do)" for number, command in enumerate(commands, first + 2)], f"listed: {listed}")
    owed = {"SHIB": units("4"), "USD": units("60"), "ETH": units("13")}
    check(trial.surplus() == owed, f"before the debits, the surplus is {trial.surplus()}")

    # The operator is interrupted after the venue has applied a debit, and before that is recorded.
    trial.guide("apply", 137, '"$BINARY" "$@"; case "$*" in *withdraw*) kill -9 $PPID; esac', FIRST_ID="100")
    check("SHIB" not in trial.surplus() and "USD" in trial.surplus(), "the interruption was not between two debits")
    between_debits = copy_data(trial, "between-debits")
    debit(trial)
    # Further losses undo some of the debits, and then all of them and the repeats.
    for data in (between_debits, before_repeats):
        restore_data(trial, data)
        check(trial.surplus().get("ETH") == owed["ETH"], "the restore has not undone the debits")
        rewind(trial)
        debit(trial)
    # A transfer that is left to the operator must not get another chance in the series, or both could be applied.
    repeats = asyncio.run(outcomes_at_the_venue(trial, 7))
    check(repeats == ["void", "applied", *["void"] * 5], f"the second repeats have the outcomes {repeats}")

    cluster.run(STANDBY, "admin", "enable", "--venue")
    trial.request([(2, None, "1", "USD"), (None, 2, "3", "ETH")])
    trial.settle()
    check(trial.outcomes(first)[-2:] == ["frozen", "applied"], "the debtor can withdraw, or cannot deposit")
    trial.guide("apply", FIRST_ID="100")
    check(trial.guide("list") == "nothing is outstanding\n" and not trial.surplus(), f"the surplus is {trial.surplus()}")
    check(all(path.stat().st_mtime_ns == time_ns for path, time_ns in payouts.items()), "a payout was repeated")
    cluster.run(STANDBY, "admin", "enable", "--firm", "BETA")
    trial.await_trades()
    miss_outcomes(trial)


def miss_outcomes(trial):
    """Regression: a rewind skipped debited withdrawals, nothing listed them, and the wallet never ran again."""
    cluster = trial.cluster
    trial.kill_wallet()
    first = trial.one("booked FROM cursor") + 1
    transfers = [(1, None, "2", "USD"), (1, None, "1e-9", "USD"), (1, 2, "3", "usd"), (1, None, "1e12", "USD")]
    trial.request(transfers)
    requests = [TransferRequest(number, *terms) for number, terms in enumerate(transfers, first)]
    asyncio.run(Wallet(cluster.socket(STANDBY), "unused:0", "", "", booked=first - 1).send(requests))

    def day():
        return json.loads(cluster.run(STANDBY, "admin", "show", "day", "--json"))

    tomorrow = datetime.strptime(str(day()["date"]), "%Y%m%d") + timedelta(1)
    cluster.run(STANDBY, "admin", "--yes", "close-day")
    cluster.run(STANDBY, "admin", "--yes", "open-day", "--date", f"{tomorrow:%Y%m%d}", "--far-ahead")
    trial.guide("rewind", SESSION=day()["session_name"])
    trial.start_wallet("disk")
    trial.guide("list", 1)
    trial.request([(None, 1, "0", "USD")])
    check(trial.wallet.wait(60) != 0, "the wallet has not noticed the missing outcomes")
    number = re.findall(r"continues with (\d+)", trial.launcher.log("wallet"))[-1]
    for last, code in [("unknown", 1), ("refused", 0)]:
        # The export of a running node may end before its latest commit.
        trial.kill_wallet()
        cluster.stop(STANDBY)
        trial.guide("book", NUMBER=number)
        cluster.start(STANDBY)
        cluster.leader()
        outcomes = trial.outcomes(first)[:4]
        check(outcomes == ["applied", "refused", "applied", last], f"the ledger gives the outcomes {outcomes}")
        trial.start_wallet("disk")
        trial.request([(None, 1, "1", "USD")])
        trial.settle()
        trial.guide("list", code)


def lose_payouts(trial):
    """Returns the first of the seven numbers that the promotion loses."""
    cluster = trial.cluster
    leader = cluster.leader()
    cluster.run(leader, "admin", "define", "session", "--user", "ALFA02", "--firm", "ALFA", "--cancel-on-disconnect=false",
                "--password-argon2id", cluster.password_hash)
    trial.request([(None, 1, "13", "ETH")])
    trial.settle()
    # This order holds all of ALFA's ETH, and is live again after the promotion.
    asyncio.run(enter_order(leader, "ALFA02", "sell", "13", "ETH-BTC", "0.03"))
    # This deposit's outcome proves that the standby has the order.
    trial.request([(None, 1, "1", "USD")])
    trial.settle()
    first = trial.one("booked FROM cursor") + 1
    trial.network.partition([STANDBY])
    cluster.run(leader, "admin", "--yes", "mass-cancel", "--symbol", "ETH-BTC")
    # Nobody repeats this transfer, so like a lost trade it leaves BETA with a debt.
    cluster.run(leader, "admin", "transfer", "ALFA", "BETA", "3", "ETH", "--id", "2")
    trial.start_wallet("disk", node=leader)
    # A lost deposit and a lost payment fund the withdrawal of SHIB.
    trial.request([(1, None, "1", "USDT"), (None, 2, "50", "shib"), (2, 1, "4", "SHIB"), (1, None, "4", "SHIB"),
                   (1, None, "6e1", "USD"), (1, None, "10", "ETH"), (2, None, "3", "ETH")])
    trial.settle()
    check(set(range(first + 3, first + 7)) <= set(trial.payouts()), f"not all were paid out: {trial.outcomes(first)}")
    for number in VOTERS:
        cluster.kill(number)
    promote(trial)
    check(trial.next_number(STANDBY) == first, "the promotion has not lost the transfers")
    check(trial.wallet.wait(60) != 0, "the running wallet has not noticed the loss")
    trial.counts["lost payouts"] = 4
    return first


def promote(trial):
    # The promotion is refused until the standby's link to the leader has timed out.
    time.sleep(2)
    trial.cluster.run(STANDBY, "cluster", "promote", "--force", "--yes", "--fenced-by", "killed", "--accept-loss", "unknown")


def rewind(trial):
    """Step 2, which is repeated once the wallet has continued."""
    trial.start_wallet("disk")
    check(trial.wallet.wait(60) != 0, "the wallet has not noticed the loss")
    trial.guide("apply", 1, FIRST_ID="100")
    session = re.search(r"open, session (\w+)", trial.cluster.run(STANDBY, "admin", "status"))[1]
    last = trial.one("booked FROM cursor")
    for _ in range(2):
        trial.kill_wallet()
        trial.guide("rewind", SESSION=session)
        if trial.one("booked FROM cursor") < last:
            trial.guide("list", 1)
        trial.start_wallet("disk")
        trial.wait("the repeats", lambda: trial.one(f"booked = {last} AND number > 1 FROM cursor"))


def debit(trial):
    """Steps 4 to 6. Before trading resumes, everything is debited but BETA's debt."""
    trial.guide("apply", 1, FIRST_ID="100")
    check(trial.surplus() == {"ETH": units("13")}, f"while an order holds the ETH, the surplus is {trial.surplus()}")
    trial.guide("mass-cancel", FIRM="1")
    for _ in range(2):
        trial.guide("apply", 1, FIRST_ID="100")
        check(trial.surplus() == {"ETH": units("3")}, f"after the debits, the surplus is {trial.surplus()}")
    listed = trial.guide("list")
    check(re.fullmatch(r"\d+: withdraw 2 3 ETH \(insufficient_funds\)\n", listed), f"listed: {listed}")
    trial.guide("kill", FIRM="2")
    check("CANCEL-ONLY" in trial.cluster.run(STANDBY, "admin", "status"), "trading has resumed")


def copy_data(trial, name):
    trial.cluster.stop(STANDBY)
    trial.launcher.run("cp", "-a", trial.cluster.nodes[STANDBY].directory / "data", name)
    trial.cluster.start(STANDBY)
    trial.cluster.leader()
    return trial.directory / name


def restore_data(trial, copy):
    """Loses everything since `copy_data`, including a deposit that the wallet has booked."""
    trial.request([(None, 1, "1", "BTC")])
    trial.settle()
    trial.kill_wallet()
    trial.cluster.stop(STANDBY)
    directory = trial.cluster.nodes[STANDBY].directory
    shutil.rmtree(directory / "data")
    shutil.rmtree(directory / "archive", ignore_errors=True)
    copy.rename(directory / "data")
    trial.cluster.start(STANDBY)
    trial.cluster.leader()


async def enter_order(node, user, side, quantity, symbol, price):
    async with Orders(f"10.87.2.{node}:{PORT}", user, PASSWORD, [symbol]) as orders:
        orders.enter(side, quantity, symbol, price)
        while (event := await anext(orders)).kind != "accepted":
            check(event.kind != "rejected", f"the order was rejected: {event}")


async def outcomes_at_the_venue(trial, count):
    """The first outcomes of the series in the promoted node's session. The wallet is stopped meanwhile, to free its user."""
    trial.kill_wallet()
    outcomes = []
    async with DropCopy(f"10.87.2.{STANDBY}:{DROP_COPY_PORT}", DROP_COPY_USER, PASSWORD) as messages:
        while len(outcomes) < count:
            message = await anext(messages)
            if isinstance(message, Transfer) and message.series == 1 and message.direction != "received":
                outcomes.append(message.outcome)
    trial.start_wallet("disk")
    return outcomes
