"""Order to acknowledgement through `lockstep gateway` and through relay.c, interleaved, on two cores. Needs a C compiler.

Usage: latency.py BINARY NEW_DIRECTORY park|spin [ROUNDS] [RATE]
  park  the client spins on core 0; the node and the relay or gateway park on core 1
  spin  the relay or gateway spins on core 1; the client and the node yield to each other on core 0
"""

import json
import os
import shutil
import statistics
import subprocess
import sys
import time
from pathlib import Path

binary, directory, idle = os.path.abspath(sys.argv[1]), Path(sys.argv[2]), sys.argv[3]
rounds, rate = (sys.argv[4:5] or ["15"])[0], (sys.argv[5:6] or ["10000"])[0]
node_core, node_idle, client_idle = (1, "park", "spin") if idle == "park" else (0, "yield", "yield")
PORTS = {"direct": 9001, "relay": 9002, "epoll": 9003, "io_uring": 9004}


def run(*words, **options):
    return subprocess.run(words, cwd=directory, stdout=subprocess.PIPE, text=True, **options).stdout


def start(name, *words):
    log = open(directory / f"{name}.log", "w")
    processes[name] = subprocess.Popen(words, cwd=directory, stdout=log, stderr=log)


def measure(name):
    """Returns the p50 of new orders in µs. A gateway runs only for its turn, because it may spin."""
    if name == "relay":
        start(name, "taskset", "-c", "1", "./relay", str(PORTS[name]), "9001", idle)
    elif name != "direct":
        start(name, binary, "gateway", "--config", f"{name}.toml")
    time.sleep(0.3)
    report = json.loads(run(binary, "bench", "order", "--address", f"127.0.0.1:{PORTS[name]}", "--login", "ALFA01:secret",
                            "--rate", rate, "--warm-up", "100ms", "--duration", "300ms", "--core", "0", "--idle", client_idle, "--json"))
    if name != "direct":
        processes[name].terminate()
        processes.pop(name).wait()
    invalid.extend(f"{name}: {reason}" for reason in report["invalid_reasons"])
    return report["classes"]["enter"]["p50"] / 1000


(directory / "gateway-keys").mkdir(parents=True)
(directory / "gateway.key").touch(0o600)
(directory / "gateway.key").write_bytes(os.urandom(32))
shutil.copy(directory / "gateway.key", directory / "gateway-keys")
run("cc", "-O2", "-o", "relay", Path(__file__).absolute().with_name("relay.c"), check=True)
password_hash = run(binary, "admin", "hash-password", input="secret\n", check=True).strip()
(directory / "venue.toml").write_text(f"""
firm = [{{ id = 1, code = "ALFA" }}]
session = [{{ id = 1, user = "ALFA01", firm = "ALFA", password_argon2id = "{password_hash}" }}]
instrument = [{{ id = 1, symbol = "LKST" }}]
data.directory = "data"
acknowledge = {{ policy = "local", allow_volatile = true }}
network.listen = "127.0.0.1:9001"
day.close_at = "never"
[[thread]]
core = {node_core}
idle = "{node_idle}"
agents = ["order_entry", "sequencer", "consensus", "journal", "engine", "stream"]
""")
for driver in ["epoll", "io_uring"]:
    (directory / f"{driver}.toml").write_text(f"""
gateway.nodes = ["127.0.0.1:9001"]
network = {{ listen = "127.0.0.1:{PORTS[driver]}", driver = "{driver}" }}
thread = {{ core = 1, idle = "{idle}" }}
""")
run(binary, "format", check=True)
processes, invalid, p50 = {}, [], {name: [] for name in PORTS}
try:
    start("node", binary, "serve")
    while "listening on" not in (directory / "node.log").read_text():
        assert processes["node"].poll() is None, "see node.log"
        time.sleep(0.1)
    for number in range(int(rounds)):
        for name in list(PORTS)[::-1 if number % 2 else 1]:
            p50[name].append(measure(name))
finally:
    for process in processes.values():
        process.terminate()
        process.wait()
print(f"{run(binary, '--version').strip()}; {idle}, {rate} requests/s; p50 in µs, and its ratio to the relay's in the same round")
for name, values in p50.items():
    ratios = [value / relay for value, relay in zip(values, p50["relay"])]
    print(f"{name:9}{statistics.median(values):6.1f}  {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})  {values}")
print(*invalid, sep="\n")
