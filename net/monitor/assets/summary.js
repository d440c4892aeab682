// The top of the page, which answers "is it us or the client?".

import { $, setCells, setText } from "./dom.js";
import * as format from "./format.js";
import { latest } from "./latency.js";

const { NONE } = format;
const RATE_SECONDS = 5;
const REJECT_SECONDS = 60;

/** The reject counters of the last minute, oldest first. */
let rejectSamples = [];

export function drawSummary({ state, history, unreachable, section }) {
  const { data: node, stale, error } = section("node");
  drawVerdict(verdict(node, unreachable, stale && (error ?? stale)));
  if (!node) return;
  drawTop(state, node, section("status"));
  const tiles = node.up && {
    role: role(node),
    orders: orders(history),
    p99: p99(node, history),
    rejects: rejects(state.time_ms, node, history),
    lag: lag(node, section("cluster")),
  };
  for (const tile of document.querySelectorAll(".tile")) {
    const [value, detail] = tiles ? tiles[tile.id] : [NONE];
    tile.classList.toggle("stale", Boolean(stale));
    setText($("b", tile), value);
    setText($("small", tile), stale ? `STALE: ${stale}` : detail);
    tile.title = $("small", tile).textContent;
  }
}

/** Returns the class, the symbol, the headline and the lines below it. */
function verdict(node, unreachable, stale) {
  if (unreachable) {
    return ["unknown", "?", "Monitor unreachable", [`${format.capitalised(unreachable)}. The node may still be trading. Retrying.`]];
  }
  if (!node) return ["unknown", "?", "Connecting", []];
  const lines = node.findings.map(({ side, text }) => `${format.capitalised(side)}: ${text}`);
  if (!node.ready) return ["bad", "✕", `Node ${node.up ? "not ready: " : "is "}${format.words(node.state)}`, lines];
  if (stale) return ["unknown", "?", "No current metrics", [stale]];
  if (node.findings.some(({ side }) => side === "venue")) return ["bad", "✕", "Venue problem", lines];
  if (lines.length) return ["warn", "!", "Client problem, venue healthy", lines];
  return ["good", "✓", "Healthy", ["No problem with this node or its clients"]];
}

function drawVerdict([className, symbol, headline, lines]) {
  $("#verdict").className = className;
  setText($("#verdict .symbol"), symbol);
  setText($("#verdict h2"), headline);
  setCells($("#verdict ul"), "li", lines);
}

function drawTop(state, node, { data: status, stale }) {
  // A dead node has no id, so the page keeps the last one.
  if (node.up) {
    const identity = node.id ? `Node ${node.id}` : "Single node";
    setText($("#identity"), identity);
    document.title = `${identity} · Lockstep`;
  }
  const facts = status && !stale ? [
    status.day.open ? `Trading session ${status.day.session_name}` : "Market closed",
    `order entry ${status.is_cancel_only ? "cancel-only" : status.entry}`,
    `policy ${status.policy}`,
    `release ${status.version}`,
  ] : [];
  setText($("#facts"), facts.join("  ·  "));
  setText($("#clock"), `${format.timeOfDay(state.time_ms)} UTC`);
}

function role(node) {
  const name = format.capitalised(node.role ?? NONE);
  if (!node.id) return [name, "no replication"];
  return [name, `${node.leader ? `node ${node.leader} leads` : "no leader in"} term ${node.term}`];
}

/** The mean of a rate over its last samples. Null if there are none. */
function mean(history, name, seconds) {
  const samples = (history.rates[name] ?? []).slice(-seconds).filter((sample) => sample != null);
  return samples.length ? samples.reduce((sum, sample) => sum + sample) / samples.length : null;
}

function orders(history) {
  const rate = (name) => format.rate(mean(history, name, RATE_SECONDS));
  return [rate("orders"), `${rate("trades")} trades per second`];
}

function p99(node, history) {
  const total = latest(history, "total");
  if (!total) return [NONE, node.role === "leader" ? "no recent orders" : "measured on the leader"];
  return [format.latency(total.p99), `median ${format.latency(total.p50)}`];
}

function rejects(nowMs, node, history) {
  const counters = node.families.orders_rejected_total ?? {};
  rejectSamples = rejectSamples.filter(({ ms }) => ms < nowMs && ms >= nowMs - 1000 * REJECT_SECONDS);
  rejectSamples.push({ ms: nowMs, counters });
  const increases = Object.entries(counters).map(([reason, total]) => [reason, total - rejectSamples[0].counters[reason]]);
  const [reason] = increases.filter(([, increase]) => increase > 0).sort((a, b) => b[1] - a[1])[0] ?? [];
  const [rejected, accepted] = ["rejects", "orders"].map((name) => mean(history, name, REJECT_SECONDS));
  if (!rejected) return [accepted ? "0%" : NONE, "no rejects"];
  const detail = reason ? `most: ${format.words(reason)}` : `${format.rate(rejected)} per second`;
  return [format.percent(rejected / (rejected + accepted)), detail];
}

function lag(node, { data: cluster, stale }) {
  if (!node.id) return [NONE, "single node"];
  if (node.role !== "leader") return [NONE, "measured on the leader"];
  const [peer, records] = Object.entries(node.families.replication_lag_records ?? {}).sort((a, b) => b[1] - a[1])[0] ?? [];
  const hasStandby = !stale && cluster?.members.some((member) => member.standby);
  const rpo = hasStandby ? `, RPO ${format.latency(1e9 * (node.values.standby_lag_seconds ?? 0))}` : "";
  return [format.count(records), `records${records ? `, node ${peer}` : ""}${rpo}`];
}
