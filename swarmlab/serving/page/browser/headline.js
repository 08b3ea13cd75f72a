// The text above the pictures: the headline, remarks and the list of services. It also sets the title of the tab.

import { Container, createElement, createLink, findElement, setText } from "page/basics/elements.js";
import { shortenAmong } from "page/basics/names.js";
import { capitalize, countOf, formatNumber } from "page/basics/text.js";
import { listServices, summarize } from "page/scene/sentences.js";

/** @import { PageActions } from "page/actions.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */
/** @import { Summary } from "page/scene/sentences.js" */

/** A headline with more letters is set smaller. */
const LONG_HEADLINE = 60;
/** The letters of a name in the list of services. */
const NAME_LENGTH = 26;
/** The width up to which page.css has the layout for phones. */
const PHONE_WIDTH = 700;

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
  }

  /** Write all texts, and return what they say. */
  draw() {
    const summary = summarize(this.#view);
    const { headline, remarks, isAlarming, isEmpty } = summary;
    setText(this.#heading, headline);
    this.#heading.classList.toggle("long", headline.length > LONG_HEADLINE || isAlarming);
    this.#heading.classList.toggle("trouble", isAlarming);
    setText(this.#remarks, [...this.#view.scene.notes, ...remarks].join(" · "));
    this.#firstStep.hidden = !isEmpty;
    this.#drawNetworks(summary);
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
    return `${severeTroubles.length > 1 ? `${severeTroubles.length} services` : first.service} degraded · swarmlab`;
  }

  /**
   * Write the remedy of the first trouble of networks, with its text unless that is the headline.
   * @param {Summary} summary
   */
  #drawNetworks({ networkTrouble }) {
    const [first] = this.#view.networkTroubles();
    const { count = 0 } = this.#view.scene.networks;
    this.#networks.update([first, count], () => {
      if (!first) return [];
      const say = first === networkTrouble ? "" : `${capitalize(first.say)}. `;
      const text = createElement("span", {}, `${say}Remedy: ${first.remedy}.`);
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
      shortCounts: this.#countTasks(service.name),
    }));
    const others = all.length - shown.length;
    this.#services.update([shown, others], () => {
      const buttons = shown.map((service) => this.#createServiceButton(service));
      if (!others) return buttons;
      const label = `${formatNumber(others)} more`;
      return [...buttons, createLink(label, (link) => this.#actions.openNamed("list", "services", link))];
    });
  }

  /**
   * Return "×3" for a service whose tasks all run, else "2/3". If the arms of a saved scene differ, return both.
   * @param {string} service
   */
  #countTasks(service) {
    const { scene, censuses } = this.#view;
    const texts = (scene.isLive ? censuses.slice(0, 1) : censuses).map((census) => {
      const { runs, slots } = census.ofService(service);
      return `${runs < slots.size ? `${formatNumber(runs)}/` : "×"}${formatNumber(slots.size)}`;
    });
    return [...new Set(texts)].join(" | ");
  }

  /** @param {ReturnType<typeof listServices>[number] & {shortName: string, shortCounts: string}} service */
  #createServiceButton({ name, shortName, shortCounts, running, tasks, isTroubled }) {
    const counts = `${formatNumber(running)} of ${countOf(tasks, "task")} running`;
    const label = `service ${name}, ${counts}${isTroubled ? ", degraded" : ""}`;
    const button = createElement(
      "button",
      { className: isTroubled ? "trouble" : "", ariaLabel: label, title: label },
      createElement("i", { className: "dot", style: this.#view.scene.styleOf(name) }),
      createElement("b", {}, shortName),
      createElement("span", {}, shortCounts),
    );
    button.onclick = () => this.#actions.openNamed("service", name, button);
    return button;
  }
}
