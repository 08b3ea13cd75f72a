// Numbers, names and times as English text.

/** The two forms in which the scheduler writes a time. */
const RFC_3339_TIME = /(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(\.\d+)?Z/g;
const EXPECTED_START = /expected at (\d\d:\d\d:\d\d) UTC(?: on (\d{4}-\d\d-\d\d))?/g;

export const formatNumber = new Intl.NumberFormat("en").format;

/** Orders names so that "web.2" comes before "web.10". */
export const compareNaturally = new Intl.Collator("en", { numeric: true }).compare;

/**
 * @param {number} count
 * @param {string} one
 */
export const countOf = (count, one, many = `${one}s`) => `${formatNumber(count)} ${count === 1 ? one : many}`;

/** @param {string} text */
export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/**
 * Return the local time of day, after its date unless that is today.
 * @param {Date} instant
 */
function toLocalTime(instant) {
  const isToday = instant.toDateString() === new Date().toDateString();
  // The Swedish format is that of ISO 8601, with a space.
  return isToday ? instant.toLocaleTimeString("sv") : instant.toLocaleString("sv");
}

/**
 * Convert the times in an explanation of the server from UTC to the time zone of the page's clock.
 * @param {string} text
 */
export function withLocalTimes(text) {
  const today = new Date().toISOString().slice(0, 10);
  return text
    .replaceAll(RFC_3339_TIME, (_, time, fraction = "") => toLocalTime(new Date(`${time}Z`)) + fraction)
    .replaceAll(EXPECTED_START, (_, time, date = today) => `expected at ${toLocalTime(new Date(`${date}T${time}Z`))}`);
}

/** @param {string} word */
export const quoteForShell = (word) => (/^[\w.:=@/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
