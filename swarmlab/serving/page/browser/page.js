// Owns the parts of the page, carries out what the user requests through them, and decides when they are drawn.
//
// There are three levels of work, and each includes the next. `#build` creates the panels, for another scene or new
// nodes. `#layOut` computes sizes. `#draw` shows the view as it is now, and is cheap enough for every frame.

import { findElement } from "page/basics/elements.js";
import { DetailsPanel } from "page/details/details_panel.js";
import { LISTS } from "page/details/lists.js";
import { ForecastClient } from "page/forecast/forecast_client.js";
import { Headline } from "page/headline.js";
import { ArmPanel } from "page/pictures/arm_panel.js";
import { SceneView } from "page/scene/scene_view.js";
import { listTimeLimits } from "page/scene/sentences.js";
import { SearchBox } from "page/search_box.js";
import { layOutServices } from "page/service_grid.js";
import { installShortcuts } from "page/shortcuts.js";
import { Playback } from "page/time_line/playback.js";
import { TimeLine } from "page/time_line/time_line.js";

/** @import { PageActions } from "page/actions.js" */
/** @import { Address } from "page/address.js" */
/** @import { ArmChooser } from "page/arm_chooser.js" */
/** @import { FeedSubscriber } from "page/live_feed.js" */
/** @import { Census } from "page/scene/census.js" */
/** @import { Scene, SceneGrowth } from "page/scene/scene.js" */
/** @import { Selected } from "page/scene/scene_view.js" */
/** @import { Theme } from "page/theme.js" */

/** A saved scene plays while at least this share of its panels is in the window. */
const VISIBLE_SHARE = 0.3;

/**
 * @param {Scene} scene
 * @param {Selected} selected
 */
function exists(scene, { census, kind, name }) {
  const objects = { task: census.arm.tracks, node: scene.nodesById, service: scene.services, list: LISTS };
  return objects[kind].has(name);
}

/**
 * @implements {PageActions}
 * @implements {FeedSubscriber}
 */
export class Page {
  #panelsElement = findElement("#arms", HTMLElement);
  /** @type {ArmPanel[]} */
  #panels = [];
  #resizeObserver = new ResizeObserver(() => requestAnimationFrame(() => this.#layOutIfResized()));
  /** The sizes of the last layout, and all that the sentences were last written from. */
  #sizesKey = "";
  #sentencesKey = "";
  #headlineText = "";
  #address;
  #theme;
  #arms;
  #playback;
  #forecasts;
  #headline;
  #timeLine;
  #search;
  #details;

  /**
   * @param {Scene} scene
   * @param {Address} address
   * @param {Theme} theme
   * @param {ArmChooser} [arms] That of a saved scene.
   */
  constructor(scene, address, theme, arms) {
    const view = new SceneView(scene);
    this.view = view;
    this.#address = address;
    this.#theme = theme;
    this.#arms = arms;
    this.#playback = new Playback(view, () => this.#draw());
    this.#forecasts = new ForecastClient(view, () => this.#draw());
    this.#headline = new Headline(view, this);
    this.#timeLine = new TimeLine(view, this.#playback);
    this.#search = new SearchBox(view, this);
    this.#details = new DetailsPanel(view, this.#forecasts, this);
  }

  /** Show the first scene as the address describes it, and begin to react to the user. */
  start() {
    this.#playback.begin();
    this.#build();
    if (this.#address.position !== null) this.goTo(this.#address.position);
    this.#followAddress();
    if (this.#arms) this.#playOnlyInView();
    this.#arms?.subscribe((menu) => {
      this.#showChosenArms();
      menu.focus({ preventScroll: true });
    });
    const historyButton = findElement("#history", HTMLElement);
    historyButton.onclick = () => this.openNamed("list", "history", historyButton);
    this.#theme.button.onclick = () => {
      this.#theme.toggle();
      this.#address.writeTheme(this.#theme.name);
      this.#draw();
    };
    this.#theme.followSystem(() => this.#draw());
    window.onhashchange = () => this.#followAddress();
    window.onresize = () => this.#layOut();
    window.onbeforeprint = () => this.#preparePrint();
    matchMedia("print").onchange = () => this.#layOut();
    installShortcuts(this.view, this.#search, this);
  }

  /**
   * Show another scene. If a live scene replaces a live one, a pause and the open details stay.
   * @param {Scene} scene
   */
  show(scene) {
    const { view } = this;
    const isSameCluster = view.scene.isLive && scene.isLive;
    const selected = isSameCluster ? view.selected : null;
    const armIndex = selected ? view.censuses.indexOf(selected.census) : -1;
    const isPaused = isSameCluster && !view.isFollowing;
    const pausedAt = isPaused ? scene.time.toPosition(view.scene.began + view.second - scene.began) : undefined;
    view.setScene(scene);
    view.setFilter(this.#search.createFilter());
    this.#forecasts.clearPointer();
    this.#playback.begin(pausedAt);
    this.#build();
    const census = view.censuses[armIndex];
    const again = selected && census ? { ...selected, census } : null;
    this.#select(again && exists(scene, again) ? again : null, true);
  }

  /** @param {Scene} scene */
  onLiveScene(scene) {
    if (this.view.scene.isLive) this.show(scene);
  }

  /**
   * @param {Scene} scene
   * @param {SceneGrowth} growth
   */
  onNews(scene, growth) {
    if (scene !== this.view.scene) return;
    this.#playback.followNews(growth);
    if (growth.hasNewNodes) {
      this.#build();
    } else if (scene.isMap && !growth.hasChangedNodes) {
      if (growth.hasNewServices) layOutServices(scene);
      this.#timeLine.rebuildLanes();
      this.#draw();
    } else {
      this.#layOut();
    }
  }

  /** @param {boolean} isDisconnected */
  onConnection(isDisconnected) {
    this.view.isDisconnected = isDisconnected;
    this.#draw();
  }

  /** @param {number} position */
  goTo(position) {
    this.#playback.goTo(position);
  }

  /** @param {number} position */
  goToEvent(position) {
    this.#playback.goToEvent(position);
  }

  /** @param {1 | -1} direction */
  step(direction) {
    this.#playback.step(direction);
  }

  togglePlay() {
    this.#playback.toggle();
  }

  /** @param {string} text */
  find(text) {
    this.#search.setText(text);
    this.view.setFilter(this.#search.createFilter());
    this.#writeAddress();
    this.#draw();
  }

  /**
   * @param {Selected} selected
   * @param {HTMLElement} opener
   */
  open(selected, opener) {
    this.#details.setOpener(opener);
    this.#select(selected);
    this.#details.takeFocus();
    this.#panels.find((panel) => panel.census === selected.census)?.stage.scrollIntoView({ block: "nearest" });
  }

  /**
   * @param {string} kind
   * @param {string} name
   * @param {HTMLElement} opener
   * @param {number} armIndex
   * @param {string | null} change
   */
  openNamed(kind, name, opener, armIndex = 0, change = null) {
    const { scene, censuses } = this.view;
    const census = censuses[armIndex];
    if (!census || (kind !== "task" && kind !== "node" && kind !== "service" && kind !== "list")) return;
    const key = kind === "node" ? this.view.findNode(census, name)?.id : name;
    if (key === undefined) return;
    /** @type {Selected} */
    const selected = { census, kind, name: key, change };
    if (exists(scene, selected)) this.open(selected, opener);
  }

  closeDetails() {
    this.#select(null);
    this.#details.returnFocus();
  }

  /** @param {string | null} change */
  showForecast(change) {
    if (this.view.selected) this.view.selected.change = change;
    this.#writeAddress();
    this.#draw();
  }

  /**
   * @param {Census} census
   * @param {string | null} node
   */
  pointAt(census, node) {
    void this.#forecasts.pointAt(census, node);
  }

  /** @param {Selected | null} selected */
  #select(selected, isSameObject = false) {
    this.view.selected = selected;
    this.view.setFilter(this.#search.createFilter());
    this.#forecasts.clearPointer();
    this.#details.onSelect(isSameObject);
    this.#writeAddress();
    this.#layOut();
  }

  #writeAddress() {
    this.#address.write(this.view, this.#search.field.value, Boolean(this.#arms?.menus.length));
  }

  #followAddress() {
    const { open, searchText, sides } = this.#address.read();
    if (this.#arms?.choose(sides)) this.#showChosenArms();
    if (this.view.selected) this.closeDetails();
    this.find(searchText);
    if (!open) return;
    // A shadow may have the name of the live strategy.
    const armIndex = open.arm ? this.view.scene.arms.findLastIndex((arm) => arm.strategy === open.arm) : 0;
    this.openNamed(open.kind, open.name, this.#search.field, armIndex, open.change);
  }

  /** Show other arms at the same time on the clock. */
  #showChosenArms() {
    if (!this.#arms) return;
    const { second, position, scene: before } = this.view;
    const wasRunning = this.#playback.isRunning;
    const scene = this.#arms.readScene();
    this.show(scene);
    this.goTo(position < before.length ? scene.time.toPosition(second) : scene.length);
    if (wasRunning) this.togglePlay();
  }

  /** Pause the playback while the panels are out of view, as they are at the end of a report. */
  #playOnlyInView() {
    const playback = this.#playback;
    /** @type {number | null} Where it was paused for this reason. */
    let pausedAt = null;
    const pause = () => {
      if (!playback.isRunning) return;
      playback.toggle();
      pausedAt = this.view.position;
    };
    const resume = () => {
      if (pausedAt === this.view.position && !playback.isRunning) playback.toggle();
      pausedAt = null;
    };
    /** @param {IntersectionObserverEntry[]} entries */
    const onChange = (entries) => ((entries.at(-1)?.intersectionRatio ?? 0) >= VISIBLE_SHARE ? resume() : pause());
    pause();
    new IntersectionObserver(onChange, { threshold: VISIBLE_SHARE }).observe(this.#panelsElement);
  }

  /** Paper shows the end of the scene, in light colours. */
  #preparePrint() {
    const { view } = this;
    const { position } = view;
    const themeName = this.#theme.name;
    this.#theme.set("light");
    this.goTo(view.scene.length);
    window.onafterprint = () => {
      this.#theme.set(themeName);
      this.goTo(view.scene.isLive ? view.scene.length : position);
      this.#layOut();
    };
  }

  #build() {
    this.#panels = this.view.censuses.map(
      (census, side) => new ArmPanel(this.view, census, this, this.#theme, this.#arms?.menus[side]),
    );
    this.#sentencesKey = "";
    this.#panelsElement.replaceChildren(...this.#panels.map((panel) => panel.element));
    this.#layOut();
    this.#resizeObserver.disconnect();
    for (const element of [this.#panelsElement, ...this.#panels.flatMap((panel) => panel.texts)]) {
      this.#resizeObserver.observe(element);
    }
  }

  /** The pictures get the room that the sentences and the line of time leave, so those come first. */
  #layOut() {
    layOutServices(this.view.scene);
    this.#timeLine.layOut();
    this.#drawTexts();
    for (const panel of this.#panels) panel.layOut();
    this.#sizesKey = this.#measureSizes();
    this.#draw();
  }

  #layOutIfResized() {
    if (this.#sizesKey !== this.#measureSizes()) this.#layOut();
  }

  #measureSizes() {
    return [innerWidth, innerHeight, this.#panels.map(({ stage }) => [stage.clientWidth, stage.clientHeight])].join();
  }

  #draw() {
    this.#drawTexts();
    this.#forecasts.refresh();
    const preview = this.#forecasts.shownPreview();
    for (const [index, panel] of this.#panels.entries()) panel.drawPicture(index === 0 ? preview : undefined);
    this.#details.draw(this.#sentencesKey);
  }

  #drawTexts() {
    const { view } = this;
    for (const census of view.censuses) census.countAt(view.position);
    // Sentences change with counts and events, not with each frame.
    const key = [
      [view.factsKey, view.isFollowing, view.isDisconnected, innerWidth],
      view.censuses.map((census) => [census.revision, listTimeLimits(view, census)]),
    ].join();
    if (this.#sentencesKey !== key) {
      this.#sentencesKey = key;
      const summary = this.#headline.draw();
      this.#headlineText = summary.headline;
      for (const panel of this.#panels) panel.drawTexts(summary);
    }
    this.#timeLine.draw(this.#headlineText);
    this.#search.draw();
  }
}
