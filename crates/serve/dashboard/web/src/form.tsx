// Dialogs with several input fields.

import { ask, type Question } from "./ui";

export interface Field {
  label: string;
  value?: string;
  /** `lines` is a text area. */
  type?: "text" | "password" | "number" | "lines";
  /** The values to choose from, which makes the field a menu. */
  options?: string[];
  hint?: string;
  pattern?: string;
  isRequired?: boolean;
}

interface Form<Name extends string> extends Pick<Question, "title" | "text" | "verb" | "isDangerous"> {
  fields: Record<Name, Field>;
  command?: (values: Record<Name, string>) => string;
  run: (values: Record<Name, string>) => unknown;
}

/** Opens a dialog with the given fields. It stays open and shows the error if `run` throws. */
export function askForm<Name extends string>({ fields, command, run, ...rest }: Form<Name>): void {
  const all = Object.entries(fields) as [Name, Field][];
  const values = Object.fromEntries(all.map(([name, field]) => [name, field.value ?? field.options?.[0] ?? ""])) as Record<Name, string>;
  const render = (changed: () => void) => all.map(([name, { label, type = "text", options, hint, pattern, isRequired }]) => {
    const onInput = (event: Event) => {
      values[name] = (event.currentTarget as HTMLInputElement).value;
      changed();
    };
    const common = { id: `field-${name}`, value: values[name], required: isRequired, onInput, "aria-describedby": hint && `hint-${name}` };
    return (
      <div key={name} class="field">
        <label for={common.id}>{label}</label>
        {options ? <select {...common}>{options.map((option) => <option key={option}>{option}</option>)}</select>
          : type === "lines" ? <textarea {...common} rows={Math.min(8, Math.max(2, values[name].split("\n").length))} spellcheck={false} />
          : <input {...common} type={type} pattern={pattern} min={0} step="any" autocomplete={type === "password" ? "new-password" : "off"} spellcheck={false} />}
        {hint && <small id={`hint-${name}`} class="quiet">{hint}</small>}
      </div>
    );
  });
  ask({ ...rest, fields: render, command: () => command?.(values) ?? "", run: async () => run(values) });
}

/** Splits a text area into its non-empty lines. */
export function lines(text: string): string[] {
  return text.split("\n").filter((line) => line.trim());
}

/** Splits a list that is separated by commas or spaces. */
export function items(text: string): string[] {
  return text.split(/[\s,]+/).filter(Boolean);
}

/** Splits `KEY=VALUE` at the first equals sign. */
export function pair(line: string): [string, string] {
  const [key = "", ...rest] = line.split("=");
  return [key.trim(), rest.join("=")];
}

export const LABELS: Field = { label: "Labels", type: "lines", hint: "One KEY=VALUE per line." };

/** The fields of an alert rule over a container's Prometheus metrics. */
export const ALERT_FIELDS = {
  name: { label: "Alert name", isRequired: true, pattern: "\\w{1,64}", hint: "Letters, digits and underscores." },
  port: { label: "Metrics port", type: "number", isRequired: true, hint: "The container port that serves /metrics." },
  condition: { label: "Condition", isRequired: true, hint: 'For example: queue_depth > 100, or sum(rate(errors_total{code="500"})) > 1' },
  duration: { label: "Pending period", value: "1m", isRequired: true, pattern: "(\\d+[smh])+" },
  severity: { label: "Severity", options: ["warning", "critical"] },
} satisfies Record<string, Field>;

/** Returns the container labels that define an alert rule. */
export function alertLabels({ name, port, condition, duration, severity }: Record<keyof typeof ALERT_FIELDS, string>): Record<string, string> {
  return { "gantry.metrics.port": port, [`gantry.alert.${name}`]: `${condition} for ${duration} ${severity}` };
}
