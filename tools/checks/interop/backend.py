"""Runs docs/how-to/backend.md as written, and then the Python client and `lockstep order` on its broker session.

Usage: backend.py BINARY DIRECTORY, as root. DIRECTORY is created again.
"""

import asyncio
import os
import re
import sys
from decimal import Decimal
from pathlib import Path

from lockstep_client import Orders

from cluster import expect, run_isolated
from launcher import AsyncLauncher

REPOSITORY = Path(__file__).resolve().parents[3]
GUIDE = (REPOSITORY / "docs/how-to/backend.md").read_text()
EXAMPLE = (REPOSITORY / "net/python/examples/backend.py").read_text()


def blocks(language):
    return re.findall(f"```{language}\n(.*?)```", GUIDE, re.DOTALL)


async def run_guide(venue):
    """Stops the node at the end, and returns the broker's password."""
    expect(blocks("python"), [EXAMPLE], "the guide's example")
    assert len(EXAMPLE.splitlines()) < 60
    (venue.directory / "backend.py").write_text(EXAMPLE)
    script = ["trap 'kill %1; wait' EXIT", *blocks("sh"), 'echo "$LOCKSTEP_PASSWORD"']
    output = await venue.run("bash", "-ec", "\n".join(script))
    assert blocks("text")[0] in output, output
    return output.split()[-1]


async def expect_events(orders, *expected):
    events = [await anext(orders) for _ in expected]
    expect([f"{event.kind} {event.firm}".strip() for event in events], list(expected), "events")


def bid(orders, firm):
    return orders.enter("buy", "0.001", "BTC-USD", "99000", time_in_force="gtc", firm=firm)


async def check_python(password):
    """Leaves one order of BOB open, and returns its number."""
    async with Orders("127.0.0.1:9001", "BACK01", password, ["BTC-USD"]) as orders:
        ann, bob, _, _ = [bid(orders, firm) for firm in ("ANN", "BOB", "EVE", None)]
        orders.replace(ann, "1", "99000")
        ann = orders.replace(ann, "0.002", "99000")
        await expect_events(orders, "accepted ANN", "accepted BOB", "rejected EVE", "rejected", "rejected ANN",
                            "replaced ANN")
        queries = [orders.balances(firm=firm) for firm in ("ANN", "EVE", "BETA", None, "BOB")]
        of_ann, unknown, empty, unnamed, of_bob = await asyncio.gather(*queries, return_exceptions=True)
        expect([of_ann["USD"].held, of_bob["USD"].held], [Decimal("198.396"), Decimal("99.198")], "holds")
        expect([type(unknown), type(unnamed), empty], [ValueError, ValueError, {}], "other balances")
    async with Orders("127.0.0.1:9001", "BACK01", password) as orders:
        expect([order.ref for order in orders.open_orders(firm="ANN")], [ann], "restated orders")
        orders.replace(ann, "0.003", "99000")
        bid(orders, "ANN")
        orders.cancel_all(firm="ANN")
        await expect_events(orders, "replaced ANN", "accepted ANN", "canceled ANN", "canceled ANN")
        expect((await orders.balances(firm="ANN"))["USD"].held, 0, "the hold after the cancels")
        expect(list(orders.open), [bob], "open orders")
    return bob


async def check_command(venue, password, bob):
    for words, expected in [
        ("--firm ANN list", "no open orders of firm ANN"),
        ("--firm ANN buy 0.001 BTC-USD 99000", "accepted"),
        ("--firm ANN list", "of firm ANN: buy 0.001"),
        ("list", f"order {bob} of firm BOB: buy 0.001"),
        (f"--firm ANN cancel {bob}", f"no open order {bob} of firm ANN"),
        (f"--firm BOB cancel {bob}", f"order {bob} cancel"),
        ("--firm EVE list", "no firm has the code EVE"),
        ("--firm ANNIE balances", "1 to 4 characters"),
        ("balances", "name the customer with --firm"),
    ]:
        command = f"LOCKSTEP_PASSWORD={password} lockstep order --user BACK01 {words} 2>&1 || true"
        output = await venue.run("sh", "-c", command)
        assert expected in output, f"{words}: {output}"


async def check_limit(password):
    """One customer gets the guide's 200 orders, and the others can still trade."""
    async with Orders("127.0.0.1:9001", "BACK01", password, ["BTC-USD"]) as orders:
        for _ in range(201):
            orders.enter("buy", "0.00002", "BTC-USD", "99000", firm="BOB")
        bid(orders, "ANN")
        await expect_events(orders, *["accepted BOB"] * 200, "rejected BOB", "accepted ANN")


async def run_all(binary, directory):
    with AsyncLauncher(binary, directory) as venue:
        (directory / "lockstep").symlink_to(binary)
        os.environ["PATH"] = f"{directory}:{Path(sys.executable).parent}:{os.environ['PATH']}"
        password = await run_guide(venue)
        venue.start("serve-again", binary, "serve", "--end-with-parent")
        await check_command(venue, password, await check_python(password))
        await check_limit(password)
    print("PASS the backend guide and the clients of a broker session")


if __name__ == "__main__":
    sys.exit(run_isolated(run_all))
