// Keeps a headline within the two lines that a phone has for it.

import { shortenAmong } from "page/basics/names.js";

const MAX_LINES = 2;
/** The letters of a line in a window of 360 px. */
const MAX_LINE_LENGTH = 28;
/** The first line may begin with the mark of a trouble, which is as wide as so many letters. */
const MARK_LENGTH = 2;
/** A name is not made shorter. */
const MIN_NAME_LENGTH = 8;

/** @param {string} text */
export function fitsHeadline(text) {
  let lines = 1;
  let free = MAX_LINE_LENGTH - MARK_LENGTH;
  for (const word of text.split(" ")) {
    if (word.length > MAX_LINE_LENGTH) return false;
    if (word.length > free) {
      lines++;
      free = MAX_LINE_LENGTH;
    }
    free -= word.length + 1;
  }
  return lines <= MAX_LINES;
}

/**
 * Return a sentence with as much of a name as fits.
 * @param {(name: string) => string} say
 * @param {string} name
 * @param {string[]} names Those from which it has to differ.
 */
export function fitName(say, name, names) {
  let length = Math.min(name.length, MAX_LINE_LENGTH);
  while (length > MIN_NAME_LENGTH && !fitsHeadline(say("x".repeat(length)))) length--;
  return say(shortenAmong(name, names, length));
}

/**
 * Return a sentence if it fits, and else its shorter form.
 * @param {string} sentence
 * @param {string} shorter
 */
export const fitSentence = (sentence, shorter) => (fitsHeadline(sentence) ? sentence : shorter);
