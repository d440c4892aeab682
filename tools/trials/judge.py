"""Judges what clients of a group have sent and received. Usage: judge.py HISTORY [--orders FILE] [--messages-min N]

It knows the history (traders.py), the specification of OUCH and a plain order book (book.py). It shares no code with the
venue, and asks it nothing.

1. Each number of a user's stream has one message for ever, from 1 without a gap.
2. What was received once is in the stream that is read at the end.
3. An order is answered once, however often it was sent.
4. There is one order of all orders, without a gap. What was sent after an answer was received comes later in it than what
   was answered, whoever sent it and whichever node led.
5. Every client was told exactly what a plain order book gives if it executes the orders, cancels and replacements in this order.
6. An order that was cancelled or replaced does nothing any more, also if there was no answer.

4 and 5 together say that the history is linearizable. The venue names the order itself, so nothing has to be searched for: orders have
references, and the log says between which of them a cancel lies.

With `--orders`, the table `orders` of `lockstep journal export --format csv`: the log has what clients were told, and no
event that nobody was told. A history with cancels needs it.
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


class Wrong(Exception):
    """The venue broke a promise."""


def check(is_so, what):
    if not is_so:
        raise Wrong(what)


def read(path):
    with open(path) as file:
        return [json.loads(line) for line in file]


def streams(events):
    """user -> list of messages, and when each was first received."""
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


def check_answers(told):
    for user, messages in told.items():
        answers = Counter(message.ref for message in messages if message.kind in "AJU")
        twice = sorted(ref for ref, count in answers.items() if count > 1)
        check(not twice, f"orders {twice[:5]} of {user} were answered twice")


def check_order(events, told, first):
    """Returns (user, number, message) of the accepted orders and replacements, in the venue's order."""
    sent = {}
    for event in events:
        if event["event"] == "send" and "cancel" not in event:
            sent.setdefault((event["user"], event["ref"]), event["at"])
    orders = []
    for user, messages in told.items():
        for number, message in enumerate(messages, 1):
            if message.kind in "AU":
                check((user, message.ref) in sent, f"order {message.ref} of {user} was accepted and never sent")
                orders.append((message, sent[user, message.ref], first[user, number], user, number))
    orders.sort(key=lambda order: order[0].reference)
    references = [order[0].reference for order in orders]
    check(references == list(range(1, len(orders) + 1)), "order references have a gap, or one was given twice")
    stamps = [order[0].timestamp for order in orders]
    check(stamps == sorted(stamps), "order references and times are in different orders")
    # Everything that comes later in the venue must have been answered after this was sent.
    earliest_answer = float("inf")
    for message, sent_at, answered_at, user, _ in reversed(orders):
        check(earliest_answer >= sent_at,
              f"order {message.ref} of {user} was sent after an order was answered that comes later in the venue")
        earliest_answer = min(earliest_answer, answered_at)
    return [(user, number, message) for message, _, _, user, number in orders]


def with_cancels(told, accepted, path):
    """Puts the cancels that clients asked for between the orders, as the log has them."""
    cancels = [(user, number, message) for user, messages in told.items()
               for number, message in enumerate(messages, 1) if message.kind == "C" and message.reason == "U"]
    if not cancels:
        return accepted
    check(path, "a history with cancels needs the table of orders: --orders")
    with open(path, newline="") as file:
        places = {(row["user"], int(row["number"])): int(row["sequence"]) for row in csv.DictReader(file)}
    for user, number, message in [*accepted, *cancels]:
        check((user, number) in places, f"{user} was told {message}, and the log lacks it")
    places_of_orders = [places[user, number] for user, number, _ in accepted]
    check(places_of_orders == sorted(places_of_orders), "the log has the orders in another order than their references")
    return sorted([*accepted, *cancels], key=lambda done: places[done[0], done[1]])


def execute(events, done):
    """Lets a plain order book do what the venue says that it has done, with the values that the clients sent."""
    changes = {(event["user"], event.get("original", event["ref"])): event for event in events
               if event["event"] == "send" and ("cancel" in event or "original" in event)}
    venue = book.Venue()
    for user, _, message in done:
        if message.kind == "A":
            venue.accept(user, message)
            continue
        ref = message.original if message.kind == "U" else message.ref
        asked, order = changes.get((user, ref)), venue.live(user, ref)
        check(asked, f"{user} was told {message}, and never asked for it")
        check(order, f"{user} was told {message}, and order {ref} is not live")
        if message.kind == "U":
            check("original" in asked and asked["ref"] == message.ref, f"{user} was told {message}, and asked for {asked}")
            venue.replace(order, message.ref, asked["total"], asked["price"])
        else:
            # A replacement with fewer shares than were executed meanwhile cancels the order.
            venue.cancel(order, asked["cancel"] if "cancel" in asked else asked["total"])
    return venue


def check_gone(events, told, venue):
    """What a client has cancelled or replaced must not trade later, whether there was an answer or not."""
    rejected = {(user, message.ref) for user, messages in told.items() for message in messages if message.kind == "J"}
    kept = {(event["user"], event["original"]) for event in events
            if event["event"] == "send" and "original" in event and (event["user"], event["ref"]) in rejected}
    last = {(user, message.ref): (number, message) for user, messages in told.items()
            for number, message in enumerate(messages, 1) if message.kind in "EC"}
    for event in events:
        user = event.get("user")
        gone = {ref for ref in event.get("gone", []) if (user, ref) not in kept}
        late = [last[user, ref][1] for ref in gone if (user, ref) in last and last[user, ref][0] > event["number"]]
        check(not late, f"{user} had cancelled or replaced an order, and was told later: {late[:1]}")
        check(not any(venue.live(user, ref) for ref in gone), f"{user} had cancelled or replaced one of {gone}, and it is live")


def check_book(told, venue):
    """Returns the number of trades."""
    expected = venue.told
    for user, messages in told.items():
        found = [summary for message in messages if (summary := book.summary(message))]
        for ours, theirs in zip_longest(expected[user], found):
            check(ours == theirs, f"{user} was told {theirs}, and an order book gives {ours}")
    return sum(event[0] == "executed" for events in expected.values() for event in events) // 2


def check_log(told, path):
    """Returns the number of events in the log."""
    with open(path, newline="") as file:
        rows = list(csv.DictReader(file))
    sequences = [int(row["sequence"]) for row in rows]
    check(sequences == sorted(sequences), "the log is not in the order of its sequence numbers")
    events = {"A": "accepted", "E": "executed", "C": "canceled", "J": "rejected", "U": "replaced"}
    log = Counter((row["user"], int(row["number"]), row["event"], int(row["user_ref_num"])) for row in rows)
    heard = Counter((user, number, events[message.kind], message.ref) for user, messages in told.items()
                    for number, message in enumerate(messages, 1) if message.kind in events)
    check(not heard - log, f"clients were told this, and the log lacks it: {list(heard - log)[:3]}")
    check(not log - heard, f"the log has this, and nobody was told: {list(log - heard)[:3]}")
    return len(rows)


def judge(history, orders=None):
    """Returns the counts, or raises Wrong. `orders`: a table of the log."""
    events = read(history)
    told, first = streams(events)
    check_answers(told)
    accepted = check_order(events, told, first)
    done = with_cancels(told, accepted, orders)
    venue = execute(events, done)
    counts = {"messages": sum(len(messages) for messages in told.values()), "orders": len(accepted),
              "changes": sum(message.kind != "A" for _, _, message in done), "trades": check_book(told, venue)}
    check_gone(events, told, venue)
    if orders:
        counts["events of the log"] = check_log(told, orders)
    return counts


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("history")
    parser.add_argument("--orders")
    parser.add_argument("--messages-min", type=int, default=100)
    arguments = parser.parse_args()
    try:
        counts = judge(arguments.history, arguments.orders)
        check(counts["messages"] >= arguments.messages_min, f"too few messages to say anything: {counts}")
    except Wrong as why:
        print(f"WRONG: {why}")
        return 1
    print("exact:", ", ".join(f"{count} {name}" for name, count in counts.items()))
    return 0


if __name__ == "__main__":
    sys.exit(main())
