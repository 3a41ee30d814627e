// Events from the last hour on all nodes, newest first.

import { ask, at, type Json } from "../api";
import { fromNodes, NodeLink, type Place } from "../everywhere";
import { reachable } from "../live";
import { to } from "../route";
import { Card, List, Page, Trouble, usePolled } from "../ui";
import { ago, bytes, container } from "../words";

/** Links to the event's object, unless the event removed it. */
function About({ place, event }: { place: Place; event: Json }) {
  const { ID: id, Attributes: more } = event.Actor;
  const name = more?.name || id.slice(0, 12);
  const pages: Record<string, string[]> = {
    container: ["containers", place.way, id], network: ["networks", place.way, id], volume: ["volumes", place.way, id], image: ["images", place.way, id],
    service: ["services", id], node: ["nodes", id], secret: ["secrets", id], config: ["configs", id], repository: ["registry", place.way],
  };
  const page = pages[event.Type];
  return page && name && !/destroy|remove|delete|untag/.test(event.Action) ? <a href={to(...page)} title={name}>{container(name)}</a> : <span title={name}>{container(name)}</span>;
}

/** Formats event details: `replicas 1 → 3`, `exit code 1`. */
function details({ Action: action, Actor: { Attributes: more = {} } }: Json): string {
  const changes = Object.keys(more).filter((key) => key.endsWith(".new")).map((key) => {
    const name = key.slice(0, -4);
    return `${name} ${more[`${name}.old`] || "–"} → ${more[key] || "–"}`;
  });
  if (action === "die" && more.exitCode) changes.push(`exit code ${more.exitCode}`);
  if (action === "kill" && more.signal) changes.push(`signal ${more.signal}`);
  if (action === "prune" && more.reclaimed) changes.push(`${bytes(Number(more.reclaimed))} reclaimed`);
  return changes.join(", ");
}

/** Returns whether an event concerns the given object or, for a service, one of its containers. */
export function isAbout(id: string, event: Json): boolean {
  const { ID: own, Attributes: more } = event.Actor;
  return own === id || more?.container === id || more?.["com.docker.swarm.service.id"] === id;
}

export function Events() {
  return <Page title="Events"><Happened title="Last hour" /></Page>;
}

/** Lists the last hour's events, optionally filtered by a predicate (`is`) and a node (`on`). */
export function Happened({ title = "Events (last hour)", on, is = () => true }: { title?: string; on?: string; is?: (event: Json) => boolean }) {
  const places = reachable.value.filter((place) => !on || place.way === on || place.way === "here");
  const read = (signal: AbortSignal) =>
    fromNodes(places, async (place): Promise<Json[]> => {
      const now = Math.floor(Date.now() / 1000);
      const answer = await ask(at(place.way, `/events?since=${now - 3600}&until=${now}`), { signal });
      return (await answer.text()).split("\n").filter(Boolean).map((line) => JSON.parse(line));
    });
  const [answer, error] = usePolled(read, 3_000, places.map((place) => place.way).join());
  // Every manager reports cluster events, so use only the local copy. Skip noisy health check events.
  const isTold = (place: Place, event: Json) =>
    (event.scope === "swarm" ? place.way === "here" : !on || place.way === on) && !event.Action.startsWith("exec_") && event.Action !== "top" && is(event);
  const all = answer?.found.flatMap(([place, own]) => own.filter((event) => isTold(place, event)).map((event) => ({ place, event })));
  all?.sort((a, b) => b.event.timeNano - a.event.timeNano);
  return (
    <>
      <Trouble text={error || (answer?.silent ?? "")} />
      <Card title={title}>
        <List label="events" none="No events." head={["Time", "Event", "Name", "Details", "Node"]}
          rows={all?.map(({ place, event }, index) => ({
            key: `${event.timeNano} ${event.Actor.ID} ${index}`,
            text: `${event.Type} ${event.Action} ${event.Actor.Attributes?.name} ${place.name}`,
            cells: [ago(event.time), `${event.Type} ${event.Action}`, <About place={place} event={event} />, details(event), event.scope !== "swarm" && <NodeLink id={place.way} />],
          }))} />
      </Card>
    </>
  );
}
