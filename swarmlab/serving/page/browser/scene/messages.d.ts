// The JSON that the server sends. The Python classes of the same names explain the fields.
// A field that has its default value is left out.

export interface PageNode {
  id: string;
  name: string;
  group?: string;
  cpus?: number;
  memory?: number;
  labels?: Record<string, string>;
  state?: string;
}

export interface PageService {
  name: string;
  image?: string;
  stack?: string;
  cpus?: number;
  memory?: number;
  replicas?: number;
}

export interface Beat {
  at: number;
  say: string;
  nodes?: string[];
  state?: string;
  mark?: string;
  replaces?: boolean;
}

/** The state of a slot's task; empty: it runs. */
export type SlotState = "" | "starting" | "stopping" | "failed";

export interface SlotChange {
  at: number;
  slot: string;
  to?: string | undefined;
  why?: string;
  moved?: boolean;
  state?: SlotState;
  stays?: boolean;
  restarts?: boolean;
  gone?: boolean;
}

export interface ServiceTrouble {
  at: number;
  service: string;
  say?: string;
  severe?: boolean;
  slots?: string[];
  failures?: number;
  removed?: boolean;
}

export interface StrategyPanel {
  changes?: SlotChange[];
  says?: { at: number; say: string }[];
  troubles?: ServiceTrouble[];
}

export interface SceneChart {
  metric: string;
  title: string;
  unit?: string;
  better?: string;
  lines?: [at: number, value: number][][];
}

export interface WaitingMoves {
  count?: number;
  moves?: { slot: string; source: string; target: string; why: string }[];
  services?: string[];
  advice?: { state: string; parts: { text: string; is_command?: boolean }[] };
}

export interface NetworkNotice {
  say: string;
  remedy: string;
  nodes?: string[];
  severe?: boolean;
}

export interface NetworkNotices {
  count?: number;
  notices?: NetworkNotice[];
}

/** A sign of life has no fields at all. */
export interface SceneNews {
  version?: number;
  nodes?: PageNode[];
  services?: PageService[];
  beats?: Beat[];
  panels?: StrategyPanel[];
  waiting?: WaitingMoves;
  networks?: NetworkNotices;
  again?: boolean;
}

/** A panel in the form of packed_scene.py. */
export interface PackedPanel extends Omit<StrategyPanel, "changes"> {
  strategy: string;
  rule: string;
  since: number;
  places: Partial<Record<SlotState, Record<string, (number | [slotEnd: string, node: number])[]>>>;
  changes: [slotEnd: string, node: number, shape: number][];
  shapes: SlotChange[];
}

/** A scene in the form of packed_scene.py. */
export interface PackedScene {
  nodes: [id: string, name: string, shape: number][];
  shapes: PageNode[];
  services: PageService[];
  beats: Beat[];
  panels: PackedPanel[];
  charts: SceneChart[];
  waiting: WaitingMoves;
  networks: NetworkNotices;
  start: number;
  end: number;
  began: number;
  version: number;
  kubernetes: boolean;
}

export interface Forecast {
  shifts?: { service_name: string; from_node?: string; to_node?: string; tasks?: number }[];
  unplaced?: { service_name: string; tasks: number; before?: number; reason?: string }[];
  notes?: string[];
  settled?: boolean;
  loses_quorum?: boolean;
}

export type Detail = [heading: string, body: string | [string, string][], form: string];
