// Service connection graph, based on each node's sockets.

import { filters, get, read, type Json } from "../api";
import { fromNodes } from "../everywhere";
import { reachable, services } from "../live";
import { to } from "../route";
import type { ConnectionCount } from "../schema";
import { Card, Page, Trouble, usePolled } from "../ui";
import { many } from "../words";

/** A service, a standalone container, or an external endpoint. */
interface Place {
  key: string;
  name: string;
  link?: string;
}

interface Talk {
  from: Place;
  to: Place;
  ports: Set<number>;
  count: number;
}

const OUTSIDE: Place = { key: "outside", name: "External" };
const bare = (address: string) => address.split("/")[0] ?? "";

/** Maps IP addresses to services. */
async function owners(signal: AbortSignal): Promise<Map<string, Place>> {
  const found = new Map<string, Place>();
  if (services.value.size === 0) return found;
  const [all, tasks] = await Promise.all([
    get("here", "/services", signal),
    get("here", `/tasks?${filters({ "desired-state": ["running"] })}`, signal),
  ]);
  for (const service of all) {
    for (const address of service.Endpoint.VirtualIPs ?? []) found.set(bare(address.Addr), place(service.ID, service.Spec.Name));
  }
  for (const task of tasks) {
    const name = services.value.get(task.ServiceID)?.Name;
    for (const network of name ? task.NetworksAttachments ?? [] : []) {
      for (const address of network.Addresses ?? []) found.set(bare(address), place(task.ServiceID, name ?? ""));
    }
  }
  return found;
}

function place(id: string, name: string): Place {
  return { key: id, name, link: to("services", id) };
}

async function readTraffic(signal: AbortSignal): Promise<{ talks: Talk[]; silent: string }> {
  const known = await owners(signal);
  const { found, silent } = await fromNodes(reachable.value, async (node) => {
    const [callers, containers] = await Promise.all([read(node.way, "ListConnections", {}, signal), get(node.way, "/containers/json", signal)]);
    const local = new Map<string, Place>();
    for (const container of containers) {
      if (container.Labels["com.docker.swarm.service.id"]) continue;
      const own = { key: container.Id, name: container.Names[0].slice(1), link: to("containers", node.way, container.Id) };
      for (const network of Object.values<Json>(container.NetworkSettings?.Networks ?? {})) local.set(network.IPAddress, own);
    }
    return { callers, local, way: node.way };
  });
  const talks = new Map<string, Talk>();
  for (const [, { callers, local, way }] of found) {
    for (const caller of callers) {
      const service = services.value.get(caller.ServiceID ?? "");
      const from = service ? place(service.ID, service.Name) : { key: caller.ContainerID, name: caller.Name, link: to("containers", way, caller.ContainerID) };
      const owner = (call: ConnectionCount) => known.get(call.Address) ?? local.get(call.Address) ?? OUTSIDE;
      const add = (from: Place, to: Place, call: ConnectionCount) => {
        const key = `${from.key} ${to.key}`;
        const talk = talks.get(key) ?? { from, to, ports: new Set(), count: 0 };
        talk.ports.add(call.Port);
        talk.count += call.Count;
        talks.set(key, talk);
      };
      for (const call of caller.Calls) add(from, owner(call), call);
      for (const call of caller.CalledBy) add(owner(call), from, call);
    }
  }
  return { talks: [...talks.values()].sort((a, b) => a.from.name.localeCompare(b.from.name)), silent };
}

/** Places each endpoint to the right of its clients. */
function columns(talks: Talk[]): Map<string, { place: Place; column: number; row: number }> {
  const places = new Map(talks.flatMap((talk) => [talk.from, talk.to]).map((place) => [place.key, place]));
  const depth = new Map([...places.keys()].map((key) => [key, 0]));
  // Limit the iterations, since the graph may have cycles.
  for (let round = 0; round < places.size; round += 1) {
    let isDone = true;
    for (const { from, to } of talks) {
      const next = (depth.get(from.key) ?? 0) + 1;
      if (from.key !== to.key && (depth.get(to.key) ?? 0) < next && next < places.size) {
        depth.set(to.key, next);
        isDone = false;
      }
    }
    if (isDone) break;
  }
  // Drop empty columns.
  const used = [...new Set(depth.values())].sort((a, b) => a - b);
  const rows = new Map<number, number>();
  return new Map([...places.values()].map((place) => {
    const column = used.indexOf(depth.get(place.key) ?? 0);
    const row = rows.get(column) ?? 0;
    rows.set(column, row + 1);
    return [place.key, { place, column, row }];
  }));
}

const WIDTH = 230;
const HEIGHT = 52;

export function Traffic() {
  const [answer, error] = usePolled(readTraffic, 5_000);
  const talks = answer?.talks ?? [];
  const at = columns(talks);
  const all = [...at.values()];
  const width = WIDTH * (Math.max(0, ...all.map((one) => one.column)) + 1);
  const height = HEIGHT * (Math.max(0, ...all.map((one) => one.row)) + 1);
  const line = ({ from, to }: Talk) => {
    const [start, end] = [at.get(from.key), at.get(to.key)];
    if (!start || !end || start === end) return "";
    const [x1, y1] = [start.column * WIDTH + 170, start.row * HEIGHT + 26];
    const [x2, y2] = [end.column * WIDTH, end.row * HEIGHT + 26];
    return `M${x1},${y1}C${x1 + 40},${y1} ${x2 - 40},${y2} ${x2 - 7},${y2}`;
  };
  return (
    <Page title="Traffic">
      <Trouble text={error || (answer?.silent ?? "")} />
      <Card title="Connections">
        {talks.length === 0 ? <p class="quiet">{answer ? "No connections were opened in the last minute." : "Loading…"}</p> : (
          <>
            <div class="scroll" tabIndex={0} role="region" aria-label="Connection graph">
              <svg class="traffic" width={width} height={height} viewBox={`0 0 ${width} ${height}`} aria-hidden="true">
                <defs><marker id="end" viewBox="0 0 8 8" refX="2" refY="4" markerWidth="7" markerHeight="7" orient="auto"><path d="M0,0L8,4L0,8z" /></marker></defs>
                {talks.map((talk) => <path key={`${talk.from.key} ${talk.to.key}`} class="talk" d={line(talk)} marker-end="url(#end)" />)}
                {all.map(({ place, column, row }) => (
                  <g key={place.key} transform={`translate(${column * WIDTH},${row * HEIGHT + 9})`}>
                    <rect width="170" height="34" rx="8" />
                    <text x="85" y="22" text-anchor="middle">{place.name.length > 22 ? `${place.name.slice(0, 21)}…` : place.name}</text>
                  </g>
                ))}
              </svg>
            </div>
            <ul class="changes">
              {talks.map(({ from, to: target, ports, count }) => (
                <li key={`${from.key} ${target.key}`}>
                  <span>{from.link ? <a href={from.link}>{from.name}</a> : "An external client"} connects to {target.link ? <a href={target.link}>{target.name}</a> : "external addresses"}</span>
                  <span class="quiet">{ports.size === 1 ? "port" : "ports"} {[...ports].sort((a, b) => a - b).slice(0, 6).join(", ")}{ports.size > 6 && "…"}, {many(count, "connection")}</span>
                </li>
              ))}
            </ul>
          </>
        )}
      </Card>
    </Page>
  );
}
