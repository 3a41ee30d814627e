// Queries for node-local data across all nodes.

import { act, get, type Json } from "./api";
import { here, nodeName, nodes, reachable } from "./live";
import { to } from "./route";
import { ask, usePolled } from "./ui";
import { container, image } from "./words";

export interface Place {
  way: string;
  name: string;
}

/** Runs the same query on each node and reports the nodes that fail. */
export async function fromNodes<T>(places: Place[], read: (place: Place) => Promise<T>): Promise<{ found: [Place, T][]; silent: string }> {
  const answers = await Promise.allSettled(places.map(read));
  const found: [Place, T][] = [];
  const silent: string[] = [];
  answers.forEach((answer, index) => {
    const place = places[index];
    if (!place) return;
    if (answer.status === "fulfilled") found.push([place, answer.value]);
    else silent.push(`${place.name}: ${answer.reason instanceof Error ? answer.reason.message : answer.reason}`);
  });
  return { found, silent: silent.join("; ") };
}

/** Polls a path on every node. If `isEverywhere` is false, skips nodes that return 404. */
export function useEverywhere(path: string, every = 10_000, isEverywhere = true) {
  const places = reachable.value;
  const read = (place: Place, signal: AbortSignal): Promise<Json> =>
    get(place.way, path, signal).catch((reason) => {
      if (isEverywhere || reason.status !== 404) throw reason;
      return undefined;
    });
  return usePolled(async (signal) => {
    const { found, silent } = await fromNodes(places, (place) => read(place, signal));
    return { found: found.filter(([, answer]) => answer !== undefined), silent };
  }, every, path, places.map((place) => place.way).join());
}

/** Returns the CLI prefix that targets a node. */
export function client(way: string): string {
  const place = reachable.value.find((place) => place.way === way);
  return way === "here" ? "gantry" : `gantry --node ${place?.name ?? way}`;
}

/** A button that removes an object from a node after confirmation. */
export function Remove({ way, path, name, command, text, isSmall = false, then }: {
  way: string; path: string; name: string; command: string; text?: string; isSmall?: boolean; then: () => void;
}) {
  const run = async () => {
    await act(way, path, undefined, "DELETE");
    then();
  };
  const question = { title: `Remove ${name}`, verb: "Remove", text, isDangerous: true, command: () => `${client(way)} ${command}`, run };
  return <button type="button" class={isSmall ? "small danger" : "danger"} onClick={() => ask(question)}>Remove</button>;
}

/** Links to a node by ID or "here". A standalone node has no page. */
export function NodeLink({ id }: { id: string | undefined }) {
  const node = nodes.value.get((id === "here" ? here.value?.NodeID : id) ?? "");
  if (node) return <a href={to("nodes", node.ID)}>{node.Name}</a>;
  return <>{id === "here" ? here.value?.Name : nodeName(id)}</>;
}

/** Links to an image on a node. */
export function ImageLink({ way, name, id = name }: { way: string; name: string; id?: string }) {
  return <a href={to("images", way, id)}>{image(name)}</a>;
}

export function ApplicationLink({ name }: { name: string | undefined }) {
  return name ? <a href={to("applications", name)}>{name}</a> : null;
}

/** Returns the application name from a container's labels. */
export function applicationOf(labels: Record<string, string> | undefined): string {
  return labels?.["com.docker.compose.project"] ?? labels?.["com.docker.stack.namespace"] ?? "";
}

export interface Member {
  place: Place;
  container: Json;
}

/** Polls all nodes for containers that match a filter. */
export function useContainers(filter: string, every = 5_000): { all: Member[] | undefined; trouble: string } {
  const [answer, error] = useEverywhere(`/containers/json?all=1&${filter}`, every);
  return {
    all: answer?.found.flatMap(([place, own]) => own.map((container: Json) => ({ place, container }))),
    trouble: error || (answer?.silent ?? ""),
  };
}

export function TaskLink({ id, name = id.slice(0, 12) }: { id: string; name?: string }) {
  return <a class="task" href={to("tasks", id)}>{name}</a>;
}

export function ContainerLink({ way, id, name }: { way: string; id: string; name?: string }) {
  return <a href={to("containers", way, id)} title={name}>{name ? container(name) : id.slice(0, 12)}</a>;
}
