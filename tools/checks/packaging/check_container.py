"""Runs the services of container/compose.yaml in Linux namespaces, without a container engine. Needs root.

Each service gets its own network, processes and root directory, its volumes, and the user and entry point of the
Dockerfile. The host's /usr stands in for the base image. Like Docker's default seccomp profile, a filter blocks io_uring.
"""

import base64
import ctypes
import errno
import hmac
import json
import os
import re
import shlex
import shutil
import signal
import struct
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

FILES = Path(__file__).resolve().parents[2] / "dist/container"
GUIDE = FILES.parents[2] / "docs/how-to/containers.md"
WAIT_SECONDS_MAX = 120
# The instructions of the last stage.
IMAGE = dict(re.findall(r"^([A-Z]+) (.*)", (FILES / "Dockerfile").read_text().split("\nFROM ")[-1], re.MULTILINE))


def run(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def wait_for(what, condition):
    until = time.monotonic() + WAIT_SECONDS_MAX
    while not condition():
        assert time.monotonic() < until, f"not within {WAIT_SECONDS_MAX} s: {what}"
        time.sleep(0.2)


def block_io_uring():
    """Makes system call 425, io_uring_setup, fail with EPERM in this process and its descendants."""
    program = [(0x20, 0, 0, 0), (0x15, 0, 1, 425), (0x06, 0, 0, 0x50000 | errno.EPERM), (0x06, 0, 0, 0x7FFF0000)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *it) for it in program))
    set_seccomp, filter_mode = 22, ctypes.c_ulong(2)
    assert ctypes.CDLL(None).prctl(set_seccomp, filter_mode, struct.pack("HP", len(program), ctypes.addressof(code))) == 0


def bind(source, target, is_read_only):
    target.mkdir(parents=True, exist_ok=True)
    run("mount", "--bind", *(["--read-only"] if is_read_only else []), source, target)


class Container:
    def __init__(self, name, service, address, binary, directory):
        self.service, self.address, self.log = service, address, directory / f"{name}.log"
        self.process = None
        root = Path("/run/roots", name)
        for path in ["usr", "bin", "lib", "lib64", "dev"]:
            if Path("/", path).exists():
                bind(Path("/", path), root / path, True)
        for path in ["proc", "tmp"]:
            (root / path).mkdir()
        installed = root / IMAGE["COPY"].split()[-1][1:]
        bind(binary.parent, installed.parent, True)
        run("mount", "-t", "tmpfs", "-o", "size=64m", "shm", root / "dev/shm")
        for volume in service["volumes"]:
            bind(directory / "volumes" / volume["source"], root / volume["target"][1:], volume.get("read_only"))
        run("ip", "netns", "add", name)
        run("ip", "link", "add", name, "master", "bridge0", "up", "type", "veth", "peer", "name", "eth0", "netns", name)
        run("ip", "-n", name, "address", "add", f"{address}/24", "dev", "eth0")
        for device in ["lo", "eth0"]:
            run("ip", "-n", name, "link", "set", device, "up")
        user, group = service.get("user", IMAGE["USER"]).split(":")
        self.enter = ["nsenter", f"--net=/run/netns/{name}", "unshare", "--pid", "--fork", "--mount-proc", f"--root={root}",
                      f"--wd={service.get('working_dir', IMAGE['WORKDIR'])}", f"--setuid={user}", f"--setgid={group}",
                      "/usr/bin/env", "-i", "PATH=/usr/local/bin:/usr/bin:/bin"]
        self.command = (service.get("entrypoint") or json.loads(IMAGE["ENTRYPOINT"])) + service["command"]

    def execute(self, command, text=""):
        return subprocess.run(self.enter + command, input=text, capture_output=True, text=True)

    def start(self):
        init = ["sh", "-c", '"$@"; exit', "init"] if self.service.get("init") else []
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.enter + init + self.command, stdout=log, stderr=log)

    def stop(self):
        init = run("pgrep", "--parent", str(self.process.pid)).strip()
        os.kill(int(run("pgrep", "--oldest", "--parent", init)), signal.SIGTERM)
        assert self.process.wait(WAIT_SECONDS_MAX) == 0


def create(binary, directory):
    """Creates the network, the volumes and the containers."""
    # `.ci/install` links a newer version there if the one on the PATH is too old.
    program = shutil.which("docker-compose", path=FILES.parents[2] / "target/tools/bin") or "docker-compose"
    compose = json.loads(run(program, "--file", FILES / "compose.yaml", "--profile=*", "config", "--format=json"))
    prefix = compose["networks"]["default"]["ipam"]["config"][0]["subnet"].removesuffix("0/24")
    run("mount", "-t", "tmpfs", "run", "/run")
    run("ip", "link", "add", "bridge0", "up", "type", "bridge")
    run("ip", "address", "add", f"{prefix}1/24", "dev", "bridge0")
    for name, volume in compose["volumes"].items():
        (directory / "volumes" / name).mkdir(parents=True)
        if options := volume.get("driver_opts"):
            run("mount", "-t", options["type"], "-o", options["o"], options["device"], directory / "volumes" / name)
    containers = {}
    for number, (name, service) in enumerate(compose["services"].items(), 128):
        address = (service.get("networks", {}).get("default") or {}).get("ipv4_address", f"{prefix}{number}")
        containers[name] = Container(name, service, address, binary, directory)
    return containers


def console_shows(console, token, condition):
    """Whether the console is connected to its node and a feed, and its state meets the condition."""
    url = f"http://{console.address}:{console.service['ports'][0]['target']}/api/state"
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"})
    try:
        state = json.load(urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10))
    except OSError:
        return False
    is_current = not any(state[name]["stale"] for name in ["node", "status", "cluster"])
    return is_current and state["node"]["data"]["ready"] and state["feed"] == "live" and condition(state)


def balances(address, key):
    """Asks the trading API with a key that `issue-key --json` has printed. Returns none if it is not ready."""
    now = str(int(time.time()))
    signature = hmac.digest(base64.b64decode(key["secret"]), f"{now}GET/accounts".encode(), "sha256")
    headers = {"CB-ACCESS-KEY": key["key"], "CB-ACCESS-PASSPHRASE": key["passphrase"], "CB-ACCESS-TIMESTAMP": now,
               "CB-ACCESS-SIGN": base64.b64encode(signature).decode()}
    request = urllib.request.Request(f"http://{address}/accounts", headers=headers)
    try:
        accounts = json.load(urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10))
    except OSError:
        return {}
    return {it["currency"]: float(it["balance"]) for it in accounts}


def check(containers):
    setup = containers.pop("setup")
    result = setup.execute(setup.command)
    assert result.returncode == 0, result
    password = re.search(r"ALFA01 +(\S+)", result.stdout)[1]
    assert "already have a venue" in setup.execute(setup.command).stderr
    for container in containers.values():
        container.start()
    token = containers["node-1"].execute(["cat", "monitor.token"]).stdout

    def wait_for_consoles(what, condition):
        for number in "123":
            console = containers[f"console-{number}"]
            wait_for(f"console {number} shows {what}", lambda: console_shows(console, token, condition))

    def is_complete(state):
        values, members = state["node"]["data"]["values"], state["cluster"]["data"]["members"]
        return values.get("has_leader") and values.get("gateways_connected") == 1 and not any("problems" in it for it in members)

    wait_for_consoles("a healthy cluster and the gateway", is_complete)
    commands = re.findall(r"^docker compose exec (\S+) (.*)", GUIDE.read_text(), re.MULTILINE)
    assert commands
    for name, command in commands:
        # An election can interrupt a command.
        wait_for(command, lambda: containers[name].execute(shlex.split(command), password + "\n").returncode == 0)
    key = json.loads(containers["node-1"].execute("lockstep admin issue-key CHECK --firm ALFA --json".split()).stdout)
    wait_for("the trading API has the deposit", lambda: balances(f"{containers['feed'].address}:9181", key).get("USD") == 100000)
    for name in ["node-1", "node-2", "node-3"]:
        assert "driver epoll" in containers[name].log.read_text(), f"{name} does not report the fallback from io_uring"
        containers[name].stop()
        containers[name].start()
        wait_for(f"{name} has restarted", lambda: containers[name].execute(["lockstep", "admin", "status"]).returncode == 0)
        wait_for_consoles("the order", lambda state: is_complete(state) and state["status"]["data"]["open_orders"] > 0)
    print("the services start, the guide's commands work, and an order survives a restart of each node")


def main():
    binary, directory = (Path(argument).resolve() for argument in sys.argv[1:])
    if os.getpid() != 1:
        # The kernel removes all processes, mounts and devices when this process ends.
        os.execvp("unshare", ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", sys.executable, *sys.argv])
    os.umask(0o022)
    shutil.rmtree(directory, ignore_errors=True)
    (directory / "bin").mkdir(parents=True)
    binary = Path(shutil.copyfile(binary, directory / "bin" / Path(IMAGE["COPY"].split()[-1]).name))
    binary.chmod(0o755)
    containers = create(binary, directory)
    block_io_uring()
    try:
        check(containers)
    except AssertionError:
        for log in sorted(directory.glob("*.log")):
            print(f"--- {log}", *log.read_text().splitlines()[-15:], sep="\n")
        raise
    shutil.rmtree(directory / "bin")


if __name__ == "__main__":
    main()
