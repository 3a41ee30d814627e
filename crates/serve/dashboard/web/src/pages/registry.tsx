// The registries that nodes have themselves: what they hold, and what cleaning frees.

import { act, read } from "../api";
import { NodeLink, useEverywhere, type Place } from "../everywhere";
import { here, nodeName } from "../live";
import { to } from "../route";
import { PATHS, type RegistryInfo } from "../schema";
import { ask, Card, Facts, List, Page, Trouble, usePolled } from "../ui";
import { bytes, many, quoted } from "../words";
import { Happened } from "./events";

const PATH = PATHS.InspectRegistry;

/** The registries of all nodes, if there are any. */
export function Registries() {
  const [answer] = useEverywhere(PATH, 30_000, false);
  if (!answer?.found.length) return null;
  return (
    <Card title={many(answer.found.length, "registry", "registries")}>
      <List label="registries" none="" head={["Address", "Holds", "Size", "Cleaning frees", "Node"]}
        rows={answer.found.map(([place, one]: [Place, RegistryInfo]) => ({
          key: place.way,
          cells: [<a href={to("registry", place.way)}>{one.Address}</a>, many(one.Repositories.length, "repository", "repositories"), bytes(one.Size), bytes(one.Waste.Size), <NodeLink id={place.way} />],
        }))} />
    </Card>
  );
}

export function RegistryPage({ way }: { way: string }) {
  const [one, error, again] = usePolled((signal) => read(way, "InspectRegistry", {}, signal), 10_000, way);
  if (!one) return <Page title="Registry">{error ? <Trouble text={error} /> : <p class="quiet">Loading…</p>}</Page>;
  const clean = (
    <button type="button" onClick={() => ask({
      title: `Clean the registry ${one.Address}`, verb: `Free ${bytes(one.Waste.Size)}`, text: "What no image refers to is removed. This happens each hour by itself, too.",
      command: () => `gantry registry gc --data ${quoted(one.Directory)}  # on ${way === "here" ? here.value?.Name : nodeName(way)}`,
      run: async () => {
        const done = await act(way, `${PATH}/prune`);
        again();
        return `${bytes(done.SpaceReclaimed)} are freed in the registry`;
      },
    })}>Clean up</button>
  );
  return (
    <Page kind="Registry" title={one.Address ?? ""} actions={clean}>
      <Trouble text={error} />
      <Facts facts={[
        ["Node", <NodeLink id={way} />],
        ["Size", bytes(one.Size)],
        ["Directory", one.Directory],
        ["Blobs", String(one.Blobs)],
        ["Cleaning frees", `${bytes(one.Waste.Size)} in ${many(one.Waste.Blobs, "blob")}`],
      ]} />
      <Card title={many(one.Repositories.length, "repository", "repositories")}>
        <List label="repositories" none="Nobody has pushed an image yet." head={["Name", "Tags"]}
          rows={one.Repositories.map(({ Name: name, Tags: tags }) => ({ key: name, text: `${name} ${tags.join(" ")}`, cells: [name, tags.join(", ")] }))} />
      </Card>
      <Happened on={way} is={(event) => event.Type === "repository"} />
    </Page>
  );
}
