// The sort order of table cells, derived from what they show.

import type { ComponentChildren } from "preact";
import { here, nodeName } from "./live";

/** Returns the text of a cell. Components such as `State` and the links show one of their properties. */
function textOf(cell: ComponentChildren): string {
  if (Array.isArray(cell)) return cell.map(textOf).join("");
  if (typeof cell === "string" || typeof cell === "number") return String(cell);
  if (!cell || typeof cell !== "object" || !("props" in cell)) return "";
  const { children, state, name, id, service } = cell.props as { children?: ComponentChildren; state?: string; name?: string; id?: string; service?: { Name: string } };
  return state ?? name ?? service?.Name ?? (id ? nodeName(id === "here" ? here.peek()?.NodeID : id) : textOf(children));
}

const FACTORS: Record<string, number> = { B: 1, kB: 1e3, MB: 1e6, GB: 1e9, TB: 1e12, ms: 1e-3, s: 1, second: 1, minute: 60, hour: 3_600, day: 86_400 };

/** Returns a number for sizes, durations, ages and rates, and the text for anything else. */
export function sortKey(cell: ComponentChildren): string | number {
  const text = textOf(cell);
  if (text === "just now") return 0;
  const [, number, unit = ""] = /^([\d.]+)(?:%|\/s| (ms|s|[kMGT]?B|second|minute|hour|day)(?:s? ago)?)$/.exec(text) ?? [];
  return number ? Number(number) * (FACTORS[unit] ?? 1) : text;
}

const COLLATOR = new Intl.Collator("en", { numeric: true });

/** Orders numbers before text, and `web.2` before `web.10`. */
export function compare(a: string | number, b: string | number): number {
  if (typeof a === "number") return typeof b === "number" ? a - b : -1;
  return typeof b === "number" ? 1 : COLLATOR.compare(a, b);
}
