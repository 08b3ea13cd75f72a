// The forms that a section of the details can have, and their elements.
// A section is plain data, so that the panel can compare it with the one that it shows.

import { createCommand, createElement, createLink } from "page/basics/elements.js";
import { formatNumber, withLocalTimes } from "page/basics/text.js";

/** @import { PageActions } from "page/actions.js" */
/** @import { Detail, NetworkNotice } from "page/scene/messages.js" */

/** @typedef {(string | {kind: "task" | "node" | "service", name: string})[]} Links Texts, and links to objects. */
/** @typedef {(string | Links)[]} Row */
/** @typedef {(link: {kind: string, name: string}, button: HTMLElement) => void} OpenLink */
/** @typedef {{change: string, isShown: boolean, sentence: string, rows: Row[], notes: string[]}} ForecastBody */
/**
 * @typedef {{heading: string, armIndex?: number} & (
 *   | {form: "text", body: string}
 *   | {form: "code", body: string, note?: string}
 *   | {form: "sentences", body: string[]}
 *   | {form: "commands", body: string[]}
 *   | {form: "links", body: Links}
 *   | {form: "rows", body: Row[]}
 *   | {form: "events", body: {position: number, clock: string, say: string}[]}
 *   | {form: "forecast", body: ForecastBody}
 * )} Section Its links lead to the arm with this index, or else to that of the selected object.
 */

/** @type {(heading: string, body: string) => Section} */
export const textSection = (heading, body) => ({ heading, form: "text", body });

/** @type {(heading: string, body: string[]) => Section} */
export const commandsSection = (heading, body) => ({ heading, form: "commands", body });

/** @type {(heading: string, body: string[]) => Section} */
export const sentencesSection = (heading, body) => ({ heading, form: "sentences", body });

/** @type {(heading: string, body: Links) => Section} */
export const linksSection = (heading, body) => ({ heading, form: "links", body });

/** @type {(heading: string, body: Row[]) => Section} */
export const rowsSection = (heading, body) => ({ heading, form: "rows", body });

/**
 * Return the text and remedy of a trouble of networks, and links to its nodes.
 * @param {NetworkNotice} trouble
 * @returns {Section[]}
 */
export function networkSections({ say, remedy, nodes = [] }) {
  /** @type {Links} */
  const links = nodes.map((name) => ({ kind: "node", name }));
  return [textSection("Trouble", say), textSection("Remedy", remedy), linksSection("Where", links)];
}

/** @param {{heading: string}} section */
export const isLog = ({ heading }) => heading.endsWith(" log");

/**
 * Return a section of the server. Its times become local ones, except in a log, which is the user's own text.
 * @param {Detail} detail
 * @returns {Section}
 */
export function toSection([heading, body, form]) {
  if (typeof body !== "string") return rowsSection(heading, body);
  // A progress bar separates its states by carriage returns.
  const text = isLog({ heading }) ? body.replaceAll(/\r\n?/g, "\n") : withLocalTimes(body);
  return form === "code" ? { heading, form, body: text } : textSection(heading, text);
}

/** @param {Section} section */
export const hasContent = (section) => section.form === "forecast" || section.body.length > 0;

/**
 * Return the first items, and then a text that counts the others.
 * @template Item
 * @param {Item[]} items
 * @param {number} limit
 */
export function truncate(items, limit) {
  return items.length > limit ? [...items.slice(0, limit), `and ${formatNumber(items.length - limit)} more`] : items;
}

/** @type {(rows: Row[], limit: number) => Row[]} */
export const truncateRows = (rows, limit) =>
  truncate(rows, limit).map((row) => (typeof row === "string" ? [row, ""] : row));

/**
 * @param {Section} section
 * @param {PageActions} actions
 * @returns {HTMLElement[]}
 */
export function createSectionBody(section, actions) {
  const { form, body, armIndex } = section;
  /** @type {OpenLink} */
  const open = ({ kind, name }, button) => actions.openNamed(kind, name, button, armIndex);
  switch (form) {
    case "text":
      return [createElement("p", {}, body)];
    case "sentences":
      return body.map((sentence) => createElement("p", {}, sentence));
    case "code": {
      const notes = section.note ? [createElement("p", { className: "aside" }, section.note)] : [];
      return [createElement("pre", {}, body), ...notes];
    }
    case "commands":
      return body.map(createCommand);
    case "links":
      return [createLinks(body, open)];
    case "rows":
      return [createRows(body, open)];
    case "events": {
      const items = body.map(({ position, clock, say }) => {
        const link = createLink(clock, () => actions.goToEvent(position));
        return createElement("li", {}, link, createElement("span", {}, say));
      });
      return [createElement("ol", {}, ...items)];
    }
    case "forecast":
      return createForecast(body, actions, open);
  }
}

/**
 * @param {Links} links
 * @param {OpenLink} open
 */
function createLinks(links, open) {
  const items = links.map((link) =>
    typeof link === "string" ? createElement("span", {}, link) : createLink(link.name, (button) => open(link, button)),
  );
  return createElement("div", { className: "links" }, ...items);
}

/**
 * @param {Row[]} rows
 * @param {OpenLink} open
 */
function createRows(rows, open) {
  /** @param {Row[number]} cell */
  const createCell = (cell) => (typeof cell === "string" ? createElement("span", {}, cell) : createLinks(cell, open));
  return createElement("ol", {}, ...rows.map((row) => createElement("li", {}, ...row.map(createCell))));
}

/**
 * @param {ForecastBody} forecast
 * @param {PageActions} actions
 * @param {OpenLink} open
 */
function createForecast({ change, isShown, sentence, rows, notes }, actions, open) {
  const onclick = () => actions.showForecast(isShown ? null : change);
  const properties = { className: "show", ariaPressed: String(isShown), onclick };
  return [
    createElement("p", {}, sentence),
    ...(rows.length ? [createRows(rows, open)] : []),
    ...notes.map((note) => createElement("p", { className: "aside" }, note)),
    createElement("button", properties, `Preview the ${change}`),
  ];
}
