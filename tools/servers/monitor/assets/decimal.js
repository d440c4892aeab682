// Exact arithmetic on the feed's decimal strings. All prices of an instrument have the same number of decimal places,
// and so have all its sizes.

/** The number of decimal places. */
export function places(text) {
  const point = text.indexOf(".");
  return point < 0 ? 0 : text.length - point - 1;
}

/** The value in units of its last place: "-1.50" is -150n. */
export const units = (text) => BigInt(text.replace(".", ""));

/** The inverse of `units`. */
export function decimal(value, decimalPlaces) {
  const digits = (value < 0n ? -value : value).toString().padStart(decimalPlaces + 1, "0");
  const point = digits.length - decimalPlaces;
  return (value < 0n ? "-" : "") + digits.slice(0, point) + (decimalPlaces ? "." : "") + digits.slice(point);
}
