// Numbers and times as text.

export const NONE = "–";

const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const SMALL = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });
export const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 }).format;

/** @param {number[]} values */
export const sum = (values) => values.reduce((total, value) => total + value, 0);

/** @param {number} value */
export const number = (value) => (value >= 1e6 ? compact(value) : (value < 10 ? SMALL : WHOLE).format(value));

/** @param {number} share From 0 to 1. */
export const percent = (share) => `${Math.round(share * 100)} %`;

/** @param {number} value */
export function bytes(value) {
  const power = Math.min(Math.floor(Math.log10(Math.max(value, 1)) / 3), 4);
  return `${number(value / 1000 ** power)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

/** @type {[string, number][]} */
const UNITS = [["d", 86_400_000], ["h", 3_600_000], ["min", 60_000], ["s", 1000]];

/** @param {number} ms */
export function duration(ms) {
  const [unit, size] = UNITS.find(([, size]) => ms >= size) ?? ["ms", 1];
  return `${number(ms / size)} ${unit}`;
}

/** @param {number} ms Unix time. */
export const clock = (ms) => new Date(ms).toTimeString().slice(0, 8);

/**
 * The local time, with the date unless that is today.
 * @param {number} ms Unix time.
 */
export function moment(ms) {
  const date = new Date(ms).toDateString();
  return date === new Date().toDateString() ? clock(ms) : `${date.slice(4, 10)} ${clock(ms)}`;
}
