"""Measures transfers per second on three `durable` nodes of the preset `continuous`, on loopback.

The time ends when the wallet has read the last outcome from drop copy.
DIRECTORY must not exist, and should be on the disk to measure.
"""

import argparse
import asyncio
import random
import time
from contextlib import suppress
from pathlib import Path

from launcher import PASSWORD
from nodes import DROP_COPY_PORT, DROP_COPY_USER, PresetCluster
from wallet import Wallet  # first, because it adds the package to the path
from lockstep_client import Transfer, TransferRequest

SEED_SECONDS_MAX = 400


class Loopback:
    """A network without namespaces."""

    def inside(self, _):
        return []


def await_definition(cluster):
    """Seeding many firms takes a while, and the sessions follow them."""
    until = time.monotonic() + SEED_SECONDS_MAX
    for number in cluster.nodes:
        while True:
            with suppress(AssertionError):      # a busy node may not respond
                if DROP_COPY_USER in cluster.run(number, "admin", "show", "sessions"):
                    break
            assert time.monotonic() < until, "the venue is not seeded:\n" + cluster.tails()
            time.sleep(1)


async def measure(cluster, firms, count):
    """Deposits to random firms, and withdraws half of each deposit."""
    leader = cluster.leader()
    payees = random.Random(0).choices(range(1, firms + 1), k=count // 2)
    terms = [it for firm in payees for it in ((None, firm, "2.50"), (firm, None, "1.25"))]
    requests = [TransferRequest(number, *it, "USD") for number, it in enumerate(terms, 1)]
    async with Wallet(cluster.socket(leader), f"127.87.2.{leader}:{DROP_COPY_PORT}", DROP_COPY_USER, PASSWORD,
                      durability="disk", retry_seconds=300) as wallet:
        async def book(last):
            while wallet.booked < last:
                for message in await wallet.read():
                    assert not isinstance(message, Transfer) or message.kind != "refusal", message

        # The first transfer waits for the login.
        await asyncio.gather(wallet.send(requests[:1]), book(1))
        began = time.monotonic()
        await asyncio.gather(wallet.send(requests[1:]), book(len(requests)))
        return (len(requests) - 1) / (time.monotonic() - began)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--firms", type=int, default=65_535)
    parser.add_argument("--transfers", type=int, default=100_000)
    arguments = parser.parse_args()
    arguments.directory.mkdir(parents=True)
    cluster = PresetCluster(arguments.binary.absolute(), arguments.directory.absolute(), Loopback(), [1, 2, 3], [],
                            arguments.firms, prefix="127.87")
    try:
        for number in cluster.nodes:
            cluster.start(number)
        await_definition(cluster)
        rate = asyncio.run(measure(cluster, arguments.firms, arguments.transfers))
        print(f"{rate:.0f} transfers/s: {arguments.transfers} transfers, {arguments.firms} firms, 3 durable nodes on one host")
        # A killed node would leave its log buffer in shared memory.
        for number in cluster.nodes:
            cluster.stop(number)
    finally:
        cluster.close()


if __name__ == "__main__":
    main()
