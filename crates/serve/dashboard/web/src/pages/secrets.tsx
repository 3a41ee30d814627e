// Secret and config list and detail pages. Secret values are never shown.

import { act, get, type Json } from "../api";
import { ApplicationLink, applicationOf, Remove } from "../everywhere";
import { askForm, base64, ensureCluster, LABELS, lines, pair } from "../form";
import { authKey, REGISTRY, registryHost } from "../registry-secret";
import { readRepositories } from "../repositories";
import { to } from "../route";
import type { GitRepositoryResource } from "../schema";
import { Document, Fixed, settings } from "../specification";
import { Card, Facts, List, Page, Trouble, usePolled } from "../ui";
import { ago, many, quoted } from "../words";
import { Happened, isAbout } from "./events";

type Kind = "secret" | "config";

/** Creates a secret or config from text. */
export async function create(kind: Kind, name: string, text: string, labels: Record<string, string>): Promise<unknown> {
  await ensureCluster();
  return act("here", `/${kind}s/create`, { Name: name, Labels: labels, Data: base64(text) });
}

function askForCredentials(then: () => void): void {
  askForm({
    title: "Add registry credentials", verb: "Add", text: "They are stored as a secret, which you can select when you deploy private images.",
    fields: {
      name: { label: "Name", isRequired: true },
      registry: { label: "Registry", value: "docker.io", isRequired: true, hint: "Such as ghcr.io or registry.example.org:5000." },
      user: { label: "Username", isRequired: true, pattern: "[^:]+" },
      password: { label: "Password", type: "password", isRequired: true, hint: "Preferably an access token that can only pull." },
    },
    command: ({ name, registry }) => `gantry secret create --label ${quoted(`${REGISTRY}=${registryHost(registry)}`)} ${quoted(name || "NAME")} config.json`,
    run: ({ name, registry, user, password }) => {
      const host = registryHost(registry);
      return create("secret", name, JSON.stringify({ auths: { [authKey(host)]: { auth: base64(`${user.trim()}:${password}`) } } }), { [REGISTRY]: host }).then(then);
    },
  });
}

/** The labels of objects in which Gantry keeps its own records. */
const INTERNAL = ["gantry.http.acme", "gantry.http.challenge"];

function isInternal({ Spec: { Labels: labels = {} } }: Json): boolean {
  return INTERNAL.some((label) => label in labels);
}

/** Returns the names of the Git repositories that use a secret. */
function repositoriesOf(secret: Json, all: GitRepositoryResource[]): string[] {
  return all.filter(({ Spec: spec }) => [spec.TokenSecret, spec.WebhookSecret, spec.RegistrySecret].includes(secret.Spec.Name)).map((one) => one.Metadata.Name);
}

function DataList({ kind, services, repositories = [] }: { kind: Kind; services: Json[]; repositories?: GitRepositoryResource[] }) {
  const [found, error, again] = usePolled<Json[]>((signal) => get("here", `/${kind}s`, signal), 10_000);
  const all = found?.filter((one) => !isInternal(one)).map((one) => ({
    one,
    used: new Set([...users(services, kind, one.ID).map(({ service }) => service.Spec.Name), ...repositoriesOf(one, repositories).map((name) => `Git repository ${name}`)]),
  }));
  all?.sort((a, b) => Number(b.used.size > 0) - Number(a.used.size > 0) || a.one.Spec.Name.localeCompare(b.one.Spec.Name));
  const add = () => askForm({
    title: `Create a ${kind}`, verb: "Create", text: kind === "secret" && "The value cannot be displayed again.",
    fields: { name: { label: "Name", isRequired: true }, text: { label: kind === "secret" ? "Value" : "Content", type: "lines", isRequired: true }, labels: LABELS },
    command: ({ name, labels }) => [`gantry ${kind} create`, ...lines(labels).map((label) => `--label ${quoted(label)}`), quoted(name || "NAME"), "FILE"].join(" "),
    run: ({ name, text, labels }) => create(kind, name, text, Object.fromEntries(lines(labels).map(pair))).then(again),
  });
  const buttons = (
    <div class="actions">
      {kind === "secret" && <button type="button" onClick={() => askForCredentials(again)}>Add registry credentials</button>}
      <button type="button" onClick={add}>Create {kind}</button>
    </div>
  );
  return (
    <Card title={all ? many(all.length, kind) : kind === "secret" ? "Secrets" : "Configs"} aside={buttons}>
      <Trouble text={error} />
      {(all || !error) && <List label={`${kind}s`} none={`No ${kind}s.`} head={["Name", "Application", "Registry", "Used by", "Modified", "Actions"]}
        bulk={[{ verb: "Remove", isDangerous: true, then: again, command: ({ name }) => `gantry ${kind} rm ${name}`, run: ({ key }) => act("here", `/${kind}s/${key}`, undefined, "DELETE") }]}
        rows={all?.map(({ one, used }) => ({
          key: one.ID,
          name: one.Spec.Name,
          text: one.Spec.Name,
          // No service mounts registry credentials, so they must not be cleaned up as unused.
          state: used.size > 0 ? "in use" : one.Spec.Labels?.[REGISTRY] ? "registry credentials" : "unused",
          cells: [<a href={to(`${kind}s`, one.ID)}>{one.Spec.Name}</a>, applicationOf(one.Spec.Labels) && <ApplicationLink name={applicationOf(one.Spec.Labels)} />, one.Spec.Labels?.[REGISTRY], [...used].join(", "), ago(one.UpdatedAt),
            used.size === 0 && <Remove isSmall way="here" path={`/${kind}s/${one.ID}`} name={one.Spec.Name} command={`${kind} rm ${one.Spec.Name}`} then={again} />],
        }))} />}
    </Card>
  );
}

export function Secrets() {
  const [services = []] = usePolled<Json[]>((signal) => get("here", "/services", signal), 10_000);
  const [repositories] = usePolled(readRepositories, 10_000);
  return <Page title="Secrets and configs"><DataList kind="secret" services={services} repositories={repositories} /><DataList kind="config" services={services} /></Page>;
}

/** Returns the services that use a secret or config, with the target file names. */
function users(services: Json[], kind: Kind, id: string): { service: Json; file: string }[] {
  const [list, key] = kind === "secret" ? ["Secrets", "SecretID"] : ["Configs", "ConfigID"];
  return services.flatMap((service) =>
    (service.Spec.TaskTemplate?.ContainerSpec?.[list] ?? []).filter((one: Json) => one[key] === id).map((one: Json) => ({ service, file: one.File?.Name ?? "" })));
}

export function SecretPage({ kind, id }: { kind: Kind; id: string }) {
  const path = `/${kind}s/${encodeURIComponent(id)}`;
  const title = kind === "secret" ? "Secret" : "Config";
  const [answer, error] = usePolled(async (signal) => Promise.all([get("here", path, signal), get("here", "/services", signal), kind === "secret" ? readRepositories(signal) : []]), 10_000, kind, id);
  if (!answer) return <Page title={title}>{error ? <Trouble text={error} /> : <p class="quiet">Loading…</p>}</Page>;
  const [one, services, repositories] = answer;
  const { Name: name, Labels: labels, Data: data } = one.Spec;
  const all = users(services, kind, one.ID);
  const remove = <Remove way="here" path={path} name={name} command={`${kind} rm ${name}`} then={() => (location.hash = to("secrets"))} />;
  return (
    <Page kind={title} title={name} actions={remove}>
      <Trouble text={error} />
      <Facts facts={[
        ["Application", applicationOf(labels) && <ApplicationLink name={applicationOf(labels)} />],
        ["Git repositories", repositoriesOf(one, repositories).join(", ")],
        ["Created", ago(one.CreatedAt)],
        ["Modified", ago(one.UpdatedAt)],
        ["Driver", one.Spec.Driver?.Name],
        ...settings(labels),
      ]} />
      <Card title={`Used by ${many(all.length, "service")}`}>
        <List label="services" none="Not used by any service." head={["Service", "File"]}
          rows={all.map(({ service, file }) => ({ key: `${service.ID} ${file}`, cells: [<a href={to("services", service.ID)}>{service.Spec.Name}</a>, file] }))} />
      </Card>
      {kind === "config" && <Card title="Content"><Document value={text(data)} /></Card>}
      <Fixed spec={{ ...one.Spec, Data: undefined }} />
      <Happened on="here" is={(event) => isAbout(one.ID, event)} />
    </Page>
  );
}

/** Decodes a config's content, or describes it if it is binary. */
function text(data: string | undefined): string {
  const bytes = Uint8Array.from(atob(data ?? ""), (char) => char.charCodeAt(0));
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch {
    return `Binary data (${many(bytes.length, "byte")})`;
  }
}
