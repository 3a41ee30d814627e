// Secret and config list and detail pages. Secret values are never shown.

import { get, type Json } from "../api";
import { ApplicationLink, applicationOf, Remove } from "../everywhere";
import { to } from "../route";
import { Document, Fixed, settings } from "../specification";
import { Card, Facts, List, Page, Trouble, usePolled } from "../ui";
import { ago, many } from "../words";
import { Happened, isAbout } from "./events";

type Kind = "secret" | "config";

export function Secrets() {
  const read = async (signal: AbortSignal) => Promise.all([get("here", "/secrets", signal), get("here", "/configs", signal)]);
  const [answer, error, again] = usePolled(read, 10_000);
  const list = (all: Json[] | undefined, kind: Kind) => (
    <Card title={all ? many(all.length, kind) : kind === "secret" ? "Secrets" : "Configs"}>
      <List label={`${kind}s`} none={`No ${kind}s.`} head={["Name", "Application", "Modified", "Actions"]}
        rows={all?.map((one) => ({
          key: one.ID,
          text: one.Spec.Name,
          cells: [<a href={to(`${kind}s`, one.ID)}>{one.Spec.Name}</a>, applicationOf(one.Spec.Labels) && <ApplicationLink name={applicationOf(one.Spec.Labels)} />, ago(one.UpdatedAt),
            <Remove isSmall way="here" path={`/${kind}s/${one.ID}`} name={one.Spec.Name} command={`${kind} rm ${one.Spec.Name}`} then={again} />],
        }))} />
    </Card>
  );
  return (
    <Page title="Secrets and configs">
      <Trouble text={error} />
      {list(answer?.[0], "secret")}
      {list(answer?.[1], "config")}
    </Page>
  );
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
  const [answer, error] = usePolled(async (signal) => Promise.all([get("here", path, signal), get("here", "/services", signal)]), 10_000, kind, id);
  if (!answer) return <Page title={title}>{error ? <Trouble text={error} /> : <p class="quiet">Loading…</p>}</Page>;
  const [one, services] = answer;
  const { Name: name, Labels: labels, Data: data } = one.Spec;
  const all = users(services, kind, one.ID);
  const remove = <Remove way="here" path={path} name={name} command={`${kind} rm ${name}`} then={() => (location.hash = to("secrets"))} />;
  return (
    <Page kind={title} title={name} actions={remove}>
      <Trouble text={error} />
      <Facts facts={[
        ["Application", applicationOf(labels) && <ApplicationLink name={applicationOf(labels)} />],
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
