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

/** @param {string} word */
export const quoteForShell = (word) => (/^[\w.:=@/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
