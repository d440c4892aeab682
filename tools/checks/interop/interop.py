"""Tests `lockstep serve` with an independent client, and checks its traffic with an independent decoder.

Usage: interop.py BINARY DIRECTORY. DIRECTORY is created again, and keeps the configuration, journal, log and
captures, which help to explain a failure. Prints one line for each scenario, then what was captured, then
`N passed, N failed`.
Exit code 0 only if nothing failed.
"""

import asyncio
import logging
import signal
import sys
import time
import traceback
from collections import Counter
from pathlib import Path

import scenarios
from capture import Capture, check_capture
from client import Transcript
from launcher import recreate
from venue import Venue

# Packets that the capture must contain. Without them the result proves nothing.
KINDS_EXPECTED = "LAJSUHRZO+"
# One deadline for all waits, far longer than a run needs on a loaded host.
RUN_SECONDS_MAX = 900


class CapturedVenue(Venue):
    """A venue whose traffic is captured from each start to its end."""

    def __init__(self, binary, directory):
        super().__init__(binary, directory)
        self.captures = []
        self.starts = 0

    def start(self, driver="auto", policy="durable"):
        began = time.monotonic()
        super().start(driver, policy)
        self.starts += 1
        print(f"serve {self.starts}: listening on {self.address} driver {self.driver}", flush=True)
        self.captures.append(Capture(self.directory, self.address[1], f"start-{self.starts}"))
        self.start_seconds = time.monotonic() - began

    def terminate(self):
        code = super().terminate()
        self.captures[-1].stop()
        return code

    def kill(self):
        super().kill()
        self.captures[-1].stop()


async def run_scenarios(desk):
    """Returns the names of the scenarios that failed."""
    failed = []
    for scenario in scenarios.ALL:
        name, began = scenario.__name__, time.monotonic()
        try:
            await asyncio.wait_for(scenario(desk), 60)
        except Exception as failure:    # a scenario may fail in any way; the rest still run
            failed.append(name)
            at = traceback.extract_tb(failure.__traceback__)
            line = next((f.lineno for f in reversed(at) if f.filename.endswith("scenarios.py")), 0)
            print(f"FAIL {name} (line {line}): {type(failure).__name__} {failure}", flush=True)
        else:
            print(f"PASS {name} ({time.monotonic() - began:.1f} s)", flush=True)
    return failed


def report_captures(venue, transcript, load_sent):
    """Returns the errors that tshark found."""
    wrong, packets, unseen, padded, resent = [], Counter(), Counter(), 0, 0
    for capture in venue.captures:
        verdict = check_capture(capture)
        wrong += verdict.wrong
        packets += verdict.packets
        unseen += verdict.unseen
        padded += verdict.padded_logins
        resent += verdict.resent
    missing = [kind for kind in KINDS_EXPECTED if not packets[kind]]
    if missing:
        wrong.append(f"no packet of type {missing} was captured")
    # The PyPI client sends some hundreds, including a burst of 400. The load generator sends the rest.
    if load_sent == 0 or packets["U"] < load_sent + 400:
        wrong.append(f"{packets['U']} requests captured, the load generator sent {load_sent}")
    # If a client breaks its connection, the capture may have more messages than the client received, but never fewer.
    captured = packets["S"] + unseen["S"]
    if captured < transcript.received:
        wrong.append(f"{captured} sequenced packets captured, {transcript.received} received")
    print("captured packets by type:", dict(sorted(packets.items())))
    print("after a Login Accepted segment that ends mid-packet, not decoded by tshark:", dict(unseen))
    print("right-padded logins of the PyPI client, flagged as expected:", padded)
    print("segments that the kernel sent twice, flagged for that:", resent)
    return wrong


def main():
    logging.disable(logging.CRITICAL)
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(f"FAIL: timed out after {RUN_SECONDS_MAX} s"))
    # It repeats, because the clean-up may hang too.
    signal.setitimer(signal.ITIMER_REAL, RUN_SECONDS_MAX, 60)
    binary, directory = sys.argv[1], Path(sys.argv[2])
    recreate(directory)
    transcript = Transcript()
    venue = CapturedVenue(binary, directory)
    try:
        venue.start()
        desk = scenarios.Desk(venue, transcript)
        failed = asyncio.run(run_scenarios(desk))
        if venue.launcher.runs("serve"):
            venue.terminate()
        wrong = report_captures(venue, transcript, desk.shared.get("load_sent", 0))
    finally:
        venue.clean_up()
    for line in wrong[:20]:
        print("FAIL tshark:", line)
    if not wrong:
        print("PASS tshark: nothing malformed, no expert error, sequence numbers unbroken")
    if failed:
        print("last lines of serve's log:")
        print((venue.directory / "serve.log").read_text()[-1500:])
    count_failed = len(failed) + bool(wrong)
    print(f"{len(scenarios.ALL) + 1 - count_failed} passed, {count_failed} failed")
    return 1 if count_failed else 0


if __name__ == "__main__":
    sys.exit(main())
