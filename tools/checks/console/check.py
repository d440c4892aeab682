"""Watches the consoles of `lockstep demo --stay --cluster` in headless Chromium while nodes and monitors fail.

Screenshots and logs stay in the output directory. `failover.png` is the picture for the README.
"""

import argparse
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import time
import tomllib
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from browser import Browser, wait_for

START_SECONDS_MAX = 240
PANELS = {"market", "latency", "cluster", "sessions", "features", "warnings", "balances"}
# As much markup as fits into a SoupBinTCP user name, which the node converts to upper case.
HOSTILE_USER = "<IMG/>"
MARKUP = "<img src=x onerror=alert(1)>"
# Adds markup to every free text in the monitor's responses, until `honest` is restored.
INJECT = """
const [markup] = arguments;
const keys = ["text", "user", "firm_code", "name", "after", "session_name", "version"];
window.honest = JSON.parse;
JSON.parse = (text) => honest(text, (key, value) => {
  if (key === "members") return value.map((member) => ({ ...member, problems: [markup] }));
  if (key === "findings") return Array(5).fill({ side: "client", text: markup });
  return keys.includes(key) && typeof value === "string" ? value + markup : value;
});
"""


@dataclass
class Node:
    number: int
    is_leader: bool
    pid: int
    url: str
    config: Path


@contextmanager
def running_demo(binary, directory):
    """Yields the demo's process and its nodes. Checks that it leaves nothing behind."""
    log = directory / "demo.log"
    with log.open("w") as output:
        command = [binary, "demo", "--stay", "--cluster", "--duration", "2s", "--dir", directory / "demo"]
        demo = subprocess.Popen(command, stdout=output, stderr=output)

    def consoles():
        assert demo.poll() is None, f"the demo has exited:\n{log.read_text()}"
        found = re.findall(r"console of node (\d) \((\w+), pid (\d+)\): (\S+)\n", log.read_text())
        return len(found) == 3 and found

    try:
        found = wait_for("the demo prints its consoles", consoles, START_SECONDS_MAX)
        # The nodes' log buffers and metrics files.
        files = {Path(name) for path in children(demo.pid) for name in re.findall(r"/dev/shm/\S+", (path / "maps").read_text())}
        assert len(files) >= 6, files
        yield demo, [Node(int(number), role == "leader", int(pid), url, directory / f"demo/live/node-{number}/venue.toml")
                     for number, role, pid, url in found]
        processes = children(demo.pid)
    finally:
        demo.terminate()
        code = demo.wait(120)
    assert code == 0, f"the demo exited with {code}:\n{log.read_text()}"
    left = [path for path in [*processes, *files, directory / "demo"] if path.exists()]
    # A login cache names its data directory.
    left += [path for path in Path("/dev/shm").glob("lockstep-*.logins") if bytes(directory.absolute() / "demo") in path.read_bytes()]
    assert not left, f"the demo has left {left} behind"


def children(pid):
    """The directories in /proc of a process's children."""
    listed = subprocess.run(["pgrep", "--parent", str(pid)], capture_output=True, text=True, check=True)
    return [Path("/proc", child) for child in listed.stdout.split()]


def wait_for_stale(browser, panels):
    """Waits until exactly these panels are marked as stale."""
    script = ("return [...document.querySelectorAll('.badge')].filter((it) => it.checkVisibility() && "
              "it.innerText.startsWith('STALE')).map((it) => it.closest('.panel').id)")
    wait_for(f"the stale panels are {sorted(panels)}", lambda: set(browser.run(script)) == panels)


def wait_until_whole(browser, selector):
    """Waits until no element that matches is cut off, or needs scrolling."""
    script = ("return [...document.querySelectorAll(arguments[0])]"
              ".every((it) => it.scrollWidth <= it.clientWidth && it.scrollHeight <= it.clientHeight)")
    wait_for(f"all of {selector} is visible", lambda: browser.run(script, selector))


def markers(browser):
    script = "return fetch('api/history').then((it) => it.json()).then((it) => it.markers.map((marker) => marker.kind))"
    return set(browser.run(script))


def see_new_trade(browser):
    browser.wait_for_text("#trades tbody tr", r"^\d\d:\d\d:\d\d\s+[▲▼] \d+\.\d+\s+[\d.]+$")
    before = browser.texts("#trades tbody tr")[0]
    wait_for("a new trade appears", lambda: browser.texts("#trades tbody tr")[0] > before)


def check_healthy(browser, leader):
    browser.wait_for_text("#role", rf"Leader\s+node {leader.number} leads")
    browser.wait_for_text("#orders b", r"^[1-9]")
    browser.wait_for_text("#p99 b", r"\d [µm]?s")
    browser.wait_for_text("#sessions .note", "6 of 9 connected")
    browser.wait_for_text("#balances", r"ALFA\s+BTC\s+10\s")
    see_new_trade(browser)
    wait_for("a book of several levels", lambda: min(len(browser.texts(f"#{side} tr")) for side in ("bids", "asks")) >= 5)
    ladder = browser.texts(".side td:first-child")
    assert ladder == sorted(set(ladder), key=float, reverse=True), f"the ladder is out of order: {ladder}"
    wait_for_stale(browser, set())
    for size in [(1024, 700), (1366, 768), (1440, 900)]:
        browser.resize(*size)
        time.sleep(1.5)
        browser.screenshot("healthy-{}x{}".format(*size))
        # Only the balances need scrolling.
        page = browser.run("const panel = document.querySelector('#balances'), page = document.documentElement; panel.hidden = true;"
                           "const size = [page.scrollWidth, page.scrollHeight]; panel.hidden = false; return size")
        assert tuple(page) == size, f"the page takes {page} in a window of {size}"
        wait_until_whole(browser, ".tile > *, #facts, #cluster .body, dd, main")


def check_controls(browser):
    browser.click("option[value='ETH-BTC']")
    browser.wait_for_text("#last-price", r"^0\.0[23]\d{3}$")
    browser.click(".stages [value=commit]")
    browser.wait_for_text("#latency .note", "sequenced → committed")
    # No float has these values.
    exact = browser.run("return import('./decimal.js').then(({ decimal, units, places }) => "
                        "arguments[0].map((text) => decimal(units(text) + 1n, places(text))))",
                        ["92233720368.54775806", "-0.02", "9007199254740992"])
    assert exact == ["92233720368.54775807", "-0.01", "9007199254740993"], exact


def check_derived(browser):
    """The links that are used without `monitor.consoles`, and feature changes that only the chart has seen."""
    script = "return import('./summary.js').then((it) => it.defaultConsoles(...arguments)[2] ?? null)"
    for hosts, page, expected in [(["10.0.0.1", "10.0.0.2"], "http://10.0.0.1:9190/", "http://10.0.0.2:9190/"),
                                  (["127.0.0.1", "127.0.0.1"], "http://localhost:9190/", "http://localhost:9191/"),
                                  (["10.0.0.1", "10.0.0.2"], "http://localhost:8080/", None)]:
        members = [{"node": node, "clients": f"{host}:9001"} for node, host in enumerate(hosts, 1)]
        assert browser.run(script, {"node": 1, "members": members}, page) == expected, page
    script = "return import('./tables.js').then((it) => it.featureChanges(...arguments).map(({ text }) => text))"
    markers = [{"time_ms": 1000, "kind": "feature", "text": "a activated"}, {"time_ms": 60000, "kind": "feature", "text": "b reverted"}]
    assert browser.run(script, [{"time_ms": 0, "name": "a", "after": "1"}], markers) == ["b reverted", "a\n→ 1"]


def check_failover(browser, leader, follower):
    """Kills the leader, whose console is the current window. Watches a follower in a new window, and returns the new
    leader's number."""
    os.kill(leader.pid, signal.SIGKILL)
    browser.wait_for_text("#verdict", "Node is dead")
    # The market comes from the other nodes.
    wait_for_stale(browser, PANELS - {"market"})
    browser.screenshot("dead-node")
    links = dict(browser.run("return [...document.querySelectorAll('nav a')].map((it) => [it.innerText, it.href])"))
    assert len(links) == 2 and links[f"Node {follower.number}"] == follower.url, links
    browser.open(follower.url)
    elected = browser.wait_for_text("#cluster tbody tr", rf"^(?!{leader.number})(\d).*leader")
    see_new_trade(browser)
    return int(elected[1])


def check_hostile_text(browser, node):
    host, port = tomllib.loads(node.config.read_text())["network"]["listen"].split(":")
    login = f"L{HOSTILE_USER:6}{'password':10}{'':10}{1:20}".encode()
    with socket.create_connection((host, int(port)), timeout=60) as client:
        client.sendall(struct.pack(">H", len(login)) + login)
        client.recv(100)
    browser.wait_for_text("#warnings", re.escape(HOSTILE_USER))
    browser.run(INJECT, MARKUP)
    for selector in ["#facts", "#verdict", "#cluster", "#sessions", "#features", "#warnings"]:
        browser.wait_for_text(selector, re.escape(MARKUP))
    browser.screenshot("hostile-text")
    wait_until_whole(browser, "#verdict ul")
    assert browser.run("JSON.parse = honest; return document.images.length") == 1, "text became an element"


def check_frozen(browser, demo, node, command, verdict, panels):
    """Freezes the process that runs `command` for the node in the current window, and thaws it."""
    (pid,) = [int(path.name) for path in children(demo.pid)
              if {command, str(node.config)} <= set((path / "cmdline").read_text().split("\0"))]
    os.kill(pid, signal.SIGSTOP)
    try:
        browser.wait_for_text("#verdict", verdict)
        wait_for_stale(browser, panels)
        browser.screenshot(f"frozen-{command}")
    finally:
        os.kill(pid, signal.SIGCONT)
    wait_for_stale(browser, set())
    see_new_trade(browser)


def check_planned_stop(binary, browser, node):
    """Transfers the leadership, and stops the node in the current window."""
    def is_transfer_marked():
        # It is repeated, because an unplanned election can hide it from the monitor's next sample.
        subprocess.run([binary, "cluster", "--config", node.config, "transfer"])
        time.sleep(1.5)
        return "leader" in markers(browser)

    wait_for("a transfer is marked", is_transfer_marked)
    os.kill(int(browser.run("return fetch('api/state').then((it) => it.json()).then((it) => it.status.data.pid)")), signal.SIGTERM)
    browser.wait_for_text("#verdict", "Node is stopped")
    wait_for("the stop is marked", lambda: "stop" in markers(browser))
    browser.screenshot("planned-stop")


def check_logs(browser, nodes):
    errors = browser.take_errors()
    assert not errors, "\n".join(errors)
    hosts = browser.take_hosts()
    assert hosts and hosts <= {urlsplit(node.url).netloc for node in nodes}, f"requests went to {hosts}"
    # The policy is in force, and a violation would have been seen.
    browser.run("document.head.append(Object.assign(document.createElement('script'), { textContent: 'window.ran = 1' }))")
    wait_for("an inline script is reported", lambda: "Content Security Policy" in "".join(browser.take_errors()))
    assert browser.run("return window.ran") is None


def check(binary, browser, demo, nodes, linger_seconds):
    (leader,) = [node for node in nodes if node.is_leader]
    first_window = browser.open(leader.url)
    check_healthy(browser, leader)
    check_controls(browser)
    check_derived(browser)
    print("a trade appears, and the page fits three screens", flush=True)

    number = check_failover(browser, leader, next(node for node in nodes if node is not leader))
    elected = nodes[number - 1]
    print(f"node {leader.number} is marked as dead, and node {elected.number} has replaced it", flush=True)
    browser.go_to(elected.url)
    browser.wait_for_text("#p99 b", r"\d [µm]?s")
    time.sleep(linger_seconds)
    subprocess.run([binary, "feature", "--config", elected.config, "activate", "post_only_reprice=on"], check=True)
    browser.wait_for_text("#features", r"post_only_reprice\s+off → on")
    wait_for("the failover and the activation are marked", lambda: {"failover", "feature"} <= markers(browser))
    time.sleep(linger_seconds)
    browser.screenshot("failover")
    subprocess.run([binary, "feature", "--config", elected.config, "revert", "post_only_reprice"], check=True)
    browser.wait_for_text("#features", r"on → off[\s\S]*post_only_reprice\s+off → on")

    check_hostile_text(browser, elected)
    print("hostile text stays text", flush=True)
    browser.switch_to(first_window)
    browser.wait_for_text("#role", rf"Follower\s+node {elected.number} leads")
    wait_for_stale(browser, set())
    browser.screenshot("restarted-node")
    check_frozen(browser, demo, leader, "serve", "Node is frozen", PANELS - {"market"})
    check_frozen(browser, demo, leader, "monitor", "Monitor unreachable", PANELS)
    print("the page recovers from a dead node, a frozen node and a frozen monitor", flush=True)
    check_planned_stop(binary, browser, leader)
    browser.go_to(elected.url)
    browser.wait_for_text("#gateways", "1 connected")
    print("a transfer and a planned stop differ from a crash, and a gateway is shown", flush=True)
    check_logs(browser, nodes)
    print("no errors, policy violations or requests to other hosts", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("output", type=Path)
    parser.add_argument("--linger", type=int, default=0, metavar="SECONDS",
                        help="trade this long before and after the activation, so that the charts fill")
    arguments = parser.parse_args()
    binary, directory = arguments.binary.resolve(), arguments.output.resolve()
    shutil.rmtree(directory / "demo", ignore_errors=True)
    directory.mkdir(parents=True, exist_ok=True)
    with Browser(directory) as browser, running_demo(binary, directory) as (demo, nodes):
        try:
            check(binary, browser, demo, nodes, arguments.linger)
        except AssertionError:
            browser.screenshot("failure")
            print(*browser.take_errors(), *browser.texts("body"), sep="\n")
            raise
    print(f"the screenshots are in {directory}")


if __name__ == "__main__":
    main()
