// The JSON that the server sends. The Python classes of the same names explain the fields.
// A field that has its default value is left out.

export interface PageNode {
  at?: number;
  id: string;
  name: string;
  group?: string;
  cpus?: number;
  memory?: number;
  labels?: Record<string, string>;
  state?: string;
}

export interface PageService {
  at?: number;
  name: string;
  image?: string;
  stack?: string;
  label_names?: string[];
  cpus?: number;
  memory?: number;
  generic?: Record<string, number>;
  replicas?: number;
  update?: string;
  removed?: boolean;
}

export interface ControlStatus {
  at: number;
  strategy?: string;
  rule?: string;
  outage?: string;
}

/** The state of a slot's task; empty: it runs. */
export type SlotState = "" | "starting" | "stopping" | "failed";

/** A further task of a slot that has a node. */
export interface OtherTask {
  node: string;
  cpus?: number;
  memory?: number;
  is_next?: boolean;
}

export interface SlotChange {
  at: number;
  slot: string;
  to?: string | undefined;
  why?: string;
  is_dated?: boolean;
  found_at?: number;
  moved?: boolean;
  state?: SlotState;
  cpus?: number;
  memory?: number;
  held?: string;
  others?: OtherTask[];
  stays?: boolean;
  restarts?: boolean;
  gone?: boolean;
}

export interface ServiceTrouble {
  at: number;
  service: string;
  say?: string;
  wanted?: number;
  severe?: boolean;
  slots?: string[];
  failures?: number;
  removed?: boolean;
}

export interface StrategyPanel {
  nodes?: PageNode[];
  services?: PageService[];
  controls?: ControlStatus[];
  changes?: SlotChange[];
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
  panels?: StrategyPanel[];
  waiting?: WaitingMoves;
  networks?: NetworkNotices;
  again?: boolean;
}

/** A panel in the form of packed_scene.py. */
export interface PackedPanel extends Omit<StrategyPanel, "nodes" | "services" | "changes"> {
  strategy: string;
  rule: string;
  since: number;
  until: number | null;
  places: [service: string, state: SlotState, cpus: number, memory: number, run: (number | [string, number])[]][];
  nodes: number[];
  services: number[];
  changes: number[];
  names: string[];
  shapes: object[];
}

/** A scene in the form of packed_scene.py. */
export interface PackedScene {
  nodes: [id: string, name: string][];
  panels: PackedPanel[];
  charts: SceneChart[];
  waiting: WaitingMoves;
  networks: NetworkNotices;
  start: number;
  end: number;
  run_end: number | null;
  notes: string[];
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
