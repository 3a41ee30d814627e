// Current node resource usage.

import { read } from "./api";
import { nodes, wayTo, type Node } from "./live";
import { usePolled } from "./ui";
import { bytes, many } from "./words";

/** Maximum number of nodes to poll. */
const MOST = 30;

interface Values {
  cpu: number;
  memory: number;
}

/** Polls the usage of reachable nodes, keyed by node ID. */
export function useLoads(): Map<string, Values> | undefined {
  const ready = [...nodes.value.values()].filter((node) => node.State === "ready").slice(0, MOST);
  const [answer] = usePolled(async (signal) => {
    const answers = await Promise.allSettled(ready.map((node) => read(wayTo(node.ID), "GetUsageHistory", { span: "now" }, signal)));
    return new Map(answers.flatMap((answer, place): [string, Values][] => {
      const own = answer.status === "fulfilled" ? answer.value : undefined;
      const id = ready[place]?.ID;
      return id && own?.Times?.length ? [[id, { cpu: own.CPU[0], memory: own.Memory[0] }]] : [];
    }));
  }, 10_000, ready.map((node) => node.ID).join());
  return answer;
}

function Meter({ label, part, text }: { label: string; part: number; text: string }) {
  const share = Math.round(100 * Math.min(1, Math.max(0, part)));
  return (
    <div class="load">
      <span>{label}</span>
      <span class={share > 90 ? "bar full" : share > 75 ? "bar high" : "bar"} role="meter" aria-label={label} aria-valuemin={0} aria-valuemax={100} aria-valuenow={share} aria-valuetext={text}>
        <span style={{ width: `${share}%` }} />
      </span>
      <span>{text}</span>
    </div>
  );
}

/** Shows a node's capacity and usage. */
export function Load({ node, values }: { node: Node; values: Values | undefined }) {
  const [cpus, memory] = [node.NanoCPUs / 1e9, node.MemoryBytes];
  if (!values || !cpus || !memory) return <p class="quiet">{many(cpus, "CPU")}, {bytes(memory)}</p>;
  return (
    <div class="loads">
      <Meter label="CPU" part={values.cpu / 100 / cpus} text={`${Math.round(values.cpu / cpus)}% of ${many(cpus, "core")}`} />
      <Meter label="Memory" part={values.memory / memory} text={`${bytes(values.memory)} of ${bytes(memory)}`} />
    </div>
  );
}
