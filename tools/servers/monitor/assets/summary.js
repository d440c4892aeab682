// The top of the page, which answers "is it us or the client?".

import { $, setCells, setChildren, setText } from "./dom.js";
import * as format from "./format.js";
import { latest } from "./latency.js";

const { NONE } = format;
const RATE_SECONDS = 5;
const REJECT_SECONDS = 60;
const ON_LEADER = "measured on the leader";

export function drawSummary({ state, history, unreachable, section }) {
  const { data: node, stale, error } = section("node");
  drawVerdict(verdict(node, unreachable, stale && (error ?? stale)));
  if (!node) return;
  drawTop(state, node, section("status"));
  drawLinks(state.consoles, section("cluster"));
  const tiles = node.up && {
    role: role(node),
    orders: orders(node, history),
    p99: p99(node, history),
    rejects: rejects(node, history),
    lag: lag(node),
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
  const isVenue = node.findings.some(({ side }) => side === "venue");
  const lines = node.findings.map(({ side, text }) => (isVenue && side === "client" ? `Client: ${text}` : text));
  const count = lines.length > 1 ? ` (${lines.length} findings)` : "";
  if (node.state === "stopped") return ["warn", "!", "Node is stopped", ["A shutdown or restart was requested"]];
  if (!node.ready) return ["bad", "✕", `Node ${node.up ? "not ready: " : "is "}${format.words(node.state)}`, lines];
  if (stale) return ["unknown", "?", "No current metrics", [stale]];
  if (isVenue) return ["bad", "✕", `Venue problem${count}`, lines];
  if (lines.length) return ["warn", "!", `Client problem${count}`, lines];
  return ["good", "✓", "Healthy", ["No problem with this node or its clients"]];
}

function drawVerdict([className, symbol, headline, lines]) {
  $("#verdict").className = className;
  setText($("#verdict .symbol"), symbol);
  setText($("#verdict h2"), headline);
  setCells($("#verdict ul"), "li", lines);
  $("#verdict").title = lines.join("\n");
}

function drawTop(state, node, { data: status, stale }) {
  // A dead node has no id, so the page keeps the last one.
  if (node.up) {
    const name = node.id ? `Node ${node.id}` : "Single node";
    const identity = node.values.partition ? `${name} of partition ${node.values.partition}` : name;
    setText($("#identity"), identity);
    document.title = `${identity} · Lockstep`;
  }
  const facts = status && !stale ? [
    status.day.open ? `Trading session ${status.day.session_name}` : "Market closed",
    `order entry ${status.is_cancel_only || status.cancel_only_until ? "cancel-only" : status.entry}`,
    `policy ${status.policy}`,
    `release ${status.version}`,
  ] : [];
  setText($("#facts"), facts.join("  ·  "));
  setText($("#clock"), `${format.timeOfDay(state.time_ms)} UTC`);
}

/** The links stay while this node is down, which is when they are needed. */
function drawLinks(consoles, { data: cluster, stale }) {
  const links = Object.entries({ ...(cluster && defaultConsoles(cluster, location.href)), ...consoles });
  setChildren($("nav"), "a", links.filter(([id]) => Number(id) !== cluster?.node), (link, [id, url]) => {
    setText(link, `Node ${id}${!stale && Number(id) === cluster?.leader ? " ★ leader" : ""}`);
    link.href = url;
  });
}

/**
 * The consoles' URLs by node, if their monitors listen as `lockstep init` configures them: on one port, or on consecutive
 * ones if they share a host. A page on loopback, as through an SSH tunnel, says nothing about other hosts.
 */
export function defaultConsoles({ node, members }, page) {
  const hostOf = (member) => member?.clients.replace(/:\d+$/, "");
  const isLoopback = (host) => /^(localhost$|127\.|\[::1\])/.test(host);
  const ownHost = hostOf(members.find((member) => member.node === node));
  return Object.fromEntries(members.flatMap((member) => {
    const [url, host] = [new URL(page), hostOf(member)];
    const isNeighbour = host === ownHost || isLoopback(host);
    if (!host || !url.port || (!isNeighbour && isLoopback(url.hostname))) return [];
    if (isNeighbour) url.port = Number(url.port) + member.node - node;
    else url.hostname = host;
    return [[member.node, url.href]];
  }));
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

function orders(node, history) {
  if (node.role !== "leader") return [NONE, ON_LEADER];
  const rate = (name) => format.rate(mean(history, name, RATE_SECONDS));
  return [rate("orders"), `${rate("trades")} trades per second`];
}

function p99(node, history) {
  const total = latest(history, "total");
  if (!total) return [NONE, node.role === "leader" ? "no recent orders" : ON_LEADER];
  return [format.latency(total.p99), `median ${format.latency(total.p50)}`];
}

function rejects(node, history) {
  const [rejected, accepted] = ["rejects", "orders"].map((name) => mean(history, name, REJECT_SECONDS));
  const [reason, count] = largest(node.rejects);
  if (!count || !rejected) return [accepted ? "0%" : NONE, node.role === "leader" ? "no rejects" : ON_LEADER];
  return [format.percent(rejected / (rejected + accepted)), `${format.count(count)} × ${format.words(reason)}`];
}

function lag(node) {
  if (!node.id) return [NONE, "single node"];
  const rpo = node.values.standby_lag_seconds;
  if (node.role !== "leader") return rpo == null ? [NONE, ON_LEADER] : [format.latency(1e9 * rpo), "RPO"];
  const [peer, records] = largest(node.families.replication_lag_records);
  return [format.count(records), `records${records ? `, node ${peer}` : ""}${rpo == null ? "" : `, RPO ${format.latency(1e9 * rpo)}`}`];
}

/** The key and the value of the largest entry, if there is one. */
function largest(values = {}) {
  return Object.entries(values).sort((a, b) => b[1] - a[1])[0] ?? [];
}
