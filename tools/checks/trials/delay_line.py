"""A pair of network interfaces like a veth pair, with a delay between them. Not every kernel has netem.

A relay copies Ethernet frames between two TAP devices, so the kernel's TCP sees the delay. The relay drops and reorders
frames only on request. It is a process of its own, because a thread would wait for the trial's interpreter lock.
"""

import errno
import fcntl
import os
import random
import select
import struct
import subprocess
import sys
import time
from collections import deque

# From linux/if_tun.h.
TUNSETIFF, IFF_TAP, IFF_NO_PI = 0x400454CA, 0x0002, 0x1000
FRAME_BYTES_MAX = 65_536
#: The kernel drops the frames that exceed a device's queue while the relay waits for a core.
QUEUE_FRAMES = 10_000
#: A reordered frame is this much later than the others.
REORDERING_SECONDS = 0.002


class DelayLine:
    def __init__(self, name, peer_name):
        """Creates both interfaces in this namespace, without a delay."""
        taps = [open_tap(name), open_tap(peer_name)]
        self.relay = subprocess.Popen([sys.executable, __file__, *map(str, taps)], pass_fds=taps, text=True,
                                      stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        for tap in taps:
            os.close(tap)

    def set_delay(self, seconds):
        """Delays each later frame by `seconds`, in both directions."""
        self._set(seconds, 0, 0)

    def set_faults(self, loss, reordering):
        """Sets the probabilities for each later frame, without a delay. Returns the number of faults since the last change."""
        return self._set(0, loss, reordering)

    def _set(self, *values):
        print(*values, file=self.relay.stdin, flush=True)
        faults = self.relay.stdout.readline()
        assert faults, "the relay has exited"
        return int(faults)

    def close(self):
        self.relay.communicate()


def open_tap(name):
    tap = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP | IFF_NO_PI))
    subprocess.run(["ip", "link", "set", "dev", name, "txqueuelen", str(QUEUE_FRAMES)], check=True)
    return tap


def relay(first, second):
    """Runs until the end of the standard input, each line of which sets the delay and the probabilities of the faults."""
    peers = {first: second, second: first}
    delay = loss = reordering = faults = 0
    # The due time, the destination and the bytes of each frame, and the same for those that are overtaken.
    queues = in_flight, overtaken = deque(), deque()
    while True:
        timeout = min((max(0, queue[0][0] - time.monotonic()) for queue in queues if queue), default=None)
        for source in select.select([sys.stdin, *peers], [], [], timeout)[0]:
            if source in peers:
                frame, chance = os.read(source, FRAME_BYTES_MAX), random.random()
                faults += chance < loss + reordering
                if chance >= loss + reordering:
                    in_flight.append((time.monotonic() + delay, peers[source], frame))
                elif chance >= loss:
                    overtaken.append((time.monotonic() + delay + REORDERING_SECONDS, peers[source], frame))
            elif line := sys.stdin.readline():
                delay, loss, reordering = map(float, line.split())
                print(faults, flush=True)
                faults = 0
            else:
                return
        for queue in queues:
            while queue and queue[0][0] <= time.monotonic():
                _, tap, frame = queue.popleft()
                deliver(tap, frame)


def deliver(tap, frame):
    try:
        os.write(tap, frame)
    except OSError as error:
        # EIO means that the interface is down.
        if error.errno != errno.EIO:
            raise


if __name__ == "__main__":
    relay(*map(int, sys.argv[1:]))
