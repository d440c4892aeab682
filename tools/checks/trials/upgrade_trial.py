"""A site of the previous minor release is upgraded, rolled back and upgraded again with the guides' commands, while it trades.

Usage: upgrade_trial.py BINARY DIRECTORY --earlier BINARY --earlier-python PACKAGE [--seed N]
PACKAGE is `net/python` of the earlier release. It needs ccxt, and root like trial.py. The commands' output is in operator.log.

After each of STEPS, all processes must run the expected binary, the wallet must pay out, and every client must get new fills and
find its earlier orders and fills unchanged. No step may disconnect a client of the gateway or the translator by itself.
An order rule of the earlier release must stay in force, with its state.
At the end, the orders, fills and transfers must be those of every node's export.
"""

import csv
import filecmp
import json
import sys
import time
from contextlib import closing
from itertools import product

from checker import check
from nodes import DROP_COPY_USER
from sites import GATEWAY, main
from upgrade.checker import check_fills, check_orders
from upgrade.clients import PARKED_PRICE, SYMBOL, CcxtClient, FixClient, OuchClient
from upgrade.rules import Rules
from upgrade.site import DOCS, NEW, NODES, PREVIOUS, UpgradeSite, guide
from upgrade.treasury import Treasury

PACKAGE = DOCS.parent / "net/python"
CUSTOMERS = {101: "ANN", 102: "BEN"}
#: For each client, after each step.
FILLS_MIN = 3
BACK_OUT_SECONDS_MAX = 60


class Trial(UpgradeSite):
    def __init__(self, arguments, **options):
        super().__init__(arguments.earlier, arguments.binary, arguments.directory, **options)
        self.seed, self.earlier_package = arguments.seed, arguments.earlier_python.absolute()
        self.treasury = Treasury(self, self.seed)
        self.traders.append(self.treasury)
        self.clients = {}
        #: By user, the logons that the steps have caused on purpose.
        self.logons = {}
        self.rules = None

    def add(self, client):
        self.clients[client.user] = client
        self.traders.append(client)
        client.start()

    def of_kind(self, *kinds):
        return [client for client in self.clients.values() if isinstance(client, kinds)]

    def issue_key(self, user, *options):
        return json.loads(self.admin("issue-key", user, "--json", "--trading-api", "trading.toml", *options))

    def await_logon(self, user):
        self.logons[user] = self.logons.get(user, 0) + 1
        self.wait(f"the logon of {user}", lambda: self.clients[user].logons >= self.logons[user])

    def move_fix_clients(self):
        """Three clients move to the translator's newest process. CAROL stays with its first."""
        for user in ["ALICE", "BACK01"]:
            self.lockstep("fix", "disconnect", user)
        self.clients["BOB"].reconnecting.set()
        for user in ["ALICE", "BACK01", "BOB"]:
            self.await_logon(user)
        self.wait("the end of the drained translator", lambda: {(it["state"], it["connections"]) for it in self.translators()}
                  == {("draining", 1), ("serving", 3)})

    def trade(self):
        """Waits until every client has fills of orders that it enters from now on."""
        newest = max(order_id for client in self.clients.values() for order_id in [0, *list(client.order_ids.values())])
        for client in self.clients.values():
            self.wait(f"fills of {client.user}",
                      lambda: sum(fill.order_id > newest for fill in list(client.executions.values())) >= FILLS_MIN)

    def verify(self, binary):
        self.trade()
        self.treasury.settle()
        self.rules.check()
        self.check_release(binary)
        shown = self.admin("show", "instrument", SYMBOL)
        check("price band" in shown and "drift limits" in shown, f"the pair is not protected: {shown}")
        for client in self.clients.values():
            # DAVE keeps its one connection to the gateway until the end.
            if client.user != "DAVE":
                client.audit(self)
        logons = {user: self.clients[user].logons for user in self.logons}
        check(logons == self.logons, f"a client was disconnected: the logons are {logons}, not {self.logons}")

    def stop_trading(self):
        """Lets every client read all that it has missed, and stops the nodes."""
        clients = self.clients.values()
        for client in clients:
            with client.lock:
                client.is_trading = False
        self.wait("the last responses", lambda: not any(client.unanswered for client in self.of_kind(FixClient)))
        self.treasury.stopping.set()
        self.treasury.join()
        self.treasury.settle()
        for client in clients:
            client.parked.clear()
            client.audit(self)
        self.raise_failures()
        for trader in self.traders:
            trader.stopping.set()
        self.cluster.await_converged()
        for number in self.cluster.nodes:
            self.cluster.stop(number)

    def finish(self):
        self.stop_trading()
        clients = [*self.clients.values(), *([self.rules.client] if self.rules else [])]
        first, *others = self.cluster.nodes
        tables = {table: self.cluster.export(first, table) for table in ["executions", "orders", "ledger"]}
        check_fills(clients, read_rows(tables["executions"]))
        check_orders(clients, read_rows(tables["orders"]))
        transfers = self.treasury.check(tables["ledger"])
        for number, table in product(others, tables):
            path = self.cluster.export(number, table)
            check(filecmp.cmp(path, tables[table], shallow=False), f"{path} differs from {tables[table]}")
            path.unlink()
        for broker in filter(lambda client: client.customers, self.of_kind(FixClient)):
            firms = {fill.firm for fill in broker.executions.values()}
            check(firms == set(broker.customers), f"the broker has traded for {firms}")
        return f"{sum(len(it.order_ids) for it in clients)} orders, {sum(len(it.executions) for it in clients)} fills, {transfers}"


def read_rows(path):
    with open(path, newline="") as file:
        yield from csv.DictReader(file)


def open_the_venue(trial):
    trial.start_nodes_and_gateway()
    trial.start_translators()
    trial.treasury.run_wallet(trial.earlier_package)
    trial.treasury.fund(1, 2)
    trial.treasury.start()
    seed = trial.seed
    for client in [FixClient("ALICE", "ALFA", seed), FixClient("BOB", "BETA", seed), FixClient("CAROL", "ALFA", seed),
                   OuchClient("DAVE", "BETA", [GATEWAY], seed), OuchClient("ERIN", "ALFA", NODES, seed + 1)]:
        trial.define_session(client.user, client.firm)
        trial.add(client)
    for user in ["ALICE", "BOB", "CAROL", "DAVE"]:
        trial.await_logon(user)
    for user, firm in [("BOT1", "ALFA"), ("BOT2", "BETA")]:
        trial.add(CcxtClient(trial.issue_key(user, "--firm", firm), firm, seed))
    trial.rules = Rules(trial, GATEWAY)
    trial.wait("parked orders", lambda: all(len(client.parked) >= 4 for client in trial.of_kind(FixClient, CcxtClient)))
    trial.roll()


def add_a_broker(trial):
    for firm_id, code in CUSTOMERS.items():
        trial.admin("define", "firm", "--id", str(firm_id), "--code", code)
    trial.treasury.fund(*CUSTOMERS)
    trial.define_session("BACK01", "ALFA", "--broker")
    trial.add(FixClient("BACK01", None, trial.seed, list(CUSTOMERS.values())))
    trial.await_logon("BACK01")


def change_release(trial, binary, page, command):
    trial.on_every_host(guide(page, command))
    trial.select(binary)
    # The translators of one release must also work with the nodes of the other.
    trial.trade()
    trial.on_the_gateway_host(guide(page, "fix upgrade"))
    trial.move_fix_clients()
    trial.on_a_node("lockstep cluster status; lockstep cluster digest")


def upgrade(trial):
    change_release(trial, NEW, "how-to/upgrade.md", "new upgrade")


def roll_back(trial):
    # A back-out pauses trading while all nodes restart. In every other step, the usual response timeout applies.
    OuchClient.response_seconds_max = BACK_OUT_SECONDS_MAX
    change_release(trial, PREVIOUS, "how-to/wrong-release.md", "new rollback")
    del OuchClient.response_seconds_max
    # The next upgrade begins on the day of the back-out, or on a later one.
    if trial.seed % 2:
        trial.roll()


def upgrade_the_wallet(trial):
    trial.treasury.run_wallet(PACKAGE)


def roll_back_the_wallet(trial):
    trial.treasury.run_wallet(trial.earlier_package)


def activate_the_correction(trial):
    """A release has at most one, which is named after it (decision 0129)."""
    major, minor, _ = trial.release().split(".")
    correction = f"corrections_{major}_{minor}"
    if correction in trial.features():
        check(correction not in trial.active_features(), f"{correction} is active before its activation")
        for verb in ["check", "activate"]:
            commands = guide("reference/corrections.md", f"feature {verb} {correction}")
            trial.on_a_node(commands.replace("feature activate", "feature activate --yes"))
    inactive = [name for name, value in trial.features().items() if name.startswith("corrections_") and value != "on"]
    check(not inactive, f"these corrections are not active: {inactive}")


def drain_the_first_translator(trial):
    trial.lockstep("fix", "disconnect", "CAROL")
    trial.await_logon("CAROL")
    trial.wait("the end of the earlier translator", lambda: len(trial.translators()) == 1)


def replace_the_wallet_and_a_key(trial):
    """BOT2 keeps its old key."""
    upgrade_the_wallet(trial)
    trial.admin("define", "session", "--user", DROP_COPY_USER, "--drop-copy", "funds")
    bot = trial.clients["BOT1"]
    with bot.lock:
        trial.admin("revoke-key", "BOT1")
        bot.use(trial.issue_key("BOT1"))


def change_the_rule(trial):
    trial.rules.change_step()


def issue_a_read_only_key(trial):
    """It must see what its firm's other key has done under both releases."""
    bot, auditor = trial.clients["BOT2"], CcxtClient(trial.issue_key("AUDIT", "--firm", "BETA", "--read-only"), "BETA", trial.seed)
    with bot.lock:
        bot.note_fills(bot.list_all(bot.api.fetch_my_trades))
        orders, fills = set(bot.names), set(bot.executions)
        listed = {order["id"] for order in auditor.list_all(auditor.api.fetch_orders)}
        check(listed == orders, f"the read-only key lists other orders than its firm has entered: {listed ^ orders}")
        # Resting orders keep trading, so there may be newer fills.
        listed = set(bot.note_fills(auditor.list_all(auditor.api.fetch_my_trades)))
        check(listed >= fills, f"the read-only key does not list the fills {fills - listed}")


def name_the_rules_and_fail_over(trial):
    trial.rules.add_named_rules()
    trial.rules.set_ceiling()
    with trial.leader_killed():
        trial.trade()
    trial.wait("the killed node", lambda: all(trial.cluster.view(number) for number in trial.cluster.nodes))


def fill_the_oldest_orders(trial):
    """The broker buys the parked orders. The first of each client were entered before the first upgrade."""
    broker = trial.clients["BACK01"]
    oldest = {client: client.parked[:2] for client in trial.of_kind(FixClient, CcxtClient) if client is not broker}
    name = None
    # On a slow host, an order can be rejected as stale.
    while name not in broker.order_ids:
        with broker.lock:
            name = f"sweep-{len(broker.orders)}"
            broker.order(name, "buy", 1000, PARKED_PRICE, "IOC")
        trial.wait("the broker's order", lambda: name not in broker.unanswered)
    trial.trade()
    broker.parked.clear()
    for client, names in oldest.items():
        client.parked.clear()
        client.audit(trial)
        filled = {fill.client_id for fill in list(client.executions.values())}
        check(filled >= set(names), f"{client.user} lacks the fills of {names}")


def lose_the_translators_state(trial):
    """A resend only copies stored reports. Without state, this release must derive the ids that the earlier one has sent."""
    clients = trial.of_kind(FixClient)
    check(not any(client.resets for client in clients), "a FIX client had to reset its sequence numbers")
    # A translator without state does not report an order that has ended without a fill.
    for client in clients:
        with client.lock:
            client.is_trading = False
    trial.wait("the last responses", lambda: not any(client.unanswered for client in clients))
    trial.kill_translator()
    before = {client: dict(client.deliveries) for client in clients}
    trial.delete_translator_state()
    trial.spawn("fix")
    for client, deliveries in before.items():
        trial.await_logon(client.user)
        trial.wait(f"all fills of {client.user} again", lambda: all(client.deliveries[id] > count for id, count in deliveries.items()))
        client.is_trading = True


#: Each step, with the binary that runs after it.
STEPS = [
    (open_the_venue, PREVIOUS),
    (add_a_broker, PREVIOUS),
    (upgrade, NEW),
    (upgrade_the_wallet, NEW),
    (change_the_rule, NEW),
    (roll_back, PREVIOUS),
    (roll_back_the_wallet, PREVIOUS),
    (upgrade, NEW),
    (activate_the_correction, NEW),
    (drain_the_first_translator, NEW),
    (replace_the_wallet_and_a_key, NEW),
    (issue_a_read_only_key, NEW),
    (name_the_rules_and_fail_over, NEW),
    (fill_the_oldest_orders, NEW),
    (lose_the_translators_state, NEW),
]


def run(arguments):
    began = time.monotonic()
    with closing(Trial(arguments)) as trial:
        earlier = trial.release()
        for step, binary in STEPS:
            step(trial)
            trial.verify(binary)
            fills = ", ".join(f"{user} {len(client.executions)}" for user, client in trial.clients.items())
            print(f"{time.monotonic() - began:4.0f} s {step.__name__}: fills of {fills}", flush=True)
        counts = trial.finish()
    print(f"PASS upgrade from {earlier}, seed {arguments.seed}, {time.monotonic() - began:.0f} s: {counts}")


if __name__ == "__main__":
    sys.exit(main(run, __doc__, "--earlier", "--earlier-python"))
