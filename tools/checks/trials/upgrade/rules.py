"""Order rules whose state the trial knows by itself, and a firm whose orders show that state.

The rules see every order, but reject only those of that firm. `ticket` accepts only one quantity, which grows by a step with each
accepted order, and by a lot with each fill. `ceiling` rejects prices above a field that the operator sets.
"""

import re

from checker import check, ouch50
from upgrade.clients import LOT, SYMBOL, TICK, OuchClient

FIRM_ID, FIRM, USER = 103, "RULE", "PROBE"
FIRST_TICKET_LOTS = 100
#: A buy at such a price trades with the other clients' offers, but not with their parked ones.
CEILING_TICKS = range(10_001_000, 10_040_000)
FAT_FINGER, RESTRICTED = 0x06, 0x22

TICKET = """{header}
state ticket: number = {first} per firm
on trade ticket = ticket + {lot}
reject restricted if firm == "{firm}" and quantity != ticket
next ticket = ticket + {step}
"""
CEILING = """rule ceiling
state ceiling: number = {first} per firm
reject fat_finger if firm == "{firm}" and has_price and price > ceiling
"""


class Probe(OuchClient):
    """Its thread is never started."""

    def note(self, event, number=None, message=None, **fields):
        super().note(event, number, message, **fields)
        if event == "receive" and (response := ouch50.decode(bytes.fromhex(message))).kind in "AJ":
            self.reject_code = response.get("reason")

    def buy(self, lots, ticks):
        """Sends an IOC order, and returns its reject code or None."""
        self.ref += 1
        self.exchange([({"ref": self.ref}, ouch50.enter(self.ref, "B", lots, SYMBOL, ticks, "3", f"{self.ref}"))])
        return self.reject_code


class Rules:
    def __init__(self, trial, gateway):
        """Deploys `ticket` without a name, as 0.4.0 can."""
        self.trial, self.client = trial, Probe(USER, FIRM, [gateway], trial.seed)
        self.ticket, self.ceiling, self.is_named = FIRST_TICKET_LOTS, CEILING_TICKS[0], False
        self.step = 1
        trial.admin("define", "firm", "--id", str(FIRM_ID), "--code", FIRM)
        trial.define_session(USER, FIRM)
        trial.treasury.fund(FIRM_ID)
        self.activate("rules", "rules_2")
        self.deploy_ticket("version 2")

    def activate(self, *features):
        for name in features:
            self.trial.at_leader("feature", "activate", f"{name}=on", "--yes")

    def deploy(self, source):
        (self.trial.directory / "next.rule").write_text(source)
        self.trial.at_leader("rule", "deploy", "next.rule", "--yes")

    def deploy_ticket(self, header):
        self.deploy(TICKET.format(header=header, first=FIRST_TICKET_LOTS * LOT, firm=FIRM, step=self.step * LOT, lot=LOT))

    def number_in_force(self, *name):
        [number] = re.findall(r"(\d+) +in force", self.trial.at_leader("rule", "show", *name))
        return number

    def change_step(self):
        """The new version must take over the state."""
        self.step += 1
        self.deploy_ticket("rule ticket" if self.is_named else "version 2")

    def add_named_rules(self):
        """Names the first rule as docs/how-to/several-rules.md does, and adds the second."""
        self.activate("named_rules")
        self.deploy_ticket(f"rule ticket\nupgrades {self.number_in_force()}")
        self.deploy(CEILING.format(first=self.ceiling * TICK, firm=FIRM))
        self.is_named = True

    def set_ceiling(self):
        self.ceiling = self.client.random.choice(CEILING_TICKS)
        self.trial.at_leader("rule", "set", "ceiling", self.number_in_force("ceiling"), f"ceiling={self.ceiling * TICK}",
                             "--firm", FIRM, "--yes")

    def check(self):
        """Each rule must reject the order just beyond its limit, and accept the one at it."""
        fills = len(self.client.executions)
        orders = [(self.ticket + 1, self.ceiling, RESTRICTED), *[(self.ticket, self.ceiling + 1, FAT_FINGER)] * self.is_named,
                  (self.ticket, self.ceiling, None)]
        for lots, ticks, expected in orders:
            code = self.client.buy(lots, ticks)
            check(code == expected, f"an order of {lots} lots at {ticks} ticks has the reject code {code}, not {expected}")
        self.client.leave()
        self.catch_up()
        self.ticket += self.step + len(self.client.executions) - fills

    def catch_up(self):
        """Receives the client's new messages, such as fills. The client must not stay, because it sends no heartbeats."""
        self.client.log_in()
        self.client.leave()
