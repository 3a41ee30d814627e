// The variables and the data of an application.

import { filters, get, read, type Json } from "../api";
import { NodeLink } from "../everywhere";
import { wayTo, type Service } from "../live";
import { to } from "../route";
import { hide } from "../specification";
import { Card, List, Trouble, usePolled } from "../ui";
import { Readiness } from "./addons";
import { ServiceBackups } from "./plans";

const ENVIRONMENT_DIR = "/run/gantry/env/";

/** Polls the container specs of an application's services, by the names of the services. */
function useContainerSpecs(name: string) {
  return usePolled(async (signal) => {
    const all: Json[] = await get("here", `/services?${filters({ label: [`com.docker.stack.namespace=${name}`] })}`, signal);
    return all.map(({ Spec: spec }): [string, Json] => [spec.Name, spec.TaskTemplate.ContainerSpec]).sort(([a], [b]) => a.localeCompare(b));
  }, 5_000, name);
}

export function Variables({ name, isFromGit, editor }: { name: string; isFromGit: boolean; editor: string }) {
  const [specs, error] = useContainerSpecs(name);
  const mounted = specs?.flatMap(([service, { Secrets: secrets = [], Configs: configs = [] }]) => [
    ...secrets.map((one: Json) => ({ service, target: one.File?.Name, link: <a href={to("secrets", one.SecretID)}>secret {one.SecretName}</a> })),
    ...configs.map((one: Json) => ({ service, target: one.File?.Name, link: <a href={to("configs", one.ConfigID)}>config {one.ConfigName}</a> })),
  ]);
  const isVariable = ({ target }: Json) => target?.startsWith(ENVIRONMENT_DIR);
  const row = (service: string, key: string, value: Json) => ({ key: `${service} ${key}`, cells: [<code>{key}</code>, value, service] });
  const plain = specs?.flatMap(([service, spec]) => hide(spec.Env ?? []).map((line: string) => {
    const [key = "", ...value] = line.split("=");
    return row(service, key, value.join("="));
  }));
  const secret = mounted?.filter(isVariable).map(({ service, target, link }) => row(service, target.slice(ENVIRONMENT_DIR.length), link));
  return (
    <>
      <Trouble text={error} />
      <Card title="Environment variables" aside={<a class="button" href={editor}>{isFromGit ? "Change in the settings" : "Change in the editor"}</a>}>
        <List label="variables" none="No variables." head={["Name", "Value", "Service"]} rows={plain?.concat(secret)} />
      </Card>
      <Card title="Secrets and configs in files">
        <List label="files" none="No files." head={["Path", "Source", "Service"]}
          rows={mounted?.filter((one) => !isVariable(one)).map(({ service, target, link }) => row(service, target, link))} />
      </Card>
    </>
  );
}

export function Data({ name, own }: { name: string; own: Service[] }) {
  const [specs, error] = useContainerSpecs(name);
  const [bound] = usePolled((signal) => read("here", "ListBoundVolumes", {}, signal), 5_000);
  const [addons, addonError] = usePolled((signal) => read("here", "ListAddons", {}, signal), 5_000);
  const isOwn = (service: string) => own.some((one) => one.Name === service);
  const mounts = specs?.flatMap(([service, spec]) => (spec.Mounts ?? []).filter((one: Json) => ["volume", "bind", "cluster"].includes(one.Type)).map((one: Json) => ({ service, ...one })));
  return (
    <>
      <Card title="Volumes">
        <Trouble text={error} />
        <List label="volumes" none="No volumes." head={["Source", "Mounted at", "Service", "Node"]}
          rows={mounts?.map(({ service, Source: source = "anonymous", Target: target }) => {
            const node = bound?.find((one) => one.Name === source)?.NodeID;
            return { key: `${service} ${target} ${source}`, cells: [node ? <a href={to("volumes", wayTo(node), source)}>{source}</a> : source, target, service, node && <NodeLink id={node} />] };
          })} />
      </Card>
      <Card title="Databases">
        <Trouble text={addonError} />
        <List label="databases" none="No service binds an add-on. Create one in the catalog, and name it in `x-gantry.addons`." head={["Name", "Type", "State", "Backups"]}
          rows={(addons ?? (addonError ? [] : undefined))?.filter((addon) => addon.Name === name || addon.Clients.some((client) => isOwn(client.Service))).map((addon) => ({
            key: addon.Name,
            cells: [<a href={to("addons", addon.Name)}>{addon.Name}</a>, addon.Template, <Readiness addon={addon} />, addon.Backup?.Status],
          }))} />
      </Card>
      {own.filter((one) => mounts?.some((mount) => mount.service === one.Name && !mount.ReadOnly)).map((one) => <ServiceBackups key={one.ID} service={one} />)}
    </>
  );
}
