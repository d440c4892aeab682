// Formats times and measurements. Prices and sizes never pass through here: see decimal.js.

export const NONE = "–";

const grouped = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });

export function count(value) {
  return value == null ? NONE : grouped.format(value);
}

/** A rate, with one decimal place while it is small. */
export function rate(value) {
  return value > 0 && value < 10 ? value.toFixed(1) : count(value);
}

/** `value` to three significant digits, in the largest of `units` that it reaches. */
function scaled(value, step, units) {
  if (value == null) return NONE;
  let unit = 0;
  for (; value >= 999.5 && unit < units.length - 1; unit++) value /= step;
  return `${Number(value.toPrecision(3))} ${units[unit]}`;
}

export const latency = (ns) => scaled(ns, 1000, ["ns", "µs", "ms", "s"]);
export const bytes = (size) => scaled(size, 1024, ["B", "KiB", "MiB", "GiB", "TiB"]);
export const percent = (ratio) => (ratio > 0 && ratio < 0.001 ? "<0.1%" : `${Number((100 * ratio).toFixed(1))}%`);
export const words = (name) => name.replaceAll("_", " ");
export const capitalised = (text) => text.charAt(0).toUpperCase() + text.slice(1);

export function age(ms) {
  const seconds = Math.round(ms / 1000);
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} days`;
}

/** RFC 3339 in UTC, like the event log. Empty for a time that `Date` cannot represent. */
const iso = (ms) => new Date(ms).toJSON() ?? "";

export const timeOfDay = (ms) => iso(ms).slice(11, 19);

/** The time of day, after the date unless that is the date of `nowMs`. */
export function time(ms, nowMs) {
  const date = iso(ms).slice(0, 10);
  return date === iso(nowMs).slice(0, 10) ? timeOfDay(ms) : `${date}\n${timeOfDay(ms)}`;
}
