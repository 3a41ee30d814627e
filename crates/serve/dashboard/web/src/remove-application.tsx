// The dialog that removes an application.

import { act, filters, get, type Json } from "./api";
import { carryOut } from "./application";
import { fromNodes, type Member } from "./everywhere";
import { lost, reachable, type Service } from "./live";
import { repositoryOf } from "./repositories";
import { to } from "./route";
import { releases } from "./specification";
import { ask } from "./ui";
import { many, quoted } from "./words";

/** Descriptions of the resources to remove, and the volumes that can optionally be removed too. */
interface Belongings {
  parts: string[];
  volumes: { way: string; node: string; name: string }[];
  /** The Git repository that deploys the application. */
  repository?: string;
}

const named = (all: Json[], one: string, name: (thing: Json) => string) => all.length > 0 && `${many(all.length, one)}: ${all.map(name).sort().join(", ")}`;

/** Lists an application's volumes on all reachable nodes. */
async function volumesOf(name: string): Promise<Belongings["volumes"]> {
  const { found, silent } = await fromNodes(reachable.value, (place) => get(place.way, `/volumes?${filters({ label: [`com.docker.compose.project=${name}`] })}`));
  if (silent) throw new Error(silent);
  return found.flatMap(([place, own]) => (own.Volumes ?? []).map((volume: Json) => ({ way: place.way, node: place.name, name: volume.Name })));
}

async function belongings(name: string, services: Service[]): Promise<Belongings> {
  const own = filters({ label: [`com.docker.stack.namespace=${name}`] });
  const [networks, secrets, configs, volumes, kept, repository] = await Promise.all([
    get("here", `/networks?${own}`), get("here", `/secrets?${own}`), get("here", `/configs?${own}`), volumesOf(name), releases(name), repositoryOf(name),
  ]);
  const parts = [
    named(services, "service", (service) => service.Name),
    named(networks, "network", (network) => network.Name),
    named(secrets, "secret", (secret) => secret.Spec.Name),
    named(configs, "config", (config) => config.Spec.Name),
    kept.length > 0 && many(kept.length, "release"),
  ];
  return { parts: parts.filter((part) => part !== false), volumes, repository: repository?.Metadata.Name };
}

/** Opens a confirmation dialog that lists the resources to remove. */
function askToRemove(name: string, { parts, volumes, repository }: Belongings, command: string, remove: (withVolumes: boolean, say: (words: string) => void) => Promise<string>): void {
  ask({
    title: `Remove ${name}`, verb: "Remove", isDangerous: true,
    text: (
      <>
        {repository && <p class="banner">The next commit will deploy this application again. To prevent that, first remove the Git repository {repository} on the Git page.</p>}
        <p>The following will be removed:</p>
        <ul class="dots">{parts.map((part) => <li key={part}>{part}</li>)}</ul>
        <p>Generated passwords are removed only with the volumes, and objects that others use are kept.</p>
        {lost.value && <p>{lost.value}</p>}
      </>
    ),
    option: volumes.length > 0 && {
      label: `Also remove ${many(volumes.length, "volume")} and all ${volumes.length === 1 ? "its" : "their"} data`,
      details: volumes.map((volume) => `${volume.name} on ${volume.node}`),
    },
    command: (_, isChosen) => `${command}${isChosen ? " --volumes" : ""}`,
    run: async (_, isChosen, say) => {
      const words = await remove(isChosen, say);
      location.hash = to("applications");
      return words;
    },
  });
}

export async function askToRemoveServices(name: string, services: Service[]): Promise<void> {
  askToRemove(name, await belongings(name, services), `gantry down --project-name ${quoted(name)}`,
    (withVolumes, say) => carryOut({ Name: name, Act: "down", Volumes: withVolumes }, say));
}

export async function askToRemoveContainers(name: string, members: Member[]): Promise<void> {
  const ways = [...new Set(members.map(({ place }) => place.way))];
  const own = filters({ label: [`com.docker.compose.project=${name}`] });
  const networksOf = async (way: string): Promise<Json[]> => (await get(way, `/networks?${own}`)).map((network: Json) => ({ ...network, way }));
  const [networks, volumes] = [(await Promise.all(ways.map(networksOf))).flat(), await volumesOf(name)];
  const parts = [named(members, "container", ({ container }) => container.Names[0]?.slice(1) ?? container.Id), named(networks, "network", (network) => network.Name)];
  askToRemove(name, { parts: parts.filter((part) => part !== false), volumes }, `docker compose --project-name ${quoted(name)} down`, async (withVolumes) => {
    const end = (way: string, path: string) => act(way, path, undefined, "DELETE");
    await Promise.all(members.map(({ place, container }) => end(place.way, `/containers/${container.Id}?force=1${withVolumes ? "&v=1" : ""}`)));
    await Promise.all(networks.map((network) => end(network.way, `/networks/${network.Id}`)));
    if (withVolumes) await Promise.all(volumes.map((volume) => end(volume.way, `/volumes/${encodeURIComponent(volume.name)}`)));
    return "";
  });
}
