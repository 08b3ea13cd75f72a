// Numbers and names as English text.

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
 * @param {string} text
 * @param {number} length
 */
export const shorten = (text, length) => (text.length > length ? `${text.slice(0, length - 1)}…` : text);

/**
 * Shorten a name where it equals those that begin alike: at the shared end or beginning, then in the middle.
 * @param {string} name
 * @param {string[]} names
 * @param {number} length
 */
export function shortenAmong(name, names, length) {
  if (name.length <= length) return name;
  const family = names.filter((other) => other !== name && other.startsWith(name.slice(0, 3)));
  if (!family.length) return shorten(name, length);
  /** @param {number} place */
  const isShared = (place) => family.every((other) => other.at(place) === name.at(place));
  let head = 0;
  while (head < name.length && isShared(head)) head++;
  let tail = 0;
  while (head + tail < name.length && isShared(-tail - 1)) tail++;
  let text = tail > 1 ? `${name.slice(0, -tail)}…` : name;
  if (text.length > length) text = `…${text.slice(Math.min(head, text.length - length + 1))}`;
  if (text.length <= length) return text;
  const half = Math.floor(length / 2);
  return `${text.slice(0, half)}…${text.slice(text.length - length + half + 1)}`;
}

/** @param {string} word */
export const quoteForShell = (word) => (/^[\w.:=@/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
