// One instrument's book and trades, from the WebSocket feed (docs/reference/json-feed.md).
//
// A subscription never reconnects. Its owner replaces it when `hasFailed` returns true.

import { SPAN_MAX } from "./chart.js";
import { units } from "./decimal.js";
import { get, parse } from "./http.js";

/** As many as the feed's REST endpoint has. */
const TRADES_MAX = 1000;
/** The feed sends a heartbeat each second while it is live. */
const STALE_MS = 3500;
const FAILED_MS = 10000;

export class Subscription {
  /** `[price, size]` by the price in units. */
  levels = { buy: new Map(), sell: new Map() };
  /** Oldest first. */
  trades = [];
  /** `{ second, price, volume }` for each second with trades, oldest first. The volume is in units. */
  seconds = [];
  hasBook = false;
  #socket;
  #receivedMs = Date.now();

  constructor(product) {
    this.product = product;
    this.#socket = new WebSocket(new URL("feed/", location.href).href.replace(/^http/, "ws"));
    const request = { type: "subscribe", product_ids: [product], channels: ["level2", "matches", "heartbeat"] };
    this.#socket.onopen = () => this.#socket.send(JSON.stringify(request));
    this.#socket.onmessage = ({ data }) => this.#handle(parse(data));
  }

  close() {
    this.#socket.close();
  }

  isLive() {
    return this.hasBook && this.#socket.readyState === WebSocket.OPEN && Date.now() - this.#receivedMs < STALE_MS;
  }

  hasFailed() {
    return this.#socket.readyState === WebSocket.CLOSED || Date.now() - this.#receivedMs > FAILED_MS;
  }

  /** The best `count` levels of a side as `[price, size]`, best first. It avoids sorting a deep book. */
  best(side, count) {
    const isBetter = side === "buy" ? (a, b) => a > b : (a, b) => a < b;
    const prices = [];
    for (const price of this.levels[side].keys()) {
      const at = prices.findLastIndex((other) => isBetter(other, price)) + 1;
      if (at < count) prices.splice(at, 0, price);
      if (prices.length > count) prices.pop();
    }
    return prices.map((price) => this.levels[side].get(price));
  }

  #handle(message) {
    this.#receivedMs = Date.now();
    switch (message.type) {
      case "snapshot":
        this.levels = { buy: new Map(), sell: new Map() };
        for (const [price, size] of message.bids) this.#setLevel("buy", price, size);
        for (const [price, size] of message.asks) this.#setLevel("sell", price, size);
        this.hasBook = true;
        this.#loadTrades();
        break;
      case "l2update":
        for (const change of message.changes) this.#setLevel(...change);
        break;
      case "match":
        this.#addTrade(message);
        break;
      case "broken_match":
        for (const trade of this.trades) trade.isBusted ||= trade.id === BigInt(message.trade_id);
        break;
      case "error":
        // Trades were lost, or the instrument is gone.
        this.close();
        break;
    }
  }

  #setLevel(side, price, size) {
    if (units(size) === 0n) this.levels[side].delete(units(price));
    else this.levels[side].set(units(price), [price, size]);
  }

  /** Puts the feed's earlier trades before those that have arrived meanwhile. */
  async #loadTrades() {
    const earlier = await get(`feed/products/${encodeURIComponent(this.product)}/trades?limit=${TRADES_MAX}`).catch(() => []);
    if (!earlier.length) return;
    const arrived = this.trades;
    [this.trades, this.seconds] = [[], []];
    for (const trade of [...earlier.reverse(), ...arrived]) this.#addTrade(trade);
  }

  #addTrade({ trade_id, time, side, price, size }) {
    const id = BigInt(trade_id);
    if (id <= this.trades.at(-1)?.id) return;
    const ms = Date.parse(time);
    if (this.trades.push({ id, trade_id, time, ms, side, price, size, isBusted: false }) > TRADES_MAX) this.trades.shift();
    const second = Math.floor(ms / 1000);
    if (!(second <= this.seconds.at(-1)?.second)) this.seconds.push({ second, volume: 0n });
    const last = this.seconds.at(-1);
    last.price = price;
    last.volume += units(size);
    // One second before the chart's span remains, for the price at its left edge.
    while (this.seconds[1]?.second <= second - SPAN_MAX) this.seconds.shift();
  }
}
