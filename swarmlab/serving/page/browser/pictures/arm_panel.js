// The column of one strategy: its name, its verdict, the plan that waits for approval, and its picture.

import { Container, createCommand, createElement, createLink, setText } from "page/basics/elements.js";
import { countOf } from "page/basics/text.js";
import { rebalanceCommand, waitingMoves } from "page/forecast/waiting_moves.js";
import { CratePicture } from "page/pictures/crate_picture.js";
import { MapPicture } from "page/pictures/map_picture.js";

/** @import { PageActions } from "page/actions.js" */
/** @import { Preview } from "page/forecast/preview.js" */
/** @import { Census } from "page/scene/census.js" */
/** @import { SceneView } from "page/scene/scene_view.js" */
/** @import { Summary } from "page/scene/sentences.js" */
/** @import { Theme } from "page/theme.js" */

const POINTING_HINT = "What if a node fails? Point at it, open it, or use Tab and the arrow keys.";
const MAX_NAMED_TARGETS = 3;

export class ArmPanel {
  stage = createElement("div", {
    className: "stage",
    role: "group",
    ariaLabel: "Nodes and tasks. Arrow keys go from one to the next.",
  });
  #strategyName = createElement("span");
  #verdict = createElement("span", { ariaLive: "polite" });
  #forecastText = createElement("div", { className: "plan", role: "status" });
  #hasMenu;
  #offer;
  #picture;
  #view;
  #actions;

  /**
   * @param {SceneView} view
   * @param {Census} census
   * @param {PageActions} actions
   * @param {Theme} theme
   * @param {HTMLSelectElement} [menu] It stands in place of the strategy's name, and chooses another.
   */
  constructor(view, census, actions, theme, menu) {
    this.#view = view;
    this.#actions = actions;
    this.census = census;
    this.#hasMenu = menu !== undefined;
    this.#picture = view.scene.isMap
      ? new MapPicture(this.stage, view, census, actions, theme)
      : new CratePicture(this.stage, view, census, actions);
    this.stage.append(this.#forecastText);
    const liveRole = view.scene.isKubernetes ? "kube-scheduler and strategy " : "strategy ";
    const role = census.isShadow ? "shadow strategy " : liveRole;
    const name = createElement("small", {}, role, createElement("code", {}, menu ?? "", this.#strategyName));
    const offer = createElement("p", { className: "offer", hidden: !view.scene.isLive });
    this.#offer = new Container(offer);
    /** The elements whose height takes room from the picture. */
    this.texts = [createElement("h2", {}, name, this.#verdict), offer];
    this.element = createElement("section", { className: "arm" }, ...this.texts, this.stage);
  }

  layOut() {
    this.#picture.layOut();
  }

  /** @param {Preview | undefined} preview */
  drawPicture(preview) {
    this.#picture.draw(preview);
    setText(this.#forecastText, preview?.sentence ?? "");
  }

  /** @param {Summary} summary */
  drawTexts(summary) {
    const { strategy } = this.census.control;
    // The menu has the arm's first strategy, which a recorded cluster may have changed.
    const change = strategy === this.census.arm.strategy ? "" : `, now ${strategy}`;
    setText(this.#strategyName, this.#hasMenu ? change : strategy);
    this.element.ariaLabel = `strategy ${strategy}`;
    const verdict = summary.verdicts.get(this.census) ?? "";
    setText(this.#verdict, verdict);
    this.#verdict.title = verdict;
    if (this.#view.scene.isLive) this.#drawOffer();
  }

  /** Write the plan that waits or the step that refills a node, with its command, and what pointing at a node does. */
  #drawOffer() {
    const { scene, isFollowing } = this.#view;
    const { count = 0 } = scene.waiting;
    const moves = waitingMoves(this.#view, this.census);
    const targets = [...new Set(moves.map((move) => scene.nodeName(move.target)))];
    const where = targets.length > MAX_NAMED_TARGETS || count > moves.length ? "" : ` to ${targets.join(", ")}`;
    const label = moves.length ? `${countOf(count, "move")}${where}` : "";
    const command = rebalanceCommand(scene, "apply");
    const isCurrent = isFollowing && !this.census.control.outage;
    const hasHint = isCurrent && !scene.isKubernetes && !this.census.isShadow && this.census.arm.size > 0;
    const advice = isCurrent && !this.census.isShadow && scene.waiting.advice;
    this.#offer.update([label, command, hasHint, JSON.stringify(advice)], () => {
      const hint = hasHint ? [createElement("span", { className: "hint" }, POINTING_HINT)] : [];
      if (!label && advice)
        return [
          `${advice.state}: `,
          ...advice.parts.map((one) => (one.is_command ? createCommand(one.text) : one.text)),
        ];
      if (!label) return hint;
      return [
        createElement("i", { className: "dashes" }),
        createLink(label, (link) => this.#actions.openNamed("list", "moves", link)),
        " would even out the load. To approve: ",
        createCommand(command),
        ...hint,
      ];
    });
  }
}
