"""Stock freqtrade trades live while the trading API is upgraded. Its orders and its profit must equal the export.

Usage: trading_freqtrade.py BINARY DIRECTORY FREQTRADE, as root, with the Python environment of trading.py. FREQTRADE is the
executable from requirements-freqtrade.txt. It takes some minutes, because freqtrade waits for a complete candle.
"""

import asyncio
import contextlib
import json
import os
import sqlite3
import sys
import time
from collections import defaultdict
from decimal import Decimal

from cluster import expect, run_isolated
from launcher import eventually
from trading_venue import MARKET, SMALL, URLS, Venue

TRADES, ENTRIES = 2, 3
WAIT_SECONDS_MAX = 400

#: Each trade buys 1 BTC with each of its limit orders, and sells everything with a market order.
STRATEGY = f"""
from freqtrade.persistence import Trade
from freqtrade.strategy import IStrategy

class Check(IStrategy):
    timeframe, stoploss, minimal_roi, position_adjustment_enable = "1m", -0.5, {{}}, True
    order_types = dict(entry="limit", exit="market", stoploss="market", stoploss_on_exchange=False)

    def populate_indicators(self, dataframe, metadata):
        return dataframe

    def populate_entry_trend(self, dataframe, metadata):
        return dataframe.assign(enter_long=1)

    def populate_exit_trend(self, dataframe, metadata):
        return dataframe

    def confirm_trade_entry(self, **_):
        return len(Trade.get_trades_proxy()) < {TRADES}

    def custom_entry_price(self, **_):
        return 1000

    def adjust_trade_position(self, trade, **_):
        return 1000 if not trade.has_open_orders and trade.nr_of_successful_entries < {ENTRIES} else None

    def custom_exit(self, trade, **_):
        return not trade.has_open_orders and trade.nr_of_successful_entries == {ENTRIES}
"""


def start_freqtrade(venue, credentials):
    pricing = {"price_side": "other", "use_order_book": True, "order_book_top": 1}
    exchange = {"name": "coinbaseexchange", "key": credentials["key"], "secret": credentials["secret"],
                "password": credentials["passphrase"], "pair_whitelist": [MARKET], "ccxt_config": {"urls": {"api": URLS}}}
    config = {"dry_run": False, "initial_state": "running", "exchange": exchange, "pairlists": [{"method": "StaticPairList"}],
              "stake_currency": "USD", "stake_amount": 1000, "max_open_trades": 1, "entry_pricing": pricing,
              "exit_pricing": pricing, "internals": {"process_throttle_secs": 1}, "db_url": "sqlite:///freqtrade.sqlite"}
    (venue.directory / "config.json").write_text(json.dumps(config))
    (venue.directory / "user_data/strategies").mkdir(parents=True)
    (venue.directory / "user_data/strategies/check.py").write_text(STRATEGY)
    return venue.start("freqtrade", os.path.abspath(sys.argv[4]), "trade", "--config=config.json", "--strategy=Check")


def select(venue, query):
    with contextlib.closing(sqlite3.connect(venue.directory / "freqtrade.sqlite")) as database:
        return database.execute(query).fetchall()


async def compare(venue):
    orders, executions, ledger = await venue.export("orders", "executions", "ledger")
    totals = defaultdict(lambda: [0, 0])
    for row in executions:
        totals[row["order_reference"]][0] += Decimal(row["quantity"])
        totals[row["order_reference"]][1] += Decimal(row["quantity"]) * Decimal(row["price"])
    exported = [(row["order_reference"], {"B": "buy", "S": "sell"}[row["side"]], "closed", *totals[row["order_reference"]])
                for row in orders if (row["user"], row["event"]) == ("BOT1", "accepted")]
    expect(len(exported), TRADES * (ENTRIES + 1), "exported orders")
    expect(select(venue, "select order_id, side, status, filled, cost from orders order by id"), exported, "freqtrade's orders")
    matches = {row["match_number"] for row in executions if row["user"] == "BOT1"}
    profit = sum(Decimal(row["change"]) for row in ledger
                 if (row["firm"], row["asset"]) == ("ALFA", "USD") and row["match_number"] in matches)
    expect(select(venue, "select round(sum(close_profit_abs), 6) from trades"), [(float(profit),)], "freqtrade's profit")
    return profit


async def run_all(binary, directory):
    async with Venue(binary, directory) as venue:
        await venue.serve(*SMALL, voters=1)
        bot, maker = await venue.two_keys()
        taker = await venue.key("BOT3", "ALFA")
        await maker.order("buy", 100, 995)
        await maker.order("sell", 100, 1005)
        freqtrade = start_freqtrade(venue, bot.credentials)

        async def wait_for(query):
            deadline = time.monotonic() + WAIT_SECONDS_MAX
            while "Changing state to: RUNNING" not in venue.log("freqtrade") or not select(venue, query):
                assert freqtrade.poll() is None and time.monotonic() < deadline, f"{query}\n{venue.log('freqtrade')[-3000:]}"
                # A minute without a trade has no candle.
                await taker.order("buy", "0.01")
                await asyncio.sleep(1)

        for entry in range(TRADES * ENTRIES):
            order = f"select * from (select * from orders where side = 'buy' order by id limit 1 offset {entry})"
            await wait_for(order)
            await maker.order("sell", "0.25")
            await wait_for(f"{order} where filled = 0.25")
            await venue.upgrade_api()
            await maker.order("sell", "0.75")
            # This upgrade coincides with freqtrade's next order.
            await venue.upgrade_api()
        await wait_for(f"select * from trades where id = {TRADES} and not is_open")
        profit = await eventually(lambda: compare(venue))
        print(f"PASS freqtrade: {TRADES} trades through {2 * TRADES * ENTRIES} upgrades, with the ledger's profit of {profit} USD")


if __name__ == "__main__":
    os.environ["no_proxy"] = "127.0.0.1"
    sys.exit(run_isolated(run_all))
