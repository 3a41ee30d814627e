// The catalog: lists templates, installs them, and manages their sources.

import { useState } from "preact/hooks";
import { filters, get, read, type Json } from "../api";
import { carryOut, order, type Order } from "../application";
import { ApplicationLink, Remove } from "../everywhere";
import { askForm } from "../form";
import { defaultRegistry, login, RegistryMenu, remember, useRegistries } from "../registry-secret";
import { route, to } from "../route";
import { Card, Command, inputType, List, Page, tell, Trouble, usePolled } from "../ui";
import { ago, quoted } from "../words";

interface Parameter {
  Name: string;
  Type: "string" | "integer" | "boolean" | "choice" | "port" | "hostname" | "size" | "password";
  Description: string;
  /** Null if the parameter is required. */
  Default: string | number | boolean | null;
  Options: string[];
}

/** A line of `gantry catalog ls --format json`. */
interface Template {
  Name: string;
  Description: string;
  Parameters: Parameter[];
}

const CATALOGS = "/gantry/resources/catalog";
/** Each listing runs a worker on the manager, and catalogs rarely change. */
export const REFRESH = 600_000;

export async function readTemplates(): Promise<Template[]> {
  const { error, templates } = await order({ Name: "catalog", Act: "templates" });
  if (error) throw new Error(error);
  return templates;
}

/** Runs commands on the manager, and renders the output of the last one. */
export function useCommand(failure: string) {
  const [output, setOutput] = useState("");
  const [error, setError] = useState("");
  const [isBusy, setBusy] = useState(false);
  const run = async (what: Order) => {
    setBusy(true);
    setError("");
    setOutput("");
    const problem = await order(what, setOutput).then(({ error }) => error && failure, (reason: Error) => reason.message);
    setError(problem);
    setBusy(false);
    return !problem;
  };
  const result = <><Trouble text={error} />{output && <pre class="document" role="status" tabIndex={0}>{output}</pre>}</>;
  return { run, isBusy, result };
}

/** Returns the parameters of an application, if it was installed from this template. */
async function readValues(template: string, name: string, signal: AbortSignal): Promise<Record<string, string>> {
  const addon = await read("here", "InspectAddon", { name }, signal).catch(() => undefined);
  if (addon?.Template === template) return addon.Parameters;
  const [service] = await get("here", `/services?${filters({ label: [`com.docker.stack.namespace=${name}`] })}`, signal).catch(() => []);
  const labels = service?.Spec.TaskTemplate.ContainerSpec.Labels;
  return labels?.["org.gantry.template"] === template ? JSON.parse(labels["org.gantry.template.values"]) : {};
}

export function Input({ parameter, given, onChange }: { parameter: Parameter; given?: string; onChange: (value: string) => void }) {
  const { Name: name, Type: type, Description: description, Default: initial, Options: options } = parameter;
  const help = description && <span class="quiet">{description}</span>;
  if (type === "password") return <p>{name}: generated and stored as a secret. {help}</p>;
  const choices = type === "boolean" ? ["false", "true"] : options;
  const common = { value: given ?? String(initial ?? ""), required: initial !== "", onInput: (event: Event) => onChange((event.currentTarget as HTMLInputElement).value) };
  const range = type === "port" ? { min: 1, max: 65535 } : {};
  return (
    <label>{name} {help}
      {type === "boolean" || type === "choice"
        ? <select {...common}>{[...((initial ?? "") === "" ? [""] : []), ...choices].map((one) => <option key={one}>{one}</option>)}</select>
        : <input {...common} {...inputType(type === "integer" || type === "port" ? "number" : "text")} {...range} />}
    </label>
  );
}

function Install({ template }: { template: Template }) {
  const [name, setName] = useState(template.Name.split("/").pop()?.toLowerCase().replace(/[^a-z0-9-]/g, "-") ?? "");
  const [installed, setInstalled] = useState("");
  const [choice, setRegistry] = useState<string>();
  const [preselected = ""] = usePolled(() => defaultRegistry(name), REFRESH, name);
  const registry = choice ?? preselected;
  const registries = useRegistries();
  const { run, isBusy, result } = useCommand("Installation failed.");
  const [current] = usePolled((signal) => readValues(template.Name, name, signal), 10_000, name, installed);
  // Only these are sent. For the other parameters, the CLI keeps the installed value or uses the default.
  const [edits, setEdits] = useState<Record<string, string>>({});
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    setInstalled("");
    if (!(await run({ Name: name, Act: "install", Source: template.Name, Variables: edits, RegistrySecret: registry }))) return;
    remember(name, registry);
    setInstalled(name);
  };
  return (
    <Page kind="Template" title={template.Name}>
      <Card title={template.Description || "Parameters"}>
        <form onSubmit={submit}>
          <label>Application name
            <input value={name} required pattern="[a-z][a-z0-9\-]*" title="Lowercase letters, digits and hyphens" onInput={(event) => setName(event.currentTarget.value)} />
          </label>
          {template.Parameters.map((one) => (
            <Input key={one.Name} parameter={one} given={edits[one.Name] ?? current?.[one.Name]} onChange={(value) => setEdits((old) => ({ ...old, [one.Name]: value }))} />
          ))}
          <RegistryMenu all={registries} value={registry} onChange={setRegistry} />
          <div class="buttons"><button type="submit" class="main" disabled={isBusy}>{isBusy ? "Working…" : "Install"}</button></div>
        </form>
        {installed && <p>Installation complete. View <ApplicationLink name={installed} />.</p>}
        {result}
        <p class="quiet">Equivalent command, with <code>--set NAME=VALUE</code> for each parameter:</p>
        <Command text={`${login(registries, registry)}gantry catalog install ${quoted(template.Name)} ${quoted(name || "NAME")}`} />
      </Card>
    </Page>
  );
}

const isHttp = (source: string) => /^https?:\/\//.test(source);

/** Adds credentials to a Git URL. The CLI removes them before it stores the source. */
function withLogin(source: string, user: string, token: string): string {
  if (!token) return source;
  if (!isHttp(source)) throw new Error("An access token requires a Git URL that starts with https:// or http://.");
  // Most providers ignore the user name that comes with a token, but Git needs one.
  return source.replace(/\/\/(?:[^/]*@)?/, `//${encodeURIComponent(user.trim() || "git")}:${encodeURIComponent(token.trim())}@`);
}

function Sources({ then }: { then: () => void }) {
  const [catalogs, error, again] = usePolled<Json[]>((signal) => get("here", CATALOGS, signal), 10_000);
  const { run, isBusy, result } = useCommand("The catalog was not changed.");
  const changed = () => {
    again();
    then();
  };
  const update = (name: string, source: string) => askForm({
    title: `Update catalog ${name}`, verb: "Update", text: "Installed applications are not changed.",
    fields: {
      user: { label: "Username", isHidden: !isHttp(source) },
      token: { label: "Access token", type: "password", isHidden: !isHttp(source), hint: "Only for a private repository. Credentials are not stored with the catalog." },
    },
    command: () => `gantry catalog update ${quoted(name)}`,
    run: async ({ user, token }) => {
      const warnings = await carryOut({ Name: name, Act: "catalog", Source: withLogin(source, user, token) }, () => {});
      changed();
      return warnings;
    },
  });
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    const form = event.currentTarget as HTMLFormElement;
    const { name = "", source = "", user = "", token = "" } = Object.fromEntries(new FormData(form)) as Record<string, string>;
    if (!(await run({ Name: name, Act: "catalog", Source: withLogin(source.trim(), user, token) }))) return;
    form.reset();
    tell(`Added catalog ${name}`);
    changed();
  };
  return (
    <Card title="Sources">
      <Trouble text={error} />
      <List label="catalogs" none="Only the built-in templates are available." head={["Name", "Source", "Updated", "Actions"]}
        rows={catalogs?.map(({ Metadata: { Name: name, UpdatedAt: updated }, Spec: { Source: source } }) => ({
          key: name,
          cells: [name, source, ago(updated), <>
            <button type="button" class="small" disabled={isBusy} onClick={() => update(name, source)}>Update</button>{" "}
            <Remove isSmall way="here" path={`${CATALOGS}/${name}`} name={name} command={`catalog rm ${name}`} then={changed} />
          </>],
        }))} />
      <form onSubmit={(event) => submit(event).catch((reason) => tell(reason.message, true))}>
        <label>Catalog name<input name="name" required /></label>
        <label>Git URL or OCI reference<input name="source" required placeholder="https://git.example.org/templates.git" /></label>
        <label>Username<input name="user" autocomplete="off" placeholder="Optional" /></label>
        <label>Access token<input name="token" type="password" autocomplete="new-password" placeholder="Only for a private Git repository" /></label>
        <div class="buttons"><button type="submit" disabled={isBusy}>Add catalog</button></div>
      </form>
      {result}
      <p class="quiet">Only administrators can change the sources.</p>
    </Card>
  );
}

export default function Catalog() {
  const [templates, error, again] = usePolled(readTemplates, REFRESH);
  const wanted = route.value.slice(1).join("/");
  const chosen = templates?.find((one) => one.Name === wanted);
  if (chosen) return <Install key={wanted} template={chosen} />;
  return (
    <Page title="Catalog">
      <Trouble text={error || (wanted && templates ? `There is no template ${wanted}.` : "")} />
      <Card title="Templates">
        <List label="templates" none="No templates." head={["Name", "Description"]}
          rows={templates?.map(({ Name: name, Description: description }) => ({
            key: name,
            text: `${name} ${description}`,
            cells: [<a href={to("catalog", ...name.split("/"))}>{name}</a>, description],
          }))} />
      </Card>
      <Sources then={again} />
    </Page>
  );
}
