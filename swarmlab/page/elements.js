/* Small functions for numbers, words and elements, which all other parts use. */

const $ = (query, root = document) => root.querySelector(query);
const clamp = (x, low = 0, high = 1) => Math.min(high, Math.max(low, x));
const ease = x => x < .5 ? 4 * x ** 3 : 1 - (2 - 2 * x) ** 3 / 2;
const range = n => Array.from({ length: Math.max(0, n) }, (_, i) => i);
const numeral = new Intl.NumberFormat("en").format;
const plural = (n, one, many = one + "s") => `${numeral(n)} ${n === 1 ? one : many}`;
const capital = text => text[0].toUpperCase() + text.slice(1);
const shorten = (text, most) => text.length > most ? `${text.slice(0, most - 1)}…` : text;
const natural = new Intl.Collator("en", { numeric: true }).compare;
const serviceOf = slot => slot.slice(0, slot.lastIndexOf("."));
const sleep = milliseconds => new Promise(resolve => setTimeout(resolve, milliseconds));
/* The value of a key, which `create` makes at first. */
const entry = (map, key, create) => map.get(key) ?? map.set(key, create()).get(key);

/* Names, reasons and log lines are foreign text: they reach the page as text, never as HTML. Control characters, and those
   that reverse the text after them, become visible signs. */
const visible = text => text.replace(/[\0-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g, sign => sign < " " ? String.fromCharCode(0x2400 + sign.charCodeAt()) : "\ufffd");
function el(tag, props = {}, ...children) {
  const element = Object.assign(document.createElement(tag), props);
  element.append(...children.map(child => typeof child === "string" ? visible(child) : child));
  return element;
}
function svgEl(tag, attributes = {}) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
}
function write(element, text) { if (element.written !== text) element.textContent = visible(element.written = text) }
/* Replace the children of an element if they were made of other values. The focus stays at its place. */
function fill(element, values, children) {
  const key = JSON.stringify(values), buttons = () => [...element.querySelectorAll("button")];
  if (element.key === key) return;
  const held = buttons().indexOf(document.activeElement);
  element.key = key;
  element.replaceChildren(...children());
  if (held >= 0) (buttons()[held] ?? buttons().at(-1))?.focus({ preventScroll: true });
}

/* A word of a shell command. */
const quote = word => /^[\w.:=@/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
/* A command with a button that copies it. Pages without HTTPS have no clipboard API, but may copy what is selected. */
function command(text) {
  const code = el("code", {}, text), button = el("button", { ariaLabel: `Copy: ${text}` }, "Copy");
  button.onclick = () => {
    getSelection().selectAllChildren(code);
    write(button, document.execCommand("copy") ? "Copied" : "Selected");
    setTimeout(() => write(button, "Copy"), 2000);
  };
  return el("span", { className: "command" }, code, button);
}
const link = (kind, name, label = name) => el("button", { className: "link", onclick: event => openNamed(kind, name, event.target) }, label);
