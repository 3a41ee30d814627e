// Node list and detail pages.

import { act, get, type Json } from "../api";
import { Curves, ofNode } from "../chart";
import { TaskLink } from "../everywhere";
import { askForm, flags, formatPairs, LABELS, parsePairs } from "../form";
import { Load, useLoads } from "../load";
import { nodes, services, stateOf, tasksByNode, wayTo, type Node } from "../live";
import { to } from "../route";
import { hide, Versions } from "../specification";
import { ask, Card, Facts, List, Opener, Page, State, Trouble, usePolled } from "../ui";
import { ago, bytes, many } from "../words";
import { Happened, isAbout } from "./events";
import { AddNode } from "./join";
import { NodeState } from "./overview";

export function Nodes() {
  const all = [...nodes.value.values()].sort((a, b) => a.Name.localeCompare(b.Name));
  const loads = useLoads();
  const running = (node: Node) => (tasksByNode.value.get(node.ID) ?? []).filter((task) => task.State === "running").length;
  return (
    <Page title="Nodes" actions={<AddNode />}>
      <Card title={many(all.length, "node")}>
        <List label="nodes" none="This server is not part of a cluster."
          head={["Name", "State", "Role", "Tasks", "Address", "Load"]}
          rows={all.map((node) => ({
            key: node.ID,
            text: `${node.Name} ${node.State} ${node.Role} ${node.Addr}`,
            cells: [<a href={to("nodes", node.ID)}>{node.Name}</a>, <NodeState node={node} />, node.Leader ? "leader" : node.Role, running(node), node.Addr,
              <Load node={node} values={loads?.get(node.ID)} />],
          }))} />
      </Card>
    </Page>
  );
}

async function update(node: Node, change: Record<string, string>): Promise<void> {
  const known = await get("here", `/nodes/${node.ID}`);
  await act("here", `/nodes/${node.ID}/update?version=${known.Version.Index}`, { ...known.Spec, ...change });
}

async function askForLabels({ ID: id, Name: name }: Node, then: () => void): Promise<void> {
  const old: Record<string, string> = (await get("here", `/nodes/${id}`)).Spec.Labels ?? {};
  const changes = (text: string) => {
    const now = new Map(parsePairs(text));
    return { added: [...now].filter(([key, value]) => old[key] !== value), removed: Object.keys(old).filter((key) => !now.has(key)) };
  };
  askForm({
    title: `Edit the labels of ${name}`, verb: "Save", text: "Tasks whose placement constraints no longer match will leave the node.",
    fields: { labels: { ...LABELS, value: formatPairs(old) } },
    command: ({ labels }) => ["gantry node update", ...flags("label-rm", changes(labels).removed), ...flags("label-add", changes(labels).added.map((label) => label.join("="))), name].join(" "),
    run: async ({ labels }) => {
      // Only the differences are applied, so that a concurrent change to another label is kept.
      const { added, removed } = changes(labels);
      const { Spec: spec, Version: version } = await get("here", `/nodes/${id}`);
      const kept = Object.entries(spec.Labels ?? {}).filter(([key]) => !removed.includes(key));
      await act("here", `/nodes/${id}/update?version=${version.Index}`, { ...spec, Labels: Object.fromEntries([...kept, ...added]) });
      then();
    },
  });
}

function actions(node: Node, again: () => void) {
  const { Name: name } = node;
  const availability = (word: string, title: string, text: string) => (
    <button type="button" onClick={() => ask({
      title: `${title} ${name}`, verb: title, text,
      command: () => `gantry node update --availability ${word} ${name}`,
      run: () => update(node, { Availability: word }),
    })}>{title}</button>
  );
  const isManager = node.Role === "manager";
  return (
    <>
      <Opener open={() => askForLabels(node, again)}>Edit labels</Opener>
      {node.Availability === "drain"
        ? availability("active", "Activate", "The node will accept new tasks. Tasks on other nodes will not be rebalanced.")
        : availability("drain", "Drain", "Tasks will be rescheduled on other nodes; progress is shown below. Services with volumes on this node will stop until it is active again.")}
      <button type="button" onClick={() => ask({
        title: isManager ? `Demote ${name}` : `Promote ${name}`, verb: isManager ? "Demote" : "Promote",
        text: isManager ? "The node will become a worker." : "The node will become a manager. An odd number of managers is recommended.",
        command: () => `gantry node ${isManager ? "demote" : "promote"} ${name}`,
        run: () => update(node, { Role: isManager ? "worker" : "manager" }),
      })}>{isManager ? "Demote" : "Promote"}</button>
      {node.State !== "ready" && (
        <button type="button" class="danger" onClick={() => ask({
          title: `Remove ${name}`, verb: "Remove", isDangerous: true, text: "The node will be removed from the cluster.",
          command: () => `gantry node rm --force ${name}`,
          run: async () => {
            await act("here", `/nodes/${node.ID}?force=1`, undefined, "DELETE");
            location.hash = to("nodes");
          },
        })}>Remove</button>
      )}
    </>
  );
}

const labels = (all: Json) => Object.entries(hide(all ?? {})).map(([key, value]) => (value ? `${key}=${value}` : key)).join(", ");

export function NodePage({ id }: { id: string }) {
  const node = nodes.value.get(id);
  const [whole, error, again] = usePolled<Json>((signal) => get("here", `/nodes/${encodeURIComponent(id)}`, signal), 5_000, id, node?.Availability, node?.Role);
  if (!node) return <Page title="Node"><p>This node no longer exists.</p></Page>;
  const tasks = (tasksByNode.value.get(id) ?? []).filter((task) => task.ServiceID);
  const reserved = whole?.GantryReserved;
  const manager = node.Role === "manager" && `manager${node.Leader ? ", leader" : ""}${node.Reachability === "unreachable" ? ", unreachable" : ""}`;
  return (
    <Page kind="Node" title={node.Name} actions={actions(node, again)}>
      <Facts facts={[
        ["State", <><NodeState node={node} /> {node.Message}</>],
        ["Role", manager || "worker"],
        ["Address", node.Addr],
        ["Capacity", `${many(node.NanoCPUs / 1e9, "CPU")}, ${bytes(node.MemoryBytes)} of memory${whole?.GantryDiskCapacity ? `, ${bytes(whole.GantryDiskCapacity)} of disk` : ""}`],
        ["Reserved", reserved && `${many(reserved.NanoCPUs / 1e9, "CPU")}, ${bytes(reserved.MemoryBytes)} of memory, ${bytes(reserved.DiskBytes)} of disk`],
        ["Labels", labels(whole?.Spec.Labels)],
        ["Engine labels", labels(whole?.Description.Engine.Labels)],
      ]} />
      <Trouble text={error} />
      {node.State !== "ready" && <p class="banner">This node is not responding. Showing its last known state.</p>}
      <Card title={many(tasks.length, "task")}>
        <List label="tasks" none="No tasks on this node." head={["Service", "Task", "State", "Since", "Container", "Reason"]}
          rows={tasks.map((task) => {
            const service = services.value.get(task.ServiceID ?? "");
            return {
              key: task.ID,
              text: `${service?.Name} ${task.State}`,
              cells: [<a href={to("services", task.ServiceID ?? "")}>{service?.Name}</a>, <TaskLink id={task.ID} name={task.Slot ? String(task.Slot) : undefined} />, <State state={stateOf(task)} />, ago(task.Since),
                task.ContainerID && <a href={to("containers", wayTo(id), task.ContainerID)}>{task.ContainerID.slice(0, 12)}</a>, task.Error ?? ""],
            };
          })} />
      </Card>
      {node.State === "ready" && <Curves of={[ofNode(wayTo(id), node.Name)]} />}
      {whole && <Versions all={[
        { key: "now", name: "current", spec: whole.Spec },
        ...(whole.GantryPreviousSpec ? [{ key: "before", name: "previous", spec: whole.GantryPreviousSpec }] : []),
      ]} />}
      <Happened on={wayTo(id)} is={(event) => event.scope !== "swarm" || isAbout(id, event)} />
    </Page>
  );
}
