// Live cluster state, streamed from a manager.

import { computed, signal } from "@preact/signals";
import { ask, connect, read, isIn, noMonitoring, noSystem } from "./api";
import type * as schema from "./schema";
import { route, to } from "./route";
import { many } from "./words";

export interface Here {
  Name: string;
  NodeID: string;
  Version: string;
  Swarm: string;
  Error?: string;
  User?: string;
  NoSystem?: string;
  HasServices: boolean;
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
  DataPathDown?: boolean;
  /** The manager's dashboard URL, if it serves one. */
  Dashboard?: string;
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
  ImageID?: string;
  Mode: string;
  HasRuns?: boolean;
  IsStateful?: boolean;
  HasPlans?: boolean;
  Wanted?: number;
  Ports?: Port[];
  Update?: { State: string; Message: string; StartedAt?: string; CompletedAt?: string };
  /** Set only during a blue-green or canary update. */
  AwaitsPromotion?: boolean;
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
/** When the manager stopped responding. */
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

/** Returns a task's display state. A task that only runs until its replacement is ready is "stopping". */
export function stateOf(task: Pick<Task, "State" | "Desired">): string {
  return (task.Desired === "shutdown" || task.Desired === "remove") && task.State === "running" ? "stopping" : task.State;
}

/** Returns the service's tasks that should be running or have completed. */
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
  if (!id) return "unassigned";
  return nodes.value.get(id)?.Name ?? id.slice(0, 12);
}

/** Returns a node's name in API URLs. The local node is "here", which needs no forwarding. */
export function wayTo(id: string | undefined): string {
  return !id || id === here.value?.NodeID ? "here" : id;
}

/** The nodes to query for node-local data; only the local node if there is no cluster. */
export const reachable = computed(() => {
  const ready = [...nodes.value.values()].filter((node) => node.State === "ready");
  return ready.length > 0
    ? ready.map((node) => ({ way: wayTo(node.ID), name: node.Name }))
    : [{ way: "here", name: here.value?.Name ?? "" }];
});

/** A message that lists the unreachable nodes. */
export const lost = computed(() => {
  const names = [...nodes.value.values()].filter((node) => node.State !== "ready").map((node) => node.Name);
  return names.length > 0 ? `No data from ${many(names.length, "unreachable node")}: ${names.join(", ")}` : "";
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

/** Streams updates from the manager while the page is open. */
export function follow(): void {
  const socket = connect("/live");
  let isFirst = true;
  lastWord = Date.now();
  const end = () => {
    clearInterval(watch);
    // Detach the handlers: the browser would wait for the closing handshake.
    socket.onclose = socket.onmessage = null;
    socket.close();
    silentSince.value ??= Date.now();
    setTimeout(again, 1_000);
  };
  // Treat an idle connection as dead, even if it is still open.
  const watch = setInterval(() => Date.now() - lastWord > 30_000 && end(), 5_000);
  socket.onmessage = (message) => {
    lastWord = Date.now();
    const change: Change = JSON.parse(message.data as string);
    if (isFirst) {
      // The new connection may be to a different daemon.
      nodes.value = services.value = tasks.value = new Map();
      isFirst = false;
      silentSince.value = undefined;
    }
    const gone = change.Gone ?? [];
    if (change.Here) {
      const [kind = "", way, ...rest] = route.value;
      const former = here.value?.NodeID;
      // Keep showing the same node-local object after failover to another manager.
      if (way === "here" && !["applications", "deploy", "search"].includes(kind) && former && former !== change.Here.NodeID) location.replace(to(kind, former, ...rest));
      here.value = change.Here;
      noSystem.value = change.Here.NoSystem ?? "";
      noMonitoring.value = change.Here.HasServices ? "" : noSystem.value;
    }
    nodes.value = changed(nodes.value, change.Nodes, gone);
    services.value = changed(services.value, change.Services, gone);
    tasks.value = changed(tasks.value, change.Tasks, gone);
  };
  socket.onclose = end;
}

async function again(): Promise<void> {
  try {
    // A powered-off host never rejects the connection. `gantry dashboard` waits ten seconds before trying the next manager.
    await ask("/api/here/_ping", { signal: AbortSignal.timeout(15_000) });
  } catch {
    // Retry unless the session has ended, in which case the login form is shown.
    if (isIn.value) setTimeout(again, 1_000);
    return;
  }
  follow();
}

/** Fetches the status. As in `gantry status`, it is unknown if the request fails. */
export async function refreshStatus(signal?: AbortSignal): Promise<void> {
  if (!here.value || noMonitoring.value) return void (status.value = undefined);
  const report = await read("here", "GetStatus", {}, AbortSignal.timeout(15_000)).catch((reason: Error): schema.StatusReport => (
    { Status: "unknown", Alerts: [], Unknown: [`Failed to load status: ${reason.message}`], Cluster: null, IsWorker: false, IsFiltered: false }
  ));
  if (!signal?.aborted) status.value = report;
}
