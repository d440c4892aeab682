"""What each client has seen, and its comparison with the export. It shares no code with the venue."""

from collections import Counter
from decimal import Decimal
from typing import NamedTuple

from checker import check


class Fill(NamedTuple):
    firm: str
    match: int
    side: str
    quantity: Decimal
    price: Decimal
    order_id: int
    client_id: str


class Facts(dict):
    """What the venue has stated once, and must state alike whenever it is asked again."""

    def __init__(self, subject):
        self.subject = subject

    def note(self, key, value):
        first = self.setdefault(key, value)
        check(first == value, f"{self.subject} {key} was {first}, and is now {value}")


def check_fills(clients, executions):
    """Each fill of the export has reached its client, under one id, and with the ids of its order. There is no other."""
    exported = Counter((row["user"], Fill(row["firm"], int(row["match_number"]), row["side"], Decimal(row["quantity"]),
                                          Decimal(row["price"]), int(row["order_reference"]), row["client_order_id"]))
                       for row in executions)
    seen = Counter((client.user, fill) for client in clients for fill in client.executions.values())
    lost, surplus = list(exported - seen), list(seen - exported)
    check(exported == seen, f"{len(lost)} fills were not delivered: {lost[:3]}; {len(surplus)} are not exported: {surplus[:3]}")


def check_orders(clients, events):
    """The venue has accepted exactly the orders that the clients know, so no retry has entered one again."""
    exported = Counter((row["user"], row["client_order_id"], int(row["order_reference"]))
                       for row in events if row["event"] in ("accepted", "replaced"))
    seen = Counter((client.user, name, order_id) for client in clients for name, order_id in client.order_ids.items())
    unknown, lost = list(exported - seen), list(seen - exported)
    check(exported == seen, f"{len(unknown)} orders are unknown to their clients: {unknown[:3]}; {len(lost)} are lost: {lost[:3]}")
