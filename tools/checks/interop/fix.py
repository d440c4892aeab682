"""Stock QuickFIX trades through a leader kill, a rolling upgrade, a restart and two crashes of the translator, and its daily reset.

Usage: fix.py BINARY DIRECTORY, as root. It runs in network and mount namespaces of its own, with the files that `lockstep init --hosts`
writes and the published QuickFIX settings. DIRECTORY is created again, and keeps the configurations and logs.
"""

import asyncio
import csv
import itertools
import json
import os
import re
import shutil
import signal
import sys
import time
import uuid
from contextlib import suppress
from decimal import Decimal
from pathlib import Path

from cluster import NODES, Cluster, cluster_settings, expect, run_isolated
from launcher import PASSWORD, WAIT_SECONDS_MAX, edit, eventually

HERE = Path(__file__).absolute().parent
PUBLISHED = HERE.parents[2] / "docs/reference/fix"
HOSTS = [f"10.0.0.{node}" for node in NODES]
NAME = "BITCOIN-DOLLAR"
# A node trusts a binary only if no other user can replace it, which need not hold for the build's directory.
NEXT_RELEASE = Path("/dev/shm/releases/next")

TEMPLATE = """
firm = [{{ id = 1, code = "ALFA" }}, {{ id = 2, code = "BETA" }}]
session = [
  {{ id = 1, user = "ALFA01", firm = "ALFA", password_argon2id = "{hash}" }},
  {{ id = 2, user = "BETA01", firm = "BETA", password_argon2id = "{hash}" }},
]
[[instrument]]
id = 1
symbol = "XBT"
name = "{name}"
base_currency = "BTC"
quote_currency = "USD"
price_decimals = 2
quantity_decimals = 5
funded = true
maker_fee = "0.1%"
taker_fee = "0.2%"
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
"""


def crc32c(data):
    remainder = 0xFFFFFFFF
    for byte in data:
        remainder ^= byte
        for _ in range(8):
            remainder = remainder >> 1 ^ 0x82F63B78 * (remainder & 1)
    return remainder ^ 0xFFFFFFFF


class Site(Cluster):
    """Three nodes, a gateway and a translator. No timeout is short enough for a slow host to reach it."""

    async def serve(self):
        await self.init(TEMPLATE, "--hosts", ",".join(HOSTS), *cluster_settings(), name=NAME)
        edit(self.directory / "gateway-1/gateway.toml", r"^\[gateway\]$", '[gateway]\nstale_after = "1m"\ngrace = "2m"')
        edit(self.directory / "gateway-1/fix.toml", r"\A", 'stale_after = "10m"\ngateway_timeout = "2m"\nstall_timeout = "2m"\n')
        self.exports = itertools.count()
        for node in NODES:
            self.start_node(node)
        self.start("gateway", self.binary, "gateway", "--config", "gateway-1/gateway.toml")
        self.start_translator()
        for firm, asset in itertools.product(["ALFA", "BETA"], ["BTC", "USD"]):
            transfer = str(1 + (asset == "USD"))
            await eventually(lambda: self.at_node(1, "admin", "--yes", "deposit", firm, "1000000000", asset, "--id", transfer))

    def start_translator(self):
        self.translator = self.start("fix", self.binary, "fix", "--config", "gateway-1/fix.toml")

    def backdate_numbers(self):
        """The translator's clock cannot be moved, so its checkpoint is made to say that the numbers began a day earlier."""
        path = self.directory / "gateway-1/fix.state.d/ALFA01.state"
        line, body = path.read_bytes().split(b"\n", 1)
        body, count = re.subn(rb'"first_day":(\d+)', lambda day: b'"first_day":%d' % (int(day[1]) - 1), body)
        expect(count, 1, "dates in the checkpoint")
        path.write_bytes(line[:-8] + b"%08x\n" % crc32c(body) + body)

    async def sell(self):
        await self.lockstep("order", "--address", f"{HOSTS[0]}:9002", "--user=BETA01", "--timeout=1m", "sell", "0.5", NAME, "50000",
                            env={"LOCKSTEP_PASSWORD": PASSWORD})

    async def at_node(self, node, *words):
        return await self.lockstep(*words, *self.config(node))

    async def leader(self):
        leader, _ = await self.agreed_leader()
        return leader

    async def kill_leader(self):
        leader = await self.leader()
        self.kill_node(leader)
        self.start_node(leader)
        await self.leader()

    async def upgrade(self):
        NEXT_RELEASE.parent.mkdir(0o755)
        await self.run("install", self.binary, NEXT_RELEASE)
        await self.run("truncate", "--size=+1", NEXT_RELEASE)

        async def upgrade_node(node):
            """It is refused, with nothing changed, during an election or while another node catches up."""
            pid = json.loads(await self.at_node(node, "admin", "status", "--json"))["pid"]
            with suppress(OSError):
                if Path(f"/proc/{pid}/exe").readlink() == NEXT_RELEASE:
                    return
            await self.run(NEXT_RELEASE, "upgrade", "--duration=0s", "--probation=0s", "--allow-idle", *self.config(node))

        leader = await self.leader()
        for node in sorted(NODES, key=lambda node: node == leader):
            await eventually(lambda: upgrade_node(node))
        upgraded = await self.run(NEXT_RELEASE, "gateway", "upgrade", "--config", "gateway-1/gateway.toml")
        self.upgraded_gateway = int(re.search(r"process (\d+) took over", upgraded)[1])

    def __exit__(self, *error):
        if hasattr(self, "upgraded_gateway"):
            with suppress(ProcessLookupError):
                os.kill(self.upgraded_gateway, signal.SIGKILL)
        super().__exit__(*error)

    async def exported_fills(self):
        out = self.directory / f"export.{next(self.exports)}"
        await self.at_node(await self.leader(), "journal", "export", "--format=csv", "--table=executions", "--out", out)
        rows = [row for row in csv.DictReader((out / "executions.csv").open()) if row["user"] == "ALFA01"]
        return [(row["match_number"], {"B": "1", "S": "2"}[row["side"]], row["fee_asset"],
                 *(Decimal(row[column]) for column in ["quantity", "price", "fee"])) for row in rows]


class Initiator:
    """The QuickFIX process. A message is a dictionary by tag."""

    def __init__(self, site):
        self.site, self.fills, self.rounds = site, [], 0
        self.exec_ids = set()

    async def compile(self):
        await self.site.run("g++", "-std=c++14", "-w", HERE / "fix_initiator.cpp", "-o", "initiator", "-lquickfix", "-pthread")

    async def start(self, seconds_to_midnight):
        """The published settings apply in a time zone whose midnight is that far away."""
        shutil.copytree(PUBLISHED, self.site.directory, dirs_exist_ok=True)
        settings = self.site.directory / "quickfix.cfg"
        edit(settings, "^SocketConnectHost=.*", f"SocketConnectHost={HOSTS[0]}")
        edit(settings, "^Password=.*", f"Password={PASSWORD}")
        edit(settings, "^StartTime=", "UseLocalTime=Y\nStartTime=")
        zone = time.strftime("ZONE+%H:%M:%S", time.gmtime(time.time() + seconds_to_midnight))
        self.log = (self.site.directory / "initiator.log").open("a")
        self.process = await asyncio.create_subprocess_exec("./initiator", settings, cwd=self.site.directory, env={"TZ": zone},
                                                            stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE)

    def send(self, fields):
        self.process.stdin.write(f"{fields}\n".encode())

    async def receive(self, expected):
        """Returns the next message, which must have these fields. Skips heartbeats, resend requests, Logouts before a Logon,
        and repeated reports, which must be marked."""
        skipped = "01245" if expected.startswith("35=A") else "0124"
        while True:
            line = (await asyncio.wait_for(self.process.stdout.readline(), 2 * WAIT_SECONDS_MAX)).decode().replace("\x01", "|")
            assert line, "QuickFIX has exited"
            print(line, end="", file=self.log, flush=True)
            direction, text = line.rstrip("|\n").split(" ", 1)
            message = parse(text)
            assert message[35] not in "3jB", f"a reject or News: {line}"
            if direction == "in" and message.get(17, "0") != "0":
                if message[17] in self.exec_ids:
                    assert message.get(97) == "Y", f"an unmarked repeat: {line}"
                    continue
                self.exec_ids.add(message[17])
            if direction == "in" and message[35] not in skipped:
                break
        assert parse(expected).items() <= message.items(), f"expected {expected}: {line}"
        if message.get(150) == "F":
            self.fills.append((message[527], message[54], message[138], *(Decimal(message[tag]) for tag in [32, 31, 137])))
        return message

    def send_round(self):
        """Enters, replaces, partly fills and cancels an order, without waiting. Returns the reports that must follow."""
        self.rounds += 1
        first, second, buy, cancel = (uuid.uuid4() for _ in range(4))
        price = f"{60_000 + self.rounds % 1000}.01"
        self.send(f"35=D|11={first}|55={NAME}|54=2|38=0.5|40=2|44=90000|59=1")
        self.send(f"35=G|11={second}|41={first}|55={NAME}|54=2|38=0.75|40=2|44={price}|59=1|111=0.5|18=6")
        self.send(f"35=D|11={buy}|55={NAME}|54=1|38=0.12345|40=2|44=70000|59=4")
        self.send(f"35=F|11={cancel}|41={second}")
        return [f"11={first}|150=0|55={NAME}", f"11={second}|150=5|151=0.75", f"11={buy}|150=0", f"11={second}|150=F|151=0.62655",
                f"11={buy}|150=F|39=2|6={price}", f"11={cancel}|41={second}|150=4|14=0.12345"]

    async def trade_during(self, fault):
        """A round is always in flight. A Logout or Logon would be an unexpected message."""
        fault = asyncio.create_task(fault)
        while True:
            is_last = fault.done()
            for report in self.send_round():
                await self.receive(report)
            if is_last:
                return fault.result()
            # Leaves the processors to the fault. The next round then meets it at a random stage.
            await asyncio.sleep(0.02)


def parse(text):
    return {int(tag): value for tag, value in (field.split("=", 1) for field in text.split("|"))}


async def trade(site, client):
    await asyncio.gather(site.serve(), client.compile())
    await client.start(seconds_to_midnight=12 * 3600)
    await client.receive("35=A|34=1")
    resting = uuid.uuid4()
    client.send(f"35=D|11={resting}|55={NAME}|54=1|38=2|40=2|44=50000.5|59=1|1=ACCOUNT7")
    await client.receive(f"11={resting}|150=0")

    await client.trade_during(site.kill_leader())
    await client.trade_during(site.upgrade())
    print(f"PASS one connection through a leader kill and a rolling upgrade: {4 * client.rounds} requests")

    site.translator.terminate()
    last = int((await client.receive("35=5"))[34])
    expect(await asyncio.to_thread(site.translator.wait), 0, "the translator's exit code")
    await site.sell()
    # QuickFIX stores these requests, and the translator asks for them.
    reports = client.send_round()
    site.start_translator()
    assert int((await client.receive("35=A"))[34]) > last, "the sequence numbers were reset"
    for report in [f"11={resting}|150=F|32=0.5|151=1.5|6=50000.5", *reports]:
        await client.receive(report)
    print("PASS a clean restart keeps the sequence numbers, and delivers the missed fill")

    site.kill("fix")
    await site.sell()
    site.start_translator()
    assert int((await client.receive("35=A"))[34]) > last, "the sequence numbers were reset"
    await client.receive(f"11={resting}|1=ACCOUNT7|55={NAME}|150=F|151=1|6=50000.5")
    print("PASS a crash keeps the sequence numbers and the order's names, and delivers the missed fill")

    site.kill("fix")
    shutil.rmtree(site.directory / "gateway-1/fix.state.d")
    await site.sell()
    site.start_translator()
    assert "ResetSeqNumFlag" in (await client.receive("35=5"))[58]
    await client.receive("35=A|34=1|141=Y")
    await client.receive("150=F|97=Y|14=1.5|151=0.5|6=50000.5")
    await client.receive("150=D|151=0.5")
    print("PASS without its state, the translator has the client reset, marks the repeats and delivers the missed fill")

    client.process.stdin.close()
    await client.receive("35=5")
    await client.process.wait()
    await asyncio.to_thread(site.stop, "fix")
    site.backdate_numbers()
    site.start_translator()
    await client.start(seconds_to_midnight=20)
    while (logon := await client.receive("35=A"))[34] != "1":
        pass
    # A Logon that is refused would make the application set the flag.
    assert 141 not in logon, "the translator has not accepted the daily reset"
    client.send(f"35=F|11=last|41={resting}")
    await client.receive(f"150=4|41={resting}")
    print("PASS the daily reset of the published settings")

    async def compare():
        expect(client.fills, await site.exported_fills(), "the fills against the export")

    expect(len(client.fills), 2 * client.rounds + 3, "fills")
    await eventually(compare)
    print(f"PASS {len(client.fills)} fills and their fees equal the export")


async def run_all(binary, directory):
    with Site(binary, directory) as site:
        client = Initiator(site)
        try:
            await trade(site, client)
        except (AssertionError, TimeoutError) as error:
            print(f"FAIL {error!r}\nThe logs are in {directory}")
            return 1
        finally:
            if hasattr(client, "process") and client.process.returncode is None:
                client.process.kill()
                await client.process.wait()
    return 0


if __name__ == "__main__":
    sys.exit(run_isolated(run_all, HOSTS))
