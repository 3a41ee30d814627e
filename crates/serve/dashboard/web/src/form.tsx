// Dialogs with several input fields.

import { act } from "./api";
import { here, reachable } from "./live";
import { ask, inputType, type Question } from "./ui";
import { quoted } from "./words";

export interface Field {
  label: string;
  value?: string;
  /** `lines` is a text area. The value of a `file` is the file's name. */
  type?: "text" | "password" | "number" | "lines" | "file";
  /** The values to choose from, which makes the field a menu. */
  options?: string[];
  hint?: string;
  pattern?: string;
  isRequired?: boolean;
  isHidden?: boolean;
  /** Matches the errors that are about this field. Otherwise an error goes to the field whose value it quotes. */
  errors?: RegExp;
}

interface Form<Name extends string> extends Pick<Question, "title" | "text" | "verb" | "isDangerous"> {
  fields: Record<Name, Field>;
  command?: (values: Record<Name, string>) => string;
  run: (values: Record<Name, string>, say: (words: string) => void) => unknown;
}

/** Splits the API's errors about a field, `invalid KIND NAME: FIELD: REASON`. Other errors have no field. */
export function fieldError(message: string): { key?: string; reason: string } {
  const [, key, reason = message] = /^invalid [^:]+: ([A-Z][\w.]*): (.*)/s.exec(message) ?? [];
  return { key, reason };
}

/** Returns the only field that an error is about. */
function blame<Name extends string>(message: string, all: [Name, Field][], values: Record<Name, string>): Name | undefined {
  const { key, reason } = fieldError(message);
  const words = reason.split(/[\s"'`]+/).map((word) => word.replace(/[.,:;]$/, ""));
  const isQuoted = (name: Name) => lines(values[name]).some((line) => line.length > 1 && (words.includes(line) || reason.includes(`"${line}"`)));
  const shown = all.filter(([, field]) => !field.isHidden);
  const candidates = [
    shown.filter(([, field]) => field.errors?.test(message)),
    shown.filter(([name]) => name.toLowerCase() === key?.toLowerCase()),
    // An object's name is in most errors, whichever field is wrong.
    shown.filter(([name, field]) => !field.options && isQuoted(name) && (name !== "name" || /\bname\b|exists|in use/.test(reason))),
  ];
  const found = candidates.find((fields) => fields.length > 0);
  return found?.length === 1 ? found[0]?.[0] : undefined;
}

/** Opens a dialog with the given fields. If `run` throws, it stays open and shows the error, if possible at its field. */
export function askForm<Name extends string>({ fields, command, run, ...rest }: Form<Name>): void {
  const all = Object.entries(fields) as [Name, Field][];
  const values = Object.fromEntries(all.map(([name, field]) => [name, field.value ?? field.options?.[0] ?? ""])) as Record<Name, string>;
  let invalid: Name | undefined;
  const render = (changed: () => void, error: string) => all.filter(([, field]) => !field.isHidden).map(([name, { label, type = "text", options, hint, pattern, isRequired }]) => {
    const onInput = (event: Event) => {
      const { files, value } = event.currentTarget as HTMLInputElement;
      values[name] = files?.[0]?.name ?? value;
      changed();
    };
    const isInvalid = error !== "" && name === invalid;
    const common = { id: `field-${name}`, value: type === "file" ? undefined : values[name], required: isRequired, onInput, "aria-invalid": isInvalid, "aria-describedby": isInvalid ? `error-${name}` : hint && `hint-${name}` };
    return (
      <div key={name} class="field">
        <label for={common.id}>{label}</label>
        {options ? <select {...common}>{options.map((option) => <option key={option}>{option}</option>)}</select>
          : type === "lines" ? <textarea {...common} rows={Math.min(8, Math.max(2, values[name].split("\n").length))} spellcheck={false} />
          : <input {...common} {...inputType(type)} pattern={pattern} min={0} step="any" autocomplete={type === "password" ? "new-password" : "off"} spellcheck={false} />}
        {isInvalid && <p id={`error-${name}`} class="error" role="alert">{fieldError(error).reason}</p>}
        {hint && <small id={`hint-${name}`} class="quiet">{hint}</small>}
      </div>
    );
  });
  const takes = (error: string) => {
    invalid = blame(error, all, values);
    if (invalid) document.getElementById(`field-${invalid}`)?.focus();
    return invalid !== undefined;
  };
  ask({ ...rest, fields: render, takes, command: () => command?.(values) ?? "", run: async (_, __, say) => run(values, say) });
}

/** Splits a text area into its non-empty lines. */
export function lines(text: string): string[] {
  return text.split("\n").filter((line) => line.trim());
}

/** An item with newlines is shown as `"a\nb"` or `NAME="a\nb"`. Without the quotes, `\n` is two ordinary characters. */
const QUOTED = /^([^\s="]+=)?("(?=.*\\n)(?:[^"\\]|\\["\\nrt]|\\u[\da-f]{4})*")$/;
export const toLine = (item: string) => (item.includes("\n") || QUOTED.test(item) ? item.replace(/^([^\s="]+=)?(.*)$/s, (_, name = "", value) => name + JSON.stringify(value)) : item);
export const fromLine = (line: string) => line.replace(QUOTED, (_, name = "", value) => name + JSON.parse(value.replaceAll("\t", "\\t")));

/** Converts between labels or options and a text area. */
export const formatPairs = (all: Record<string, string> = {}) => Object.entries(all).map((entry) => toLine(entry.join("="))).join("\n");
export const parsePairs = (text: string) => lines(text).map(fromLine).map(pair);

/** Splits a list that is separated by commas or spaces. */
export function items(text: string): string[] {
  return text.split(/[\s,]+/).filter(Boolean);
}

/** Splits `KEY=VALUE` at the first equals sign. */
export function pair(line: string): [string, string] {
  const [key = "", ...rest] = line.split("=");
  return [key.trim(), rest.join("=")];
}

/** Returns a flag of an equivalent command, once for each value. */
export function flags(name: string, values: string[]): string[] {
  return values.map((value) => `--${name} ${quoted(value)}`);
}

/** Encodes text as UTF-8 first, since `btoa` only takes bytes. */
export function base64(text: string): string {
  return btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));
}

/** Turns a new server into a single-node cluster, as the CLI does before it stores something in the cluster. */
export async function ensureCluster(): Promise<void> {
  // Status 503: the node has joined a cluster in the meantime.
  if (here.value?.Swarm === "inactive") await act("here", "/swarm/init", { GantryAlone: true }).catch((reason) => reason.status === 503 || Promise.reject(reason));
}

/** A menu of the reachable nodes. `wayOfNode` converts its value. */
export function nodeField(): Field {
  return { label: "Node", options: reachable.value.map((place) => place.name).sort(), value: reachable.value.find((place) => place.way === "here")?.name };
}

/** A node that has gone down since the form was opened keeps its name, so that the request fails instead of going to another node. */
export function wayOfNode(name: string): string {
  return reachable.value.find((place) => place.name === name)?.way ?? name;
}

export const APPLICATION_NAME = "[a-z0-9][a-z0-9_\\-]*";
export const ENVIRONMENT: Field = { label: "Environment", type: "lines", hint: "One NAME=VALUE per line, as in a .env file." };
export const LABELS: Field = { label: "Labels", type: "lines", hint: "One KEY=VALUE per line." };

/** The fields of an alert rule over a container's Prometheus metrics. */
export const ALERT_FIELDS = {
  name: { label: "Alert name", isRequired: true, pattern: "\\w{1,64}", hint: "Letters, digits and underscores." },
  port: { label: "Metrics port", type: "number", isRequired: true, hint: "The container port that serves /metrics." },
  condition: { label: "Condition", isRequired: true, hint: 'For example: queue_depth > 100, or sum(rate(errors_total{code="500"})) > 1' },
  duration: { label: "Pending period", value: "1m", isRequired: true, pattern: "(\\d+[smh])+" },
  severity: { label: "Severity", options: ["warning", "critical"] },
} satisfies Record<string, Field>;

/** Rejects common PromQL that rules do not support. The daemon would report it only after the deployment. */
export function checkCondition(condition: string): void {
  const bare = condition.replace(/"(?:\\.|[^"\\])*"/g, "");
  if (bare.includes("[")) throw new Error("Range selectors such as [5m] are not supported. Write rate(METRIC), which compares the last two scrapes, and set a pending period.");
  if (/[=!]~/.test(bare)) throw new Error("Regular expressions (=~ and !~) are not supported. Match labels with = or !=.");
}

/** Returns the container labels that define an alert rule. */
export function alertLabels({ name, port, condition, duration, severity }: Record<keyof typeof ALERT_FIELDS, string>): Record<string, string> {
  return { "gantry.metrics.port": port, [`gantry.alert.${name}`]: `${condition} for ${duration} ${severity}` };
}
