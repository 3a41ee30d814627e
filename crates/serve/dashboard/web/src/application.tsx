// What can be done with a whole application: the manager's own command line does it.

import { act, ask as request, filters, get, type Json } from "./api";
import { fromNodes, type Member } from "./everywhere";
import { lost, reachable, type Service } from "./live";
import { to } from "./route";
import { releases } from "./specification";
import { ask, tell, type Question } from "./ui";
import { many, quoted } from "./words";

/** An order for the manager. */
export interface Order {
  Name: string;
  Act: "up" | "preview" | "rollback" | "stop" | "start" | "restart" | "down";
  File?: string;
  Release?: number;
  Volumes?: boolean;
}

/** Gives an order, and tells all words so far as they come. Returns whether it was carried out. */
export async function order(what: Order, hear: (words: string) => void): Promise<boolean> {
  const answer = await request("/deploy", { method: "POST", body: what });
  const reader = answer.body?.pipeThrough(new TextDecoderStream()).getReader();
  let text = "";
  for (let part = await reader?.read(); part && !part.done; part = await reader?.read()) {
    text += part.value;
    hear(text.replace(/(^|\n)exit status -?\d+\n$/, "$1"));
  }
  return /(?:^|\n)exit status 0\n$/.test(text);
}

/** Gives an order, and says how far it is. Returns what it leaves behind, in words. */
export async function carryOut(what: Order, say: (words: string) => void): Promise<string> {
  let lines: string[] = [];
  const isDone = await order(what, (words) => {
    lines = words.trimEnd().split("\n");
    say(lines.at(-1) ?? "");
  });
  if (!isDone) throw new Error(lines.slice(-3).join("\n") || "This did not work.");
  return lines.filter((line) => / stays\b/.test(line)).join("\n");
}

/** What a removal takes away, in words, and the volumes that it may take. */
interface Belongings {
  parts: string[];
  volumes: { way: string; node: string; name: string }[];
}

const named = (all: Json[], one: string, name: (thing: Json) => string) => all.length > 0 && `${many(all.length, one)}: ${all.map(name).sort().join(", ")}`;

/** The volumes of an application on all nodes that answer. */
async function volumesOf(name: string): Promise<Belongings["volumes"]> {
  const { found, silent } = await fromNodes(reachable.value, (place) => get(place.way, `/volumes?${filters({ label: [`com.docker.compose.project=${name}`] })}`));
  if (silent) throw new Error(silent);
  return found.flatMap(([place, own]) => (own.Volumes ?? []).map((volume: Json) => ({ way: place.way, node: place.name, name: volume.Name })));
}

async function belongings(name: string, services: Service[]): Promise<Belongings> {
  const own = filters({ label: [`com.docker.stack.namespace=${name}`] });
  const [networks, secrets, configs, volumes, kept] = await Promise.all([
    get("here", `/networks?${own}`), get("here", `/secrets?${own}`), get("here", `/configs?${own}`), volumesOf(name), releases(name),
  ]);
  const parts = [
    named(services, "service", (service) => service.Name),
    named(networks, "network", (network) => network.Name),
    named(secrets, "secret", (secret) => secret.Spec.Name),
    named(configs, "config", (config) => config.Spec.Name),
    kept.length > 0 && many(kept.length, "release"),
  ];
  return { parts: parts.filter((part) => part !== false), volumes };
}

/** A question about a removal: it says what will go. */
function askToRemove(name: string, { parts, volumes }: Belongings, command: string, remove: (withVolumes: boolean, say: (words: string) => void) => Promise<string>): void {
  ask({
    title: `Remove ${name}`, verb: "Remove", isDangerous: true,
    text: (
      <>
        <p>This will go:</p>
        <ul class="dots">{parts.map((part) => <li key={part}>{part}</li>)}</ul>
        {lost.value && <p>{lost.value}</p>}
      </>
    ),
    option: volumes.length > 0 && {
      label: `Also ${many(volumes.length, "volume")}, with all that is in ${volumes.length === 1 ? "it" : "them"}`,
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

function button(verb: string, name: string, text: string, command: string, run: Question["run"]) {
  return <button type="button" onClick={() => ask({ title: `${verb} ${name}`, verb, text, command: () => command, run })}>{verb}</button>;
}

/** A button that looks what there is before it asks. */
function RemoveButton({ look }: { look: () => Promise<void> }) {
  return <button type="button" class="danger" onClick={() => look().catch((reason) => tell(reason.message, true))}>Remove</button>;
}

/** The buttons of an application whose services the managers know. */
export function ofServices(name: string, services: Service[]) {
  const deed = (verb: string, act: "stop" | "start" | "restart", text: string) =>
    button(verb, name, text, `gantry compose --project-name ${quoted(name)} ${act}`, (_, __, say) => carryOut({ Name: name, Act: act }, say));
  const remove = async () => askToRemove(name, await belongings(name, services), `gantry down --project-name ${quoted(name)}`,
    (withVolumes, say) => carryOut({ Name: name, Act: "down", Volumes: withVolumes }, say));
  return (
    <>
      <a class="button" href={to("deploy", name)}>Deploy</a>
      {services.every((service) => service.Wanted === 0)
        ? deed("Start", "start", "Its services get as many containers as before.")
        : <>{deed("Restart", "restart", "Every container is replaced, one after the other.")}{deed("Stop", "stop", "Its containers end. Everything else stays, and it can be started again.")}</>}
      <RemoveButton look={remove} />
    </>
  );
}

/** The buttons of an application that docker compose has started. Each of its containers belongs to a node. */
export function ofContainers(name: string, members: Member[]) {
  const ways = [...new Set(members.map(({ place }) => place.way))];
  const elsewhere = members.filter(({ place }) => place.way !== "here").map(({ place }) => place.name);
  const where = elsewhere.length > 0 ? `  # on ${[...new Set(elsewhere)].join(", ")}` : "";
  const running = members.filter(({ container }) => container.State === "running");
  const each = (word: string, those: Member[]) => () => Promise.all(those.map(({ place, container }) => act(place.way, `/containers/${container.Id}/${word}`)));
  const deed = (verb: string, word: string, text: string, those: Member[]) =>
    button(verb, name, text, `docker compose --project-name ${quoted(name)} ${word}${where}`, each(word, those));
  const own = filters({ label: [`com.docker.compose.project=${name}`] });
  const networksOf = async (way: string): Promise<Json[]> => (await get(way, `/networks?${own}`)).map((network: Json) => ({ ...network, way }));
  const remove = async () => {
    const [networks, volumes] = [(await Promise.all(ways.map(networksOf))).flat(), await volumesOf(name)];
    const parts = [named(members, "container", ({ container }) => container.Names[0]?.slice(1) ?? container.Id), named(networks, "network", (network) => network.Name)];
    askToRemove(name, { parts: parts.filter((part) => part !== false), volumes }, `docker compose --project-name ${quoted(name)} down`, async (withVolumes) => {
      const end = (way: string, path: string) => act(way, path, undefined, "DELETE");
      await Promise.all(members.map(({ place, container }) => end(place.way, `/containers/${container.Id}?force=1${withVolumes ? "&v=1" : ""}`)));
      await Promise.all(networks.map((network) => end(network.way, `/networks/${network.Id}`)));
      if (withVolumes) await Promise.all(volumes.map((volume) => end(volume.way, `/volumes/${encodeURIComponent(volume.name)}`)));
      return "";
    });
  };
  return (
    <>
      {running.length === 0
        ? deed("Start", "start", "Its containers run again.", members)
        : <>{deed("Restart", "restart", "Its containers end, and run again.", running)}{deed("Stop", "stop", "Its containers end. Everything else stays, and it can be started again.", running)}</>}
      <RemoveButton look={remove} />
    </>
  );
}
