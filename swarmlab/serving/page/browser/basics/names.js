// Shortens a name so that it still differs from the names beside it.

import { range } from "page/basics/numbers.js";

/** A run of letters or of digits. */
const WORD = /\p{L}+|\p{N}+/gu;

/**
 * Return the indexes at which a name first differs from each of the others, the last one first.
 * @param {string} name
 * @param {string[]} names
 */
function findDifferences(name, names) {
  /** @type {Set<number>} */
  const differences = new Set();
  for (const other of names) {
    if (other === name) continue;
    let index = 0;
    while (name[index] === other[index]) index++;
    // A name that is the beginning of another one is recognized by its end.
    differences.add(Math.min(index, name.length - 1));
  }
  return [...differences].sort((a, b) => b - a);
}

/**
 * Return the indexes of the word that includes an index. A separator is a word of its own.
 * @param {string} name
 * @param {number} index
 */
function wordAt(name, index) {
  const word = [...name.matchAll(WORD)].find((each) => each.index <= index && index < each.index + each[0].length);
  return word ? range(word[0].length).map((offset) => word.index + offset) : [index];
}

/**
 * Return the letters at some indexes, with an ellipsis for each gap of more than one letter.
 * @param {string} name
 * @param {number[]} indexes
 */
function spell(name, indexes) {
  let text = "";
  let next = 0;
  for (const index of [...new Set([...indexes, name.length])].sort((a, b) => a - b)) {
    text += (index - next > 1 ? "…" : name.slice(next, index)) + name.charAt(index);
    next = index + 1;
  }
  return text;
}

/**
 * Shorten a name. It keeps the letters in which it differs from the others, then their words, then its beginning.
 * @param {string} name
 * @param {string[]} names
 * @param {number} length
 */
export function shortenAmong(name, names, length) {
  if (name.length <= length) return name;
  const differences = findDifferences(name, names);
  /** @type {number[]} */
  const kept = [];
  /** @param {number[]} indexes */
  const keepWhileFitting = (indexes) => {
    for (const index of indexes) {
      if (spell(name, [...kept, index]).length > length) return;
      kept.push(index);
    }
  };
  keepWhileFitting(differences);
  for (const index of differences) {
    const word = wordAt(name, index);
    // Growing outward from the difference opens no further gap.
    keepWhileFitting(word.filter((other) => other < index).reverse());
    keepWhileFitting(word.filter((other) => other > index));
  }
  keepWhileFitting(range(length));
  return spell(name, kept);
}

/**
 * Return a few letters of a name, without an ellipsis: the first ones, or else those where it last differs.
 * @param {string} name
 * @param {string[]} names
 * @param {number} length
 */
export function abbreviateAmong(name, names, length) {
  const [last = 0] = findDifferences(name, names);
  if (last < length) return name.slice(0, length);
  const [wordStart = last] = wordAt(name, last);
  const start = Math.min(Math.max(wordStart, last + 1 - length), name.length - length);
  return name.slice(start, start + length);
}
