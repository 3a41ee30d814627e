// Checks a Compose file against a JSON Schema, and completes its keys.
//
// Only the keywords that Gantry's schema uses are supported. The server's dry run is the complete check.

import type { Diagnostic } from "@codemirror/lint";
import { isAlias, isMap, isScalar, isSeq, parseAllDocuments, type Node } from "yaml";

export interface Schema {
  $ref?: string;
  $defs?: Record<string, Schema>;
  type?: string | string[];
  description?: string;
  enum?: unknown[];
  anyOf?: Schema[];
  items?: Schema;
  properties?: Record<string, Schema>;
  patternProperties?: Record<string, Schema>;
  additionalProperties?: Schema | false;
}

/** Resolves references and unions. */
function alternatives(schema: Schema, root: Schema): Schema[] {
  if (schema.$ref) return alternatives(root.$defs?.[schema.$ref.replace("#/$defs/", "")] ?? {}, root);
  return schema.anyOf?.flatMap((one) => alternatives(one, root)) ?? [schema];
}

/** Returns the schema of a key's value, or false if the key is not allowed. */
function member(schema: Schema, key: string): Schema | false {
  if (schema.properties && Object.hasOwn(schema.properties, key)) return schema.properties[key] ?? {};
  return Object.entries(schema.patternProperties ?? {}).find(([pattern]) => new RegExp(pattern).test(key))?.[1] ?? schema.additionalProperties ?? {};
}

const TYPES: Record<string, string> = { object: "a mapping", array: "a list", string: "a string", number: "a number", boolean: "true or false", null: "no value" };

export function diagnose(text: string, root: Schema): Diagnostic[] {
  const found: Diagnostic[] = [];
  const report = ([from = 0, to = 0]: number[], message: string) => found.push({ from: Math.min(from, text.length), to: Math.min(to, text.length), severity: "error", message });
  // Problems are shown at the key, since a value may be empty or span many lines.
  const check = (node: unknown, schema: Schema, at: number[], path: string) => {
    // Aliases, `!reset` and variables only have their value once the server has resolved them.
    if (!node || isAlias(node) || (node as Node).tag || (isScalar(node) && String(node.value).includes("$"))) return;
    const value = isScalar(node) ? node.value : undefined;
    const type = isMap(node) ? "object" : isSeq(node) ? "array" : value === null ? "null" : typeof value;
    const all = alternatives(schema, root);
    const match = all.find((one) => !one.type || [one.type].flat().includes(type));
    if (!match) report(at, `${path || "The file"}: expected ${[...new Set(all.flatMap((one) => one.type ?? []))].map((one) => TYPES[one]).join(" or ")}`);
    else if (match.enum && !match.enum.includes(value)) report(at, `${path}: expected one of ${match.enum.join(", ")}`);
    else if (isSeq<Node>(node)) node.items.forEach((item, place) => check(item, match.items ?? {}, item.range ?? at, `${path}[${place}]`));
    else if (isMap(node)) {
      for (const { key, value } of node.items) {
        if (!isScalar(key) || key.source === "<<") continue;
        const [inner, below] = [member(match, String(key.value)), `${path && `${path}.`}${key.value}`];
        if (inner) check(value, inner, key.range ?? at, below);
        else report(key.range ?? at, `${below}: unknown key`);
      }
    }
  };
  for (const document of parseAllDocuments(text, { prettyErrors: false })) {
    document.errors.forEach((error) => report(error.pos, error.message));
    if (document.errors.length === 0 && !isScalar(document.contents)) check(document.contents, root, [0, 0], "");
  }
  return found;
}

/** Returns the keys that may follow `before`, judging by indentation, since the text is incomplete while typing. */
export function keysAfter(before: string, root: Schema): [string, Schema][] {
  const parents: (string | undefined)[] = [];
  let depth = Infinity;
  for (const line of before.split("\n").reverse()) {
    const [, space = "", dash = "", key] = /^( *)(- +)?([\w.-]+(?=:))?/.exec(line) ?? [];
    if (depth < Infinity && !key && !dash) continue;
    if (key && depth < Infinity && space.length + dash.length < depth) parents.unshift(key);
    // An undefined parent is a list item.
    if (dash && space.length < depth) parents.unshift(undefined);
    depth = Math.min(depth, space.length + (dash ? 0.5 : 0));
  }
  const below = (all: Schema[], key: string | undefined) => all.flatMap((one) => {
    const inner = key === undefined ? one.items : member(one, key);
    return inner ? alternatives(inner, root) : [];
  });
  return parents.reduce(below, [root]).flatMap((one) => Object.entries(one.properties ?? {}));
}
