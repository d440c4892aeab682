// The tables: cluster, sessions, feature history, warnings and balances.

import { $, setPanel, setRows, setText } from "./dom.js";
import * as format from "./format.js";

const { NONE } = format;
/** A marker follows its change by the node's and the monitor's sampling periods. */
const MARKER_DELAY_MS_MAX = 4000;

export function drawTables({ state, history, section }) {
  const [node, status] = [section("node"), section("status")];
  drawCluster(section("cluster"), node.data, status);
  drawSessions(section("sessions"), status.data);
  drawFeatures(section("features"), history?.markers ?? [], state?.time_ms);
  drawWarnings(node, state?.time_ms);
  drawBalances(section("balances"));
}

/** Why a section has no data; false if it has. */
const missing = ({ data, error }) => !data && format.capitalised(error ?? "no data yet");

function drawCluster(cluster, node, status) {
  const panel = $("#cluster");
  const { data } = cluster;
  const isSingle = !data && !cluster.error && !node?.id;
  const source = isSingle ? status : cluster;
  const note = data ? `term ${data.term}, lag in records` : isSingle && status.data && "single node";
  setPanel(panel, { stale: source.stale, empty: missing(source), note });
  $("table", panel).hidden = !data;
  const fenced = (data?.fenced ?? []).map(({ node: id }) => [String(id), NONE, ["✕ fenced", "wide bad"], [NONE, "number"]]);
  setRows(panel, [...(data?.members ?? []).map((member) => memberRow(data, member)), ...fenced]);
  drawResources($("dl", panel), node, status.data);
}

function memberRow(cluster, member) {
  const isSelf = member.node === cluster.node;
  const isLeader = member.node === cluster.leader;
  const peerRole = member.voter ? "follower" : "learner";
  const role = isLeader ? "leader" : member.standby ? "standby" : isSelf ? cluster.role : peerRole;
  const problems = [...(member.problems ?? [])];
  if (isSelf && member.standby && cluster.promotion?.stale_ms) problems.push("stale information");
  if (member.copied) problems.push("state sync");
  // Peers report their health only to the leader, and only the leader has a time of their last contact.
  const isHealthKnown = isSelf || member.last_contact_ms != null;
  let health = isHealthKnown ? ["● healthy", "wide good"] : ["● connected", "wide muted"];
  if (!isSelf && !member.connected) health = [`✕ ${member.error ?? "unreachable"}`, "wide bad"];
  else if (problems.length) health = [`! ${problems.join(", ")}`, "wide warn"];
  return [
    `${member.node}${isSelf ? " (this)" : ""}`,
    isLeader ? ["★ leader", "accent"] : role,
    health,
    [isLeader ? NONE : format.count(member.lag_records), "number"],
  ];
}

/** This node's gateways and backup, and what it could run out of. */
function drawResources(list, node, status) {
  const { capacity_used: used = {}, capacity_limit: limits = {} } = node?.families ?? {};
  const shares = Object.keys(used).filter((name) => limits[name]).map((name) => [name, used[name] / limits[name]]);
  const [name, share] = shares.sort((a, b) => b[1] - a[1])[0] ?? [];
  const { gateways_connected: gateways, backup_sequence: backedUp, applied_sequence: sequence } = node?.values ?? {};
  const sessions = status?.sessions_through_gateway;
  const values = [
    gateways == null ? NONE : `${gateways || "none"} connected${sessions ? `, sessions: ${format.count(sessions)}` : ""}`,
    !node?.up ? NONE : backedUp == null ? "no continuous backup" : `up to ${format.count(backedUp)}`,
    format.count(sequence),
    name ? `${format.words(name)} ${format.percent(share)}` : NONE,
    format.bytes(node?.values.disk_free_bytes),
  ];
  list.querySelectorAll("dd").forEach((element, at) => setText(element, values[at]));
}

function drawSessions(sessions, status) {
  const rows = sessions.data?.rows ?? [];
  const shown = sessions.data?.truncated ? `, ${rows.length} shown` : "";
  setPanel($("#sessions"), {
    stale: sessions.stale,
    empty: missing(sessions) || (!rows.length && "No sessions are defined"),
    note: status && `${format.count(status.sessions_connected)} of ${format.count(status.sessions)} connected${shown}`,
  });
  setRows($("#sessions"), rows.map((session) => [
    session.user,
    [session.firm_code, "muted"],
    sessionState(session),
    [format.count(session.open_orders), "number"],
    [format.count(session.messages_per_second), "number"],
  ]));
}

function sessionState({ entry, connected, drop_copy, through_gateway }) {
  if (drop_copy) return ["drop copy", "wide muted"];
  if (entry !== "enabled") return [`✕ ${entry}`, "wide bad"];
  return connected ? [through_gateway ? "● via gateway" : "● connected", "wide good"] : ["○ offline", "wide muted"];
}

/** The changes, newest first, with the chart's markers of those that were undone before the monitor read their values. */
export function featureChanges(history, markers) {
  const isListed = (marker) => history.some(({ time_ms }) => Math.abs(time_ms - marker.time_ms) < MARKER_DELAY_MS_MAX);
  return [
    ...history.map(({ time_ms, name, before, after }) => ({ time_ms, text: `${name}\n${before == null ? "" : `${before} `}→ ${after}` })),
    ...markers.filter((marker) => marker.kind === "feature" && !isListed(marker)),
  ].sort((a, b) => b.time_ms - a.time_ms);
}

function drawFeatures(features, markers, nowMs) {
  const { current = [], history = [] } = features.data ?? {};
  const upcoming = current.flatMap(({ name, planned, pending }) => [
    ...(pending ? [[["pending", "warn"], [`${name}: requested by ${pending.by}`, "wide"]]] : []),
    ...(planned ? [[["planned", "accent"], [`${name}\n→ ${planned.value}`, "wide"]]] : []),
  ]);
  const changes = featureChanges(history, markers).map(({ time_ms, text }) => [[format.time(time_ms, nowMs), "muted"], [text, "wide"]]);
  const overrides = current.flatMap(({ name, instruments = [] }) => {
    return instruments.map(({ symbol, value }) => [[symbol, "muted"], [`${name}\n= ${value}`, "wide"]]);
  });
  const rows = [...upcoming, ...changes, ...overrides];
  setPanel($("#features"), {
    stale: features.stale,
    empty: missing(features) || (!rows.length && "No active feature, and no change since this monitor started"),
    note: features.data && `${current.filter(({ since }) => since).length} active`,
  });
  setRows($("#features"), rows);
}

/** Hidden on a venue without funds. Amounts are exact decimal strings, and are shown unchanged. */
function drawBalances({ data, stale }) {
  const panel = $("#balances");
  panel.hidden = !data;
  if (!data) return;
  const rows = data.accounts.flatMap(({ firm_code, last_transfer_id, balances }) => balances.map(({ asset, total, held, available }) => [
    firm_code,
    asset,
    ...[total, held, available].map((amount) => [amount, "number"]),
    [last_transfer_id, "wide muted"],
  ]));
  const note = data.truncated && "the first accounts; `lockstep admin show balances` lists all";
  setPanel(panel, { stale, empty: !rows.length && "No firm has a balance", note });
  setRows(panel, rows);
}

function drawWarnings(node, nowMs) {
  const warnings = node.data?.warnings ?? [];
  setPanel($("#warnings"), { stale: node.stale, empty: missing(node) || (!warnings.length && "No warnings") });
  setRows($("#warnings"), warnings.map(({ time_ms, level, text }) => [
    [format.time(time_ms, nowMs), "muted"],
    level === "error" ? [`ERROR ${text}`, "wide bad"] : [text, "wide"],
  ]));
}
