// Formats numbers, sizes and times for display.

const GROUPED = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** 1,234,567; from ten million on, 12.3 M. */
export function count(n) {
  if (n === null || n === undefined) return "–";
  if (n >= 1e10) return `${(n / 1e9).toFixed(1)} G`;
  if (n >= 1e7) return `${(n / 1e6).toFixed(1)} M`;
  return GROUPED.format(n);
}

/** A rate per second, with one decimal below 10. */
export function rate(n) {
  if (n === null || n === undefined) return "–";
  if (n > 0 && n < 10) return n.toFixed(1);
  return count(n);
}

export function bytes(n) {
  if (n === null || n === undefined) return "–";
  let unit = 0;
  while (n >= 1024 && unit < UNITS.length - 1) {
    n /= 1024;
    unit += 1;
  }
  return `${unit > 0 && n < 100 ? n.toFixed(1) : Math.round(n)} ${UNITS[unit]}`;
}

export const perSecond = (n) => `${bytes(n)}/s`;

/** Milliseconds with three significant digits. */
export function millis(ms) {
  if (ms === null || ms === undefined) return "–";
  if (ms >= 10_000) return `${(ms / 1000).toFixed(1)} s`;
  const decimals = ms >= 100 ? 0 : ms >= 10 ? 1 : 2;
  return `${ms.toFixed(decimals)} ms`;
}

/** Seconds in the largest unit that fits. */
export function duration(seconds) {
  if (seconds < 120) return `${Math.floor(seconds)} s`;
  if (seconds < 7_200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172_800) return `${Math.floor(seconds / 3_600)} h`;
  return `${Math.floor(seconds / 86_400)} days`;
}

const TIME_UNITS = [["day", 86_400_000], ["h", 3_600_000], ["min", 60_000], ["s", 1_000], ["ms", 1]];

/** A setting in milliseconds, without rounding: "3 days 12 h". */
export function exactDuration(ms) {
  const parts = TIME_UNITS.map(([unit, size]) => {
    const n = Math.floor(ms / size);
    ms -= n * size;
    return n > 0 && (unit === "day" ? plural(n, unit) : `${n} ${unit}`);
  });
  return parts.filter(Boolean).join(" ") || "0 s";
}

/** A setting in bytes, without rounding: "1,536 MiB". */
export function exactBytes(n) {
  const unit = UNITS.findLastIndex((_, power) => power === 0 || (n > 0 && n % 1024 ** power === 0));
  return `${GROUPED.format(n / 1024 ** unit)} ${UNITS[unit]}`;
}

/** The time left from `now`, in milliseconds, until a moment: "in 30 days", "expired". */
export function until(moment, now) {
  const left = (Date.parse(moment) - now) / 1000;
  return left <= 0 ? "expired" : `in ${duration(left)}`;
}

const CLOCK = new Intl.DateTimeFormat("en-GB", {
  hour: "2-digit", minute: "2-digit", second: "2-digit", fractionalSecondDigits: 3,
});
const DAY = new Intl.DateTimeFormat("en-GB", { day: "2-digit", month: "short" });

/** The local time; with the date if it is not today. */
export function moment(timestamp) {
  const date = new Date(timestamp);
  const today = date.toDateString() === new Date().toDateString();
  return today ? CLOCK.format(date) : `${DAY.format(date)} ${CLOCK.format(date).slice(0, 8)}`;
}

export const noun = (n, word, words = `${word}s`) => (n === 1 ? word : words);

/** "1 partition", "3 partitions". */
export const plural = (n, word, words) => `${count(n)} ${noun(n, word, words)}`;

/** Escapes the characters that change the direction of the text after them. */
export const visible = (text) =>
  text?.replace(/[\u202a-\u202e\u2066-\u2069]/g, (mark) => `\\u{${mark.charCodeAt(0).toString(16)}}`);
