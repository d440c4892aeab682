"""A network namespace for each node, so that nodes can be partitioned.

The whole trial runs in one new network namespace (`unshare --net`), and each node in another. So nothing on the host changes,
and everything is gone when the trial ends. Nodes are connected by one bridge, and clients reach them over a second. A
partition moves the links of one side to a third bridge. A distant node reaches both bridges through delay lines.
"""

import os
import shutil
import subprocess
import sys
import time

from delay_line import DelayLine

LINKS, PARTITION, CLIENTS = "links", "partition", "clients"
# Packets to this MAC address are dropped.
BLACK_HOLE = "02:00:00:00:00:01"


def ip(*words):
    subprocess.run(["ip", *words], check=True, capture_output=True, text=True)


def has_namespaces():
    """Prints SKIP and the reason if this host cannot give each node a network."""
    if os.geteuid() != 0:
        print("SKIP: a network for each node needs root")
        return False
    if missing := [tool for tool in ("ip", "ss", "unshare", "nsenter", "mount") if not shutil.which(tool)]:
        print(f"SKIP: not installed: {', '.join(missing)}")
        return False
    return True


class Network:
    """Addresses: node N is 10.87.1.N for the other nodes and 10.87.2.N for clients."""

    def __init__(self, nodes, are_distant=False):
        self.holders = {}
        self.delay_lines = {}
        self.muted = []
        ip("link", "set", "lo", "up")
        for bridge in (LINKS, PARTITION, CLIENTS):
            ip("link", "add", bridge, "type", "bridge")
            ip("link", "set", "dev", bridge, "up")
        ip("address", "add", "10.87.2.254/24", "dev", CLIENTS)
        for node in nodes:
            self.add(node, are_distant)

    def add(self, node, is_distant=False):
        """Only a distant node supports `set_round_trip` and `set_faults`."""
        # The namespace lives as long as this process, which ends with ours: it waits for input.
        holder = subprocess.Popen(["unshare", "--net", "cat"], stdin=subprocess.PIPE,
                                  stdout=subprocess.DEVNULL)
        self.holders[node] = holder
        self._await_namespace(holder.pid)
        ends = [("node", LINKS, f"10.87.1.{node}/24"), ("client", CLIENTS, f"10.87.2.{node}/24")]
        for name, bridge, address in ends:
            outer = f"{name}{node}"
            if is_distant:
                self.delay_lines.setdefault(node, []).append(DelayLine(outer, name))
                ip("link", "set", "dev", name, "netns", str(holder.pid))
            else:
                ip("link", "add", outer, "type", "veth", "peer", "name", name, "netns", str(holder.pid))
            ip("link", "set", "dev", outer, "master", bridge, "up")
            self.run(node, "ip", "address", "add", address, "dev", name)
            self.run(node, "ip", "link", "set", "dev", name, "up")
        self.run(node, "ip", "link", "set", "lo", "up")

    @staticmethod
    def _await_namespace(pid):
        own = os.readlink("/proc/self/ns/net")
        while os.readlink(f"/proc/{pid}/ns/net") == own:
            time.sleep(0.001)

    def inside(self, node):
        """The command prefix that enters the namespace of `node`."""
        return ["nsenter", "--net", "--target", str(self.holders[node].pid)]

    def run(self, node, *words):
        subprocess.run([*self.inside(node), *words], check=True, capture_output=True, text=True)

    def set_round_trip(self, node, seconds):
        """Sets a distant node's round trip to the clients and the nearby nodes. Between two distant nodes, the times add up."""
        for line in self.delay_lines[node]:
            line.set_delay(seconds / 2)

    def set_faults(self, node, loss=0, reordering=0):
        """Sets the probabilities for each frame from or to a node. Returns the number of faults since the last change."""
        return sum(line.set_faults(loss, reordering) for line in self.delay_lines[node])

    def measure_round_trip(self, node, peer):
        """The seconds in which the kernel of `peer` refuses a TCP connection from `node`. The first attempt may include ARP."""
        connect = f"lambda: socket.socket().connect_ex(('10.87.1.{peer}', 1))"
        script = f"import socket, timeit; print(min(timeit.repeat({connect}, number=1, repeat=5)))"
        return float(subprocess.check_output([*self.inside(node), sys.executable, "-c", script]))

    def partition(self, nodes):
        """Partitions `nodes` from the rest of the cluster. Clients still reach all nodes."""
        for node in nodes:
            ip("link", "set", "dev", f"node{node}", "master", PARTITION)

    def mute(self, node, *peers):
        """Drops everything that `node` sends to `peers`. The opposite direction still works."""
        for other in peers:
            neighbour = [f"10.87.1.{other}", "dev", "node"]
            self.run(node, "ip", "neighbour", "replace", *neighbour, "lladdr", BLACK_HOLE, "nud", "permanent")
            self.muted.append((node, neighbour))

    def heal(self):
        for node, neighbour in self.muted:
            self.run(node, "ip", "neighbour", "delete", *neighbour)
        self.muted.clear()
        for node in self.holders:
            ip("link", "set", "dev", f"node{node}", "master", LINKS)

    def close(self):
        for lines in self.delay_lines.values():
            for line in lines:
                line.close()
        for holder in self.holders.values():
            holder.stdin.close()
            holder.wait()
        for bridge in (LINKS, PARTITION, CLIENTS):
            ip("link", "delete", bridge)
