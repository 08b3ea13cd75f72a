// What the parts of the page may request when the user acts. `Page` implements it, so no part imports its owner.

import type { Census } from "page/scene/census.js";
import type { Selected } from "page/scene/scene_view.js";

export interface PageActions {
  /** Pause at a position. */
  goTo(position: number): void;
  /** Pause at the time of the event at a position. */
  goToEvent(position: number): void;
  /** Pause at the next state that lasted, or at the previous one. */
  step(direction: 1 | -1): void;
  togglePlay(): void;
  /** Search for a text; "" ends the search. */
  find(text: string): void;
  /** Open the details of an object. `opener` gets the focus when they close. */
  open(selected: Selected, opener: HTMLElement): void;
  /** Open the details of an object in an arm, by default the first, if there is one of this kind and name. */
  openNamed(kind: string, name: string, opener: HTMLElement, armIndex?: number): void;
  closeDetails(): void;
  /** Keep the forecast of a change to the selected object in the picture; null: none. */
  showForecast(change: string | null): void;
  /** Report the node under the pointer or with the focus; null: there is none any more. */
  pointAt(census: Census, node: string | null): void;
}
