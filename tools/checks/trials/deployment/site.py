"""The site of docs/how-to/deploy.md, with kernel bypass. Each host has a network namespace, and the clients are outside them.

No capacity, timeout or retention setting is changed. The threads park, and processes start without the package and systemd.
"""

import os
import select
import shlex
import shutil
import signal
import time

import distance_trial
from bypass_trial import RETURN_SECONDS_MAX, kernel_bytes
from checker import check
from launcher import edit, wait_until
from network import CLIENTS, ip
from nodes import DROP_COPY_PORT, DROP_COPY_USER, PORT, Cluster, Node
from sites import FIX_PORT
from upgrade.site import NEW, STANDBY, VOTERS, guide

GATEWAY_HOST = 8
GATEWAY_ADDRESS, HOSTILE_ADDRESS = f"10.87.2.{GATEWAY_HOST}", "10.87.2.253"
SERVICE_PORTS = {"gateway": 9002, "fix": FIX_PORT, "api": 9181}
GATEWAY = (GATEWAY_ADDRESS, SERVICE_PORTS["gateway"])
PEER_PORT, NODE_MONITOR_PORT, GATEWAY_MONITOR_PORT = 9501, 9190, 9290
#: The threads that `init --tuned` writes on a host with five cores.
THREADS = [["order_entry", "sequencer", "consensus", "engine"], ["journal"], ["publisher"], ["snapshot"], ["stream"]]
#: Every connection carries a heartbeat in this time.
HEARTBEAT_SECONDS = 1.2


class DeployedCluster(Cluster):
    def __init__(self, binary, directory, network):
        self._prepare(binary, directory, network)
        command = guide("how-to/deploy.md", "--hosts").replace("--system", "").replace("10.0.1.1", f"10.87.2.{STANDBY}")
        _, *words = shlex.split(command.replace("10.0.0.", "10.87.2."), comments=True)
        self.launcher.lockstep(*words, "--set", "admin.socket=SOCKET")
        for number in [*VOTERS, STANDBY]:
            node = self.nodes[number] = Node(number, directory / f"node-{number}")
            edit(node.config, '"SOCKET"', f'"{self.socket(number)}"')
            edit(node.config, r"^\[feed]", f'[feed]\ndrop_copy_listen = "10.87.2.{number}:{DROP_COPY_PORT}"')
            edit(node.config, r"\Z", "".join(f'\n[[thread]]\nidle = "park"\nagents = {agents}\n' for agents in THREADS))
            if number in VOTERS:
                turn_on_bypass(node.config)
                edit(node.config, r"^\[cluster]", '[cluster]\nbypass_interface = "client"')
            self.run(number, "format")


def turn_on_bypass(config):
    edit(config, r"^\[network]", '[network]\nbypass = "required"')


class Deployment(distance_trial.Trial):
    def write_files(self, *_):
        self.network.add(GATEWAY_HOST)
        self.gateway_host = self.network.inside(GATEWAY_HOST)
        ip("address", "add", f"{HOSTILE_ADDRESS}/24", "dev", CLIENTS)
        for host in [*VOTERS, GATEWAY_HOST]:
            # Frames from a wire have their checksums, but a veth pair would leave them unfinished.
            self.run("ethtool", "--offload", f"client{host}", "tx", "off")
        cluster = DeployedCluster(self.binary, self.directory, self.network)
        for path in (self.directory / "gateway-1").iterdir():
            shutil.move(path, self.directory)
        turn_on_bypass(self.directory / "gateway.toml")
        self.run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=api",
                 "-addext", f"subjectAltName=IP:{GATEWAY_ADDRESS}", "-keyout", "api.key", "-out", "api.crt")
        edit(self.directory / "trading.toml", '^listen = "127.0.0.1', f'listen = "{GATEWAY_ADDRESS}')
        edit(self.directory / "trading.toml", r"\Z", '\n[tls]\ncertificate = "api.crt"\nkey = "api.key"\n')
        return cluster

    def start_all(self):
        # The binary differs only in its hash, which makes it another release for `lockstep upgrade`.
        with open(NEW, "ab") as file:
            file.write(b"\0")
        for number in self.cluster.nodes:
            self.cluster.start(number)
        self.await_healthy()
        for service in SERVICE_PORTS:
            self.spawn(service)
        self.start_monitors()
        self.define_session(DROP_COPY_USER, "ALFA", "--drop-copy", "funds")

    def monitors(self):
        """By name, the host, the configuration and the port of each monitor."""
        nodes = {f"monitor-{number}": (number, node.config, NODE_MONITOR_PORT) for number, node in self.cluster.nodes.items()}
        return nodes | {"monitor-gateway": (GATEWAY_HOST, "gateway.toml", GATEWAY_MONITOR_PORT)}

    def start_monitors(self):
        for name, (host, config, _) in self.monitors().items():
            self.kill(name)
            self.start(name, *self.network.inside(host), self.binary, "monitor", "--config", config)

    def scrape(self):
        for host, _, port in self.monitors().values():
            self.run(*self.network.inside(host), "curl", "--fail", "--silent", "--noproxy", "*", f"http://127.0.0.1:{port}/metrics")

    def await_healthy(self):
        """Every node must run, and the leader must report no problem."""
        def problems():
            down = [number for number in self.cluster.nodes if not self.cluster.view(number)]
            view = self.cluster.view(self.cluster.leader(self.seconds_max))
            return down or not view or [it for it in view["members"] if it.get("problems")]

        wait_until("healthy nodes", lambda: not problems(), self.seconds_max, 0.5, lambda: f"{problems()}\n{self.cluster.tails()}")

    def crash(self, pids):
        """Sends SIGKILL, and waits until the processes have released their files and sockets."""
        check(pids, "there is no process to kill")
        descriptors = [os.pidfd_open(pid) for pid in pids]
        for descriptor in descriptors:
            signal.pidfd_send_signal(descriptor, signal.SIGKILL)
        for descriptor in descriptors:
            check(select.select([descriptor], [], [], self.seconds_max)[0], f"one of the processes {pids} has not exited")
            os.close(descriptor)

    def look_up_processes(self):
        """This takes too long to be a part of a fault that is to come at a given moment."""
        self.leader, self.serving = self.cluster.leader(), self.pids()

    def crash_nodes(self, *numbers):
        """After an upgrade, a node has a supervisor, which would start it again."""
        supervisors = {self.cluster.nodes[number].process.pid for number in numbers}
        self.crash([*supervisors, *{self.serving[f"node-{number}"] for number in numbers} - supervisors])
        for number in numbers:
            self.cluster.nodes[number].process.wait()

    def crash_service(self, service):
        started = {self.processes[service].pid} if self.runs(service) else set()
        self.crash(started | {self.serving[service]})
        self.processes[service].wait()
        self.spawn(service)

    def pids(self):
        """By name, the process that serves."""
        pids = {f"node-{number}": self.node_pid(number) for number in self.cluster.nodes}
        for service, port in SERVICE_PORTS.items():
            pids[service] = max(self.listening_pids(port))
        return pids | {name: self.processes[name].pid for name in [*self.monitors(), "wallet"]}

    def connections_in_the_kernel(self, user):
        """The kernel counts no bytes of a bypassed connection. Returns the parts of `user`'s order path whose bytes it counts."""
        leader = self.cluster.leader()
        session = self.clients[user].session
        client = ":".join(map(str, session.socket.getsockname())) if session else None
        ends = [*((voter, PEER_PORT) for voter in VOTERS), (leader, PORT), (GATEWAY_HOST, PORT), (GATEWAY_HOST, GATEWAY[1])]
        before = {end: kernel_bytes(self, *end) for end in ends}
        time.sleep(HEARTBEAT_SECONDS)
        bypassed = {end: {link for link, counts in kernel_bytes(self, *end).items() if counts == before[end].get(link)} for end in ends}
        parts = {f"the links of node {voter}": {peer.partition(":")[0] for _, peer in bypassed[voter, PEER_PORT]}
                 >= {f"10.87.2.{other}" for other in VOTERS if other != voter} for voter in VOTERS}
        # Each client has a link, and the hostile client's floods make its link fall back.
        links = bypassed[leader, PORT] & {(peer, own) for own, peer in bypassed[GATEWAY_HOST, PORT]}
        parts["the gateway's links"] = len(links) >= len(self.clients) - 1
        parts["the client's connection"] = client in {peer for _, peer in bypassed[GATEWAY_HOST, GATEWAY[1]]}
        return [name for name, is_bypassed in parts.items() if not is_bypassed]

    def await_bypass(self, user):
        until = time.monotonic() + RETURN_SECONDS_MAX
        while parts := self.connections_in_the_kernel(user):
            check(time.monotonic() < until, f"the kernel serves {', '.join(parts)}")
