// Polls the monitor and redraws the page. tools/servers/monitor/src/api.rs defines the JSON.
//
// Each response replaces the previous one, so memory does not grow while the page stays open.

import { age } from "./format.js";
import { get } from "./http.js";
import { drawLatency } from "./latency.js";
import { drawMarket } from "./market.js";
import { drawSummary } from "./summary.js";
import { drawTables } from "./tables.js";

const POLL_MS = 1000;
const MARKET_MS = 250;
/** Without a response for this long, everything on the page is stale. */
const SILENCE_MS_MAX = 3500;

let state = null;
let history = null;
let hasDrawn = false;
// The wall clock, unlike `performance.now()`, also advances while a laptop sleeps.
let receivedMs = Date.now();

/** What the panels draw. `unreachable` and `stale` are reasons, or null. */
function view() {
  const silenceMs = Math.abs(Date.now() - receivedMs);
  const unreachable = silenceMs > SILENCE_MS_MAX ? `no response for ${age(silenceMs)}` : null;
  const section = (name) => {
    const { data = null, stale, age_ms, error } = state?.[name] ?? {};
    const node = state?.node.data;
    const reason = node?.up === false ? `node ${node.state}` : stale && age_ms != null ? `${age(age_ms)} old` : null;
    return { data, error, stale: unreachable ? "no monitor" : reason };
  };
  return { state, history, unreachable, section };
}

function draw() {
  const current = view();
  drawSummary(current);
  drawLatency(current);
  drawTables(current);
}

async function poll() {
  // After a failure, the silence marks the page as stale.
  const responses = await Promise.all([get("api/state"), get("api/history")]).catch(() => null);
  setTimeout(poll, POLL_MS);
  if (!responses) return;
  [state, history] = responses;
  receivedMs = Date.now();
  try {
    draw();
    hasDrawn = true;
  } catch (error) {
    // The monitor was probably upgraded, and its JSON needs its own page.
    if (hasDrawn) location.reload();
    throw error;
  }
}

poll();
setInterval(() => {
  const current = view();
  if (current.unreachable) draw();
  drawMarket(current);
}, MARKET_MS);
