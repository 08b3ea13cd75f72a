// The text above the pictures: the headline, remarks and the list of services. It also sets the title of the tab.

import { Container, createElement, createLink, findElement, setText } from "page/basics/elements.js";
import { shortenAmong } from "page/basics/names.js";
import { capitalize, formatNumber } from "page/basics/text.js";
import { summarize } from "page/scene/sentences.js";
import { describeServiceCounts, listServices } from "page/scene/service_counts.js";
import { nameEffect } from "page/scene/troubles.js";

/** @import { PageActions } from "page/actions.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */
/** @import { Summary } from "page/scene/sentences.js" */
/** @import { ServiceCount } from "page/scene/service_counts.js" */

/** A headline with more letters is set smaller. */
const LONG_HEADLINE = 48;
/** The letters of a name in the list of services. */
const NAME_LENGTH = 26;
/** The width up to which page.css has the layout for phones. */
const PHONE_WIDTH = 700;

/**
 * Return "×3" for a service whose tasks all run, else "2/3", or "?/3" if it is unknown whether any runs. Only the
 * count of an arm in trouble is marked.
 * @param {ServiceCount} count
 */
function createCount({ running, unknown, tasks, effect }) {
  const known = unknown && !running ? "?" : formatNumber(running);
  const text = `${running < tasks ? `${known}/` : "×"}${formatNumber(tasks)}`;
  return effect ? createElement("strong", {}, text) : text;
}

export class Headline {
  #heading = findElement("h1", HTMLElement);
  #remarks = findElement("#also", HTMLElement);
  #firstStep = findElement("#first", HTMLElement);
  #tabTitle = findElement("title", HTMLElement);
  #networks = new Container(findElement("#networks", HTMLElement));
  #services = new Container(findElement("#services", HTMLElement));
  #view;
  #actions;

  /**
   * @param {SceneView} view
   * @param {PageActions} actions
   */
  constructor(view, actions) {
    this.#view = view;
    this.#actions = actions;
    const status = findElement("#status", HTMLElement);
    status.onclick = () => actions.openNamed("list", "status", status);
  }

  /** Write all texts, and return what they say. */
  draw() {
    const summary = summarize(this.#view);
    const { headline, remarks, isAlarming, isEmpty } = summary;
    setText(this.#heading, headline);
    this.#heading.classList.toggle("long", headline.length > LONG_HEADLINE);
    this.#heading.classList.toggle("trouble", isAlarming);
    setText(this.#remarks, remarks.join(" · "));
    this.#firstStep.hidden = !isEmpty;
    this.#drawNetworks();
    this.#drawServices();
    setText(this.#tabTitle, this.#titleOf(summary));
    return summary;
  }

  /** @param {Summary} summary */
  #titleOf({ severeTroubles, networkTrouble }) {
    const [first] = severeTroubles;
    if (this.#view.isDisconnected) return "No answer · swarmlab";
    if (this.#view.isFollowing && this.#view.censuses[0]?.control.outage) return "Outage · swarmlab";
    if (networkTrouble) return "Network problem · swarmlab";
    if (!first || !this.#view.isFollowing) return "swarmlab";
    const { length } = severeTroubles.filter(({ isDown }) => isDown === first.isDown);
    return `${length > 1 ? `${length} services` : first.service} ${nameEffect(first)} · swarmlab`;
  }

  /** Write the first trouble of networks, with its remedy. */
  #drawNetworks() {
    const [first] = this.#view.networkTroubles();
    const { count = 0 } = this.#view.scene.networks;
    this.#networks.update([first, count], () => {
      if (!first) return [];
      const text = createElement("span", {}, `${capitalize(first.say)}. Remedy: ${first.remedy}.`);
      const label = count > 1 ? `All ${formatNumber(count)} network problems` : "Details";
      return [text, createLink(label, (link) => this.#actions.openNamed("list", "networks", link))];
    });
  }

  #drawServices() {
    const all = listServices(this.#view);
    const room = innerWidth > PHONE_WIDTH ? 12 : 6;
    const names = all.map(({ name }) => name);
    const first = all.length > room ? all.slice(0, room - 1) : all;
    const shown = first.map((service) => ({
      ...service,
      shortName: shortenAmong(service.name, names, NAME_LENGTH),
    }));
    const others = all.length - shown.length;
    this.#services.update([shown, others], () => {
      const buttons = shown.map((service) => this.#createServiceButton(service));
      if (!others) return buttons;
      const label = `${formatNumber(others)} more`;
      return [...buttons, createLink(label, (link) => this.#actions.openNamed("list", "services", link))];
    });
  }

  /** @param {ReturnType<typeof listServices>[number] & {shortName: string}} service */
  #createServiceButton({ name, shortName, counts }) {
    const label = `service ${name}, ${describeServiceCounts(counts)}`;
    const isTroubled = counts.some((count) => count.effect);
    const button = createElement(
      "button",
      { className: isTroubled ? "trouble" : "", ariaLabel: label, title: label },
      createElement("i", { className: "dot", style: this.#view.scene.styleOf(name) }),
      createElement("b", {}, shortName),
      createElement("span", {}, ...counts.flatMap((count, index) => [index ? " | " : "", createCount(count)])),
    );
    button.onclick = () => this.#actions.openNamed("service", name, button);
    return button;
  }
}
