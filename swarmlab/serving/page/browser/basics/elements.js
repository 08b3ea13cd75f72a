// Finds, creates and updates elements.
//
// Names, reasons and log lines come from users. They reach the page through this module, as text and never as HTML.

/** Control characters, and the characters that reverse the text after them. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: finding them is the purpose
const INVISIBLE = /[\0-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g;
/** ANSI escape sequences: colors and cursor moves (CSI), titles and links (OSC), and the choice of a character set. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: finding them is the purpose
const ANSI_ESCAPE = /\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b\n]*(?:\x07|\x1b\\)|[()][0-9A-Z])/g;
/** Unicode has a picture for each control character below the space, from this code point on. */
const CONTROL_PICTURES = 0x2400;
const COPIED_MILLISECONDS = 2000;

/** @param {string} text */
function toVisible(text) {
  const plain = text.replace(ANSI_ESCAPE, "");
  return plain.replace(INVISIBLE, (sign) =>
    sign < " " ? String.fromCharCode(CONTROL_PICTURES + sign.charCodeAt(0)) : "\ufffd",
  );
}

/**
 * Return an element of page.html.
 * @template {Element} Type
 * @param {string} selector
 * @param {new () => Type} type
 * @returns {Type}
 */
export function findElement(selector, type) {
  const element = document.querySelector(selector);
  if (!(element instanceof type)) throw new Error(`${selector} is no ${type.name}`);
  return element;
}

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Partial<Omit<HTMLElementTagNameMap[Tag], "style" | "innerHTML" | "outerHTML">> & {style?: string}} properties
 * @param {(Node | string)[]} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function createElement(tag, properties = {}, ...children) {
  const element = document.createElement(tag);
  Object.assign(element, properties);
  element.append(...children.map((child) => (typeof child === "string" ? toVisible(child) : child)));
  return element;
}

/**
 * @param {keyof SVGElementTagNameMap} tag
 * @param {Record<string, string | number>} attributes
 */
export function createSvgElement(tag, attributes) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  return element;
}

/**
 * Set the text of an element. An equal text is left alone, so that screen readers do not repeat it.
 * @param {Element} element
 * @param {string} text
 */
export function setText(element, text) {
  const visible = toVisible(text);
  if (element.textContent !== visible) element.textContent = visible;
}

/** An element whose children are replaced only when their data changes, so that selected text and the focus stay. */
export class Container {
  #key = "";

  /** @param {Element} element */
  constructor(element) {
    this.element = element;
  }

  /**
   * @param {unknown} data All that the children depend on. It is compared as JSON.
   * @param {() => (Node | string)[]} createChildren
   */
  update(data, createChildren) {
    const key = JSON.stringify(data);
    if (this.#key === key) return;
    this.#key = key;
    const buttons = () => [...this.element.querySelectorAll("button")];
    const { activeElement } = document;
    const focused = activeElement instanceof HTMLButtonElement ? buttons().indexOf(activeElement) : -1;
    this.element.replaceChildren(...createChildren());
    if (focused >= 0) (buttons()[focused] ?? buttons().at(-1))?.focus({ preventScroll: true });
  }
}

/**
 * Return a button that looks like a link.
 * @param {string} label
 * @param {(button: HTMLElement) => void} onClick
 */
export function createLink(label, onClick) {
  const button = createElement("button", { className: "link" }, label);
  button.onclick = () => onClick(button);
  return button;
}

/**
 * Return a shell command with a button that copies it.
 * @param {string} command
 */
export function createCommand(command) {
  const code = createElement("code", {}, command);
  const button = createElement("button", { ariaLabel: `Copy: ${command}` }, "Copy");
  button.onclick = () => {
    // Pages without HTTPS have no clipboard API, but they may copy what is selected.
    getSelection()?.selectAllChildren(code);
    setText(button, document.execCommand("copy") ? "Copied" : "Selected");
    setTimeout(() => setText(button, "Copy"), COPIED_MILLISECONDS);
  };
  return createElement("span", { className: "command" }, code, button);
}

export const prefersReducedMotion = () => matchMedia("(prefers-reduced-motion: reduce)").matches;
