"""A site as the earlier release's `init` writes it: three voters, a standby, a gateway, the FIX translator and the feed."""

import json
import os
import re
import shutil
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from launcher import edit
from nodes import PORT
from sites import GATEWAY, Site

DOCS = Path(__file__).absolute().parents[4] / "docs"
# A node trusts a binary only if no other user can replace it, which need not hold for the build's directory.
RELEASES = Path("/dev/shm/releases")
PREVIOUS, NEW, SELECTED = RELEASES / "previous", RELEASES / "new", RELEASES / "lockstep"
VOTERS, STANDBY = [1, 2, 3], 4
NODES = [(f"10.87.2.{number}", PORT) for number in [*VOTERS, STANDBY]]
COMMAND_SECONDS_MAX = 600


def guide(page, word):
    """The page's first block of commands that contains `word`."""
    blocks = re.findall(r"(?ms)^( *)```sh\n(.*?)```", (DOCS / page).read_text())
    indent, block = next(it for it in blocks if word in it[1])
    return re.sub(f"(?m)^{indent}", "", block).replace("/opt/lockstep", str(RELEASES))


class UpgradeSite(Site):
    def __init__(self, previous, new, directory, standbys=(STANDBY,)):
        RELEASES.mkdir(0o755)
        shutil.copy(previous, PREVIOUS)
        shutil.copy(new, NEW)
        self.select(PREVIOUS)
        super().__init__(SELECTED, directory, VOTERS, standbys)

    def select(self, binary):
        """Points the services and the operator's `lockstep` at a binary."""
        link = SELECTED.with_suffix(".next")
        link.symlink_to(binary)
        link.replace(SELECTED)

    def release(self):
        """The selected binary's version, without `-dev`."""
        return self.lockstep("--version").split()[1].removesuffix("-dev")

    def start_nodes_and_gateway(self):
        self.configure_gateway([f"{host}:{port}" for host, port in NODES])
        # A slow host must not disconnect a client.
        edit(self.directory / "gateway.toml", "^nodes = ", 'grace = "2m"\nnodes = ')
        for number, node in self.cluster.nodes.items():
            # One host has the state machines of all nodes and shadows.
            edit(node.config, "^open_orders_max = 1_?048_?576", "open_orders_max = 65536")
            edit(node.config, "^price_levels_max = .*", "price_levels_max = 16384")
            edit(node.config, r"\Z", '\n[journal]\nlog_buffer_bytes = "8MiB"\nsegment_bytes = "8MiB"\n')
            self.cluster.start(number)
        self.cluster.leader()
        self.spawn("gateway")

    def start_translators(self):
        edit(self.directory / "fix.toml", r"\A", 'gateway_timeout = "2m"\nstall_timeout = "2m"\n')
        self.spawn("fix")
        self.spawn("api")

    def shell(self, scripts):
        """Runs the scripts at once, each in its directory and on its host. All must succeed."""
        environment = os.environ | {"PATH": f"{RELEASES}:{os.environ['PATH']}"}
        hosts = {node.directory: self.network.inside(node.host) for node in self.cluster.nodes.values()}
        hosts[self.directory] = self.gateway_host
        commands = {directory: subprocess.Popen([*hosts[directory], "timeout", str(COMMAND_SECONDS_MAX), "sh", "-exc", script],
                                                cwd=directory, env=environment, stdin=subprocess.DEVNULL,
                                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
                    for directory, script in scripts.items()}
        try:
            for directory, command in commands.items():
                output, _ = command.communicate()
                with open(self.directory / "operator.log", "a") as log:
                    log.write(f"--- in {directory.name}\n{output}")
                assert command.returncode == 0, f"a command in {directory} has exited with {command.returncode}:\n{output}"
        finally:
            for command in commands.values():
                command.terminate()

    def on_every_host(self, script):
        nodes = {node.directory: script for node in self.cluster.nodes.values()}
        self.shell(nodes | {self.directory: script.replace("venue.toml", "gateway.toml")})

    def on_a_node(self, script):
        self.shell({self.cluster.nodes[VOTERS[0]].directory: script})

    def on_the_gateway_host(self, script):
        self.shell({self.directory: script})

    def node_pid(self, number):
        """After an upgrade, the process that was started is only the node's supervisor."""
        return json.loads(self.cluster.run(number, "admin", "status", "--json"))["pid"]

    def gateway_pids(self):
        """After a handover, the gateway is no child of this process."""
        return self.listening_pids(GATEWAY[1])

    def listening_pids(self, port):
        return {int(pid) for pid in re.findall(r"pid=(\d+)", self.listeners(port))}

    def check_release(self, binary):
        """Every process that accepts connections must execute `binary`."""
        pids = {f"node {number}": self.node_pid(number) for number in self.cluster.nodes}
        self.wait("the end of the old gateway", lambda: len(self.gateway_pids()) == 1)
        [pids["the gateway"]] = self.gateway_pids()
        feeds = json.loads(self.lockstep("feed", "status", "--json", "--state-file", "feed.state"))["processes"]
        for name, processes in [("the translator", self.translators()), ("the feed", feeds)]:
            [pids[name]] = [it["pid"] for it in processes if it["state"] == "serving"]
        for name, pid in pids.items():
            assert binary.samefile(f"/proc/{pid}/exe"), f"{name} does not run {binary}"
        versions = [member["version"] for member in self.cluster.view(self.cluster.leader())["members"]]
        expected = self.release()
        assert [it.removesuffix("-dev") for it in versions] == [expected] * len(NODES), f"the status has the releases {versions}"
        self.wait("the gateway's release in the status", lambda: self.gateway_releases() == [expected])

    def gateway_releases(self):
        view = self.cluster.view(self.cluster.leader()) or {}
        return [it.get("release") for it in view.get("gateway_releases", [])]

    def close(self):
        for pid in self.gateway_pids():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        super().close()
