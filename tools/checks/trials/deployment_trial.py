"""The whole product runs for an hour as docs/how-to/deploy.md sets it up, while the day rolls every minute.

Usage: deployment_trial.py BINARY DIRECTORY [--minutes N] [--seed N]
It needs the prerequisites of upgrade_trial.py, ethtool, openssl and curl. On a slow host, it runs for longer than N minutes.

Every event begins at about the moment of a roll. FAULTS come first, and each ends a process. ROUTINE fills the other minutes and ends
none, so that a leak adds up. After each event, every client must get fills, the wallet must pay out, the rules must be in force,
and the order path must return to kernel bypass. An event must name each OUCH or FIX client that it may disconnect.
At the end, the orders, fills and transfers must be those of every node's export.
"""

import gc
import random
import sys
import threading
import time
from collections import deque
from contextlib import closing, suppress
from datetime import timedelta
from itertools import cycle

from checker import check
from deployment import levels
from deployment.clients import ATTACKS, FLOOD_ORDERS, HostileClient, SteadyCcxtClient, SteadyFixClient, SteadyOuchClient
from deployment.site import GATEWAY, Deployment
from distance_trial import report
from launcher import wait_until
from sites import main
from upgrade.rules import Rules
from upgrade.site import NEW, STANDBY, VOTERS, guide
from upgrade_trial import FILLS_MIN, PACKAGE, read_rows

ROLL_SECONDS = 60
#: An event begins this long before or after a roll, at most.
OFFSET_SECONDS_MAX = 0.3
LOOK_UP_SECONDS = 3
OUCH_USER, FIX_USER, KEY, HOSTILE_USER = "DAVE", "ALICE", "BOT1", "EVE"
#: By id. Self-trade prevention would cancel orders of two clients of one firm.
FIRMS = {104: "EVIL", 105: "BOTS"}
#: The history must outgrow the trading API's cache of 32 MiB.
HISTORY_FILLS = 200_000
BURST_IN_FLIGHT_MAX, CHECKPOINT_SECONDS_MAX = 100, 900
#: The retained days and the log buffers must fill in the first third of the samples.
SAMPLES_MIN = 30
#: If a journal kept these segments, it would exceed its limit.
ARCHIVED_MIN = levels.SEGMENTS_MAX - 1


class Calendar(threading.Thread):
    """Rolls the day, whatever else is happening, as midnight does."""

    def __init__(self, trial):
        super().__init__(daemon=True)
        self.trial, self.date, self.rolls = trial, trial.date(), 0
        self.stopping, self.failure = threading.Event(), None
        self.began, self.random = time.monotonic(), random.Random(trial.seed)

    def seconds_to_roll(self):
        return -(time.monotonic() - self.began) % ROLL_SECONDS

    def run(self):
        try:
            while not self.stopping.wait(self.seconds_to_roll()):
                self.date += timedelta(1)
                wait_until(f"the roll to {self.date:%Y%m%d}", self.try_roll, self.trial.seconds_max)
                self.rolls += 1
        except Exception as failure:    # the trial raises it
            self.failure = failure

    def try_roll(self):
        """A fault can hide the outcome of the command, so only the venue's date counts."""
        node = self.random.choice(list(self.trial.cluster.nodes.values()))
        admin, date = [self.trial.binary, "admin", "--config", node.config, "--timeout", "5s"], f"{self.date:%Y%m%d}"
        self.trial.attempt(*admin, "--yes", "open-day", "--far-ahead", "--date", date)
        return f'"date":{date}' in self.trial.attempt(*admin, "--json", "show", "day").stdout.replace(" ", "")


class Trial(Deployment):
    def __init__(self, arguments):
        arguments.earlier, arguments.earlier_python = arguments.binary, PACKAGE
        super().__init__(arguments)
        self.random, self.calendar = random.Random(self.seed), None

    def open(self):
        self.start_all()
        for firm_id, code in FIRMS.items():
            self.admin("define", "firm", "--id", str(firm_id), "--code", code)
        self.treasury.run_wallet(PACKAGE)
        self.treasury.fund(1, 2, *FIRMS)
        self.treasury.start()
        self.rules = Rules(self, GATEWAY)
        self.rules.add_named_rules()
        for client in [SteadyOuchClient(OUCH_USER, "BETA", self.seed), SteadyFixClient(FIX_USER, "ALFA", self.seed),
                       HostileClient(HOSTILE_USER, "EVIL", self.seed + 1, OUCH_USER)]:
            self.define_session(client.user, client.firm)
            self.add(client)
        self.add(SteadyCcxtClient(self.issue_key(KEY, "--firm", "BOTS"), "BOTS", self.seed, self.directory / "api.crt"))
        self.trade()
        self.excuse(OUCH_USER, FIX_USER)
        self.calendar = Calendar(self)
        self.traders.append(self.calendar)
        self.calendar.start()

    def trade(self):
        """Waits until every client has new orders and fills."""
        goals = [(client.user, facts, len(facts) + FILLS_MIN) for client in self.clients.values()
                 for facts in (client.order_ids, client.executions)]
        for user, facts, goal in goals:
            self.wait(f"orders and fills of {user}", lambda: len(facts) >= goal)

    def excuse(self, *users):
        """The last event may have disconnected these clients."""
        self.trade()
        self.logons |= {user: self.clients[user].logons for user in users}

    def archived_segments(self):
        return len(list(self.cluster.nodes[VOTERS[0]].directory.glob("archive/*.segment.lz4")))

    def await_roll(self):
        rolls = self.calendar.rolls
        self.wait("a roll", lambda: self.calendar.rolls > rolls)

    def guess_a_password(self):
        """A node keeps the 19 MiB of its first password hash. The hostile client's own guesses can miss a leader for most of the hour."""
        def is_refused():
            with suppress(OSError):
                return self.clients[HOSTILE_USER].guess_passwords(1)

        wait_until("the refusal of a wrong password", is_refused, self.seconds_max, 0.5)

    def perform(self, event):
        offset = self.random.uniform(-OFFSET_SECONDS_MAX, OFFSET_SECONDS_MAX)
        begin_at = time.monotonic() + (self.calendar.seconds_to_roll() + offset - LOOK_UP_SECONDS) % ROLL_SECONDS + LOOK_UP_SECONDS
        time.sleep(max(0, begin_at - LOOK_UP_SECONDS - time.monotonic()))
        self.look_up_processes()
        time.sleep(max(0, begin_at - time.monotonic()))
        client = self.clients[OUCH_USER]
        client.longest_wait = 0
        event(self)
        self.check_service()
        waited = client.longest_wait
        self.await_healthy()
        self.guess_a_password()
        self.rules.check()
        self.await_bypass(OUCH_USER)
        self.scrape()
        logons = {user: self.clients[user].logons for user in self.logons}
        check(logons == self.logons, f"a client was disconnected: the logons are {logons}, not {self.logons}")
        self.raise_failures()
        print(f"day {self.calendar.rolls:3} {event.__name__}: {OUCH_USER} has waited for at most {waited * 1e3:.0f} ms", flush=True)


def kill_the_leader(trial):
    trial.crash_nodes(trial.leader)
    trial.check_service()
    trial.cluster.start(trial.leader)


def kill_a_follower(trial):
    """It misses a roll."""
    follower = trial.random.choice([number for number in VOTERS if number != trial.leader])
    trial.crash_nodes(follower)
    trial.check_service()
    trial.await_roll()
    trial.cluster.start(follower)


def kill_all_voters(trial):
    trial.crash_nodes(*VOTERS)
    for number in VOTERS:
        trial.cluster.start(number)
    trial.excuse(OUCH_USER, FIX_USER)


def kill_the_standby_and_the_wallet(trial):
    with trial.treasury.lock:
        trial.crash([trial.serving["wallet"]])
        trial.crash_nodes(STANDBY)
        trial.trade()
        trial.cluster.start(STANDBY)
        trial.treasury.run_wallet(PACKAGE)


def kill_the_gateway(trial):
    trial.crash_service("gateway")
    trial.excuse(OUCH_USER)


def kill_the_translator_and_the_api(trial):
    trial.crash_service("fix")
    trial.crash_service("api")
    trial.await_logon(FIX_USER)


def upgrade(trial):
    trial.on_every_host(guide("how-to/upgrade.md", "new upgrade"))
    trial.select(NEW)
    trial.on_the_gateway_host(guide("how-to/upgrade.md", "fix upgrade"))
    trial.lockstep("fix", "disconnect", FIX_USER)
    trial.await_logon(FIX_USER)
    trial.start_monitors()
    trial.check_release(NEW)


def change_the_rules(trial):
    trial.rules.change_step()
    trial.rules.set_ceiling()


def transfer_the_leadership(trial):
    successor = VOTERS[trial.leader % len(VOTERS)]
    trial.cluster.run(trial.leader, "cluster", "transfer", str(successor))
    check(trial.cluster.leader() == successor, f"node {successor} does not lead")


def switch_sites_and_back(trial):
    """The standby leads through a roll and a change of the rules."""
    trial.on_a_node(guide("how-to/switch-site.md", f"switch-site {STANDBY}"))
    trial.check_service()
    trial.check_voters([STANDBY])
    trial.guess_a_password()
    change_the_rules(trial)
    trial.rules.check()
    trial.await_roll()
    trial.on_a_node(guide("how-to/switch-site.md", f"switch-site {VOTERS[0]}"))
    trial.check_service()
    trial.check_voters(VOTERS)


def fill_the_caches(trial):
    """At the usual load, the API's cache and the translator's buffers would still be growing at the end of the hour.

    The translator has used all its memory once it has written a checkpoint in the background.
    """
    bot, hostile, fix = (trial.clients[user] for user in (KEY, HOSTILE_USER, FIX_USER))
    checkpoint = trial.directory / f"fix.state.d/{FIX_USER}.state"
    written_ns = checkpoint.stat().st_mtime_ns
    probed_rolls = trial.calendar.rolls

    def keep_up():
        """The burst can take more days than `streams.keep_days`, after which the rules' client could not resume its stream."""
        nonlocal probed_rolls
        trial.raise_failures()
        if trial.calendar.rolls > probed_rolls:
            probed_rolls = trial.calendar.rolls
            trial.rules.catch_up()

    fix.PAUSE_SECONDS, fix.in_flight_max = 0, BURST_IN_FLIGHT_MAX
    with bot.bidding():
        for _ in range(HISTORY_FILLS // FLOOD_ORDERS):
            hostile.sell_dust()
            keep_up()
    bot.audit(trial)
    check(len(bot.executions) >= HISTORY_FILLS, f"{KEY} has only {len(bot.executions)} fills")
    wait_until("the translator's checkpoint", lambda: checkpoint.stat().st_mtime_ns > written_ns or keep_up(), CHECKPOINT_SECONDS_MAX, 1)
    del fix.PAUSE_SECONDS, fix.in_flight_max


def only_roll(_trial):
    pass


FAULTS = [kill_the_leader, kill_a_follower, kill_all_voters, kill_the_standby_and_the_wallet, kill_the_gateway,
          kill_the_translator_and_the_api, upgrade, kill_the_leader, kill_the_leader]
#: Each node leads early, and so has used a leader's memory before the levels are compared.
ROUTINE = [switch_sites_and_back, transfer_the_leadership, transfer_the_leadership, change_the_rules, only_roll,
           transfer_the_leadership, change_the_rules, only_roll]


def report_growth(trial):
    """The archive is kept without a limit, and the API's history for 90 days."""
    orders = {user: client.ref if isinstance(client, SteadyOuchClient) else len(client.orders) for user, client in trial.clients.items()}
    total, directory = sum(orders.values()), trial.cluster.nodes[VOTERS[0]].directory
    [last] = deque(read_rows(directory / "export-orders/orders.csv"), 1)
    journal, archive = int(last["position"]), directory / "archive"
    compression = levels.size(archive, "*.segment*") / (trial.archived_segments() * levels.SEGMENT_BYTES)
    snapshots = levels.size(archive, "*.snapshot*") / trial.calendar.rolls
    report(f"{total} orders were sent, {orders[HOSTILE_USER]} of them by the hostile client")
    report(f"for each order, the journal has {journal / total:.0f} bytes, and the archive {journal * compression / total:.0f}")
    report(f"for each day, the archive has {snapshots:.0f} bytes of snapshots")
    history, fills = levels.size(trial.directory, "feed.state.history"), len(trial.clients[KEY].executions)
    report(f"for each of its {orders[KEY]} orders and {fills} fills, the API's history has {history / (orders[KEY] + fills):.0f} bytes")


def run(arguments):
    # The clients' records have no cycles, and a collection of millions of them would pause all clients.
    gc.disable()
    # A client that waits for each response would otherwise wait 5 ms for another thread after every system call.
    sys.setswitchinterval(0.0005)
    with closing(Trial(arguments)) as trial:
        trial.open()
        for event in [*trial.random.sample(FAULTS, len(FAULTS)), fill_the_caches]:
            trial.perform(event)
        pids, samples, attacks = trial.pids(), [], trial.clients[HOSTILE_USER].attacks
        attacks.clear()
        events = cycle(ROUTINE)
        while len(samples) < SAMPLES_MIN or trial.calendar.rolls < arguments.minutes or trial.archived_segments() < ARCHIVED_MIN:
            trial.perform(next(events))
            samples.append(levels.sample(pids, trial.cluster.nodes.values()))
            levels.write(samples, trial.directory / "levels.csv")
        check(trial.pids() == pids, f"a process has restarted: {pids}, then {trial.pids()}")
        trial.calendar.stopping.set()
        trial.calendar.join()
        # An attack that ends after this moment must not count.
        attacks = attacks.copy()
        report(f"attacks beside {len(samples)} routine events: {dict(attacks)}")
        counts = trial.finish()
        report_growth(trial)
        for line in levels.describe(samples):
            report(line)
        levels.check_levels(samples)
        check(all(attacks[it.__name__] >= len(samples) / 2 for it in ATTACKS), f"too few attacks have reached their targets: {attacks}")
    print(f"PASS deployment, seed {arguments.seed}, {trial.calendar.rolls} rolls: {counts}")


if __name__ == "__main__":
    sys.exit(main(run, __doc__, minutes=60))
