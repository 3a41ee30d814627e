// Overview page: alerts, nodes and their tasks, and node connectivity.

import { useRef } from "preact/hooks";
import { act, noMonitoring, read } from "../api";
import { Curves, ofNode } from "../chart";
import { useFlights } from "../flights";
import { Load, useLoads } from "../load";
import { firing, here, nodes, refreshStatus, services, stateOf, status, tasksByNode, wayTo, type Node, type Task } from "../live";
import { to } from "../route";
import type { Alert } from "../schema";
import { ask, Card, Command, Page, State, Trouble, usePolled } from "../ui";
import { ago, image, many, quoted } from "../words";
import { ContainerList } from "./containers";

export function Overview() {
  const all = [...services.value.values()];
  const ready = [...nodes.value.values()].filter((node) => node.State === "ready");
  const applications = new Set(all.map((service) => service.Application).filter(Boolean));
  const cluster = status.value?.Cluster;
  const tiles: [string, string, string, boolean][] = [
    ["Nodes", `${ready.length} of ${nodes.value.size}`, to("nodes"), ready.length < nodes.value.size],
    ["Services", cluster ? `${cluster.CompleteServices} of ${cluster.Services}${cluster.StoppedServices ? `, ${cluster.StoppedServices} stopped` : ""}` : String(all.length), to("services"), !!cluster && cluster.CompleteServices < cluster.Services],
    ["Applications", String(applications.size), to("applications"), false],
  ];
  return (
    <Page title={here.value?.Swarm === "inactive" || !here.value ? here.value?.Name ?? "Gantry" : "Overview"}>
      {nodes.value.size > 0 && (
        <ul class="tiles">
          {tiles.map(([name, value, link, isShort]) => (
            <li key={name}>
              <a href={link} class={isShort ? "short" : ""}>
                <strong>{value}</strong>
                <span>{name}</span>
              </a>
            </li>
          ))}
        </ul>
      )}
      <Alerts />
      {nodes.value.size > 0 && <Operations />}
      <Map />
      {nodes.value.size > 1 && <Paths />}
      {here.value && nodes.value.size < 2 && <OneMachine name={here.value.Name} />}
    </Page>
  );
}

/** On a single node, shows usage and all containers, including standalone ones. */
function OneMachine({ name }: { name: string }) {
  return <><ContainerList /><Curves of={[ofNode("here", name)]} /></>;
}

function Alerts() {
  const report = status.value;
  if (noMonitoring.value) return <Card title="Alerts unavailable"><p class="quiet">{noMonitoring.value}</p></Card>;
  if (!report) return <Card title="Alerts"><p class="quiet">Loading…</p></Card>;
  const attention = many(firing.value.length, "active alert");
  const title = { ok: report.IsWorker ? "No alerts on this worker" : "No active alerts", unknown: "Status unknown", warning: attention, critical: attention }[report.Status];
  return (
    <Card title={title}>
      {report.Unknown.map((reason) => <Trouble key={reason} text={reason} />)}
      {report.IsWorker && <p class="quiet">Connect to a manager to view cluster status.</p>}
      {report.Alerts.length > 0
        ? <ul class="alerts">{report.Alerts.map((alert) => <Alarm key={`${alert.Rule} ${alert.About} ${alert.Node}`} alert={alert} />)}</ul>
        : report.Status === "ok" && !report.IsWorker && <p class="quiet">{report.IsFiltered ? "Your services and containers are healthy." : "All nodes, services and disks are healthy."}</p>}
    </Card>
  );
}

/** The types of operations of which a cluster has only one, so that the name says nothing. */
const SINGLETONS = ["ca-rotation", "node-rollout", "rebalance", "recovery"];

/** Shows the long operations that have not ended, if there are any. */
function Operations() {
  const [all] = usePolled((signal) => read("here", "ListOperations", {}, signal), 2000);
  if (!all?.length) return null;
  return (
    <Card title="In progress">
      {all.map(({ Type, Name, State: state, Message, Progress }) => (
        <p key={`${Type} ${Name}`}>
          <State state={state} as={state === "blocked" ? "bad" : "busy"} /> <strong>{Type.replaceAll("-", " ")} {!SINGLETONS.includes(Type) && Name}</strong>{" "}
          {Progress && <progress value={Progress.Current} max={Progress.Total} aria-label={`Progress of ${Type} ${Name}`} />}{" "}
          <span class="quiet">{Message}</span>
        </p>
      ))}
    </Card>
  );
}

function askToSilence(alert: Alert): void {
  const matcher = `${alert.Rule}/${alert.About}`;
  const run = async (hours: string) => {
    const name = Array.from(crypto.getRandomValues(new Uint8Array(6)), (byte) => byte.toString(16).padStart(2, "0")).join("");
    // A standalone node needs a store for the silence. The request fails harmlessly if one exists.
    if (here.value?.Swarm === "inactive") await act("here", "/swarm/init", { GantryAlone: true }).catch(() => {});
    await act("here", `/gantry/resources/silence/${name}`, { Spec: { Matcher: matcher, EndsAt: new Date(Date.now() + Number(hours) * 3_600_000) } }, "PUT");
    await refreshStatus();
  };
  ask({ title: `Silence ${matcher}`, verb: "Silence", input: { label: "Duration (hours)", value: "1", type: "number", min: 1 }, command: (hours) => `gantry alert silence ${quoted(matcher)} --duration ${hours}h`, run });
}

export function Alarm({ alert }: { alert: Alert }) {
  // The advice may end with a command.
  const [, advice = "", command] = /^(.*?)(?:`([^`]+)`)?$/s.exec(alert.Advice) ?? [];
  const service = [...services.value.values()].find((service) => service.Name === alert.About);
  const node = [...nodes.value.values()].find((node) => node.Name === alert.About);
  const origin = [...nodes.value.values()].find((node) => node.Name === alert.Node);
  const container = alert.Rule.startsWith("Container") && to("containers", wayTo(origin?.ID), alert.About);
  const link = service ? to("services", service.ID) : node ? to("nodes", node.ID) : container;
  return (
    <li class={alert.SilencedBy ? "silenced" : alert.Severity}>
      <p><strong>{alert.Summary}</strong> <span class="quiet">{ago(alert.Since)}</span> {link && <a href={link}>View {alert.About}</a>}</p>
      <p>{advice}</p>
      {command && <Command text={command} />}
      <p>{alert.SilencedBy ? <>Silenced by <a href={to("resources")}>{alert.SilencedBy.join(", ")}</a></> : !status.value?.IsFiltered && <button type="button" class="small" onClick={() => askToSilence(alert)}>Silence</button>}</p>
    </li>
  );
}

/** Draws node connectivity as a circular graph. Large clusters show only failed connections. */
function Paths() {
  const all = [...nodes.value.values()].sort((a, b) => a.Name.localeCompare(b.Name));
  const broken = new Set(all.flatMap((node) => (node.Paths ?? []).map((path) => [node.ID, path.Peer].sort().join())));
  const details = all.flatMap((node) => node.Paths ?? []).map((path) => path.Detail);
  const isolated = all.filter((node) => node.DataPathDown).map((node) => `${node.Name} gets no new tasks because its data path is down`);
  const place = (index: number): [number, number] => {
    const angle = (2 * Math.PI * index) / all.length - Math.PI / 2;
    return [200 + 150 * Math.cos(angle), 100 + 62 * Math.sin(angle)];
  };
  const isLarge = all.length > 16;
  const lines = all.flatMap((from, a) =>
    all.slice(a + 1).map((to, offset) => {
      const isBroken = broken.has([from.ID, to.ID].sort().join()) || broken.has([from.Name, to.ID].sort().join());
      const isDown = from.State !== "ready" || to.State !== "ready";
      const [x1, y1] = place(a);
      const [x2, y2] = place(a + 1 + offset);
      return { key: `${from.ID} ${to.ID}`, x1, y1, x2, y2, how: isDown ? "down" : isBroken ? "broken" : "fine" };
    }),
  );
  const heights = all.map((_, index) => place(index)[1]);
  const top = Math.min(...heights) - 34;
  const title = details.length === 0 ? "Node connectivity" : many(details.length, "failed connection");
  return (
    <Card title={title}>
      <svg class="paths" viewBox={`0 ${top} 400 ${Math.max(...heights) - top + 34}`} role="img" aria-label={`${title}: ${all.map((node) => `${node.Name} ${node.State}`).join(", ")}`}>
        {lines.filter((line) => !isLarge || line.how === "broken").map(({ key, how, ...line }) => <line key={key} class={how} {...line} />)}
        {all.map((node, index) => {
          const [x, y] = place(index);
          return (
            <g key={node.ID} class={node.State === "ready" ? "fine" : "down"}>
              <circle cx={x} cy={y} r={isLarge ? 4 : 11} />
              {node.Leader && !isLarge && <path class="leader" d={`M${x - 5},${y + 4}v-7l2.5,3l2.5,-4l2.5,4l2.5,-3v7z`} />}
              {!isLarge && <text x={x} y={y < 100 ? y - 16 : y + 26} text-anchor="middle">{node.Name}</text>}
            </g>
          );
        })}
      </svg>
      {[...isolated, ...details].map((detail) => <p key={detail} class="error">{detail}</p>)}
    </Card>
  );
}

/** Shows the nodes and their tasks. */
function Map() {
  const all = [...nodes.value.values()].sort((a, b) => a.Name.localeCompare(b.Name));
  const map = useRef<HTMLElement>(null);
  const loads = useLoads();
  useFlights(map);
  const waiting = (tasksByNode.value.get("") ?? []).filter((task) => task.ServiceID);
  return (
    <section aria-label="Nodes and their tasks" ref={map}>
      <ul class="map">
        {waiting.length > 0 && (
          <li class="waiting">
            <h2>Pending tasks</h2>
            <Chips tasks={waiting} />
          </li>
        )}
        {all.map((node) => (
          <li key={node.ID} data-node={node.ID} class={node.State === "ready" ? "" : "down"}>
            <h2><a href={to("nodes", node.ID)}>{node.Name}</a> {node.Leader && <span class="quiet">leader</span>}</h2>
            <NodeState node={node} />
            <Load node={node} values={loads?.get(node.ID)} />
            <Chips tasks={tasksByNode.value.get(node.ID) ?? []} />
          </li>
        ))}
      </ul>
    </section>
  );
}

export function NodeState({ node }: { node: Node }) {
  if (node.State !== "ready" || node.Availability === "active") return <State state={node.State} />;
  if (node.Availability === "pause") return <State state="scheduling paused" as="off" />;
  const left = (tasksByNode.value.get(node.ID) ?? []).filter((task) => task.ServiceID && task.State === "running").length;
  return left > 0 ? <State state={`draining, ${many(left, "task")} left`} as="busy" /> : <State state="drained" as="off" />;
}

/** One chip per service, with its task count. */
function Chips({ tasks }: { tasks: Task[] }) {
  const groups = new globalThis.Map<string, Task[]>();
  for (const task of tasks) {
    if (!task.ServiceID || task.State === "complete") continue;
    groups.set(task.ServiceID, [...(groups.get(task.ServiceID) ?? []), task]);
  }
  const chips = [...groups].flatMap(([id, own]) => {
    const service = services.value.get(id);
    return service ? [{ service, own }] : [];
  });
  chips.sort((a, b) => a.service.Name.localeCompare(b.service.Name));
  if (chips.length === 0) return <p class="quiet">No tasks.</p>;
  return (
    <ul class="chips">
      {chips.map(({ service, own }) => {
        const running = own.filter((task) => stateOf(task) === "running").length;
        const how = running === own.length ? "good" : own.some((task) => task.Error) ? "bad" : "busy";
        const title = `${service.Name}, ${image(service.Image)}: ${running} of ${own.length} running`;
        return (
          <li key={service.ID}>
            <a class={how} data-service={service.ID} href={to("services", service.ID)} title={title}>
              {service.Name}{own.length > 1 && <b> {own.length}</b>}
            </a>
          </li>
        );
      })}
    </ul>
  );
}
