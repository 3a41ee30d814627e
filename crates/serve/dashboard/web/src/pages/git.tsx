// Git repositories: their settings, deployments and previews.

import { useEffect, useRef, useState } from "preact/hooks";
import { act, get, read, type Json } from "../api";
import { formatEnv, parseEnv } from "../env-file";
import { ApplicationLink, Remove } from "../everywhere";
import { base64, ensureCluster, fieldError, items } from "../form";
import { CommitState, short } from "../git-state";
import { here } from "../live";
import { RegistryMenu, useRegistries } from "../registry-secret";
import { route, to } from "../route";
import { hide } from "../specification";
import { ask, Card, Facts, List, Page, State, tell, Trouble, usePolled } from "../ui";
import { ago } from "../words";

const REPOSITORIES = "/gantry/resources/git-repository";

const environments = (repository: Json): Json[] => repository.Status?.Environments ?? [];
const state = (environment: Json) => environment && <CommitState state={environment.State} />;
const reference = (name: string) => (name.startsWith("refs/") ? name.replace(/^refs\/(heads\/)?/, "") : short(name));

function write(name: string, spec: Json, stored?: Json): Promise<unknown> {
  return act("here", `${REPOSITORIES}/${encodeURIComponent(name)}`, { Metadata: { Labels: stored?.Metadata.Labels }, Spec: spec }, "PUT");
}

/** Reads edited variables. A value that is still hidden stays as it is. */
function variables(text: string, old: Record<string, string> = {}): Record<string, string> {
  return Object.fromEntries(Object.entries(parseEnv(text)).map(([name, value]) => {
    if (!value.includes("••••")) return [name, value];
    if (hide(old)[name] !== value) throw new Error(`Replace the hidden value of ${name}, or undo the change.`);
    return [name, old[name]];
  }));
}

/** Lists secret variables without their values, which the manager never returns. */
const withoutValues = (all: Record<string, string> = {}) => Object.keys(all).map((name) => `${name}=`).join("\n");

/** Removes a secret if `save` created it. Its name then ends in its creation time, unlike a name such as `shop_token_readonly`. */
async function removeGenerated(secret: string, prefix: string): Promise<void> {
  if (!secret.startsWith(prefix)) return;
  const { ID: id, CreatedAt: created } = await get("here", `/secrets/${secret}`);
  // The browser's clock may differ from the manager's.
  if (Math.abs(parseInt(secret.slice(prefix.length), 36) - Date.parse(created)) < 86_400_000) await act("here", `/secrets/${id}`, undefined, "DELETE");
}

/** Saves the form. A new token or webhook secret becomes a new secret, which is removed again if saving fails. */
async function save(form: FormData, registry: string, known?: string): Promise<string> {
  const text = (field: string) => String(form.get(field) ?? "").trim();
  const name = known ?? text("name");
  // The page's copy may still name a secret that the previous save has removed.
  const stored = known && await get("here", `${REPOSITORIES}/${encodeURIComponent(name)}`);
  // The repository's user needs the team's labels to use a secret. With the application's label, `gantry down` would remove it.
  const labels = { ...stored?.Metadata.Labels, "com.docker.stack.namespace": undefined };
  const created: string[] = [];
  const replaced: [secret: string, prefix: string][] = [];
  const secret = async (field: string, old = "") => {
    if (!text(field)) return old;
    const prefix = `${name}_${field}_`;
    const own = prefix + Date.now().toString(36);
    await act("here", "/secrets/create", { Name: own, Labels: labels, Data: base64(text(field)) });
    created.push(own);
    replaced.push([old, prefix]);
    return own;
  };
  await ensureCluster();
  // The request would replace the settings of an existing repository.
  if (!stored && await get("here", `${REPOSITORIES}/${encodeURIComponent(name)}`).catch(() => false)) throw new Error(`Repository ${name} already exists.`);
  try {
    await write(name, {
      ForceUpdate: stored?.Spec.ForceUpdate,
      // Without a user, the repository gets the permissions of whoever saves it.
      User: form.has("take-over") ? "" : stored?.Spec.User,
      URL: text("url"),
      Branch: text("branch"),
      Tag: text("tag"),
      Commit: text("commit"),
      HostKey: text("host-key"),
      MaxSize: Math.round(Number(text("max-size")) * 2 ** 20),
      Directory: text("directory"),
      PollSeconds: Number(text("poll")),
      BuildMemory: Math.max(-1, Math.round(Number(text("build-memory")) * 2 ** 20)),
      Provider: text("provider") || null,
      APIURL: text("api"),
      Variables: variables(text("variables"), stored?.Spec.Variables),
      SecretVariables: parseEnv(text("secret-variables")),
      RegistrySecret: registry,
      TokenSecret: await secret("token", stored?.Spec.TokenSecret),
      WebhookSecret: await secret("webhook", stored?.Spec.WebhookSecret),
      Previews: {
        Branches: text("previews"),
        Forks: text("forks") === "yes",
        Domain: text("domain"),
        TTLSeconds: Math.round(Number(text("ttl")) * 3600),
        Max: Number(text("max")),
        Variables: variables(text("preview-variables"), stored?.Spec.Previews?.Variables),
        SecretVariables: parseEnv(text("preview-secret-variables")),
        Addons: Object.fromEntries(items(text("addons")).map((item) => item.split("=")).map(([addon, data]) => [addon, data ?? "empty"])),
        Allow: items(text("allow")),
      },
    }, stored);
  } catch (reason) {
    await Promise.allSettled(created.map((own) => act("here", `/secrets/${own}`, undefined, "DELETE")));
    throw reason;
  }
  // The manager refuses to remove a secret that something else still uses.
  await Promise.allSettled(replaced.map((old) => removeGenerated(...old)));
  return name;
}

function Fields({ spec }: { spec?: Json }) {
  const previews = spec?.Previews;
  const kept = (secret: string | undefined) => (secret ? "Unchanged" : "Optional");
  const options = (all: string[][], chosen: string) => all.map(([value, title]) => <option key={value} value={value} selected={value === chosen}>{title}</option>);
  return (
    <>
      {!spec && <label>Application name<input name="name" required maxLength={24} pattern="[a-z][a-z0-9\-]*" title="Lowercase letters, digits and hyphens" /></label>}
      <label>Repository URL<input name="url" required defaultValue={spec?.URL} placeholder="https://git.example.org/team/shop.git" /></label>
      <label>Branch<input name="branch" required defaultValue={spec?.Branch ?? "main"} /></label>
      <label>Variables, as in a .env file<textarea name="variables" rows={3} spellcheck={false} defaultValue={formatEnv(hide(spec?.Variables))} placeholder="NAME=VALUE" /></label>
      <label>Secret variables. An empty value stays as it is
        <textarea name="secret-variables" data-secret rows={2} spellcheck={false} autocomplete="off" defaultValue={withoutValues(spec?.SecretVariables)} placeholder="NAME=VALUE" />
      </label>
      <label>Access token<input name="token" type="password" autocomplete="new-password" placeholder={kept(spec?.TokenSecret)} /></label>
      <label>Webhook secret<input name="webhook" type="password" autocomplete="new-password" placeholder={kept(spec?.WebhookSecret)} /></label>
      <details open={!!spec}>
        <summary>More settings: tags, commit statuses, limits and previews</summary>
        <label>Tag or pattern to deploy instead<input name="tag" defaultValue={spec?.Tag} placeholder="Optional. For example: v*" /></label>
        <label>Fixed commit to deploy instead<input name="commit" defaultValue={spec?.Commit} placeholder="Optional" /></label>
        <label>Directory<input name="directory" defaultValue={spec?.Directory} placeholder="The repository's root" /></label>
        <label>Provider, for commit statuses
          <select name="provider">{options([["", "None"], ["github", "GitHub"], ["gitlab", "GitLab"], ["gitea", "Gitea or Forgejo"]], spec?.Provider ?? "")}</select>
        </label>
        <label>Base URL of the provider's API<input name="api" type="url" defaultValue={spec?.APIURL} placeholder="Derived from the repository URL" /></label>
        <label>Host key of the SSH server<input name="host-key" defaultValue={spec?.HostKey} placeholder="The key of the first connection" /></label>
        <label>Maximum size of a checkout in MiB<input name="max-size" type="number" min={0} step="any" required defaultValue={String((spec?.MaxSize ?? 2 ** 31) / 2 ** 20)} /></label>
        <label>Seconds between checks, or 0 for webhooks only<input name="poll" type="number" min={0} required defaultValue={spec?.PollSeconds ?? 60} /></label>
        <label>Memory limit of each build step in MiB, or -1 for none
          <input name="build-memory" type="number" min={-1} step="any" defaultValue={spec?.BuildMemory ? String(spec.BuildMemory < 0 ? -1 : spec.BuildMemory / 2 ** 20) : ""} placeholder="Half of the leader's memory" />
        </label>
        <label>Branches with previews<input name="previews" defaultValue={previews?.Branches} placeholder="None. For example: feature/*" /></label>
        <label>Previews of pull requests from forks
          <select name="forks">{options([["no", "No"], ["yes", "Yes, without secrets or variables"]], previews?.Forks ? "yes" : "no")}</select>
        </label>
        <label>Variables of branch previews, which get no others
          <textarea name="preview-variables" rows={3} spellcheck={false} defaultValue={formatEnv(hide(previews?.Variables))} placeholder="NAME=VALUE" />
        </label>
        <label>Their secret variables
          <textarea name="preview-secret-variables" data-secret rows={2} spellcheck={false} autocomplete="off" defaultValue={withoutValues(previews?.SecretVariables)} placeholder="NAME=VALUE" />
        </label>
        <label>Add-ons of which each preview gets its own
          <input name="addons" defaultValue={Object.entries(previews?.Addons ?? {}).map((entry) => entry.join("=")).join(", ")} placeholder="NAME for an empty one, or NAME=copy" />
        </label>
        <label>External secrets, configs and add-ons that branch previews may use<input name="allow" defaultValue={previews?.Allow?.join(", ")} placeholder="None. Separate names with commas." /></label>
        <label>Domain of previews<input name="domain" defaultValue={previews?.Domain} placeholder="Optional" /></label>
        <label>Hours until a preview expires<input name="ttl" type="number" min={0} step="any" required defaultValue={String((previews?.TTLSeconds ?? 259_200) / 3600)} /></label>
        <label>Maximum number of previews<input name="max" type="number" min={0} max={20} required defaultValue={previews?.Max ?? 5} /></label>
      </details>
    </>
  );
}

/** The inputs for the fields that the manager names in its errors. */
const INPUTS: Record<string, string> = {
  URL: "url", Branch: "branch", Tag: "tag", Commit: "commit", HostKey: "host-key", MaxSize: "max-size", BuildMemory: "build-memory", Directory: "directory",
  Provider: "provider", APIURL: "api", Variables: "variables", "Previews.Variables": "preview-variables", "Previews.Addons": "addons", "Previews.Allow": "allow",
  "Previews.Forks": "forks", "Previews.Domain": "domain", "Previews.Branches": "previews", "Previews.TTLSeconds": "ttl", "Previews.Max": "max",
};

/** Has the browser show an error at its input, until the next edit. */
function markField(form: HTMLFormElement, error: string): void {
  const { key = "", reason } = fieldError(error);
  const input = form.elements.namedItem(INPUTS[key] ?? "") as HTMLInputElement | null;
  if (!input) return;
  input.closest("details")?.setAttribute("open", "");
  input.setCustomValidity(reason);
  input.reportValidity();
  form.addEventListener("input", () => input.setCustomValidity(""), { once: true });
}

function Settings({ stored, then }: { stored?: Json; then: (name: string) => void }) {
  const [error, setError] = useState("");
  const [isBusy, setBusy] = useState(false);
  const [registry, setRegistry] = useState<string>(stored?.Spec.RegistrySecret ?? "");
  const registries = useRegistries();
  const isOthers = stored && stored.Spec.User !== (here.value?.User || "root");
  // The same element is skipped when the page renders again, so the fields keep what the user chose.
  const [fields] = useState(() => <Fields spec={stored?.Spec} />);
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    setBusy(true);
    setError("");
    const form = event.currentTarget as HTMLFormElement;
    await save(new FormData(form), registry, stored?.Metadata.Name).then((name) => {
      // Otherwise each further save would store them as new secrets.
      form.querySelectorAll<HTMLInputElement>("[type=password]").forEach((input) => (input.value = ""));
      form.querySelectorAll<HTMLTextAreaElement>("[data-secret]").forEach((area) => (area.value = withoutValues(parseEnv(area.value))));
      then(name);
    }, (reason: Error) => {
      setError(reason.message);
      markField(form, reason.message);
    });
    setBusy(false);
  };
  return (
    <Card title={stored ? "Settings" : "Add a repository"}>
      <form class="narrow" onSubmit={submit}>
        {fields}
        <RegistryMenu all={registries} value={registry} onChange={setRegistry} />
        {isOthers && <label class="choice"><input name="take-over" type="checkbox" /> Deploy with my permissions instead of those of {stored.Spec.User}</label>}
        <p class="quiet">Everyone who can push to the repository can deploy with {isOthers ? "that user's" : "your"} permissions.</p>
        <Trouble text={error} />
        <div class="buttons"><button type="submit" class="main" disabled={isBusy}>{stored ? "Save and deploy" : "Add and deploy"}</button></div>
      </form>
    </Card>
  );
}

/** Follows the output as it grows, unless the user has scrolled up. */
function Output({ repository, number }: { repository: string; number: number }) {
  // A deployment has no output in its first seconds.
  const [stored] = usePolled<Json>((signal) => get("here", `/gantry/resources/git-log/${repository}.log-${number}`, signal), 2_000);
  const text: string = stored?.Spec.Text ?? "";
  const box = useRef<HTMLPreElement>(null);
  const isAtEnd = !box.current || box.current.scrollHeight - box.current.scrollTop - box.current.clientHeight < 30;
  // A link to one deployment, as from a failure, leads to its output.
  useEffect(() => void (route.value.at(-1) === String(number) && box.current?.scrollIntoView({ block: "center" })), [text === ""]);
  useEffect(() => void (isAtEnd && box.current?.scrollTo(0, box.current.scrollHeight)), [text]);
  return <pre ref={box} class="document" tabIndex={0}>{text}</pre>;
}

/** Lists the deployments of a repository, or those of one of its applications, and shows the output of one. */
export function Deployments({ stored, application }: { stored: Json; application?: string }) {
  const name = stored.Metadata.Name;
  const page = application ? ["applications", application, "deployments"] : ["git", name];
  const own = environments(stored).filter((one) => !application || one.Application === application);
  const all = own.flatMap((one) => (one.History ?? []).map((past: Json) => ({ ...past, Application: one.Application }))).sort((a, b) => b.Number - a.Number);
  const shown = all.find((one) => one.Number === Number(route.value[page.length])) ?? all.find((one) => one.Application === (application ?? name));
  return shown && (
    <>
      <Card title={`Output of deployment ${shown.Number} from Git, of ${shown.Application}`}><Output key={shown.Number} repository={name} number={shown.Number} /></Card>
      <Card title="Deployments from Git">
        <List label="deployments" none="" head={["Deployment", "Application", "Commit", "State", "Started"]}
          rows={all.map((one) => ({
            key: String(one.Number),
            cells: [<a href={to(...page, String(one.Number))}>{one.Number}</a>, !application && one.Application, short(one.Commit), state(one), ago(one.StartedAt)],
          }))} />
      </Card>
    </>
  );
}

function Connection({ stored: { Metadata: { Name: name }, Spec: spec, Status: status } }: { stored: Json }) {
  return (
    <Facts facts={[
      ["URL", spec.URL],
      ["Deploys as", spec.User],
      ["Deploy key", spec.DeployKey && <code>{spec.DeployKey}</code>],
      ["Host key", spec.DeployKey && <code>{spec.HostKey || status?.KnownHosts}</code>],
      ["Webhook", spec.WebhookSecret && <><WebhookUrl name={name} /> ({status?.Webhooks ?? 0} received)</>],
    ]} />
  );
}

const saved = (again: () => void) => (name: string) => {
  tell(`Saved ${name}`);
  again();
};

/** The tab of an application's page. */
export function RepositorySettings({ stored, again }: { stored: Json; again: () => void }) {
  return (
    <>
      <Connection stored={stored} />
      <div class="actions"><a class="button" href={to("git", stored.Metadata.Name)}>View previews, redeploy or remove the repository</a></div>
      <Settings stored={stored} then={saved(again)} />
    </>
  );
}

function Repository({ name }: { name: string }) {
  const path = `${REPOSITORIES}/${encodeURIComponent(name)}`;
  const [stored, error, again] = usePolled<Json>((signal) => get("here", path, signal), 2_000, name);
  if (!stored) return <Page title={name}>{error ? <Trouble text={error} /> : <p class="quiet">Loading…</p>}</Page>;
  const spec = stored.Spec;
  const run = () => write(name, { ...spec, ForceUpdate: spec.ForceUpdate + 1 }, stored).then(again);
  const actions = (
    <>
      <button type="button" onClick={() => ask({ title: `Redeploy ${name}`, verb: "Redeploy", command: () => `gantry git redeploy ${name}`, run })}>Redeploy</button>
      <Remove way="here" path={path} name={name} command={`git rm ${name}`} then={() => (location.hash = to("git"))}
        text="The previews and their volumes are removed. The application keeps running." />
    </>
  );
  return (
    <Page kind="Git repository" title={name} actions={actions}>
      <Trouble text={error || stored.Status?.Error} />
      <Connection stored={stored} />
      <Card title="Environments">
        <List label="environments" none="The repository has not been checked yet." head={["Application", "Ref", "Commit", "State", "Running", "Updated"]}
          rows={environments(stored).filter((one) => one.State !== "inactive").map((one) => ({
            key: one.Application,
            cells: [<ApplicationLink name={one.Application} />, reference(one.Ref), short(one.Commit), state(one), short(one.DeployedCommit), one.UpdatedAt && ago(one.UpdatedAt)],
          }))} />
      </Card>
      <Deployments stored={stored} />
      <Settings stored={stored} then={saved(again)} />
    </Page>
  );
}

function Repositories() {
  const [all, error] = usePolled<Json[]>((signal) => get("here", REPOSITORIES, signal), 5_000);
  return (
    <Page title="Git">
      <Trouble text={error} />
      <Card title="Repositories">
        <List label="repositories" none="No application is deployed from Git." head={["Name", "URL", "Ref", "State", "Running", "Error"]}
          rows={all?.map((one) => {
            const [name, branch] = [one.Metadata.Name, environments(one)[0]];
            return {
              key: name,
              text: `${name} ${one.Spec.URL}`,
              cells: [<a href={to("git", name)}>{name}</a>, one.Spec.URL, one.Spec.Tag || short(one.Spec.Commit) || one.Spec.Branch, one.Metadata.DeletedAt ? <State state="removing" as="busy" /> : state(branch), short(branch?.DeployedCommit), one.Status?.Error],
            };
          })} />
      </Card>
      <Settings then={(name) => (location.hash = to("git", name))} />
    </Page>
  );
}

export default function Git() {
  const name = route.value[1];
  return name ? <Repository key={name} name={name} /> : <Repositories />;
}

function WebhookUrl({ name }: { name: string }) {
  const [hosts] = usePolled((signal) => read("here", "ListDashboardHosts", {}, signal), 30_000);
  const hostname = hosts?.[0]?.Hostname;
  return hostname ? <code>https://{hostname}/webhooks/{name}</code> : <><code>/webhooks/{name}</code> at the dashboard's address</>;
}
