// The market panel: the instrument picker, the price chart, the depth ladder and the trades.
//
// Every price and size is shown as the feed's string, or computed exactly. Floats only position lines and bars.

import { axis, chart } from "./chart.js";
import { decimal, places, units } from "./decimal.js";
import { $, colour, rem, setCells, setChildren, setPanel, setRows, setText } from "./dom.js";
import { timeOfDay } from "./format.js";
import { get } from "./http.js";
import { Subscription } from "./subscription.js";
import uPlot from "./uplot/uPlot.esm.js";

/** The height of a level or trade in console.css. */
const ROW_REM = 1.5;
const RETRY_MS = 2000;
/** Listings and trading states are refreshed this often. */
const PRODUCTS_MS = 10000;

const panel = $("#market");
const picker = $("select", panel);
/** Null until they are loaded. */
let products = null;
let productsDueMs = 0;
let subscription = null;
let subscribeDueMs = 0;
/** The subscription on the page. After a failure it stays, marked as stale, until its successor has a book. */
let shown = null;

const plot = chart($(".chart", panel), () => ({
  padding: [0.5 * rem(), 0, 0, 2.1 * rem()],
  scales: { y: { range: priceRange }, volume: { range: (_, __, high) => [0, 6 * (high || 1)] } },
  axes: [axis({ side: 1, size: priceAxisWidth, incrs: priceSteps, values: (_, ticks) => ticks.map(priceLabel) })],
  series: [
    { scale: "volume", fill: `${colour("muted")}55`, width: 0, paths: uPlot.paths.bars({ size: [0.7, 0.5 * rem()] }) },
    { stroke: colour("accent"), fill: `${colour("accent")}14`, width: 1.6, paths: uPlot.paths.stepped({ align: 1 }), fillTo: (target) => target.scales.y.min },
  ],
  hooks: { setCursor: [drawReadout] },
}));

// The chart's y values are prices in units, so that its ticks are integers and their labels exact.
const priceLabel = (tick) => decimal(BigInt(Math.round(tick)), places(shown.trades[0]?.price ?? ""));
const priceSteps = Array.from({ length: 45 }, (_, at) => [1, 2, 5][at % 3] * 10 ** Math.floor(at / 3));

function priceAxisWidth(_, labels) {
  return (1.4 + 0.52 * Math.max(0, ...(labels ?? []).map((label) => label.length))) * rem();
}

/** Leaves the bottom of the chart to the volume. */
function priceRange(_, low, high) {
  if (low == null) return [null, null];
  const span = Math.max(high - low, 4);
  return [low - 0.35 * span, high + 0.1 * span];
}

function drawReadout({ cursor: { idx } }) {
  const point = shown?.seconds[idx];
  const volume = point && decimal(point.volume, places(shown.trades[0].size));
  setText($("#price-readout"), point ? `${timeOfDay(1000 * point.second)} · ${point.price} · volume ${volume}` : "Last price and volume per second");
}

async function loadProducts() {
  productsDueMs = Infinity;
  const loaded = await get("feed/products").catch(() => null);
  productsDueMs = Date.now() + (loaded ? PRODUCTS_MS : RETRY_MS);
  if (!loaded) return;
  products = new Map(loaded.map((product) => [product.id, product]));
  const ids = [...products.keys()].sort();
  setChildren(picker, "option", ids, (option, id) => {
    option.value = id;
    setText(option, id);
  });
  picker.hidden = !ids.length;
}

/** The instrument is in the URL's fragment, so that a bookmark or a wall screen keeps it. */
function chosenProduct() {
  const id = new URLSearchParams(location.hash.slice(1)).get("instrument");
  return products?.has(id) ? id : picker.options[0]?.value;
}

/** Keeps a working subscription to the chosen instrument. */
function subscribe() {
  if (Date.now() >= productsDueMs) loadProducts();
  const product = chosenProduct();
  if (!product) return;
  if (picker.value !== product && document.activeElement !== picker) picker.value = product;
  if (subscription?.product === product && !(subscription.hasFailed() && Date.now() >= subscribeDueMs)) return;
  subscription?.close();
  subscription = new Subscription(product);
  subscribeDueMs = Date.now() + RETRY_MS;
}

export function drawMarket({ state, unreachable, section }) {
  const isLive = state?.feed === "live" && !unreachable;
  if (isLive) subscribe();
  if (subscription?.hasBook || subscription?.product !== shown?.product) shown = subscription;
  const hasBook = Boolean(shown?.hasBook);
  const isStale = hasBook ? !(isLive && shown.isLive()) : unreachable || state?.feed === "stale";
  setPanel(panel, {
    stale: isStale && (unreachable ? "no monitor" : "feed not live"),
    empty: !hasBook && emptyText(state, section("status").data),
    note: hasBook && tradingState(products.get(shown.product)),
  });
  setText($("#last-price"), shown?.trades.findLast((trade) => !trade.isBusted)?.price ?? "");
  if (!hasBook) return;
  drawDepth();
  drawTrades();
  drawPrices(state.time_ms);
}

function emptyText(state, status) {
  if (state?.feed === "off" && status) {
    return "This node publishes no market data. Add a [feed] section to its configuration and restart it, or start the monitor with --upstream and the feed address of another node.";
  }
  return products?.size === 0 ? "No instruments are listed" : "Waiting for market data";
}

function tradingState(product) {
  if (product?.status !== "online") return "delisted";
  if (product.trading_disabled) return "not trading";
  if (product.cancel_only) return "cancel-only";
  return product.auction_mode ? "auction" : "continuous trading";
}

const rowsThatFit = (element) => Math.floor(element.clientHeight / (ROW_REM * rem()));

function drawDepth() {
  const [bids, asks] = ["buy", "sell"].map((side) => {
    let total = 0n;
    return shown.best(side, rowsThatFit($(".side", panel))).map(([price, size]) => ({ price, size, total: (total += units(size)) }));
  });
  const spread = bids[0] && asks[0] && decimal(units(asks[0].price) - units(bids[0].price), places(bids[0].price));
  setText($("#spread"), spread ? `Spread ${spread}` : bids[0] || asks[0] ? "One-sided book" : "Empty book");
  const totalMax = Math.max(...[...bids, ...asks].map(({ total }) => Number(total)));
  for (const [table, levels, className] of [["#bids", bids, "good"], ["#asks", asks.reverse(), "bad"]]) {
    setChildren($(`${table} tbody`), "tr", levels, (row, { price, size, total }) => {
      setCells(row, "td", [[price, className], size, [decimal(total, places(size)), "muted"]]);
      row.style.setProperty("--share", `${(100 * Number(total)) / totalMax}%`);
    });
  }
}

function drawTrades() {
  // The feed has the maker's side. The arrow shows the aggressor's: up for a buyer.
  const styles = { sell: ["▲ ", "good"], buy: ["▼ ", "bad"] };
  const count = Math.max(1, rowsThatFit($(".tape", panel)) - 2);
  const rows = shown.trades.slice(-count).reverse().map(({ ms, side, price, size, isBusted }) => {
    const [arrow, className] = isBusted ? ["", "muted busted"] : styles[side] ?? ["", ""];
    return [[timeOfDay(ms), "muted"], [arrow + price, `number ${className}`], [isBusted ? "busted" : size, "number"]];
  });
  setRows($("#trades"), rows);
}

function drawPrices(nowMs) {
  const last = shown.seconds.at(-1);
  // The last price holds until now.
  const end = Math.max(nowMs / 1000, (last?.second ?? 0) + 1);
  const points = last ? [...shown.seconds, { second: end, price: last.price, volume: 0n }] : [];
  $(".chart", panel).dataset.empty = last ? "" : "No trades yet";
  const columns = [({ second }) => second, ({ volume }) => Number(volume), ({ price }) => Number(units(price))];
  plot(columns.map((column) => points.map(column)), 1000 * end);
}

drawReadout({ cursor: {} });
picker.addEventListener("change", () => {
  location.hash = new URLSearchParams({ instrument: picker.value });
});
