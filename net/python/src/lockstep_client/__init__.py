"""Order entry, market data, drop copy and transfers for a Lockstep venue, on asyncio."""

from .book import Book, Level, RestingOrder, StaleBook
from .drop_copy import DropCopy, Report, Settlement, Transfer
from .feed import Feed, Update, reference_data
from .instrument import Fee, Instrument, Scale, Side
from .orders import (REJECTED_CANCEL_ONLY, REJECTED_NOT_EXECUTED, REJECTED_SCALE, REJECTED_STALE, RULE_REJECTS, AnswerDiffers,
                     Balance, Event, Order, Orders)
from .rejects import REJECT_TEXTS
from .soup import MessagesLost, NotAuthorized, Position, SessionEnded, Unavailable, VenueError
from .wallet import BooksDiffer, Change, TransferRequest, Wallet, balance_changes

__all__ = [
    "Balance", "Book", "DropCopy", "Event", "Fee", "Feed", "Instrument", "Level", "MessagesLost", "NotAuthorized", "Order",
    "Orders", "Position", "Report", "RestingOrder", "Scale", "SessionEnded", "Settlement", "Side", "Transfer", "Unavailable",
    "StaleBook", "Update", "VenueError", "BooksDiffer", "Change", "TransferRequest", "Wallet", "balance_changes",
    "REJECT_TEXTS", "REJECTED_CANCEL_ONLY", "REJECTED_STALE", "RULE_REJECTS", "reference_data",
    "AnswerDiffers", "REJECTED_NOT_EXECUTED", "REJECTED_SCALE",
]
