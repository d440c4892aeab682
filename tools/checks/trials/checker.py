"""Checks a client history for linearizability. Usage: checker.py HISTORY [--orders FILE] [--messages-min N]

It uses the history (traders.py), the OUCH specification and a reference order book (book.py). It shares no code with the
venue and never queries it.

1. A user's stream is numbered from 1 without gaps, and a number's message never changes.
2. Every message that was received is in the stream that is reread at the end.
3. An order gets one response, however often it was sent.
4. All orders are totally ordered, without gaps. An order sent after another's response was received comes later, across all
   clients and leaders.
5. Every client received exactly what the reference book produces for the orders, cancels and replacements in that order.
6. An order that was cancelled or replaced has no further effect, even if the request got no response.

4 and 5 together mean that the history is linearizable. No search is needed, because the venue exposes its order: orders have
references, and the log sequences each cancel between them.

`--orders` takes the table `orders` of `lockstep journal export --format csv`. The log must contain exactly the events that
clients received. A history with cancels requires it.
"""

import argparse
import csv
import json
import sys
from collections import Counter, defaultdict
from itertools import zip_longest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "interop"))
import book  # noqa: E402
import ouch50  # noqa: E402

# The venue's options in a funded execution. ledger.py checks fees from drop copy, so their high bytes are skipped.
ouch50.OPTIONS |= {213: ("fee", "8xQ"), 214: ("fee_asset", "8s")}


class Violation(Exception):
    """The venue violated a guarantee."""


def check(condition, what):
    if not condition:
        raise Violation(what)


def read(path):
    with open(path) as file:
        return [json.loads(line) for line in file]


def streams(events):
    """Returns each user's list of messages, and when each was first received."""
    found, first = defaultdict(dict), {}
    for event in events:
        if event["event"] not in ("receive", "again"):
            continue
        user, number = event["user"], event["number"]
        known = found[user].setdefault(number, event["message"])
        check(known == event["message"], f"message {number} of {user} was {known} and is now {event['message']}")
        first.setdefault((user, number), event["at"])
    for user, messages in found.items():
        check(sorted(messages) == list(range(1, len(messages) + 1)), f"the stream of {user} has a gap")
        again = {e["number"] for e in events if e["event"] == "again" and e["user"] == user}
        lost = sorted(set(messages) - again)
        check(not lost, f"{user} has received messages {lost[:5]}…, and they are not in the stream any more")
    return {user: [ouch50.decode(bytes.fromhex(messages[n])) for n in sorted(messages)]
            for user, messages in found.items()}, first


def check_responses(by_user):
    for user, messages in by_user.items():
        responses = Counter(message.ref for message in messages if message.kind in "AJU")
        twice = sorted(ref for ref, count in responses.items() if count > 1)
        check(not twice, f"orders {twice[:5]} of {user} got two responses")


def check_order(events, by_user, first):
    """Returns (user, number, message) of the accepted orders and replacements, in the venue's order."""
    sent = {}
    for event in events:
        if event["event"] == "send" and "cancel" not in event:
            sent.setdefault((event["user"], event["ref"]), event["at"])
    orders = []
    for user, messages in by_user.items():
        for number, message in enumerate(messages, 1):
            if message.kind in "AU":
                check((user, message.ref) in sent, f"order {message.ref} of {user} was accepted and never sent")
                orders.append((message, sent[user, message.ref], first[user, number], user, number))
    orders.sort(key=lambda order: order[0].reference)
    references = [order[0].reference for order in orders]
    check(references == list(range(1, len(orders) + 1)), "order references have a gap, or one was given twice")
    stamps = [order[0].timestamp for order in orders]
    check(stamps == sorted(stamps), "order references and times are in different orders")
    # Every order that is sequenced later must have received its response after this one was sent.
    earliest_response = float("inf")
    for message, sent_at, responded_at, user, _ in reversed(orders):
        check(earliest_response >= sent_at,
              f"order {message.ref} of {user} was sent after the response to an order that is sequenced later")
        earliest_response = min(earliest_response, responded_at)
    return [(user, number, message) for message, _, _, user, number in orders]


def with_cancels(by_user, accepted, path):
    """Merges the clients' cancels into the orders, in log order."""
    cancels = [(user, number, message) for user, messages in by_user.items()
               for number, message in enumerate(messages, 1) if message.kind == "C" and message.reason == "U"]
    if not cancels:
        return accepted
    check(path, "a history with cancels needs the table of orders: --orders")
    with open(path, newline="") as file:
        sequences = {(row["user"], int(row["number"])): int(row["sequence"]) for row in csv.DictReader(file)}
    for user, number, message in [*accepted, *cancels]:
        check((user, number) in sequences, f"{user} received {message}, which is not in the log")
    order_sequences = [sequences[user, number] for user, number, _ in accepted]
    check(order_sequences == sorted(order_sequences), "the log has the orders in another order than their references")
    return sorted([*accepted, *cancels], key=lambda done: sequences[done[0], done[1]])


def execute(events, done):
    """Replays the venue's sequence of requests in the reference book, with the values that the clients sent."""
    changes = {(event["user"], event.get("original", event["ref"])): event for event in events
               if event["event"] == "send" and ("cancel" in event or "original" in event)}
    venue = book.Venue()
    for user, _, message in done:
        if message.kind == "A":
            venue.accept(user, message)
            continue
        ref = message.original if message.kind == "U" else message.ref
        requested, order = changes.get((user, ref)), venue.live(user, ref)
        check(requested, f"{user} received {message}, but never requested it")
        check(order, f"{user} received {message}, and order {ref} is not live")
        if message.kind == "U":
            check("original" in requested and requested["ref"] == message.ref, f"{user} received {message}, but requested {requested}")
            venue.replace(order, message.ref, requested["total"], requested["price"])
        else:
            # A replacement whose total is below the executed quantity cancels the order.
            venue.cancel(order, requested["cancel"] if "cancel" in requested else requested["total"])
    return venue


def check_gone(events, by_user, venue):
    """An order that a client cancelled or replaced must not trade later, whether or not the request got a response."""
    rejected = {(user, message.ref) for user, messages in by_user.items() for message in messages if message.kind == "J"}
    kept = {(event["user"], event["original"]) for event in events
            if event["event"] == "send" and "original" in event and (event["user"], event["ref"]) in rejected}
    last = {(user, message.ref): (number, message) for user, messages in by_user.items()
            for number, message in enumerate(messages, 1) if message.kind in "EC"}
    for event in events:
        user = event.get("user")
        gone = {ref for ref in event.get("gone", []) if (user, ref) not in kept}
        late = [last[user, ref][1] for ref in gone if (user, ref) in last and last[user, ref][0] > event["number"]]
        check(not late, f"{user} had cancelled or replaced an order, and later received: {late[:1]}")
        check(not any(venue.live(user, ref) for ref in gone), f"{user} had cancelled or replaced one of {gone}, and it is live")


def check_book(by_user, venue):
    """Returns the number of trades."""
    expected = venue.messages
    for user, messages in by_user.items():
        found = [summary for message in messages if (summary := book.summary(message))]
        for ours, theirs in zip_longest(expected[user], found):
            check(ours == theirs, f"{user} received {theirs}, but the reference book gives {ours}")
    return sum(event[0] == "executed" for events in expected.values() for event in events) // 2


def check_log(by_user, path):
    """Returns the number of events in the log."""
    with open(path, newline="") as file:
        rows = list(csv.DictReader(file))
    sequences = [int(row["sequence"]) for row in rows]
    check(sequences == sorted(sequences), "the log is not in the order of its sequence numbers")
    events = {"A": "accepted", "E": "executed", "C": "canceled", "J": "rejected", "U": "replaced"}
    log = Counter((row["user"], int(row["number"]), row["event"], int(row["user_ref_num"])) for row in rows)
    received = Counter((user, number, events[message.kind], message.ref) for user, messages in by_user.items()
                    for number, message in enumerate(messages, 1) if message.kind in events)
    check(not received - log, f"clients received events that are not in the log: {list(received - log)[:3]}")
    check(not log - received, f"the log has events that no client received: {list(log - received)[:3]}")
    return len(rows)


def check_history(history, orders=None):
    """Returns the counts, or raises Violation. `orders`: a table of the log."""
    events = read(history)
    by_user, first = streams(events)
    check_responses(by_user)
    accepted = check_order(events, by_user, first)
    done = with_cancels(by_user, accepted, orders)
    venue = execute(events, done)
    counts = {"messages": sum(len(messages) for messages in by_user.values()), "orders": len(accepted),
              "changes": sum(message.kind != "A" for _, _, message in done), "trades": check_book(by_user, venue)}
    check_gone(events, by_user, venue)
    if orders:
        counts["events of the log"] = check_log(by_user, orders)
    return counts


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("history")
    parser.add_argument("--orders")
    parser.add_argument("--messages-min", type=int, default=100)
    arguments = parser.parse_args()
    try:
        counts = check_history(arguments.history, arguments.orders)
        check(counts["messages"] >= arguments.messages_min, f"too few messages for a meaningful check: {counts}")
    except Violation as why:
        print(f"VIOLATION: {why}")
        return 1
    print("linearizable:", ", ".join(f"{count} {name}" for name, count in counts.items()))
    return 0


if __name__ == "__main__":
    sys.exit(main())
