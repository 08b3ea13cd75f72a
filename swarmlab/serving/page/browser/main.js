// Starts the page. A saved page plays the scene in its document. Otherwise the page follows the server that sent it.
//
// The modules are sorted into these folders. Each imports code only from those above it.
//
//     basics/      elements, text and numbers
//     scene/       the history of a cluster, and the view of it at one position; no elements
//     forecast/    what would happen after a change, and the moves that wait for approval
//     pictures/    a panel for each strategy, with crates or a map
//     time_line/   playback, lanes and charts
//     details/     the panel about one task, node or service
//
// The modules beside this one are the frame around these parts, and page.js connects them all. Imports begin with
// "page/", which the import map of document.py resolves.

import { Address } from "page/address.js";
import { ArmChooser } from "page/arm_chooser.js";
import { createCommand, findElement } from "page/basics/elements.js";
import { LiveFeed } from "page/live_feed.js";
import { Page } from "page/page.js";
import { SceneChooser } from "page/scene_chooser.js";
import { Theme } from "page/theme.js";

/** @import { PackedScene } from "page/scene/messages.js" */

/**
 * @param {Address} address
 * @param {Theme} theme
 */
async function startLivePage(address, theme) {
  const feed = new LiveFeed();
  await feed.start();
  const chooser = new SceneChooser(feed);
  const first = feed.scene?.isKubernetes
    ? "kubectl create deployment web --replicas 3 --image nginx"
    : "swarmlab service create --name web --replicas 3 nginx";
  findElement("#first", HTMLElement).append(createCommand(first));
  const page = new Page(await chooser.choose(address.scene), address, theme);
  page.start();
  chooser.subscribe((scene) => page.show(scene));
  feed.subscribe(page);
  return page;
}

async function startPage() {
  const address = new Address();
  const theme = new Theme(address.theme);
  /** @type {PackedScene | null} */
  const saved = JSON.parse(findElement("#scene", HTMLScriptElement).text);
  if (!saved) return startLivePage(address, theme);
  const arms = new ArmChooser(saved);
  arms.choose(address.read().sides);
  const page = new Page(arms.readScene(), address, theme, arms);
  page.start();
  return page;
}

/** Resolves to the page once it is drawn. No module imports it; tests and measurements do. */
export const started = startPage();
