// Arithmetic for sizes and animations.

/** @typedef {[x: number, y: number]} Point */

/** @param {number} value */
export const clamp = (value, low = 0, high = 1) => Math.min(high, Math.max(low, value));

/**
 * Return the share of a way that lies behind after a share of its time. It begins and ends slowly.
 * @param {number} share
 */
export const ease = (share) => (share < 0.5 ? 4 * share ** 3 : 1 - (2 - 2 * share) ** 3 / 2);

/** @param {number} count */
export const range = (count) => Array.from({ length: Math.max(0, count) }, (_, index) => index);

/** @param {number[]} values */
export const sum = (values) => values.reduce((total, value) => total + value, 0);

/**
 * @param {number} part
 * @param {number} whole
 */
export const percent = (part, whole) => (whole ? Math.round((100 * part) / whole) : 0);
