"""Tests the files of tools/dist/monitoring with promtool, and with a Prometheus that scrapes a loaded cluster.

Usage: monitoring.py BINARY DIRECTORY, as root. It runs in network and mount namespaces of its own, where the addresses
of the example prometheus.yml are on the loopback device. DIRECTORY is created again, and keeps the configurations and logs.
"""

import asyncio
import base64
import hmac
import json
import math
import os
import re
import shutil
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

from cluster import SHORT_ELECTION_TIMEOUT, Cluster, cluster_settings, expect, run_isolated
from launcher import PASSWORD, edit, eventually

SHIPPED = Path(__file__).resolve().parents[2] / "dist/monitoring"
HOSTS = {1: "10.0.0.1", 2: "10.0.0.2", 3: "10.0.0.3", 4: "10.0.1.1"}
STANDBY = 4
GATEWAY = "10.0.0.1:9290"
PROMETHEUS = "127.0.0.1:9090"
TOKEN = os.urandom(24).hex()
# What Grafana substitutes for the dashboard's variables.
VARIABLES = {"$cluster": "production", "$__rate_interval": "10s"}
HEALTHY_SECONDS = 8
# The tests of the alert rules compute for about 15 s, and much longer on a loaded host.
RULE_TESTS_SECONDS_MAX = 300
# This alert asserts a time, which a loaded test host may miss. Only its unit test covers it.
TIMED = "LockstepHighLatency"

# Everything that has a panel is configured: the feed, snapshots and the continuous backup.
TEMPLATE = """
firm = [{{ id = 1, code = "ALFA" }}, {{ id = 2, code = "BETA" }}]
session = [
  {{ id = 1, user = "ALFA01", firm = "ALFA", password_argon2id = "{hash}" }},
  {{ id = 2, user = "BETA01", firm = "BETA", password_argon2id = "{hash}" }},
  {{ id = 3, user = "BETA02", firm = "BETA", password_argon2id = "{hash}" }},
]
instrument = [{{ id = 1, symbol = "LKST" }}, {{ id = 2, symbol = "MSFT" }}]
[data]
directory = "data"
[acknowledge]
policy = "durable"
allow_volatile = true
[network]
listen = "127.0.0.1:9001"
[journal]
segment_bytes = "4MiB"
log_buffer_bytes = "4MiB"
[day]
time_zone = "{zone}"
close_at = "never"
[capacity]
open_orders_max = 10000
price_levels_max = 10000
instruments_max = 4
[feed]
listen = "127.0.0.1:9100"
[snapshot]
every = "5s"
[archive]
directory = "backup"
continuous = true
[disk]
# The forecast depends on the disk of the host that runs this test.
warn_days = 0
"""


def get(url, headers=None):
    request = urllib.request.Request(url, headers=headers or {"Authorization": f"Bearer {TOKEN}"})
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10) as response:
            return response.read().decode()
    except urllib.error.HTTPError as error:
        raise AssertionError(f"{url}: {error}: {error.read().decode()}") from None
    except OSError as error:
        raise AssertionError(f"{url}: {error}") from None


def api(path, **parameters):
    return json.loads(get(f"http://{PROMETHEUS}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))["data"]


def query(expression):
    """Returns the labels and the value of each series. NaN, such as a quantile of no samples, is not data."""
    series = [(one["metric"], float(one["value"][1])) for one in api("query", query=expression)["result"]]
    return [(labels, value) for labels, value in series if not math.isnan(value)]


def target(node):
    return f"{HOSTS[node]}:9190"


def alerts():
    """Returns the name and the instance, if it has one, of each pending or firing alert."""
    labels = [alert["labels"] for alert in api("alerts")["alerts"]]
    return {(one["alertname"], one.get("instance")) for one in labels if one["alertname"] != TIMED}


def rules():
    return [rule for group in api("rules")["groups"] for rule in group["rules"]]


def dashboard_queries(value):
    """Yields the queries of all panels and annotations."""
    if isinstance(value, dict):
        if "expr" in value:
            yield re.sub(r"\$\w+", lambda name: VARIABLES[name[0]], value["expr"])
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            yield from dashboard_queries(item)


class Site(Cluster):
    """Three voters and a standby, their monitors, a load generator and Prometheus."""

    async def serve(self):
        voters = ",".join(host for node, host in HOSTS.items() if node != STANDBY)
        # The check of a lost quorum waits for several election timeouts.
        await self.init(TEMPLATE, "--hosts", voters, "--standbys", HOSTS[STANDBY], *cluster_settings(SHORT_ELECTION_TIMEOUT))
        token = self.directory / "lockstep.token"
        token.touch(0o600)
        token.write_text(TOKEN + "\n")
        for node in HOSTS:
            self.start_node(node)
            self.start(f"monitor-{node}", self.binary, "monitor", *self.config(node), "--listen", target(node), "--token-file", token)
        config = self.directory / "gateway-1/gateway.toml"
        self.start("gateway", self.binary, "gateway", "--end-with-parent", "--config", config)
        self.start("monitor-gateway", self.binary, "monitor", "--config", config, "--listen", GATEWAY, "--token-file", token)
        config = self.directory / "gateway-1/fix.toml"
        edit(config, '^metrics_listen = "127.0.0.1', f'metrics_listen = "{HOSTS[1]}')
        self.start("fix", self.binary, "fix", "--end-with-parent", "--config", config)
        key = self.directory / "trading.key"
        key.touch(0o600)
        key.write_bytes(bytes(32))
        config = self.directory / "trading.toml"
        config.write_text(f'gateways = ["{HOSTS[1]}:9002"]\nmetrics_listen = "{HOSTS[1]}:9490"\n')
        self.start("feed", self.binary, "feed", "--end-with-parent", "--upstream", f"{HOSTS[1]}:9100",
                   "--state-file", self.directory / "feed.state", "--trading-api", config)

    def scrape(self):
        """Starts Prometheus with the shipped files. Only its intervals are shorter."""
        shutil.copy(SHIPPED / "alerts.yml", self.directory)
        config = (SHIPPED / "prometheus.yml").read_text()
        (self.directory / "prometheus.yml").write_text(config.replace("_interval: 5s", "_interval: 1s"))
        self.start("prometheus", "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb",
                   f"--web.listen-address={PROMETHEUS}")

    async def load(self):
        """Starts steady trading, and sends one order that is rejected, because MSFT is halted meanwhile."""
        addresses = ",".join(f"{host}:9001" for host in HOSTS.values())
        self.start("load", self.binary, "bench", "order", "--address", addresses, "--rate", "200", "--idle", "park",
                   "--duration", "10m", "--login", f"ALFA01:{PASSWORD}", "--login", f"BETA01:{PASSWORD}")
        await self.admin("halt", "MSFT")
        order = self.start("reject", self.binary, "order", "--address", addresses, "--user", "BETA02", "buy", "1", "MSFT", "100",
                           "--config", "node-1/venue.toml", env={"LOCKSTEP_PASSWORD": PASSWORD})
        await eventually(lambda: expect(order.poll(), 1, "exit code of the rejected order"))
        # A halt has an alert of its own, so the cluster is healthy only after it has ended.
        await eventually(lambda: expect("LockstepInstrumentHalted" in dict(alerts()), True, "an alert for the halt"))
        await self.admin("resume", "MSFT")

    async def use_api_key(self):
        """A key has metrics only after it has logged in."""
        key = json.loads(await self.admin("issue-key", "BOT1", "--firm", "ALFA", "--trading-api", "trading.toml", "--json"))
        now = str(int(time.time()))
        signature = hmac.digest(base64.b64decode(key["secret"]), f"{now}GET/orders".encode(), "sha256")
        headers = {"CB-ACCESS-KEY": key["key"], "CB-ACCESS-PASSPHRASE": key["passphrase"], "CB-ACCESS-TIMESTAMP": now,
                   "CB-ACCESS-SIGN": base64.b64encode(signature).decode()}
        await eventually(lambda: get("http://127.0.0.1:9181/orders", headers))

    async def admin(self, *words):
        return await self.lockstep("admin", "--yes", "--timeout", "50s", *words, *self.config(1))

    def serving_node(self):
        """The leader, according to Prometheus."""
        serving = query("lockstep_node_id and lockstep_serving == 1")
        expect(len(serving), 1, "serving leaders")
        return int(serving[0][1])

    async def check_metrics(self, node):
        await self.run("promtool", "check", "metrics", input=get(f"http://{target(node)}/metrics"))


async def rules_pass_their_unit_tests(site):
    await site.run("promtool", "check", "rules", "--lint-fatal", SHIPPED / "alerts.yml")
    await site.run("promtool", "test", "rules", *sorted(SHIPPED.glob("*_test.yml")), timeout=RULE_TESTS_SECONDS_MAX)


async def prometheus_scrapes_a_loaded_cluster(site):
    await site.serve()
    site.scrape()
    await eventually(lambda: expect(len(query("lockstep_ready == 1")), len(HOSTS) + 1, "ready nodes and gateways"))
    await eventually(site.serving_node)
    await site.load()
    await site.use_api_key()
    for traffic in ["rate(lockstep_trades_total[5s])", "rate(lockstep_order_latency_seconds_count[5s])"]:
        await eventually(lambda: expect(bool(query(f"{traffic} > 0")), True, traffic))


async def metrics_pass_promtool(site):
    for node in HOSTS:
        await site.check_metrics(node)
    await site.run("promtool", "check", "metrics", input=get(f"http://{GATEWAY}/metrics"))


async def every_dashboard_query_returns_data(site):
    queries = list(dashboard_queries(json.loads((SHIPPED / "dashboard.json").read_text())))
    assert len(queries) > 30, f"only {len(queries)} queries were found"
    await eventually(lambda: expect([one for one in queries if not query(one)], [], "queries without data"))


async def every_selector_of_the_rules_matches_a_series(site):
    """A rule with a wrong label value would pass its unit test, and never fire."""
    selectors = {one for rule in rules() for one in re.findall(r"\blockstep_\w+(?:\{[^}]*\})?", rule["query"])}
    for selector in list(selectors):
        if choice := re.search(r'=~"([^"]*)"', selector):
            selectors.update(selector.replace(choice[0], f'="{value}"') for value in choice[1].split("|"))
    assert len(selectors) > 20, f"only {len(selectors)} selectors were found"
    await eventually(lambda: expect([one for one in sorted(selectors) if not query(one)], [], "selectors without a series"))
    await eventually(lambda: expect([(rule["name"], rule.get("lastError")) for rule in rules() if rule["health"] != "ok"],
                                    [], "rules that have failed or were never evaluated"))


async def a_healthy_cluster_has_no_alert(site):
    """Alerts of the start-up are pending at first. `ALERTS` has a sample for each evaluation that found one."""
    await asyncio.sleep(HEALTHY_SECONDS)
    recent = f'count_over_time(ALERTS{{alertname!="{TIMED}"}}[{HEALTHY_SECONDS}s])'
    await eventually(lambda: expect([labels for labels, _ in query(recent)], [], "alerts"))


async def a_closed_venue_has_no_alert(site):
    await site.admin("close-day")
    await eventually(lambda: expect(len(query("lockstep_day_open == 0")), len(HOSTS), "nodes with a closed day"))
    await a_healthy_cluster_has_no_alert(site)


async def a_lost_monitor_of_the_leader_is_not_an_outage(site):
    leader = await eventually(site.serving_node)
    monitor = f"monitor-{leader}"
    site.kill(monitor)
    await eventually(lambda: expect(alerts(), {("LockstepMonitorDown", target(leader))}, "alerts"))
    site.start(monitor, *site.processes[monitor].args)
    await eventually(lambda: expect(alerts(), set(), "alerts"))


async def a_killed_leader_is_down_and_replaced(site):
    leader = await eventually(site.serving_node)
    site.kill_node(leader)
    down = f'lockstep_up{{instance="{target(leader)}"}}'
    await eventually(lambda: expect([value for _, value in query(down)], [0], down))
    await site.check_metrics(leader)
    # For 2 minutes the node could also be in a crash loop. That alert ends before it fires, as its unit test shows.
    expected = {("LockstepNodeDown", target(leader)), ("LockstepQuorumAtRisk", None), ("LockstepNodeUnhealthy", target(leader)),
                ("LockstepGatewayNodeUnreachable", GATEWAY)}
    await eventually(lambda: expect(alerts(), expected, "alerts"))


async def a_lost_quorum_is_an_outage(site):
    """The standby and one voter remain. Unlike in a failover, the alert outlasts several election timeouts."""
    site.kill_node(await eventually(site.serving_node))
    outage = 'ALERTS{alertname="LockstepNotServing"}'
    await asyncio.sleep(7)
    await eventually(lambda: expect(len(query(f"{outage} and {outage} offset 6s")), 1, "lasting outages"))


STEPS = [
    rules_pass_their_unit_tests,
    prometheus_scrapes_a_loaded_cluster,
    metrics_pass_promtool,
    every_dashboard_query_returns_data,
    every_selector_of_the_rules_matches_a_series,
    a_healthy_cluster_has_no_alert,
    a_closed_venue_has_no_alert,
    a_lost_monitor_of_the_leader_is_not_an_outage,
    a_killed_leader_is_down_and_replaced,
    a_lost_quorum_is_an_outage,
]


async def run_all(binary, directory):
    with Site(binary, directory) as site:
        for step in STEPS:
            began = time.monotonic()
            try:
                await step(site)
            except AssertionError as error:
                print(f"FAIL {step.__name__}: {error}\nThe logs are in {directory}")
                return 1
            print(f"PASS {step.__name__} ({time.monotonic() - began:.1f} s)", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(run_isolated(run_all, HOSTS.values()))
