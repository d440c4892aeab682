// The latency panel: percentiles of one stage over time, with the node's events, and the current figures of all stages.

import { axis, chart, font } from "./chart.js";
import { $, colour, rem, setCells, setChildren, setPanel } from "./dom.js";
import * as format from "./format.js";

const STAGES = {
  total: "received → sent",
  sequence: "received → sequenced",
  commit: "sequenced → committed",
  apply: "committed → applied",
  send: "applied → sent",
};
/** Column, label, colour and line width, from the top line down. */
const LINES = [
  ["max", "max", "muted", 0.6],
  ["p999", "p99.9", "feature", 1],
  ["p99", "p99", "accent", 2],
  ["p50", "p50", "good", 1.4],
];
const MARKER_COLOURS = { failover: "warn", leader: "accent", down: "bad", stop: "muted", restart: "muted", feature: "feature" };
const MARKER_ROWS = 5;
/** Figures older than this are not shown as current. */
const RECENT_SECONDS = 10;

const panel = $("#latency");
let stage = "total";
let markers = [];
let shown = null;

/** The percentiles of the last second that had orders, if it is recent. */
export function latest(history, name) {
  const columns = history.latency[name];
  const at = columns?.p50.findLastIndex((value) => value != null) ?? -1;
  if (at < 0 || at < history.time_ms.length - RECENT_SECONDS) return null;
  return { p50: columns.p50[at], p99: columns.p99[at] };
}

const plot = chart($(".chart", panel), () => ({
  padding: [0.5 * rem(), 2.1 * rem(), 0, 0],
  scales: { y: { distr: 3, range: decades } },
  axes: [axis({ size: 4.6 * rem(), splits: powersOfTen, filter: (_, ticks) => ticks, values: (_, ticks) => ticks.map(format.latency) })],
  series: LINES.map(([, , name, width]) => ({ stroke: colour(name), width, points: { show: false, size: 4, filter: isolated } })),
  hooks: { draw: [drawMarkers], setCursor: [drawLegend] },
}));

function decades(_, low, high) {
  if (low == null) return [1e3, 1e6];
  // The headroom is for the markers' labels.
  return [10 ** Math.floor(Math.log10(low)), 10 ** Math.ceil(Math.log10(2 * high))];
}

function powersOfTen(_, __, low, high) {
  const ticks = [];
  for (let tick = low; tick <= high; tick *= 10) ticks.push(tick);
  return ticks;
}

/** The samples without a neighbour, which a line would not show. */
function isolated({ data }, series) {
  const values = data[series];
  return [...values.keys()].filter((at) => values[at] != null && values[at - 1] == null && values[at + 1] == null);
}

/** The lines' names, with the values under the pointer. */
function drawLegend({ cursor: { idx }, data }) {
  const keys = LINES.map(([, label, name, width], at) => {
    return { text: idx == null ? label : `${label} ${format.latency(data[at + 1][idx])}`, name, width };
  });
  setChildren($(".legend", panel), "span", keys, (key, { text, name, width }) => {
    key.textContent = text;
    key.className = "key";
    key.style.setProperty("--colour", colour(name));
    key.style.setProperty("--width", `${Math.ceil(1.4 * width)}px`);
  });
}

function drawMarkers(target) {
  const { ctx, bbox } = target;
  const unit = rem() * devicePixelRatio;
  ctx.save();
  Object.assign(ctx, { font: font(devicePixelRatio), textAlign: "left", textBaseline: "middle", lineWidth: devicePixelRatio });
  ctx.setLineDash([0.3 * unit, 0.3 * unit]);
  const visible = markers
    .map((marker) => ({ ...marker, x: Math.round(target.valToPos(marker.time_ms / 1000, "x", true)) }))
    .filter(({ x }) => x >= bbox.left);
  for (const { x, kind } of visible) {
    ctx.strokeStyle = colour(MARKER_COLOURS[kind]);
    ctx.beginPath();
    ctx.moveTo(x, bbox.top);
    ctx.lineTo(x, bbox.top + bbox.height);
    ctx.stroke();
  }
  // Labels are placed from the newest back, each in the first row that is free. One that fits nowhere is left out.
  const freeUntil = Array(MARKER_ROWS).fill(Infinity);
  for (const { x, kind, text } of visible.reverse()) {
    const width = ctx.measureText(text).width + 0.8 * unit;
    const left = x - width >= bbox.left ? x - width : x;
    const row = freeUntil.findIndex((until) => left + width <= until);
    if (row < 0) continue;
    freeUntil[row] = left - 0.3 * unit;
    const top = bbox.top + 1.55 * unit * row;
    ctx.fillStyle = colour(MARKER_COLOURS[kind]);
    ctx.fillRect(left, top, width, 1.35 * unit);
    ctx.fillStyle = colour("page");
    ctx.fillText(text, left + 0.4 * unit, top + 0.72 * unit);
  }
  ctx.restore();
}

function drawStages(history) {
  const total = latest(history, "total");
  setChildren($(".stages", panel), "button", Object.keys(STAGES), (button, name) => {
    const { p50, p99 } = latest(history, name) ?? {};
    setCells(button, "span", [[format.capitalised(name), "name"], `p99 ${format.latency(p99)}`, [`p50 ${format.latency(p50)}`, "muted"]]);
    button.value = name;
    button.title = `${STAGES[name]}; the bar is its p99 relative to that of the total`;
    button.setAttribute("aria-pressed", name === stage);
    button.style.setProperty("--share", `${total?.p99 ? (100 * (p99 ?? 0)) / total.p99 : 0}%`);
  });
}

export function drawLatency(view) {
  shown = view;
  const { state, history, section } = view;
  const { data: node, stale } = section("node");
  setPanel(panel, { stale, empty: !history && "No data yet", note: `${STAGES[stage]}, log scale` });
  if (!history) return;
  markers = history.markers;
  drawStages(history);
  // A logarithmic axis has no zero.
  const column = (name) => history.latency[stage]?.[name].map((ns) => (ns == null ? null : Math.max(ns, 1)));
  const columns = LINES.map(([name]) => column(name) ?? history.time_ms.map(() => null));
  const reason = node?.leader && node.role !== "leader" ? `Latency is measured on the leader, node ${node.leader}` : "No orders";
  $(".chart", panel).dataset.empty = columns[0].some((ns) => ns != null) ? "" : reason;
  plot([history.time_ms.map((ms) => ms / 1000), ...columns], state.time_ms);
}

drawLegend({ cursor: {} });
$(".stages", panel).addEventListener("click", ({ target }) => {
  stage = target.closest("button")?.value ?? stage;
  drawLatency(shown);
});
