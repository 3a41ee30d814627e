// Finds objects of all kinds by name, ID or address.

import { get, read, type Json } from "../api";
import { applicationOf, fromNodes, type Place } from "../everywhere";
import { nodes, reachable, services } from "../live";
import { readRepositories } from "../repositories";
import { to } from "../route";
import { Card, List, Page, Trouble, usePolled } from "../ui";
import { many } from "../words";

interface Found {
  kind: string;
  name: string;
  /** The page that shows it. */
  path: string[];
  id?: string;
  detail?: string;
}

const application = (name: string): Found => ({ kind: "Application", name, path: ["applications", name] });

/** A user may be allowed only some kinds, and a node may have no cluster. */
const orNone = (list: Promise<Json>): Promise<Json[]> => list.catch((reason) => ([403, 503].includes(reason.status) ? [] : Promise.reject(reason)));

async function readCluster(signal: AbortSignal): Promise<Found[]> {
  const [addons, routes, repositories, secrets, configs] = await Promise.all([
    orNone(read("here", "ListAddons", {}, signal)), orNone(read("here", "ListRoutes", {}, signal)), readRepositories(signal),
    orNone(get("here", "/secrets", signal)), orNone(get("here", "/configs", signal)),
  ]);
  const ids = new Map([...services.value.values()].map((service) => [service.Name, service.ID]));
  return [
    ...addons.map((one) => ({ kind: "Database", name: one.Name, path: ["addons", one.Name], detail: one.Template })),
    ...routes.map((one) => ({ kind: "Domain", name: one.Route, path: ["services", ids.get(one.Service) ?? ""], detail: one.Service })),
    ...repositories.map(({ Metadata: { Name: name }, Spec: spec }) => ({ kind: "Git repository", name, path: ["git", name], detail: spec.URL })),
    ...secrets.map((one) => ({ kind: "Secret", name: one.Spec.Name, path: ["secrets", one.ID], id: one.ID })),
    ...configs.map((one) => ({ kind: "Config", name: one.Spec.Name, path: ["configs", one.ID], id: one.ID })),
  ];
}

async function readNode({ way, name: detail }: Place, signal: AbortSignal): Promise<Found[]> {
  const list = (path: string) => orNone(get(way, path, signal).then((all) => all.Volumes ?? all));
  const [containers, volumes, networks, images] = await Promise.all([list("/containers/json?all=1"), list("/volumes"), list("/networks"), list("/images/json")]);
  return [
    ...containers.map((one) => applicationOf(one.Labels)).filter(Boolean).map(application),
    ...containers.map((one) => ({ kind: "Container", name: one.Names[0]?.slice(1) ?? one.Id, path: ["containers", way, one.Id], id: one.Id, detail })),
    ...volumes.map((one) => ({ kind: "Volume", name: one.Name, path: ["volumes", way, one.Name], detail })),
    ...networks.map((one) => ({ kind: "Network", name: one.Name, path: ["networks", way, one.Id], id: one.Id, detail })),
    ...images.flatMap((one) => (one.RepoTags ?? []).map((name: string) => ({ kind: "Image", name, path: ["images", way, one.Id], id: one.Id.replace("sha256:", ""), detail }))),
  ];
}

const REFRESH = 60_000;

export default function Search({ text }: { text: string }) {
  const places = reachable.value;
  const [ofCluster, error] = usePolled(readCluster, REFRESH, text);
  const [ofNodes] = usePolled((signal) => fromNodes(places, (place) => readNode(place, signal)), REFRESH, text, places.length);
  const own = [...services.value.values()];
  const all: Found[] = [
    ...own.flatMap((one) => (one.Application ? [application(one.Application)] : [])),
    ...own.map((one) => ({ kind: "Service", name: one.Name, path: ["services", one.ID], id: one.ID, detail: one.Image.split("@")[0] })),
    ...[...nodes.value.values()].map((one) => ({ kind: "Node", name: one.Name, path: ["nodes", one.ID], id: one.ID, detail: one.Addr })),
    ...(ofCluster ?? []),
    ...(ofNodes?.found.flatMap(([, found]) => found) ?? []),
  ];
  const words = text.toLowerCase().split(/\s+/);
  const matches = ({ kind, name, id, detail }: Found) => words.every((word) => `${kind} ${name} ${detail ?? ""}`.toLowerCase().includes(word) || id?.startsWith(word));
  const found = [...new Map(all.filter(matches).map((one) => [`${one.kind} ${one.name} ${one.path}`, one]))];
  return (
    <Page kind="Search" title={text}>
      <Trouble text={error || (ofNodes?.silent ?? "")} />
      <Card title={ofNodes && (ofCluster || error) ? many(found.length, "result") : "Searching…"}>
        <List label="results" none="" head={["Name", "Kind", "Details"]}
          rows={found.map(([key, { kind, name, path, detail }]) => ({ key, text: `${name} ${kind} ${detail ?? ""}`, cells: [<a href={to(...path)}>{name}</a>, kind, detail] }))} />
      </Card>
    </Page>
  );
}
