"""Clients of every kind trade at one site, during faults in random order.

Usage: client_trial.py BINARY DIRECTORY --dev LOCKSTEP_DEV_BINARY [--seed N]
It needs root, like trial.py. It has two stages:

1. Three FIX clients trade without pause (`FixStage`). By the seed, the venue lacks some or all corrections.
2. The corrections are activated. Five users trade, each through another client: Rust, Python, `lockstep order`, FIX and the
   trading API. What each has reported to its user must equal the export, unless it has reported that it does not know
   (client_checker.py).
"""

import csv
import hmac
import json
import random
import re
import sys
import time
import tomllib
from collections import Counter
from contextlib import suppress
from decimal import Decimal

from client_checker import CLIENTS, Export, Journal, Terms, check, check_counts, count, summarize
from client_drivers import BARRIER, CORRECTED, DECIMALS, MAIN, RELISTED, SYMBOLS, CommandDriver, PythonDriver, RustDriver
from client_relay import Relay
from client_translated import ApiDriver, FixDriver
from fix_traders import FixTrader
from launcher import PASSWORD, edit
from nodes import PORT
from sites import FIX_PORT, Site, main

VOTERS = [1, 2, 3]
STANDBY = 4
NODES = [f"10.87.2.{number}:{PORT}" for number in [*VOTERS, STANDBY]]
#: Each user has a firm of its own, because the orders of one firm do not trade with each other.
FIRMS = {"RUST": "ALFA", "PYTHON": "BETA", "CMD": "CAAA", "FIX": "CAAB", "API": "CAAC"}
#: The users of the first stage with their firms, and the only symbol that they trade.
FIX_USERS, FIX_SYMBOL = {"ALICE": "BETA", "BOB": "ALFA", "CAROL": "BETA"}, "AAAA"
FIX_FILLS_MIN = 100
#: The seed modulo 3 chooses those of the first stage.
FIRST_CORRECTIONS = [["corrections_0_3", "corrections_0_4"], [], ["corrections_0_3"]]
#: The tables of the preset that need corrections.
LATER_TABLES = re.compile(r"^(?:\[precision]|\[firm_defaults]|\[\[instrument]])\n(?:(?!\[).*\n)*", re.MULTILINE)
OUCH_CLIENTS = ["rust", "python", "command"]
NEW_DECIMALS = (4, 2)
HISTORY = "feed.state.history"
DAMAGES = ["deleted", "scrambled", "zeroed", "truncated"]
DAMAGE_ATTEMPTS_MAX = 10
#: A page of the database, with its checksum.
PAGE_BYTES = 4100
#: What precedes the first page.
HEADER_BYTES = 8


class Trial(Site):
    def __init__(self, binary, directory, seed, dev):
        super().__init__(binary, directory, VOTERS, [STANDBY], firms=len(FIRMS))
        self.seed, self.dev = seed, dev
        self.random = random.Random(seed)
        self.began = time.monotonic()
        self.preset = (directory / "template.toml").read_text()
        self.first_corrections = FIRST_CORRECTIONS[seed % 3]
        self.journal = Journal()
        self.relays = {client: Relay() for client in OUCH_CLIENTS}
        self.decimals = {}
        self.old_site = Export()
        self.exports = 0

    def announce(self, *words):
        print(f"{time.monotonic() - self.began:3.0f} s:", *words, flush=True)

    def start_nodes(self):
        """The venue begins with the first corrections and the first stage's definition."""
        self.configure_gateway(NODES)
        # The API's client reads its whole history at each poll.
        edit(self.directory / "trading.toml", r"\A", "requests_per_second_max = 10000\n")
        definition = f'[[instrument]]\nid = 4\nsymbol = "{FIX_SYMBOL}"\n'
        for id, (user, firm) in enumerate(FIX_USERS.items(), 3):
            definition += f'[[session]]\nid = {id}\nuser = "{user}"\nfirm = "{firm}"\npassword_argon2id = "{self.cluster.password_hash}"\n'
        for number, node in self.cluster.nodes.items():
            node.config.write_text(LATER_TABLES.sub("", node.config.read_text()) + definition)
            edit(node.config, "^features = .*", f"features = {self.first_corrections}")
            # `lockstep order` logs in for each order.
            edit(node.config, r"\Z", "\n[logins]\nuser_logins_max = 0\n")
            self.cluster.start(number)

    def complete_the_preset(self):
        """Gives the venue the features and the definition with which a new one begins."""
        active = self.active_features()
        # The preset does not list the features that its instruments require.
        for name in [*tomllib.loads(self.preset)["seed"]["features"], "funds", "instrument_limits"]:
            if name not in active:
                self.at_leader("feature", "activate", f"{name}=on", "--yes")
        (self.directory / "later.toml").write_text("".join(LATER_TABLES.findall(self.preset)))
        self.admin("apply", "later.toml")

    def start_clients(self):
        for symbol in SYMBOLS:
            self.define(symbol, DECIMALS)
        for user in ["RUST", "PYTHON", "CMD", "FIX"]:
            self.define_session(user, FIRMS[user])
        key = json.loads(self.admin("issue-key", "API", "--firm", FIRMS["API"], "--json", "--key-file", "trading.key"))
        for service in ["gateway", "fix", "api"]:
            self.spawn(service)
        self.create_clients(key)
        for trader in self.traders:
            trader.start()
        self.trade()

    def create_clients(self, key):
        journal, seed, relays = self.journal, self.seed, self.relays
        self.traders = [
            RustDriver(journal, "RUST", seed, self.dev, relays["rust"].address, self.decimals, self.directory / "rust.log"),
            PythonDriver(journal, "PYTHON", seed, relays["python"].address, self.directory / "python.log"),
            CommandDriver(journal, "CMD", seed, self.binary, relays["command"].address),
            FixDriver(journal, "FIX", seed, ("127.0.0.1", FIX_PORT)),
            ApiDriver(journal, seed, **key),
        ]
        self.clients = {trader.client: trader for trader in self.traders}
        # The second logins bypass the gateway, so that they also work during its outage.
        self.second_logins = {trader.client: CommandDriver(journal, trader.user, f"{seed} second", self.binary, ",".join(NODES),
                                                           self.ouch_password(key) if trader.client == "api" else PASSWORD)
                              for trader in self.traders}
        # The second login's runs must not be confused with those of the first login.
        self.second_logins["command"].runs = 1 << 32

    def ouch_password(self, key):
        """The password that a second instance of the API would derive (tools/servers/web/src/trading/keys.rs)."""
        text = f"lockstep password T{key['key']:<6}{key['passphrase']}"
        mac = hmac.digest((self.directory / "trading.key").read_bytes(), text.encode(), "sha256")
        return "".join(chr(ord("!") + byte % 64) for byte in mac[:10])

    def crash(self, service):
        self.check_runs(service)
        self.kill(service)

    def destroy_translator(self):
        self.kill_translator()
        self.delete_translator_state()
        self.wait("the FIX client's disconnect", lambda: not self.clients["fix"].link.is_logged_on)
        self.clients["fix"].runs += 1

    def define(self, symbol, decimals):
        prices, quantities = decimals
        self.admin("define", "instrument", "--symbol", symbol, "--base-currency", symbol, "--quote-currency", "USD",
                   "--funded=false", f"--price-decimals={prices}", f"--tick-size={Decimal(10) ** -prices}",
                   f"--quantity-decimals={quantities}", f"--lot-size={Decimal(10) ** -quantities}")
        self.decimals[symbol] = decimals

    def trade(self, symbol=MAIN):
        """Waits until each client has had further orders for `symbol` accepted. They then return to MAIN."""
        for trader in self.traders:
            trader.symbol = symbol
        goals = [trader.accepted[symbol] + self.random.randint(8, 16) for trader in self.traders]
        for trader, goal in zip(self.traders, goals):
            self.wait(f"orders of {trader.client} for {symbol}", lambda: trader.accepted[symbol] >= goal)
        for trader in self.traders:
            trader.symbol = BARRIER if symbol == BARRIER else MAIN

    def list_history(self):
        """Waits until the API's client has completed another poll."""
        listings = len(self.journal.listings)
        self.wait("the API's history", lambda: len(self.journal.listings) > listings)

    def enter_elsewhere(self, client):
        """A second login of the client's user enters an order. Returns the command's output."""
        printed = []
        self.wait(f"a second login beside {client}", lambda: printed.append(self.second_logins[client].order()) or printed[-1])
        return printed[-1]

    def export(self):
        """The export of a running node may end before its latest commit, so this waits for an order that is entered now."""
        last = ("CMD", self.enter_elsewhere("command")["client_order_id"])
        exports = []

        def is_complete():
            self.exports += 1
            name = f"export-{self.exports}"
            self.at_leader("journal", "export", "--format=csv", "--table=orders", "--table=executions", "--out", name)
            exports.append(Export.read(self.directory / name, ignored_users=FIX_USERS))
            return last in exports[-1].orders

        self.wait("a complete export", is_complete)
        return exports[-1]

    def finish(self):
        """Returns the violations."""
        with suppress(AssertionError):
            self.wait("enough reports", lambda: time.sleep(0.2) or not any(check_counts(self.journal.reports[:])))
        # The second round follows the clients' last trades, so each client has lived to see its fills.
        self.trade(BARRIER)
        self.trade(BARRIER)
        for trader in self.traders:
            trader.is_trading = False
        with suppress(AssertionError):
            self.wait("the last answers", lambda: time.sleep(0.5) or not any(trader.pending for trader in self.traders))
        self.list_history()
        export = self.export()

        def is_delivered():
            time.sleep(0.5)
            return not any(it.kind in ("missing fill", "no answer") for it in check(self.journal, export, self.old_site))

        with suppress(AssertionError):
            self.wait("the last fills", is_delivered)
        self.raise_failures()
        lost = self.old_site.all_fills() - export.all_fills()
        assert any(fill.user == "FIX" for fill in lost), "the promotion has lost no fill of the FIX client"
        assert any(fill.user == "FIX" for fill in self.old_site.all_fills() - lost), "no fill of the FIX client has survived"
        return check(self.journal, export, self.old_site)


class FixStage:
    """Every fill of the export must reach its client, under the client's ClOrdID, and a repeat must be marked.

    An upgrade, a day roll and a failover must disconnect nobody. Only the loss of the translator's state may cost a reset.
    """

    def __init__(self, trial):
        self.trial = trial
        self.traders = [FixTrader(user, PASSWORD, ("127.0.0.1", FIX_PORT), FIX_SYMBOL, trial.seed) for user in FIX_USERS]
        self.states_lost = 0

    def run(self):
        """Returns the counts. Afterwards the services are stopped, and have their earlier configurations."""
        trial = self.trial
        gateway, translator = trial.directory / "gateway.toml", trial.directory / "fix.toml"
        configurations = {path: path.read_text() for path in (gateway, translator)}
        # No timeout is short enough for a slow host to reach it.
        edit(gateway, r"^\[gateway]$", '[gateway]\nstale_after = "1m"\ngrace = "2m"')
        edit(translator, r"\A", 'gateway_timeout = "2m"\nstall_timeout = "2m"\nstale_after = "10m"\n')
        trial.cluster.leader()
        trial.spawn("gateway")
        trial.spawn("fix")
        trial.traders = self.traders
        for trader in self.traders:
            trader.start()
        self.trade()
        corrections = sorted(name for name in trial.active_features() if name.startswith("corrections_"))
        assert corrections == trial.first_corrections, f"the venue has begun with {corrections}"

        invisible = [self.upgrade] * 5 + [trial.roll] * 2 + [self.kill_leader]
        disconnecting = [self.crash] * 4 + [self.crash_over_a_roll, self.lose_state, self.restart]
        faults = invisible + disconnecting + [self.reconnect] * 4
        for fault in trial.random.sample(faults, len(faults)):
            trial.announce("three FIX clients:", fault.__name__)
            before = self.logons()
            fault()
            if fault in disconnecting:
                trial.wait("the logons", lambda: all(now > then for now, then in zip(self.logons(), before)))
            self.trade()
            if fault in invisible:
                assert self.logons() == before, f"{fault.__name__} has disconnected a client"
        counts = self.finish()

        for trader in self.traders:
            trader.stopping.set()
        trial.stop_cleanly("fix")
        trial.crash("gateway")
        for path, text in configurations.items():
            path.write_text(text)
        return counts

    def logons(self):
        return [trader.logons for trader in self.traders]

    def trade(self):
        goals = [trader.responses + self.trial.random.randint(10, 30) for trader in self.traders]
        self.trial.wait("responses", lambda: all(trader.responses >= goal for trader, goal in zip(self.traders, goals)))

    def crash(self):
        self.trial.kill_translator()
        self.trial.spawn("fix")

    def crash_over_a_roll(self):
        self.trial.kill_translator()
        self.trial.roll()
        self.trial.spawn("fix")

    def lose_state(self):
        self.trial.kill_translator()
        self.trial.delete_translator_state()
        self.states_lost += 1
        self.trial.spawn("fix")

    def restart(self):
        self.trial.restart("fix")

    def reconnect(self):
        """One client loses its connection. After an upgrade it thereby moves to the new process."""
        trader = self.trial.random.choice(self.traders)
        logons = trader.logons
        trader.reconnecting.set()
        self.trial.wait("its logon", lambda: trader.logons > logons)

    def upgrade(self):
        before = {process["pid"] for process in self.trial.translators()}
        self.trial.lockstep("fix", "upgrade")
        after = self.trial.translators()
        assert {process["state"] for process in after} == {"draining", "serving"}, f"the translators are {after}"
        assert all(it["pid"] not in before for it in after if it["state"] == "serving"), f"an old process serves: {after}"

    def kill_leader(self):
        with self.trial.leader_killed():
            self.trade()

    def exported(self):
        """The fills of the export, counted by user, match number, side, quantity and price."""
        self.trial.at_leader("journal", "export", "--format=csv", "--table=executions", "--out", "export-fix")
        with open(self.trial.directory / "export-fix/executions.csv") as file:
            return Counter((row["user"], row["match_number"], {"B": "1", "S": "2"}[row["side"]], Decimal(row["quantity"]),
                            Decimal(row["price"])) for row in csv.DictReader(file))

    def delivered(self):
        """As `exported`, for the first report with each ExecID. Also returns the number of repeats."""
        first, repeats = {}, 0
        for trader in self.traders:
            for fill in list(trader.fills):
                # Without that feature, a translator without state knows only the venue's short form of the ClOrdID.
                may_be_short = fill["resets"] and "corrections_0_4" not in self.trial.first_corrections
                assert fill[11] in trader.sent or may_be_short and fill[11].startswith("#"), f"an unknown ClOrdID: {fill}"
                key = (trader.user, fill[527], fill[54], Decimal(fill[32]), Decimal(fill[31]))
                if (trader.user, fill[17]) in first:
                    assert "Y" in (fill.get(43), fill.get(97)), f"a repeat is not marked: {fill}"
                    repeats += 1
                assert first.setdefault((trader.user, fill[17]), key) == key, f"two fills have one ExecID: {fill}"
        return Counter(first.values()), repeats

    def finish(self):
        trial = self.trial
        for trader in self.traders:
            trader.is_trading = False
        trial.wait("the last responses", lambda: not any(trader.unanswered for trader in self.traders))
        trial.cluster.await_converged()
        exported = self.exported()
        with suppress(AssertionError):
            trial.wait("the last fills", lambda: not exported - self.delivered()[0])
        delivered, repeats = self.delivered()
        assert not exported - delivered, f"fills were not delivered: {exported - delivered}"
        assert not delivered - exported, f"fills are not in the export: {delivered - exported}"
        assert exported.total() >= FIX_FILLS_MIN, f"too few fills for a meaningful check: {exported.total()}"
        assert repeats, "the translator has repeated no fill, although it has lost its state"
        trial.raise_failures()
        for trader in self.traders:
            assert trader.resets == self.states_lost, f"{trader.user} has reset {trader.resets} times, not {self.states_lost}"
        return f"{exported.total()} fills, {repeats} marked repeats, {sum(self.logons())} logons"


def restart(trial, client):
    driver = trial.clients[client]
    if client == "command":
        kills = driver.kills
        return trial.wait("a killed command", lambda: driver.process.kill() or driver.kills > kills)
    # The API's own login outlasts a restart of its client.
    progress = (lambda: driver.runs) if client == "api" else (lambda: driver.interruptions)
    before = progress()
    driver.restarting.set()
    trial.wait(f"the restart of {client}", lambda: progress() > before)


def displace(trial, client):
    """A second login ends the client's connection."""
    driver = trial.clients[client]
    before = driver.interruptions
    trial.wait(f"the disconnect of {client}", lambda: trial.enter_elsewhere(client) and driver.interruptions > before)


def take_number(trial, client):
    """The client loses its connection with an order in flight, and a second login uses that order's UserRefNum."""
    relay = trial.relays[client]
    relay.stop_next_order(MAIN, disconnect=True)
    trial.wait(f"an order of {client}", lambda: relay.stopped_ref)
    trial.wait("its UserRefNum", lambda: trial.enter_elsewhere(client)["user_ref_num"] >= relay.stopped_ref)
    relay.released.set()


def gateway_outage(trial, *second_logins):
    """The outage exceeds `stale_after`. Meanwhile, other logins take the next UserRefNums of the given clients."""
    trial.crash("gateway")
    time.sleep(1.5)
    for client in second_logins:
        trial.enter_elsewhere(client)
    trial.spawn("gateway")


def correct_decimals(trial):
    """The decimals of an unused instrument change when all clients know them, and three orders are in flight."""
    for driver in (trial.clients["fix"], trial.clients["api"]):
        # The translator needs the terms to reject this price, and the instrument stays unused.
        ids = []
        trial.wait("a session", lambda: ids.append(driver.probe(Terms("buy", CORRECTED, Decimal("1.00001"), 1))) or ids[-1])
        trial.wait("the reject", lambda: ids[-1] not in driver.pending)
    for client, relay in trial.relays.items():
        relay.stop_next_order(CORRECTED, disconnect=False)
        trial.clients[client].symbol = CORRECTED
    trial.wait("the orders in flight", lambda: all(relay.stopped_ref for relay in trial.relays.values()))
    trial.define(CORRECTED, NEW_DECIMALS)
    for relay in trial.relays.values():
        relay.released.set()
    trial.trade(CORRECTED)
    halt(trial, CORRECTED)


def relist(trial):
    """A symbol that all clients have traded is given to a new instrument with other decimals."""
    trial.trade(RELISTED)
    halt(trial, RELISTED)
    [id] = re.findall(rf"(?m)^ *(\d+) +{RELISTED} ", trial.admin("show", "instruments"))
    trial.admin("define", "instrument", "--id", id, "--rename", "--symbol", f"{RELISTED}.OLD")
    trial.roll()
    trial.define(RELISTED, NEW_DECIMALS)
    trial.trade(RELISTED)
    halt(trial, RELISTED)


def halt(trial, symbol):
    """Only orders for MAIN may stay open: the Rust driver could not find the scale of a restated order."""
    trial.admin("halt", symbol)
    trial.admin("mass-cancel", "--symbol", symbol)


def lose_state(trial):
    link = trial.clients["fix"].link
    resets = link.resets
    trial.destroy_translator()
    trial.spawn("fix")
    trial.wait("the reset", lambda: link.resets > resets)


def restart_api(trial):
    orders = list(trial.clients["api"].latest)
    trial.crash("api")
    trial.spawn("api")
    repeat(trial, orders)
    trial.list_history()
    assert not trial.clients["api"].metric("history_rebuilds_total"), "a kill has damaged the history"


def damage_history(trial, damage, state):
    """The API's database is damaged while its process is `stopped` or `running`, and must be rebuilt."""
    api, file, set_aside = trial.clients["api"], trial.directory / HISTORY, trial.directory / f"{HISTORY}.damaged"
    set_aside.unlink(missing_ok=True)

    def is_rebuilt():
        repeat(trial, orders)
        trial.list_history()
        if damage == "deleted":
            return file.exists()
        if set_aside.exists():
            trial.wait("the count of rebuilds", lambda: api.metric("history_rebuilds_total"))
            return True
        return False

    # Damage has no effect if it hits only free pages, or if the process overwrites it from its cache.
    for _ in range(DAMAGE_ATTEMPTS_MAX):
        orders = list(api.latest)
        if state == "running":
            damage_file(file, damage, trial.random)
            if is_rebuilt():
                return
        if trial.random.random() < 0.5:
            trial.crash("api")
        else:
            trial.stop_cleanly("api")
        if state == "stopped":
            damage_file(file, damage, trial.random)
        # The next process would not count a rebuild that this one began as it ended.
        set_aside.unlink(missing_ok=True)
        trial.spawn("api")
        if is_rebuilt():
            return
    raise AssertionError(f"the history was {damage} {DAMAGE_ATTEMPTS_MAX} times, and never rebuilt")


def damage_file(path, damage, random):
    """Writes in place, so that a process that has the file open is affected."""
    content = path.read_bytes()
    used = [at for at in range(HEADER_BYTES, len(content), PAGE_BYTES) if content[at:at + PAGE_BYTES].strip(b"\0")]
    assert len(used) > 2, f"{path} has only {len(used)} used pages"
    if damage == "deleted":
        return path.unlink()
    with open(path, "r+b") as file:
        if damage == "truncated":
            # Regression: a whole number of pages made the database panic. Any other length is obviously wrong.
            file.truncate(random.choice(used[len(used) // 2:]))
        elif damage == "zeroed":
            file.write(bytes(len(content)))
        else:
            # The header stays intact, so that the file may open.
            for at in random.sample(used[1:], len(used) // 3):
                file.seek(random.choice([at + n for n, byte in enumerate(content[at:at + PAGE_BYTES]) if byte]))
                file.write(random.randbytes(4))


def repeat(trial, orders):
    """The API's client sends accepted orders again. The checker verifies that none is executed twice."""
    queue = trial.clients["api"].queue
    queue.extend(orders)
    trial.wait("the repeated orders", lambda: trial.check_runs("api") or orders[-1] not in list(queue))


def kill_leader(trial):
    with trial.leader_killed():
        trial.trade()


def promote(trial):
    """The site is lost with its gateway, its translator's state and its API, after trades that the standby has not received."""
    cluster, api = trial.cluster, trial.clients["api"]
    orders = list(api.latest)
    # The users and instruments must survive.
    index = applied_index(cluster, cluster.leader())
    trial.wait("the standby", lambda: applied_index(cluster, STANDBY) >= index)
    trial.network.partition([STANDBY])
    trial.trade()
    fills = count(trial.journal.reports[:])["fix", "fill"]
    trial.wait("fills that will be lost", lambda: time.sleep(0.1) or count(trial.journal.reports[:])["fix", "fill"] > fills + 3)
    orders += list(api.latest)
    trial.crash("gateway")
    trial.crash("api")
    trial.destroy_translator()
    trial.old_site = trial.export()
    for number in VOTERS:
        cluster.kill(number)
    trial.clients["rust"].is_promoted = True
    api.is_at_old_site, api.follows = False, None
    # The promotion is refused until the standby's link to the leader has timed out.
    config = cluster.nodes[STANDBY].config
    words = ["cluster", "promote", "--force", "--yes", "--fenced-by", "killed", "--accept-loss", "unknown"]
    trial.wait("the promotion", lambda: time.sleep(1) or trial.attempt(trial.binary, *words, "--config", config).returncode == 0)
    for service in ["gateway", "fix", "api"]:
        trial.spawn(service)
    trial.admin("enable", "--venue")
    repeat(trial, orders)


def applied_index(cluster, number):
    while not (view := cluster.view(number)):
        assert cluster.nodes[number].runs, cluster.tails()
    return next(member["digest"]["index"] for member in view["members"] if member["node"] == number)


KILL_LEADER, PROMOTE = (kill_leader,), (promote,)
FAULTS = [
    *((fault, client) for fault in (restart, displace) for client in CLIENTS),
    *((take_number, client) for client in OUCH_CLIENTS),
    (gateway_outage,), (gateway_outage, *CLIENTS), (correct_decimals,), (relist,), (lose_state,), (restart_api,),
    *((damage_history, damage, state) for damage in DAMAGES for state in ("stopped", "running")),
    KILL_LEADER, PROMOTE,
]


def run(arguments):
    trial = Trial(arguments.binary, arguments.directory, arguments.seed, arguments.dev.absolute())
    faults = trial.random.sample(FAULTS, len(FAULTS))
    # After the promotion there is only one node, and so no failover.
    first, second = sorted([faults.index(KILL_LEADER), faults.index(PROMOTE)])
    faults[first], faults[second] = KILL_LEADER, PROMOTE
    try:
        trial.start_nodes()
        print("three FIX clients:", FixStage(trial).run())
        trial.complete_the_preset()
        trial.start_clients()
        for fault, *clients in faults:
            trial.announce(fault.__name__, *clients)
            fault(trial, *clients)
            trial.trade()
        violations = trial.finish()
        counts = sorted(count(trial.journal.reports[:]).items())
        for client in CLIENTS:
            print(f"{client}:", ", ".join(f"{number} {kind}" for (name, kind), number in counts if name == client))
        assert not violations, f"{len(violations)} violations:\n{summarize(violations)}"
        print(f"PASS all_clients, 4 nodes, {time.monotonic() - trial.began:.0f} s: {len(trial.journal.requests)} requests, "
              f"{len(trial.journal.listings)} complete listings")
    except Exception as failure:
        print(f"FAIL all_clients, seed {arguments.seed}: {type(failure).__name__} {failure}", flush=True)
        raise
    finally:
        trial.close()


if __name__ == "__main__":
    sys.exit(main(run, __doc__, "--dev"))
