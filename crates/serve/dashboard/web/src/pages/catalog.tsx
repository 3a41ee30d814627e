// The catalog: lists templates, installs them, and manages their sources.

import { useState } from "preact/hooks";
import { filters, get, read, type Json } from "../api";
import { carryOut, order, type Order } from "../application";
import { ApplicationLink, Remove } from "../everywhere";
import { askForm, flags } from "../form";
import { defaultRegistry, login, RegistryMenu, remember, useRegistries } from "../registry-secret";
import { route, to } from "../route";
import { ask, Card, Command, inputType, List, Page, tell, Trouble, usePolled } from "../ui";
import { ago, many, quoted } from "../words";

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
  Tags: string[];
  /** An HTTP or HTTPS URL, or empty. */
  Website: string;
  /** Only `readTemplate` returns those of all templates. */
  Parameters: Parameter[];
}

const CATALOGS = "/gantry/resources/catalog";
/** Each listing runs a worker on the manager, and catalogs rarely change. */
export const REFRESH = 600_000;

const DOKPLOY = "https://github.com/Dokploy/templates.git";

async function readTemplates(only?: string): Promise<Template[]> {
  const { error, templates } = await order({ Name: "catalog", Act: "templates", Source: only });
  if (error) throw new Error(error);
  return templates;
}

export const readTemplate = async (name: string) => (await readTemplates(name))[0];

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
  return { run, isBusy, result, failure: error && output };
}

/** Returns the parameters of an application, if it was installed from this template. */
async function readValues(template: string, name: string, signal: AbortSignal): Promise<Record<string, string>> {
  const addon = await read("here", "InspectAddon", { name }, signal).catch(() => undefined);
  if (addon?.Template === template) return addon.Parameters;
  const [service] = await get("here", `/services?${filters({ label: [`com.docker.stack.namespace=${name}`] })}`, signal).catch(() => []);
  const labels = service?.Spec.Labels;
  return labels?.["org.gantry.template"] === template ? JSON.parse(labels["org.gantry.template.values"]) : {};
}

/** `failure` is the output of the last attempt, which may name this parameter. */
export function Input({ parameter, given, failure = "", onChange }: { parameter: Parameter; given?: string; failure?: string; onChange: (value: string) => void }) {
  const { Name: name, Type: type, Description: description, Default: initial, Options: options } = parameter;
  const title = description ? <>{description.replace(/\.$/, "")} <code class="quiet">{name}</code></> : name;
  if (type === "password") return <p>{title}: generated and stored as a secret.</p>;
  const choices = type === "boolean" ? ["false", "true"] : options;
  const error = failure.split(`parameter ${name}: `)[1]?.split("\n")[0];
  const common = {
    value: given ?? String(initial ?? ""), required: initial !== "", "aria-invalid": !!error,
    onInput: (event: Event) => onChange((event.currentTarget as HTMLInputElement).value),
  };
  const limits = type === "port" ? { min: 1, max: 65535 } : type === "hostname" ? { placeholder: "app.example.org" } : {};
  return (
    <label><span>{title}</span>
      {type === "boolean" || type === "choice"
        ? <select {...common}>{[...((initial ?? "") === "" ? [""] : []), ...choices].map((one) => <option key={one}>{one}</option>)}</select>
        : <input {...common} {...inputType(type === "integer" || type === "port" ? "number" : "text")} {...limits} />}
      {error && <span class="error">{error}</span>}
    </label>
  );
}

/** Returns the access to the host that the manager has refused, from the flags that its error suggests. */
const refusedAccess = (failure: string) => Array.from(failure.matchAll(/`--allow (.+)`/g), ([, access = ""]) => access);

function Install({ template }: { template: Template }) {
  const [name, setName] = useState(template.Name.split("/").pop()?.toLowerCase().replace(/[^a-z0-9-]/g, "-") ?? "");
  const [installed, setInstalled] = useState("");
  const [choice, setRegistry] = useState<string>();
  const [preselected = ""] = usePolled(() => defaultRegistry(name), REFRESH, name);
  const registry = choice ?? preselected;
  const registries = useRegistries();
  const { run, isBusy, result, failure } = useCommand("Installation failed.");
  const [allowed, setAllowed] = useState<string[]>([]);
  const needed = [...new Set([...allowed, ...refusedAccess(failure)])];
  const [current] = usePolled((signal) => readValues(template.Name, name, signal), 10_000, name, installed);
  // Only these are sent. For the other parameters, the CLI keeps the installed value or uses the default.
  const [edits, setEdits] = useState<Record<string, string>>({});
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    setInstalled("");
    if (!(await run({ Name: name, Act: "install", Source: template.Name, Variables: edits, AllowedHostAccess: allowed, RegistrySecret: registry }))) return;
    remember(name, registry);
    setInstalled(name);
  };
  return (
    <Page kind="Template" title={template.Name} actions={template.Website && <a class="button" href={template.Website} target="_blank" rel="noreferrer">Website</a>}>
      {template.Description && <p>{template.Description}</p>}
      <Card title="Parameters">
        <form class="narrow" onSubmit={submit}>
          <label>Application name
            <input value={name} required pattern="[a-z][a-z0-9\-]*" title="Lowercase letters, digits and hyphens" onInput={(event) => setName(event.currentTarget.value)} />
          </label>
          {template.Parameters.map((one) => (
            <Input key={one.Name} parameter={one} given={edits[one.Name] ?? current?.[one.Name]} failure={failure} onChange={(value) => setEdits((old) => ({ ...old, [one.Name]: value }))} />
          ))}
          <RegistryMenu all={registries} value={registry} onChange={setRegistry} />
          {needed.length > 0 && (
            <div class="banner">
              <p>This template needs access to the host, which can give it control of the whole server:</p>
              <ul class="dots">{needed.map((access) => <li key={access}><code>{access}</code></li>)}</ul>
              <label class="choice">
                <input type="checkbox" checked={allowed.length === needed.length} onChange={(event) => setAllowed(event.currentTarget.checked ? needed : [])} /> Allow this, as an administrator
              </label>
            </div>
          )}
          <div class="buttons"><button type="submit" class="main" disabled={isBusy}>{isBusy ? "Working…" : "Install"}</button></div>
        </form>
        {installed && <p>Installation complete. View <ApplicationLink name={installed} />.</p>}
        {result}
        <p class="quiet">Equivalent command, with <code>--set NAME=VALUE</code> for each parameter:</p>
        <Command text={`${login(registries, registry)}gantry catalog install ${[...flags("allow", allowed), quoted(template.Name)].join(" ")} ${quoted(name || "NAME")}`} />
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
  const addDokploy = () => ask({
    title: "Add Dokploy's templates", verb: "Add", command: () => `gantry catalog add dokploy ${DOKPLOY}`,
    text: "The manager copies hundreds of templates from GitHub. The Dokploy community maintains them, and Gantry has not tested them. Those that Gantry cannot run are left out.",
    run: (_, __, say) => carryOut({ Name: "dokploy", Act: "catalog", Source: DOKPLOY }, say).then(changed),
  });
  const hasDokploy = catalogs?.some(({ Metadata: { Name: name }, Spec: { Source: source } }) => name === "dokploy" || source === DOKPLOY);
  return (
    <Card title="Sources" aside={hasDokploy === false && <button type="button" class="main" onClick={addDokploy}>Add Dokploy's templates</button>}>
      <Trouble text={error} />
      <List label="catalogs" none="Only the built-in templates are available." head={["Name", "Source", "Updated", "Actions"]}
        rows={catalogs?.map(({ Metadata: { Name: name, UpdatedAt: updated }, Spec: { Source: source } }) => ({
          key: name,
          cells: [name, source, ago(updated), <>
            <button type="button" class="small" disabled={isBusy} onClick={() => update(name, source)}>Update</button>{" "}
            <Remove isSmall way="here" path={`${CATALOGS}/${name}`} name={name} command={`catalog rm ${name}`} then={changed} />
          </>],
        }))} />
      <form class="narrow" onSubmit={(event) => submit(event).catch((reason) => tell(reason.message, true))}>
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

function TemplatePage({ name }: { name: string }) {
  const [template, error] = usePolled(() => readTemplate(name), REFRESH);
  return template ? <Install template={template} /> : <Page kind="Template" title={name}>{error ? <Trouble text={error} /> : <p class="quiet">Loading…</p>}</Page>;
}

function Templates() {
  const [templates, error, again] = usePolled(() => readTemplates(), REFRESH);
  const [tag, setTag] = useState("");
  const tags = [...Map.groupBy(templates?.flatMap((one) => one.Tags) ?? [], String)].sort(([a], [b]) => a.localeCompare(b));
  const filter = tags.length > 0 && (
    <select aria-label="Tag" value={tag} onChange={(event) => setTag(event.currentTarget.value)}>
      <option value="">All tags</option>
      {tags.map(([name, uses]) => <option key={name} value={name}>{name} ({uses.length})</option>)}
    </select>
  );
  return (
    <Page title="Catalog">
      <Trouble text={error} />
      <Card title={templates ? many(templates.length, "template") : "Templates"} aside={filter}>
        <List label="templates" none="No templates." head={["Name", "Description", "Tags"]} pageSize={25}
          rows={templates?.filter((one) => !tag || one.Tags.includes(tag)).map(({ Name: name, Description: description, Tags: own }) => ({
            key: name,
            text: `${name} ${description} ${own.join(" ")}`,
            cells: [<a class="name" href={to("catalog", ...name.split("/"))}>{name}</a>, description, own.length > 0 && <span class="quiet">{own.join(", ")}</span>],
          }))} />
      </Card>
      <Sources then={again} />
    </Page>
  );
}

export default function Catalog() {
  const name = route.value.slice(1).join("/");
  return name ? <TemplatePage key={name} name={name} /> : <Templates />;
}
