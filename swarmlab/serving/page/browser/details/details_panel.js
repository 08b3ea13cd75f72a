// The panel with the details of the selected task, node, service or list.
// For a live cluster it also requests explanations and log lines from the server.

import { Container, createElement, findElement } from "page/basics/elements.js";
import { readLogKey } from "page/basics/log_key.js";
import { getOrCreate, required } from "page/basics/lookup.js";
import { sleep } from "page/basics/sleep.js";
import { LISTS } from "page/details/lists.js";
import { createSectionBody, hasContent, isLog, textSection, toSection, truncateRows } from "page/details/sections.js";
import { describeNode, describeService, describeTask } from "page/details/subjects.js";
import { selectedQuestions } from "page/forecast/questions.js";
import { serviceOf } from "page/scene/arm.js";
import { toSentence } from "page/scene/sentences.js";

/** @import { PageActions } from "page/actions.js" */
/** @import { Section } from "page/details/sections.js" */
/** @import { ForecastClient } from "page/forecast/forecast_client.js" */
/** @import { Detail } from "page/scene/messages.js" */
/** @import { SceneView, Selected } from "page/scene/scene_view.js" */

const POLL_MILLISECONDS = 2000;
const MAX_FORECAST_ROWS = 8;
const PAUSED_LOG = "The log does not follow the clock. It is updated again when you go back to now.";
const FORECAST_HEADINGS = {
  loss: "What if it fails",
  drain: "What if it is drained",
  replica: "What if it gets one more replica",
};

/**
 * @param {Selected} selected
 * @returns {Promise<Section[]>}
 */
async function fetchSections({ kind, name }) {
  const headers = { Authorization: `Bearer ${readLogKey()}` };
  try {
    const response = await fetch(`/page/${kind}/${encodeURIComponent(name)}`, { headers });
    /** @type {Detail[]} */
    const details = await response.json();
    return details.map(toSection);
  } catch {
    return [textSection("Explanations and log", "The cluster does not answer.")];
  }
}

export class DetailsPanel {
  #panel = findElement("#details", HTMLElement);
  #closeButton = findElement("#close", HTMLElement);
  #title = new Container(findElement("#details h3", HTMLElement));
  #body = findElement("#sections", HTMLElement);
  /** @type {Map<string, Container>} By heading. */
  #sections = new Map();
  /** @type {Section[]} */
  #serverSections = [];
  /** @type {HTMLElement | null} */
  #opener = null;
  /** All that the panel was last drawn from. */
  #drawnKey = "";
  #view;
  #forecasts;
  #actions;

  /**
   * @param {SceneView} view
   * @param {ForecastClient} forecasts
   * @param {PageActions} actions
   */
  constructor(view, forecasts, actions) {
    this.#view = view;
    this.#forecasts = forecasts;
    this.#actions = actions;
    this.#closeButton.onclick = () => actions.closeDetails();
  }

  /**
   * Show or hide the panel after the selection of the view has changed.
   * @param {boolean} isSameObject Whether only the scene was read again, so that the server's sections still hold.
   */
  onSelect(isSameObject) {
    const { selected, scene } = this.#view;
    this.#drawnKey = "";
    if (!isSameObject) this.#serverSections = [];
    this.#panel.hidden = !selected;
    document.body.className = selected ? "reads" : "";
    const hasServerSections = selected?.kind === "task" || selected?.kind === "service";
    if (scene.isLive && hasServerSections && !selected.census.isShadow) void this.#poll(selected);
  }

  /**
   * Remember the element that gets the focus back. A link inside the panel does not replace it.
   * @param {HTMLElement} opener
   */
  setOpener(opener) {
    if (!this.#panel.contains(opener)) this.#opener = opener;
  }

  takeFocus() {
    this.#closeButton.focus({ preventScroll: true });
    this.#panel.scrollTop = 0;
  }

  returnFocus() {
    const target = this.#opener?.isConnected ? this.#opener : document.querySelector("#services button");
    if (target instanceof HTMLElement) target.focus({ preventScroll: true });
  }

  /** @param {string} clusterKey Changes whenever the cluster at the position of the view may have changed. */
  draw(clusterKey) {
    const { selected } = this.#view;
    if (!selected) return;
    const key = [clusterKey, selected.change, this.#forecasts.answersKey].join();
    if (this.#drawnKey === key) return;
    this.#drawnKey = key;
    this.#drawSelected(selected);
  }

  /** @param {Selected} selected */
  async #poll(selected) {
    const view = this.#view;
    while (view.selected === selected) {
      // During a pause the log stands still, so that it can be read and selected.
      const isWanted = view.isFollowing || !this.#serverSections.length;
      if (isWanted && !view.isDisconnected) {
        const sections = await fetchSections(selected);
        if (view.selected !== selected) return;
        this.#serverSections = sections;
        this.#drawSelected(selected);
      }
      await sleep(POLL_MILLISECONDS);
    }
  }

  /** @param {Selected} selected */
  #drawSelected(selected) {
    const { title, service, sections } = this.#describe(selected);
    const { census } = selected;
    const style = service && this.#view.scene.styleOf(service);
    this.#title.update([title, style], () => [
      ...(style ? [createElement("i", { className: "dot", style })] : []),
      createElement("span", {}, title),
    ]);
    const { censuses } = this.#view;
    const isOfAllArms = selected.kind === "list" && LISTS.get(selected.name)?.isOfAllArms;
    const strategy = censuses.length > 1 && !isOfAllArms ? census.control.strategy : "";
    this.#panel.ariaLabel = `Details: ${title}${strategy && `, with ${strategy}`}`;
    const armIndex = censuses.indexOf(census);
    const shown = [textSection(census.isShadow ? "Shadow strategy" : "Strategy", strategy), ...sections];
    this.#drawSections(shown.filter(hasContent).map((section) => ({ armIndex, ...section })));
  }

  /**
   * @param {Selected} selected
   * @returns {{title: string, service?: string, sections: Section[]}}
   */
  #describe(selected) {
    const view = this.#view;
    const { census, kind, name } = selected;
    // Explanations hold only for the present.
    const pausedLog = this.#serverSections.filter(isLog).map((log) => ({ ...log, note: PAUSED_LOG }));
    const fromServer = view.isFollowing ? this.#serverSections : pausedLog;
    const forecasts = this.#forecastSections(selected);
    switch (kind) {
      case "task":
        return { title: name, service: serviceOf(name), sections: describeTask(view, selected, fromServer) };
      case "node":
        return { title: view.scene.nodeName(name), sections: describeNode(view, selected, forecasts) };
      case "service":
        return { title: name, service: name, sections: describeService(view, selected, fromServer, forecasts) };
      case "list": {
        const { title, describe } = required(LISTS.get(name));
        return { title, sections: describe(view, census) };
      }
    }
  }

  /**
   * @param {Selected} selected
   * @returns {Section[]}
   */
  #forecastSections(selected) {
    return selectedQuestions(this.#view).map((question) => {
      const { change } = question;
      const preview = this.#forecasts.previewOf(question);
      const body = {
        change,
        isShown: selected.change === change,
        sentence: preview?.sentence ?? "Computing the forecast…",
        rows: change === "replica" ? [] : truncateRows(preview?.rows ?? [], MAX_FORECAST_ROWS),
        notes: (preview?.notes ?? []).map((note) => toSentence(this.#view.scene, note)),
      };
      return { heading: FORECAST_HEADINGS[change], form: "forecast", body };
    });
  }

  /**
   * Replace only the sections that have changed, so that the focus and selected text stay.
   * @param {Section[]} sections
   */
  #drawSections(sections) {
    // Two arms of one strategy have equal headings, so the key counts repetitions.
    const byKey = new Map(
      sections.map((section, index) => {
        const repetition = sections.slice(0, index).filter(({ heading }) => heading === section.heading).length;
        return [`${repetition} ${section.heading}`, section];
      }),
    );
    for (const [key, container] of this.#sections) {
      if (byKey.has(key)) continue;
      container.element.remove();
      this.#sections.delete(key);
    }
    [...byKey].forEach(([key, section], index) => {
      const container = getOrCreate(this.#sections, key, () => new Container(createElement("section")));
      const occupant = this.#body.children[index] ?? null;
      if (occupant !== container.element) this.#body.insertBefore(container.element, occupant);
      container.update(section, () => [
        ...(section.heading ? [createElement("h4", {}, section.heading)] : []),
        ...createSectionBody(section, this.#actions),
      ]);
    });
  }
}
