"""Order entry, market data and drop copy for a Lockstep venue, on asyncio."""

from .book import Book, Level, RestingOrder
from .drop_copy import DropCopy, Report
from .feed import Feed, Update, reference_data
from .instrument import Instrument, Scale, Side
from .orders import REJECTED_CANCEL_ONLY, REJECTED_STALE, RULE_REJECTS, Event, Order, Orders
from .rejects import REJECT_TEXTS
from .soup import MessagesLost, NotAuthorized, Position, SessionEnded, Unavailable, VenueError

__all__ = [
    "Book", "DropCopy", "Event", "Feed", "Instrument", "Level", "MessagesLost", "NotAuthorized", "Order", "Orders",
    "Position", "Report", "RestingOrder", "Scale", "SessionEnded", "Side", "Unavailable", "Update", "VenueError",
    "REJECT_TEXTS", "REJECTED_CANCEL_ONLY", "REJECTED_STALE", "RULE_REJECTS", "reference_data",
]
