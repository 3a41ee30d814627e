// What the managers know, always up to date.

import { computed, signal } from "@preact/signals";
import { ask, connect, read, isIn, noSystem } from "./api";
import type * as schema from "./schema";
import { route, to } from "./route";

export interface Here {
  Name: string;
  NodeID: string;
  Version: string;
  Swarm: string;
  Error?: string;
  User?: string;
  NoSystem?: string;
}

export interface Node {
  ID: string;
  Name: string;
  Addr: string;
  Role: "manager" | "worker";
  Availability: "active" | "pause" | "drain";
  State: string;
  Message?: string;
  Leader?: boolean;
  Reachability?: string;
  NanoCPUs: number;
  MemoryBytes: number;
  Paths?: { Peer: string; Detail: string }[];
  /** Where a manager serves the panel itself. */
  Panel?: string;
}

export interface Port {
  Protocol: string;
  TargetPort: number;
  PublishedPort: number;
  PublishMode: string;
}

export interface Service {
  ID: string;
  Name: string;
  Application?: string;
  Image: string;
  Mode: string;
  HasRuns?: boolean;
  Wanted?: number;
  Ports?: Port[];
  Update?: { State: string; Message: string; StartedAt?: string; CompletedAt?: string };
}

export interface Task {
  ID: string;
  ServiceID?: string;
  NodeID?: string;
  Slot: number;
  State: string;
  Desired: string;
  Error?: string;
  Since?: string;
  ContainerID?: string;
}

export const here = signal<Here | undefined>(undefined);
export const nodes = signal<ReadonlyMap<string, Node>>(new Map());
export const services = signal<ReadonlyMap<string, Service>>(new Map());
export const tasks = signal<ReadonlyMap<string, Task>>(new Map());
/** The report that `gantry status` prints; undefined until it has arrived, and for users who may not read it. */
export const status = signal<schema.StatusReport | undefined>(undefined);
/** The alerts that are not silenced. */
export const firing = computed(() => status.value?.Alerts.filter((alert) => !alert.SilencedBy) ?? []);
/** Since when the manager doesn't answer. */
export const silentSince = signal<number | undefined>(undefined);

function group<T>(all: Iterable<T>, key: (one: T) => string | undefined): Map<string, T[]> {
  const groups = new Map<string, T[]>();
  for (const one of all) {
    const name = key(one) ?? "";
    const known = groups.get(name);
    if (known) known.push(one);
    else groups.set(name, [one]);
  }
  return groups;
}

export const tasksByService = computed(() => group(tasks.value.values(), (task) => task.ServiceID));
export const tasksByNode = computed(() => group(tasks.value.values(), (task) => task.NodeID));

/** A task's state in a word. One that runs until its replacement serves is on its way out. */
export function stateOf(task: Pick<Task, "State" | "Desired">): string {
  return (task.Desired === "shutdown" || task.Desired === "remove") && task.State === "running" ? "stopping" : task.State;
}

/** The tasks of a service that are meant to run. */
export function current(service: Service): Task[] {
  const own = tasksByService.value.get(service.ID) ?? [];
  return own.filter((task) => task.State === "complete" || (task.Desired !== "shutdown" && task.Desired !== "remove"));
}

export function count(service: Service): { running: number; done: number; wanted: number } {
  const own = current(service);
  const running = own.filter((task) => task.State === "running").length;
  const done = own.filter((task) => task.State === "complete").length;
  return { running, done, wanted: service.Wanted ?? own.length };
}

export function nodeName(id: string | undefined): string {
  if (!id) return "no node yet";
  return nodes.value.get(id)?.Name ?? id.slice(0, 12);
}

/** The name by which requests reach a node. The own one needs no way through the cluster. */
export function wayTo(id: string | undefined): string {
  return !id || id === here.value?.NodeID ? "here" : id;
}

/** All nodes to ask for what only they know: this one alone if it has no cluster. */
export const reachable = computed(() => {
  const ready = [...nodes.value.values()].filter((node) => node.State === "ready");
  return ready.length > 0
    ? ready.map((node) => ({ way: wayTo(node.ID), name: node.Name }))
    : [{ way: "here", name: here.value?.Name ?? "" }];
});

/** The nodes that don't answer, in words. */
export const lost = computed(() => {
  const names = [...nodes.value.values()].filter((node) => node.State !== "ready").map((node) => node.Name);
  return names.length > 0 ? `Not shown, because they don't answer: ${names.join(", ")}` : "";
});

interface Change {
  Here?: Here;
  Nodes?: Node[];
  Services?: Service[];
  Tasks?: Task[];
  Gone?: string[];
}

function changed<T extends { ID: string }>(old: ReadonlyMap<string, T>, rows: T[] | undefined, gone: string[]): ReadonlyMap<string, T> {
  const lost = gone.filter((id) => old.has(id));
  if (!rows && lost.length === 0) return old;
  const next = new Map(old);
  for (const id of lost) next.delete(id);
  for (const row of rows ?? []) next.set(row.ID, row);
  return next;
}

let lastWord = 0;

/** Follows the manager for as long as the page is open. */
export function follow(): void {
  const socket = connect("/live");
  let isFirst = true;
  lastWord = Date.now();
  const end = () => {
    clearInterval(watch);
    // The browser would wait for the other side to close, too.
    socket.onclose = socket.onmessage = null;
    socket.close();
    silentSince.value ??= Date.now();
    setTimeout(again, 1_000);
  };
  // A connection that says nothing is dead, even if nobody has closed it.
  const watch = setInterval(() => Date.now() - lastWord > 30_000 && end(), 5_000);
  socket.onmessage = (message) => {
    lastWord = Date.now();
    const change: Change = JSON.parse(message.data as string);
    if (isFirst) {
      // This may be another daemon than before.
      nodes.value = services.value = tasks.value = new Map();
      isFirst = false;
      silentSince.value = undefined;
    }
    const gone = change.Gone ?? [];
    if (change.Here) {
      const [kind = "", way, ...rest] = route.value;
      const former = here.value?.NodeID;
      // The page of a container stays that of the same one when another manager answers.
      if (way === "here" && !["applications", "deploy"].includes(kind) && former && former !== change.Here.NodeID) location.replace(to(kind, former, ...rest));
      here.value = change.Here;
      noSystem.value = change.Here.NoSystem ?? "";
    }
    nodes.value = changed(nodes.value, change.Nodes, gone);
    services.value = changed(services.value, change.Services, gone);
    tasks.value = changed(tasks.value, change.Tasks, gone);
  };
  socket.onclose = end;
}

async function again(): Promise<void> {
  try {
    // A machine that is off refuses nothing. `gantry dashboard` waits ten seconds for it before it asks the next one.
    await ask("/api/here/_ping", { signal: AbortSignal.timeout(15_000) });
  } catch {
    // Without a session the page asks for one. Without an answer it tries again.
    if (isIn.value) setTimeout(again, 1_000);
    return;
  }
  follow();
}

/** Reads the status. Without a response it is unknown, as for `gantry status`. */
export async function refreshStatus(signal?: AbortSignal): Promise<void> {
  if (!here.value || noSystem.value) return void (status.value = undefined);
  const report = await read("here", "GetStatus", {}, AbortSignal.timeout(15_000)).catch((reason: Error): schema.StatusReport => (
    { Status: "unknown", Alerts: [], Unknown: [`the status could not be read: ${reason.message}`], Cluster: null, IsWorker: false }
  ));
  if (!signal?.aborted) status.value = report;
}
