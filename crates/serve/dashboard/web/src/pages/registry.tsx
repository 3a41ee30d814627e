// Built-in registries: contents and reclaimable space.

import { act, read } from "../api";
import { NodeLink, useEverywhere, type Place } from "../everywhere";
import { here, nodeName } from "../live";
import { to } from "../route";
import { PATHS, type RegistryInfo } from "../schema";
import { ask, Card, Facts, List, Page, Trouble, usePolled } from "../ui";
import { bytes, many, quoted } from "../words";
import { Happened } from "./events";

const PATH = PATHS.InspectRegistry;

/** Lists the registries on all nodes, if any. */
export function Registries() {
  const [answer] = useEverywhere(PATH, 30_000, false);
  if (!answer?.found.length) return null;
  return (
    <Card title={many(answer.found.length, "registry", "registries")}>
      <List label="registries" none="" head={["Address", "Contents", "Size", "Reclaimable", "Node"]}
        rows={answer.found.map(([place, one]: [Place, RegistryInfo]) => ({
          key: place.way,
          cells: [<a href={to("registry", place.way)}>{one.Address}</a>, many(one.Repositories.length, "repository", "repositories"), bytes(one.Size), bytes(one.Reclaimable.Size), <NodeLink id={place.way} />],
        }))} />
    </Card>
  );
}

export function RegistryPage({ way }: { way: string }) {
  const [one, error, again] = usePolled((signal) => read(way, "InspectRegistry", {}, signal), 10_000, way);
  if (!one) return <Page title="Registry">{error ? <Trouble text={error} /> : <p class="quiet">Loading…</p>}</Page>;
  const clean = (
    <button type="button" onClick={() => ask({
      title: `Clean up registry ${one.Address}`, verb: `Reclaim ${bytes(one.Reclaimable.Size)}`, text: "This removes data that is not referenced by any image. Garbage collection also runs automatically every hour.",
      command: () => `gantry registry gc --data ${quoted(one.Directory)}  # on ${way === "here" ? here.value?.Name : nodeName(way)}`,
      run: async () => {
        const done = await act(way, `${PATH}/prune`);
        again();
        return `${bytes(done.SpaceReclaimed)} reclaimed in the registry`;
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
        ["Reclaimable", `${bytes(one.Reclaimable.Size)} in ${many(one.Reclaimable.Blobs, "blob")}`],
      ]} />
      <Card title={many(one.Repositories.length, "repository", "repositories")}>
        <List label="repositories" none="No images have been pushed yet." head={["Name", "Tags"]}
          rows={one.Repositories.map(({ Name: name, Tags: tags }) => ({ key: name, text: `${name} ${tags.join(" ")}`, cells: [name, tags.join(", ")] }))} />
      </Card>
      <Happened on={way} is={(event) => event.Type === "repository"} />
    </Page>
  );
}
