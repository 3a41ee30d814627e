// Specifications: shown without what looks like a secret, and compared.

import { useState } from "preact/hooks";
import { filters, get, read, type Json } from "./api";
import type { ReleaseInput, ReleaseStatus } from "./schema";
import { Card, Trouble, usePolled } from "./ui";
import { ago } from "./words";

/** Each value of a document with its path. Variables have their names there, so that one more changes no other. */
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

const SECRET = /PASS|PWD|SECRET|TOKEN|KEY|CREDENTIAL|AUTH|SALT|COOKIE|SIGNATURE|PRIVATE|(?:^|_)(?:SK|PW|PIN)(?:_|$)/i;
const HIDDEN = "••••••";

/** A text without what looks like a secret: after a telling name, a telling flag, or in an address. */
function hideText(text: string): string {
  return text
    .replace(/^([\w.-]+)=(.+)$/s, (whole, name: string) => (SECRET.test(name) ? `${name}=${HIDDEN}` : whole))
    .replace(/(--?[\w-]+[= ])("[^"]*"|'[^']*'|[^\s"']+)/g, (whole, flag: string) => (SECRET.test(flag) ? `${flag}${HIDDEN}` : whole))
    .replace(/(\w+:\/\/[^\s:/@]*):[^\s/@]+@/g, `$1:${HIDDEN}@`)
    .replace(/\b(password|passwd|pwd)=[^\s;&"']+/gi, `$1=${HIDDEN}`);
}

/** The document without what looks like a secret. */
export function hide(value: Json, name = ""): Json {
  if (typeof value === "string") return name && SECRET.test(name) && !/Key(?:s|words)?$|^GantryHostConfig$|^Secret(?:ID|Name)$/.test(name) ? HIDDEN : hideText(value);
  if (Array.isArray(value)) {
    return value.map((inner, place) => (typeof value[place - 1] === "string" && /^--?[\w-]+$/.test(value[place - 1]) && SECRET.test(value[place - 1]) ? HIDDEN : hide(inner)));
  }
  if (value === null || typeof value !== "object") return value;
  return Object.fromEntries(Object.entries(value).map(([key, inner]) => [key, hide(inner, typeof inner === "string" ? key : "")]));
}

/** Options and labels as facts. */
export function settings(...all: (Record<string, string> | null | undefined)[]): [string, string][] {
  return all.flatMap((one) => Object.entries<string>(hide(one ?? {})));
}

/** A file without what looks like a secret: JSON, or lines such as `name = value` and `name: value`. */
export function hideFile(text: string): string {
  try {
    const document = JSON.parse(text);
    if (document !== null && typeof document === "object") return JSON.stringify(hide(document), null, 2);
  } catch {
    // It is another kind of text.
  }
  const setting = /^(\s*(?:export\s+|-\s+)?["']?([\w.-]+)["']?\s*(?:[=:]\s*|\s))(\S.*)$/;
  return text.split("\n").map((line) => {
    const [, before, name = ""] = setting.exec(line) ?? [];
    return before && SECRET.test(name) ? `${before}${HIDDEN}` : hideText(line);
  }).join("\n");
}

/** A document as people read it. */
export function Document({ value }: { value: Json }) {
  return <pre class="document" tabIndex={0}>{typeof value === "string" ? hideFile(value) : JSON.stringify(hide(value), null, 2)}</pre>;
}

interface Version {
  key: string;
  name: string;
  spec: Json;
  /** Of former tasks only the part about containers is known. */
  isPartial?: boolean;
}

export type Release = Required<ReleaseInput> & ReleaseStatus & { Created: string };

/** The releases of an application, the newest first. */
export async function releases(application: string, signal?: AbortSignal): Promise<Release[]> {
  const label = [`com.docker.stack.namespace=${application}`];
  const found = await read("here", "ListReleaseResources", { filters: JSON.stringify({ label }) }, signal);
  const all = found.map(({ Spec: spec, Status: status, Metadata: { CreatedAt: created } }): Release => (
    { Number: 0, User: "", Source: "", Services: {}, Dependencies: {}, State: "running", Reason: "", ...spec, ...status, Created: created ?? "" }
  ));
  return all.sort((a, b) => b.Number - a.Number);
}

/** All versions of a service that the managers still know, the newest first. */
async function versions(id: string, application: string | undefined, signal: AbortSignal): Promise<Version[]> {
  const [service, tasks, kept] = await Promise.all([
    get("here", `/services/${id}`, signal),
    get("here", `/tasks?${filters({ service: [id] })}`, signal),
    application ? releases(application, signal) : [],
  ]);
  const all: Version[] = [{ key: "now", name: "now", spec: service.Spec }];
  if (service.PreviousSpec) all.push({ key: "before", name: "before the last change", spec: service.PreviousSpec });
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
    all.push({ key: task.ID, name: `containers made ${ago(task.CreatedAt)}`, spec: { TaskTemplate: task.Spec }, isPartial: true });
  }
  return all;
}

/** The specification of a service, and what differs between two versions of it. */
export function Specification({ id, application }: { id: string; application: string | undefined }) {
  const [all, error] = usePolled((signal) => versions(id, application, signal), 5_000, id, application);
  return <><Trouble text={error} />{all && <Versions all={all} />}</>;
}

/** The specification of something that never changes. */
export function Fixed({ spec }: { spec: Json }) {
  return <Card title="Specification"><Document value={spec} /></Card>;
}

/** The newest of some specifications, and what differs between any two. */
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
        <Card title="What differs" aside={<div class="tools">{choice("From", old, setFrom)}{choice("to", fresh, setTo)}</div>}>
          {(old.isPartial || fresh.isPartial) && <p class="quiet">Of the older one, the managers only know what its containers were made with.</p>}
          <Difference old={old} fresh={fresh} />
        </Card>
      )}
      <Card title={`Specification ${fresh.name}`}>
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
  if (changed.length === 0) return <p class="quiet">Nothing.</p>;
  // A changed password is a change, too, but nobody sees it.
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
