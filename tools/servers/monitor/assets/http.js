// Requests to the monitor. Paths are relative, so that a reverse proxy can mount the console anywhere.

const TIMEOUT_MS = 4000;

/** As `JSON.parse`, but a `trade_id` becomes a string, because it needs 64 bits. */
export const parse = (text) => JSON.parse(text.replace(/"trade_id":(\d+)/g, '"trade_id":"$1"'));

/** Rejects on a timeout, a network error or an error status. */
export async function get(path) {
  const response = await fetch(path, { cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!response.ok) throw new Error(`status ${response.status}`);
  return parse(await response.text());
}
