"""Checks that what each client reported to its user equals the export, or that the client reported the outcome as unknown.

The drivers of all five clients write one `Journal`. The checker reads nothing else but the export.
"""

import csv
from collections import Counter, defaultdict
from decimal import Decimal
from itertools import zip_longest
from typing import NamedTuple

CLIENTS = ["rust", "python", "command", "fix", "api"]
#: The fewest distinct reports of each kind that make a run meaningful.
REPORTS_MIN = {
    **{(client, "accepted"): 100 for client in CLIENTS},
    **{(client, "fill"): 30 for client in CLIENTS},
    **{(client, "canceled"): 5 for client in ["rust", "python", "fix"]},
    **{(client, "replaced"): 5 for client in ["python", "fix"]},
}
ACCEPTANCES = ("accepted", "replaced")
#: `done` answers a cancel. `rejected` includes "not executed".
ANSWERS = (*ACCEPTANCES, "done", "rejected", "unknown")
COMPARED = ("side", "price", "quantity")


class Terms(NamedTuple):
    side: str
    symbol: str
    price: Decimal
    #: For a replacement it includes what the predecessors have executed.
    quantity: Decimal


class Request(NamedTuple):
    """What a user meant."""

    client: str
    user: str
    id: str
    #: None for a cancel.
    terms: Terms | None
    #: True if the client generated an id and never printed it. `id` is then known only to the journal.
    is_anonymous: bool = False


class Report(NamedTuple):
    """What a client reported to its user. A field is None if the client does not state it."""

    client: str
    user: str
    #: Counts the starts of the client without memory. For FIX these are the losses of the translator's state.
    run: int
    #: One of `ANSWERS`, `restated`, `fill`, `canceled` or `void`.
    kind: str
    id: str | None
    side: str | None = None
    price: Decimal | None = None
    quantity: Decimal | None = None
    match: int | None = None
    #: FIX: the trading session and the number of the ExecID. For `void`, of the first void one.
    position: tuple[str, int] | None = None


class Listing(NamedTuple):
    """All pages of the trading API's history, oldest entry first."""

    user: str
    is_at_old_site: bool
    #: The id of an order that was accepted before the first page was requested, or None. Nothing earlier may be missing.
    follows: str | None
    #: Id, side, price and quantity.
    orders: list[tuple]
    #: The same, and the match number.
    fills: list[tuple]
    #: The filled quantity of each ended order, by id.
    ended: dict[str, Decimal]


class Journal:
    """Several threads append to this journal."""

    def __init__(self):
        self.requests, self.reports, self.listings = [], [], []


class Order(NamedTuple):
    terms: Terms
    sequence: int
    #: The `first_sequence` that it shares with its replacements.
    chain: str


class Fill(NamedTuple):
    user: str
    id: str
    side: str
    price: Decimal
    quantity: Decimal
    match: int
    sequence: int
    #: It distinguishes two timelines, which reuse match numbers and sequence numbers.
    time: str


class Export:
    """The rows of the tables `orders` and `executions`."""

    def __init__(self, orders=(), executions=()):
        sides = {"B": "buy", "S": "sell"}
        #: By user and id. There is more than one only if a request was executed twice.
        self.orders = defaultdict(list)
        #: The open quantity of each chain at the end.
        self.open = {}
        #: Its executed quantity, and the sequence number of its last event.
        self.executed = executed = Counter()
        self.last_sequence = {}
        #: The sequence number and its size after each event that left it open. A partial cancel lowers the size.
        self.sizes = defaultdict(list)
        for row in orders:
            if row["event"] == "rejected" or not (chain := row["first_sequence"]):
                continue
            self.open[chain], self.last_sequence[chain] = Decimal(row["open"]), int(row["sequence"])
            executed[chain] += Decimal(row["quantity"]) if row["event"] == "executed" else 0
            if self.open[chain]:
                self.sizes[chain].append((int(row["sequence"]), self.open[chain] + executed[chain]))
            known = self.orders[row["user"], row["client_order_id"]]
            if all(order.chain != chain for order in known):
                terms = Terms(sides[row["side"]], row["symbol"], Decimal(row["price"]), self.open[chain] + executed[chain])
                known.append(Order(terms, int(row["sequence"]), chain))
        #: By user and match number.
        self.fills = defaultdict(list)
        for row in executions:
            fill = Fill(row["user"], row["client_order_id"], sides[row["side"]], Decimal(row["price"]), Decimal(row["quantity"]),
                        int(row["match_number"]), int(row["sequence"]), row["time"])
            self.fills[fill.user, fill.match].append(fill)

    @classmethod
    def read(cls, directory, ignored_users):
        with open(directory / "orders.csv") as orders, open(directory / "executions.csv") as executions:
            return cls(*([row for row in csv.DictReader(file) if row["user"] not in ignored_users] for file in (orders, executions)))

    def all_fills(self):
        return {fill for fills in self.fills.values() for fill in fills}

    def fills_of(self, report):
        return [fill for fill in self.fills.get((report.user, report.match), []) if agrees(report, fill, "id", *COMPARED)]

    def sizes_since(self, order, sequence):
        """The sizes that an order has had from this sequence number on, oldest first."""
        earlier = [order.terms.quantity, *(size for at, size in self.sizes[order.chain] if at < sequence)]
        return [earlier[-1], *(size for at, size in self.sizes[order.chain] if at >= sequence)]

    def has_terms(self, order, report):
        """The trading API states an order's current size, and the other clients the requested one."""
        sizes = self.sizes_since(order, 0) if report.client == "api" else [order.terms.quantity]
        return any(agrees(report, order.terms._replace(quantity=size), *COMPARED) for size in sizes)

    def contradiction(self, report):
        """Returns the kind of violation and what the export has instead, or None if the report is true."""
        orders = self.orders.get((report.user, report.id), [])
        if report.kind == "fill" and not self.fills_of(report):
            fills = self.fills.get((report.user, report.match), [])
            return "fill under another id" if any(agrees(report, fill, *COMPARED) for fill in fills) else "wrong fill", fills
        if report.kind in (*ACCEPTANCES, "restated", "canceled") and not orders:
            return "reported order is not in the export", None
        if report.kind in (*ACCEPTANCES, "restated") and not any(self.has_terms(order, report) for order in orders):
            return "reported terms differ", orders
        if report.kind == "canceled" and all(self.open[order.chain] for order in orders):
            return "cancelled order is open", orders
        return None


class Violation(NamedTuple):
    client: str
    kind: str
    detail: str


def agrees(report, exported, *fields):
    return all(getattr(report, field) in (None, getattr(exported, field)) for field in fields)


def check(journal, export, old_site):
    """Returns all violations. `old_site` is the export of the site that the promotion has replaced."""
    # A request is journaled before its reports, so this order of copying misses none.
    reports = list(dict.fromkeys(journal.reports[:]))
    requests = journal.requests[:]
    return [*check_orders(requests, reports, export), *check_answers(requests, reports, export),
            *check_reports(reports, export, old_site), *check_delivery(requests, reports, export), *check_counts(reports),
            *(it for listing in journal.listings[:] for it in check_listing(listing, old_site if listing.is_at_old_site else export))]


def check_orders(requests, reports, export):
    """Each order of the export was requested, with these terms, and was executed once."""
    named = {(request.user, request.id): request for request in requests}
    unknown = {(report.user, report.id) for report in reports if report.kind == "unknown"}
    anonymous = Counter((it.user, it.terms) for it in requests if it.is_anonymous and (it.user, it.id) in unknown)
    # An order without a request is blamed on the client that its user has used most.
    senders = {user: client for (user, client), _ in Counter((it.user, it.client) for it in requests).most_common()[::-1]}
    for (user, id), orders in export.orders.items():
        if request := named.get((user, id)):
            if len(orders) > 1:
                yield Violation(request.client, "executed twice", f"{request}: {orders}")
            if any(order.terms != request.terms for order in orders):
                yield Violation(request.client, "executed with other terms", f"{request}: {orders}")
            continue
        for order in orders:
            anonymous[user, order.terms] -= 1
            if anonymous[user, order.terms] < 0:
                yield Violation(senders.get(user, user), "exported id was never requested", f"{user} {id!r}: {order}")


def check_answers(requests, reports, export):
    """Each request has an answer, and a rejected one had no effect."""
    answers = defaultdict(set)
    for report in reports:
        answers[report.client, report.user, report.id].add(report.kind)
    for request in requests:
        kinds = answers[request.client, request.user, request.id]
        if kinds.isdisjoint(ANSWERS):
            yield Violation(request.client, "no answer", str(request))
        if "rejected" in kinds and (orders := export.orders.get((request.user, request.id))):
            yield Violation(request.client, "rejected order was executed", f"{request}: {orders}")


def check_reports(reports, export, old_site):
    """Each report is true, or was true at the old site. FIX must name the lost ones as void, and no fill that stands."""
    voids = [report for report in reports if report.kind == "void"]
    for report in reports:
        is_void = report.position and any(
            (void.user, void.position[0]) == (report.user, report.position[0]) and void.position[1] <= report.position[1]
            for void in voids)
        if not (contradiction := export.contradiction(report)):
            if report.kind == "fill" and is_void and set(export.fills_of(report)) & set(old_site.fills_of(report)):
                yield Violation(report.client, "void fill stands", str(report))
        elif old_site.contradiction(report):
            yield Violation(report.client, contradiction[0], f"{report}: {contradiction[1]}")
        elif report.client == "fix" and report.position and not is_void:
            yield Violation(report.client, "lost report is not void", str(report))


def check_delivery(requests, reports, export):
    """Each fill was reported if the client that entered the order has lived to see it."""
    senders = {(request.user, request.id): request.client for request in requests}
    last_fix_run = max((report.run for report in reports if report.client == "fix"), default=0)
    delivered, acceptances = set(), defaultdict(list)
    for report in reports:
        # A translator without state cannot know which fills have arrived, so it must repeat all.
        if report.kind == "fill" and (report.client != "fix" or report.run == last_fix_run):
            delivered.update((report.client, fill) for fill in export.fills_of(report))
        if report.kind in ACCEPTANCES:
            orders = export.orders.get((report.user, report.id), [])
            acceptances[report.client, report.user, report.run] += [order.sequence for order in orders]
    # A stream is ordered, so a run has seen everything between its first acceptance and its last. `lockstep order` has
    # only one, and waits for the fills that have the same sequence number.
    seen = defaultdict(list)
    for (client, user, _), sequences in acceptances.items():
        if sequences:
            seen[client, user].append(range(min(sequences), max(sequences) + (client == "command")))
    for fill in export.all_fills():
        client = senders.get((fill.user, fill.id))
        is_due = client in ("fix", "api") or any(fill.sequence in span for span in seen[client, fill.user])
        if client == "command":
            # `lockstep order` reports only on its own order, not on an earlier one that rests.
            is_due &= any(order.sequence == fill.sequence for order in export.orders[fill.user, fill.id])
        if is_due and (client, fill) not in delivered:
            yield Violation(client, "missing fill", str(fill))


def check_listing(listing, export):
    """The history is a prefix of the export that reaches `listing.follows`: no entry is missing, repeated, moved or void."""
    orders = sorted((order.sequence, id, order) for (user, id), named in export.orders.items() for order in named
                    if user == listing.user)
    fills = sorted((fill for fill in export.all_fills() if fill.user == listing.user), key=lambda fill: fill.match)
    now = next((sequence for sequence, id, _ in orders if id == listing.follows), 0)
    # A row is the set of its true forms, because an order can shrink while the pages are read.
    order_rows = [{(id, it.terms.side, it.terms.price, size) for size in export.sizes_since(it, now)} for _, id, it in orders]
    tables = [("orders", listing.orders, order_rows, sum(sequence <= now for sequence, _, _ in orders)),
              ("fills", listing.fills, [{(it.id, it.side, it.price, it.quantity, it.match)} for it in fills],
               sum(it.sequence < now for it in fills))]
    for name, listed, exported, length_min in tables:
        for index, (entry, row) in enumerate(zip_longest(listed, exported[:max(len(listed), length_min)])):
            if row is None or entry not in row:
                yield Violation("api", f"listed {name} differ", f"entry {index} of {len(listed)} is {entry}, not {row}")
                break
    for _, id, order in orders:
        filled = None if export.open[order.chain] else export.executed[order.chain]
        if (id in listing.ended or export.last_sequence[order.chain] < now) and listing.ended.get(id) != filled:
            yield Violation("api", "listed outcome differs", f"{id} has ended with {listing.ended.get(id)}, not {filled}")


def count(reports):
    """The distinct reports by client and kind. A repeat in another run does not count."""
    return Counter((client, kind) for client, kind, *_ in {(it.client, it.kind, it.id, it.match) for it in reports})


def check_counts(reports):
    counts = count(reports)
    for (client, kind), minimum in REPORTS_MIN.items():
        if counts[client, kind] < minimum:
            yield Violation(client, "too few reports", f"{counts[client, kind]} of the kind {kind}, not {minimum}")


def summarize(violations):
    """One line for each client and kind, with the count and an example."""
    groups = defaultdict(list)
    for violation in violations:
        groups[violation.client, violation.kind].append(violation.detail)
    return "\n".join(f"{client}: {kind}: {len(details)}, such as {details[0][:600]}"
                     for (client, kind), details in sorted(groups.items()))
