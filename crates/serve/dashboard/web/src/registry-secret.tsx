// Registry credentials. They are stored as secrets, so only the manager can read them, and forms pass their name.

import { filters, get, type Json } from "./api";
import type { Field } from "./form";
import { repositoryOf } from "./repositories";
import { usePolled } from "./ui";
import { quoted } from "./words";

/** The label of a secret that holds a Docker config.json. Its value is the registry's host. */
export const REGISTRY = "gantry.registry";
/** Has a space, so that it is no secret's name. */
const NONE = "No credentials";
const LABEL = "Registry credentials";

/** The registry of each secret, by the secret's name. */
export type Registries = Map<string, string>;

/** Returns none if secrets cannot be listed: without a cluster or the permission, public images must still deploy. */
const readSecrets = (signal?: AbortSignal): Promise<Json[]> => get("here", `/secrets?${filters({ label: [REGISTRY] })}`, signal).catch(() => []);

export async function readRegistries(signal?: AbortSignal): Promise<Registries> {
  const all = await readSecrets(signal);
  return new Map(all.map(({ Spec: spec }): [string, string] => [spec.Name, spec.Labels[REGISTRY]]).sort());
}

export function useRegistries(): Registries {
  return usePolled(readRegistries, 30_000)[0] ?? new Map();
}

/** Returns the value for `RegistrySecret`, which is empty unless the choice is an existing secret. */
export const chosen = (all: Registries, name = "") => (all.has(name) ? name : "");

// A release does not record its secret, so the browser remembers the last one that each application was deployed with.
const lastUsed = (application: string) => localStorage.getItem(`gantry-registry-${application}`);
export const remember = (application: string, name: string) => localStorage.setItem(`gantry-registry-${application}`, name);

/** Returns whether a secret is for a service's registry and team. Other credentials must not reach a team's service unasked. */
function fits(secret: Json, { Spec: { Labels: labels, TaskTemplate: { ContainerSpec: container } } }: Json): boolean {
  const { [REGISTRY]: host, ...own } = secret.Spec.Labels;
  const registry = /^(localhost|[^/]*[.:][^/]*)\//.exec(container.Image)?.[1] ?? "docker.io";
  return registryHost(host) === registryHost(registry) && ["gantry.team", ...Object.keys(own)].every((key) => own[key] === labels[key]);
}

/** Returns the secret to preselect for an application: the last one used, that of its Git repository, or the only one that fits. */
export async function defaultRegistry(application: string): Promise<string> {
  const last = lastUsed(application);
  if (!application || last === "") return "";
  const [secrets, repository, services] = await Promise.all([
    readSecrets(), repositoryOf(application), get("here", `/services?${filters({ label: [`com.docker.stack.namespace=${application}`] })}`).catch(() => []),
  ]);
  // A preview may run the code of a fork.
  if (!last && repository && repository.Metadata.Name !== application) return "";
  const known = [last, repository?.Spec.RegistrySecret].find((name) => secrets.some((secret) => secret.Spec.Name === name));
  const fitting = secrets.filter((secret) => services.some((service: Json) => fits(secret, service)));
  return known ?? (fitting.length === 1 ? fitting[0].Spec.Name : "");
}

/** Returns the line that precedes an equivalent command. */
export const login = (all: Registries, name = "") => (all.has(name) ? `gantry login ${quoted(all.get(name) ?? "")}\n` : "");

/** The menu for `askForm`. */
export function registryField(all: Registries, name = ""): Field {
  return { label: LABEL, options: [NONE, ...all.keys()], value: chosen(all, name) || NONE, isHidden: all.size === 0 };
}

/** The menu for a page. It keeps a `value` that is not in the list, which may be a secret that this user cannot see. */
export function RegistryMenu({ all, value, onChange }: { all: Registries; value: string; onChange: (name: string) => void }) {
  const names = [...new Set([...all.keys(), value])].filter(Boolean);
  if (names.length === 0) return null;
  return (
    <div class="field">
      <label for="registry-secret">{LABEL}</label>
      <select id="registry-secret" value={value} onChange={(event) => onChange(event.currentTarget.value)}>
        <option value="">{NONE}</option>
        {names.map((name) => <option key={name}>{name}</option>)}
      </select>
    </div>
  );
}

/** Returns the host of a registry that may have been entered as a URL. */
export function registryHost(text: string): string {
  const host = text.trim().toLowerCase().replace(/^https?:\/\//, "").replace(/\/.*/, "");
  return /^(?:index\.|registry-1\.)docker\.io$|^hub\.docker\.com$/.test(host) ? "docker.io" : host;
}

/** Returns the key under which Docker stores the credentials of a registry. */
export const authKey = (host: string) => (host === "docker.io" ? "https://index.docker.io/v1/" : host);
