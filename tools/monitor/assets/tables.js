// The bottom row: cluster, sessions, feature history and warnings.

import { $, setPanel, setRows, setText } from "./dom.js";
import * as format from "./format.js";

const { NONE } = format;

export function drawTables({ state, section }) {
  const [node, status] = [section("node"), section("status")];
  drawCluster(section("cluster"), node.data, status);
  drawSessions(section("sessions"), status.data);
  drawFeatures(section("features"), state?.time_ms);
  drawWarnings(node, state?.time_ms);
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
  drawResources($("dl", panel), node);
}

function memberRow(cluster, member) {
  const isSelf = member.node === cluster.node;
  const isLeader = member.node === cluster.leader;
  const peerRole = member.voter ? "follower" : "learner";
  const role = isLeader ? "leader" : member.standby ? "standby" : isSelf ? cluster.role : peerRole;
  const problems = member.problems ?? [];
  let health = ["● healthy", "wide good"];
  if (!isSelf && !member.connected) health = [`✕ ${member.error ?? "unreachable"}`, "wide bad"];
  else if (problems.length) health = [`! ${problems.join(", ")}`, "wide warn"];
  return [
    `${member.node}${isSelf ? " (this)" : ""}`,
    isLeader ? ["★ leader", "accent"] : role,
    health,
    [isLeader ? NONE : format.count(member.lag_records), "number"],
  ];
}

/** What this node could run out of. */
function drawResources(list, node) {
  const { capacity_used: used = {}, capacity_limit: limits = {} } = node?.families ?? {};
  const shares = Object.keys(used).filter((name) => limits[name]).map((name) => [name, used[name] / limits[name]]);
  const [name, share] = shares.sort((a, b) => b[1] - a[1])[0] ?? [];
  const values = [
    format.count(node?.values.applied_sequence),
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

function sessionState({ entry, connected, drop_copy }) {
  if (drop_copy) return ["drop copy", "wide muted"];
  if (entry !== "enabled") return [`✕ ${entry}`, "wide bad"];
  return connected ? ["● connected", "wide good"] : ["○ offline", "wide muted"];
}

function drawFeatures(features, nowMs) {
  const { current = [], history = [] } = features.data ?? {};
  const upcoming = current.flatMap(({ name, planned, pending }) => [
    ...(pending ? [[["pending", "warn"], [`${name}: requested by ${pending.by}`, "wide"]]] : []),
    ...(planned ? [[["planned", "accent"], [`${name}\n→ ${planned.value}`, "wide"]]] : []),
  ]);
  const changes = history.map(({ time_ms, name, before, after }) => [
    [format.time(time_ms, nowMs), "muted"],
    [`${name}\n${before == null ? "" : `${before} `}→ ${after}`, "wide"],
  ]);
  const rows = [...upcoming, ...changes];
  setPanel($("#features"), {
    stale: features.stale,
    empty: missing(features) || (!rows.length && "No venue-wide changes"),
    note: features.data && `${current.filter(({ since }) => since).length} active`,
  });
  setRows($("#features"), rows);
}

function drawWarnings(node, nowMs) {
  const warnings = node.data?.warnings ?? [];
  setPanel($("#warnings"), { stale: node.stale, empty: missing(node) || (!warnings.length && "No warnings") });
  setRows($("#warnings"), warnings.map(({ time_ms, level, text }) => [
    [format.time(time_ms, nowMs), "muted"],
    level === "error" ? [`ERROR ${text}`, "wide bad"] : [text, "wide"],
  ]));
}
