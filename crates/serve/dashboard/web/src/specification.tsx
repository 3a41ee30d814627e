// Spec viewer and diff, with likely secrets redacted.

import { useState } from "preact/hooks";
import { filters, get, read, type Json } from "./api";
import type { ReleaseInput, ReleaseStatus } from "./schema";
import { Card, Trouble, usePolled } from "./ui";
import { ago } from "./words";

/** Flattens a document into paths and values. Variables are keyed by name so that adding one does not shift the others. */
function lines(value: Json, path = "", found = new Map<string, string>()): Map<string, string> {
  if (Array.isArray(value)) {
    value.forEach((inner, place) => {
      const [, name, rest] = (typeof inner === "string" && /^(\w+)=(.*)$/s.exec(inner)) || [];
      lines(rest ?? inner, `${path}[${name ?? place}]`, found);
    });
  } else if (value !== null && typeof value === "object") {
    for (const [key, inner] of Object.entries(value)) lines(inner, path ? `${path}.${key}` : key, found);
  } else {
    found.set(path, String(value));
  }
  return found;
}

export const SECRET = /PASS|PWD|SECRET|TOKEN|KEY|CREDENTIAL|AUTH|SALT|COOKIE|SIGNATURE|PRIVATE|(?:^|_)(?:SK|PW|PIN)(?:_|$)/i;
const HIDDEN = "••••••";

/** Redacts likely secrets in a string: values of sensitive names and flags, and URL passwords. */
function hideText(text: string): string {
  return text
    .replace(/^([\w.-]+)=(.+)$/s, (whole, name: string) => (SECRET.test(name) ? `${name}=${HIDDEN}` : whole))
    .replace(/(--?[\w-]+[= ])("[^"]*"|'[^']*'|[^\s"']+)/g, (whole, flag: string) => (SECRET.test(flag) ? `${flag}${HIDDEN}` : whole))
    .replace(/(\w+:\/\/[^\s:/@]*):[^\s/@]+@/g, `$1:${HIDDEN}@`)
    .replace(/\b(password|passwd|pwd)=[^\s;&"']+/gi, `$1=${HIDDEN}`);
}

/** Redacts likely secrets in a document. */
export function hide(value: Json, name = ""): Json {
  if (typeof value === "string") return name && SECRET.test(name) && !/Key(?:s|words)?$|^GantryHostConfig$|^Secret(?:ID|Name)$/.test(name) ? HIDDEN : hideText(value);
  if (Array.isArray(value)) {
    return value.map((inner, place) => (typeof value[place - 1] === "string" && /^--?[\w-]+$/.test(value[place - 1]) && SECRET.test(value[place - 1]) ? HIDDEN : hide(inner)));
  }
  if (value === null || typeof value !== "object") return value;
  return Object.fromEntries(Object.entries(value).map(([key, inner]) => [key, hide(inner, typeof inner === "string" ? key : "")]));
}

/** Converts options and labels to rows for `Facts`. */
export function settings(...all: (Record<string, string> | null | undefined)[]): [string, string][] {
  return all.flatMap((one) => Object.entries<string>(hide(one ?? {})));
}

/** Redacts likely secrets in a file: JSON, or lines such as `name = value` and `name: value`. */
export function hideFile(text: string): string {
  try {
    const document = JSON.parse(text);
    if (document !== null && typeof document === "object") return JSON.stringify(hide(document), null, 2);
  } catch {
    // Not JSON.
  }
  const setting = /^(\s*(?:export\s+|-\s+)?["']?([\w.-]+)["']?\s*(?:[=:]\s*|\s))(\S.*)$/;
  return text.split("\n").map((line) => {
    const [, before, name = ""] = setting.exec(line) ?? [];
    return before && SECRET.test(name) ? `${before}${HIDDEN}` : hideText(line);
  }).join("\n");
}

/** Shows a formatted, redacted document. */
export function Document({ value }: { value: Json }) {
  return <pre class="document" tabIndex={0}>{typeof value === "string" ? hideFile(value) : JSON.stringify(hide(value), null, 2)}</pre>;
}

interface Version {
  key: string;
  name: string;
  spec: Json;
  /** Set for versions recovered from old tasks, which only have the task template. */
  isPartial?: boolean;
}

export type Release = Required<Omit<ReleaseInput, "Files" | "Snapshot">> & Pick<ReleaseInput, "Snapshot"> & ReleaseStatus & { Created: string };

/** Fetches an application's releases, newest first. */
export async function releases(application: string, signal?: AbortSignal): Promise<Release[]> {
  const label = [`com.docker.stack.namespace=${application}`];
  const found = await read("here", "ListReleaseResources", { filters: JSON.stringify({ label }) }, signal);
  const all = found.map(({ Spec: spec, Status: status, Metadata: { CreatedAt: created } }): Release => (
    { Commit: "", IsRollback: false, RefreshedAt: {}, Number: 0, User: "", Source: "", Services: {}, Dependencies: {}, TrackedImages: [], Faults: [], State: "running", Reason: "", StagedServices: [], ...spec, ...status, Created: created ?? "" }
  ));
  return all.sort((a, b) => b.Number - a.Number);
}

/** Fetches all retained versions of a service, newest first. */
async function versions(id: string, application: string | undefined, signal: AbortSignal): Promise<Version[]> {
  const [service, tasks, kept] = await Promise.all([
    get("here", `/services/${id}`, signal),
    get("here", `/tasks?${filters({ service: [id] })}`, signal),
    application ? releases(application, signal) : [],
  ]);
  const all: Version[] = [{ key: "now", name: "current", spec: service.Spec }];
  if (service.PreviousSpec) all.push({ key: "before", name: "previous", spec: service.PreviousSpec });
  for (const release of kept) {
    const spec = Object.values(release.Services).find((spec) => spec.Name === service.Spec.Name);
    if (spec) all.push({ key: `release ${release.Number}`, name: `release ${release.Number}, ${ago(release.Created)}`, spec });
  }
  const text = (template: Json) => JSON.stringify([...lines(template)].sort());
  const seen = new Set(all.map((version) => text(version.spec.TaskTemplate)));
  tasks.sort((a: Json, b: Json) => b.CreatedAt.localeCompare(a.CreatedAt));
  for (const task of tasks) {
    const own = text(task.Spec);
    if (seen.has(own)) continue;
    seen.add(own);
    all.push({ key: task.ID, name: `tasks created ${ago(task.CreatedAt)}`, spec: { TaskTemplate: task.Spec }, isPartial: true });
  }
  return all;
}

/** Shows a service's spec and a diff between two versions. */
export function Specification({ id, application }: { id: string; application: string | undefined }) {
  const [all, error] = usePolled((signal) => versions(id, application, signal), 5_000, id, application);
  return <><Trouble text={error} />{all && <Versions all={all} />}</>;
}

/** Shows an immutable object's spec. */
export function Fixed({ spec }: { spec: Json }) {
  return <Card title="Spec"><Document value={spec} /></Card>;
}

/** Shows a spec, by default the latest, and a diff between any two versions. */
export function Versions({ all }: { all: Version[] }) {
  const [from, setFrom] = useState("");
  const [to, setTo] = useState("now");
  const [now] = all;
  if (!now) return null;
  const version = (key: string) => all.find((version) => version.key === key);
  const old = version(from) ?? all[1];
  const fresh = version(to) ?? now;
  const choice = (label: string, chosen: Version, choose: (key: string) => void) => (
    <label>{label} <select value={chosen.key} onChange={(event) => choose(event.currentTarget.value)}>
      {all.map((version) => <option key={version.key} value={version.key}>{version.name}</option>)}
    </select></label>
  );
  return (
    <>
      {old && (
        <Card title="Changes" aside={<div class="tools">{choice("From", old, setFrom)}{choice("to", fresh, setTo)}</div>}>
          {(old.isPartial || fresh.isPartial) && <p class="quiet">Only the task template is available for the older version.</p>}
          <Difference old={old} fresh={fresh} />
        </Card>
      )}
      <Card title={`Spec (${fresh.name})`}>
        <Document value={fresh.spec} />
      </Card>
    </>
  );
}

function Difference({ old, fresh }: { old: Version; fresh: Version }) {
  const isPartial = old.isPartial || fresh.isPartial;
  const part = ({ spec }: Version) => (isPartial ? { TaskTemplate: spec.TaskTemplate } : spec);
  const [before, after] = [lines(part(old)), lines(part(fresh))];
  const changed = [...new Set([...before.keys(), ...after.keys()])].filter((path) => before.get(path) !== after.get(path));
  if (changed.length === 0) return <p class="quiet">No changes.</p>;
  // Changed secrets appear in the diff, but redacted.
  const [shownBefore, shownAfter] = [lines(hide(part(old))), lines(hide(part(fresh)))];
  return (
    <ul class="changes">
      {changed.sort().map((path) => (
        <li key={path}>
          <code>{path}</code>
          {before.has(path) && <del>{shownBefore.get(path)}</del>}
          {after.has(path) && <ins>{shownAfter.get(path)}</ins>}
        </li>
      ))}
    </ul>
  );
}
