// Numbers and times as users read them.

const WHOLE = new Intl.NumberFormat("en");
const SHORT = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });
const FIGURE = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const CLOCK = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const DAY = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" });
const DATE = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "medium" });
const UNITS = ["B", "kB", "MB", "GB", "TB"];
const BINARY = ["B", "KiB", "MiB", "GiB", "TiB"];

/** Stands for a figure that is not measured. */
export const UNKNOWN = "–";

/** A number such as "10,000". */
export const whole = WHOLE.format;

/** A rounded number such as "0.5" or "12.3K". */
export const short = SHORT.format;

/**
 * A number with its noun, such as "1 task" or "2 tasks".
 * @param {number} number
 * @param {string} noun
 * @returns {string}
 */
export function count(number, noun) {
  return `${whole(number)} ${noun}${number === 1 ? "" : "s"}`;
}

/**
 * @param {number} bytes per second
 * @returns {string}
 */
export function speed(bytes) {
  return `${diskSize(bytes)}/s`;
}

/**
 * An amount in decimal units such as "1.5 GB", or a dash if it is unknown.
 * @param {number | null} bytes
 * @returns {string}
 */
export function diskSize(bytes) {
  if (bytes === null) return UNKNOWN;
  let [value, unit] = [Math.round(bytes), 0];
  for (; value >= 999.5 && unit < UNITS.length - 1; unit += 1) value /= 1000;
  return `${FIGURE.format(value)} ${UNITS[unit]}`;
}

/**
 * An amount of memory such as "1.5 GiB", or a dash if it is unknown.
 * @param {number | null | undefined} bytes
 * @returns {string}
 */
export function size(bytes) {
  if (bytes === null || bytes === undefined) return UNKNOWN;
  let [value, unit] = [bytes, 0];
  for (; value >= 999.5 && unit < BINARY.length - 1; unit += 1) value /= 1024;
  return `${FIGURE.format(value)} ${BINARY[unit]}`;
}

/**
 * A number of CPUs such as "0.25", or a dash if it is unknown.
 * @param {number | null | undefined} billionths
 * @returns {string}
 */
export function cpus(billionths) {
  if (billionths === null || billionths === undefined) return UNKNOWN;
  return (billionths / 1e9).toFixed(2);
}

/**
 * The time of day in the browser's time zone. Empty if the time is not valid.
 * @param {number} time in ms since 1970
 * @returns {string}
 */
function clock(time) {
  return Number.isNaN(new Date(time).getTime()) ? "" : CLOCK.format(time);
}

/**
 * The time of day, with the day before it unless that is today.
 * @param {number} time in ms since 1970
 * @returns {string}
 */
export function moment(time) {
  const isToday = new Date(time).toDateString() === new Date().toDateString();
  return isToday || !clock(time) ? clock(time) : `${DAY.format(time)} ${clock(time)}`;
}

/**
 * The date and the time of day.
 * @param {number | string} time in ms since 1970, or in RFC 3339
 * @returns {string}
 */
export function date(time) {
  return DATE.format(new Date(time));
}

/**
 * A time such as "3 h ago" or "in 5 days".
 * @param {number | string} time
 * @param {number} now
 * @returns {string}
 */
export function relative(time, now) {
  const ahead = new Date(time).getTime() - now;
  return ahead > 0 ? `in ${duration(ahead)}` : `${duration(-ahead)} ago`;
}

/**
 * A length of time in its largest unit, such as "40 s" or "3 min".
 * @param {number} milliseconds
 * @returns {string}
 */
export function duration(milliseconds) {
  const seconds = Math.max(0, Math.floor(milliseconds / 1000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172_800) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86_400)} days`;
}

/**
 * The runs of a scheduled job, such as "next run 12:00:00 · last run 11:00:00, succeeded".
 * @param {import("./view.js").Schedule} schedule
 * @returns {string}
 */
export function runs({ next, last, success }) {
  const parts = [
    next !== null && `next run ${moment(next)}`,
    last ? `last run ${moment(last.time)}, ${last.result}` : "has not run yet",
    success !== null && last?.result !== "succeeded" && `last success ${moment(success)}`,
  ];
  return parts.filter(Boolean).join(" · ");
}

/**
 * The name of a service or task without that of its stack, for places that show the stack already.
 * @param {string} name
 * @param {string | null | undefined} stack
 * @returns {string}
 */
export function ownName(name, stack) {
  return stack && name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name;
}
