// Shared UI components.

import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { compare, sortKey } from "./order";
import { route, to } from "./route";
import { many, mood, type Mood } from "./words";

type Children = { children?: ComponentChildren };

export function Page({ title, kind, actions, children }: Children & { title: string; kind?: string; actions?: ComponentChildren }) {
  useEffect(() => {
    document.title = `${title} · Gantry`;
  }, [title]);
  return (
    <>
      <header class="page">
        <div>
          {kind && <p class="kind">{kind}</p>}
          <h1>{title}</h1>
        </div>
        {actions && <div class="actions">{actions}</div>}
      </header>
      {children}
    </>
  );
}

export function Card({ title, aside, children }: Children & { title: string; aside?: ComponentChildren }) {
  return (
    <section class="card">
      <header>
        <h2>{title}</h2>
        {aside}
      </header>
      {children}
    </section>
  );
}

const SIGNS: Record<Mood, string> = { good: "●", busy: "◐", bad: "▲", off: "○" };

/** Shows a state as an icon, a color and a label. */
export function State({ state, as }: { state: string; as?: Mood }) {
  const how = as ?? mood(state);
  return (
    <span class={`state ${how}`}>
      <span aria-hidden="true">{SIGNS[how]}</span> {state.replaceAll("_", " ")}
    </span>
  );
}

export interface Row {
  key: string;
  cells: ComponentChildren[];
  /** Searchable text. */
  text?: string;
  /** A word for the state filter. Sorting by the State column uses it too. */
  state?: string;
  /** The object's name. Only rows with a name can be selected for a bulk action. */
  name?: string;
}

/** An action on the selected rows of a list. */
export interface Bulk {
  verb: string;
  text?: string;
  isDangerous?: boolean;
  command: (row: Row) => string;
  run: (row: Row) => Promise<unknown>;
  then?: () => void;
}

/** Confirms a bulk action, and runs it on every row even if some fail. `done` receives each row that succeeded. */
function askForAll({ verb, text, isDangerous, command, run, then }: Bulk, rows: Row[], done: (row: Row) => void): void {
  let left = rows;
  ask({
    title: `${verb} ${many(rows.length, "item")}`, verb, isDangerous,
    text: <>{text && <p>{text}</p>}<ul class="dots">{rows.map((row) => <li key={row.key}>{row.name}</li>)}</ul></>,
    command: () => rows.map(command).join("\n"),
    run: async (_, __, say) => {
      const failures = new Map<Row, string>();
      for (const row of left) {
        say(row.name ?? "");
        await run(row).then(() => done(row), (reason) => failures.set(row, `${row.name}: ${reason.message}`));
      }
      left = [...failures.keys()];
      then?.();
      if (left.length > 0) throw new Error([...failures.values()].join("\n"));
    },
  });
}

/** Renders text between backticks as code. */
function withCode(text: string): ComponentChildren {
  return text.split("`").map((part, place) => (place % 2 ? <code key={place}>{part}</code> : part));
}

function isEmpty(cell: ComponentChildren): boolean {
  return cell === undefined || cell === null || cell === false || cell === "";
}

/** A table that can be searched, filtered by state and sorted. Long tables initially show only the first rows. */
export function List({ head, rows, none, label, bulk, pageSize = 200 }: { head: string[]; rows: Row[] | undefined; none: string; label: string; bulk?: Bulk[]; pageSize?: number }) {
  const [search, setSearch] = useState("");
  const [state, setState] = useState("");
  const [order, setOrder] = useState<{ place: number; sign: number }>();
  const [selected, setSelected] = useState<string[]>([]);
  const [limit, setLimit] = useState(pageSize);
  if (!rows) return <p class="quiet">Loading…</p>;
  const words = search.toLowerCase().split(/\s+/);
  let found = rows.filter((row) => (!state || row.state === state) && words.every((word) => (row.text ?? row.key).toLowerCase().includes(word)));
  if (order) {
    const keyed = found.map((row) => ({ row, key: (head[order.place] === "State" && row.state) || sortKey(row.cells[order.place]) }));
    found = keyed.sort((a, b) => order.sign * compare(a.key, b.key)).map(({ row }) => row);
  }
  const shown = found.slice(0, limit);
  // Hide empty columns.
  const columns = head.flatMap((name, place) => (rows.some((row) => !isEmpty(row.cells[place])) ? [{ name, place }] : []));
  const states = [...new Set([state, ...rows.map((row) => row.state)])].filter(Boolean).sort();
  // An action never applies to a row that a filter hides.
  const selectable = bulk ? shown.filter((row) => row.name) : [];
  const chosen = selectable.filter((row) => selected.includes(row.key));
  const select = (those: Row[], isOn: boolean) => setSelected((keys) => [...keys.filter((key) => !those.some((row) => row.key === key)), ...(isOn ? those.map((row) => row.key) : [])]);
  const box = (name: string, those: Row[]) => those.length > 0 && (
    <input type="checkbox" aria-label={`Select ${name}`} checked={those.every((row) => chosen.includes(row))} onChange={(event) => select(those, event.currentTarget.checked)} />
  );
  const hasSearch = rows.length > 8 || search !== "";
  const hasFilter = states.length > 1 || state !== "";
  return (
    <>
      {(hasSearch || hasFilter || selectable.length > 0) && (
        <div class="tools">
          {hasSearch && <input type="search" class="search" placeholder={`Search ${label}`} aria-label={`Search ${label}`} value={search} onInput={(event) => setSearch(event.currentTarget.value)} />}
          {hasFilter && (
            <select aria-label={`State of ${label}`} value={state} onChange={(event) => setState(event.currentTarget.value)}>
              <option value="">All states</option>
              {states.map((one) => <option key={one}>{one}</option>)}
            </select>
          )}
          {selectable.length > 0 && bulk?.map((one) => (
            <button key={one.verb} type="button" class={one.isDangerous ? "small danger" : "small"} disabled={chosen.length === 0}
              onClick={() => askForAll(one, chosen, (row) => select([row], false))}>{one.verb} selected</button>
          ))}
        </div>
      )}
      {found.length === 0 ? <p class="quiet">{rows.length === 0 ? withCode(none) : "No results."}</p> : (
        <div class="scroll" tabIndex={0} role="region" aria-label={label}>
          <table>
            <thead>
              <tr>
                {columns.map(({ name, place }) => {
                  const sign = order?.place === place ? order.sign : 0;
                  return (
                    <th key={name} scope="col" aria-sort={sign === 0 ? undefined : sign > 0 ? "ascending" : "descending"}>
                      {place === 0 && box(`all ${label}`, selectable)}
                      {name === "Actions" || rows.length < 2 ? name : <button type="button" onClick={() => setOrder(sign < 0 ? undefined : { place, sign: sign ? -1 : 1 })}>{name}</button>}
                    </th>
                  );
                })}
              </tr>
            </thead>
            <tbody>
              {shown.map((row) => (
                <tr key={row.key}>{columns.map(({ name, place }) => <td key={name} data-label={name}>{place === 0 && bulk && row.name && box(row.name, [row])}{row.cells[place]}</td>)}</tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
      {found.length > limit && (
        <button type="button" onClick={() => setLimit(limit + pageSize)}>Show more ({found.length - limit})</button>
      )}
    </>
  );
}

export function Facts({ facts }: { facts: [string, ComponentChildren][] }) {
  return (
    <dl class="facts">
      {facts.filter(([, fact]) => !isEmpty(fact)).map(([name, fact]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{fact}</dd>
        </div>
      ))}
    </dl>
  );
}

/** Shows a CLI command with a copy button. */
export function Command({ text }: { text: string }) {
  const [isCopied, setCopied] = useState(false);
  const copy = async () => {
    await navigator.clipboard.writeText(text);
    setCopied(true);
    setTimeout(() => setCopied(false), 1_500);
  };
  return (
    <div class="command">
      <code>{text}</code>
      <button type="button" class="small" onClick={copy}>{isCopied ? "Copied" : "Copy"}</button>
    </div>
  );
}

/** A confirmation dialog. */
export interface Question {
  title: string;
  text?: ComponentChildren;
  /** The confirm button's label. */
  verb: string;
  isDangerous?: boolean;
  /** An input field. */
  input?: { label: string; value: string; type?: "number"; min?: number };
  /** An opt-in checkbox. */
  option?: { label: string; details: string[] } | false;
  /** Further input fields, which `askForm` in `form.tsx` provides. */
  fields?: (changed: () => void, error: string) => ComponentChildren;
  /** Returns whether `fields` will show this error. */
  takes?: (error: string) => boolean;
  /** The equivalent command, or an empty string if there is none. */
  command: (value: string, isChosen: boolean) => string;
  /** Runs the action, optionally reporting progress. A returned string replaces the default success message. */
  run: (value: string, isChosen: boolean, say: (words: string) => void) => Promise<unknown>;
}

const question = signal<Question | undefined>(undefined);
const notes = signal<{ id: number; text: string; isBad: boolean }[]>([]);
let lastNote = 0;

export function ask(one: Question): void {
  question.value = one;
}

export function tell(text: string, isBad = false): void {
  const id = ++lastNote;
  notes.value = [...notes.value, { id, text, isBad }];
  setTimeout(() => (notes.value = notes.value.filter((note) => note.id !== id)), isBad ? 15_000 : 4_000);
}

/** A button that has to load code or data before it can open its dialog. */
export function Opener({ open, kind, children }: Children & { open: () => Promise<unknown>; kind?: "main" | "danger" | "small" }) {
  return <button type="button" class={kind} onClick={() => open().catch((reason) => tell(reason.message, true))}>{children}</button>;
}

/** Renders dialogs and notifications above the page. */
export function Overlays() {
  return (
    <>
      {question.value && <Dialog key={question.value.title} question={question.value} />}
      <div class="notes" aria-live="polite">
        {notes.value.map((note) => <p key={note.id} class={note.isBad ? "bad" : "good"}>{note.text}</p>)}
      </div>
    </>
  );
}

function Dialog({ question: own }: { question: Question }) {
  const { title, text, verb, isDangerous, input, option, fields, takes, command, run } = own;
  const dialog = useRef<HTMLDialogElement>(null);
  const [value, setValue] = useState(input?.value ?? "");
  const [isChosen, setChosen] = useState(false);
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState("");
  const [isAtField, setAtField] = useState(false);
  const [progress, setProgress] = useState("");
  const [, setEdits] = useState(0);
  useEffect(() => dialog.current?.showModal(), []);
  useEffect(() => void dialog.current?.querySelector("[role=alert]")?.scrollIntoView({ block: "nearest" }), [error]);
  const submit = async (event: Event) => {
    event.preventDefault();
    setBusy(true);
    setError("");
    try {
      const words = await run(value, isChosen, setProgress);
      // The user may have closed this dialog and opened another.
      if (question.value === own) question.value = undefined;
      tell(typeof words === "string" && words ? words : `${title}: done`);
    } catch (reason) {
      const why = reason instanceof Error ? reason.message : String(reason);
      if (question.value !== own) tell(`${title}: ${why}`, true);
      else setAtField(takes?.(why) ?? false);
      setError(why);
      setBusy(false);
    }
  };
  return (
    <dialog ref={dialog} aria-labelledby="question" onClose={() => (question.value = undefined)}>
      <form onSubmit={submit}>
        <h2 id="question">{title}</h2>
        {text && <div>{text}</div>}
        {input && (
          <label>
            {input.label}
            <input {...inputType(input.type ?? "text")} min={input.min} value={value} required
              onInput={(event) => setValue(event.currentTarget.value)} />
          </label>
        )}
        {option && (
          <div>
            <label class="choice"><input type="checkbox" checked={isChosen} onChange={(event) => setChosen(event.currentTarget.checked)} /> {option.label}</label>
            <ul class="dots quiet">{option.details.map((detail) => <li key={detail}>{detail}</li>)}</ul>
          </div>
        )}
        {fields?.(() => setEdits((edits) => edits + 1), error)}
        {command(value, isChosen) && <><p class="quiet">Equivalent command:</p><Command text={command(value, isChosen)} /></>}
        {error && !isAtField && <p class="error" role="alert">{error}</p>}
        {isBusy && progress && <p class="quiet" role="status">{progress}</p>}
        <div class="buttons">
          <button type="button" onClick={() => dialog.current?.close()}>{isBusy ? "Close" : "Cancel"}</button>
          <button type="submit" class={isDangerous ? "danger" : "main"} disabled={isBusy} autofocus={!input && !fields}>{isBusy ? "Working…" : verb}</button>
        </div>
      </form>
    </dialog>
  );
}

/** Labels for tabs whose display text differs from their route name. */
const TAB_LABELS: Record<string, string> = { Parts: "Workloads", Log: "Logs", Specification: "Spec", Audit: "Audit log" };

/** Page tabs. The last URL segment selects the active tab. */
export function Tabs({ names, page }: { names: string[]; page: string[] }) {
  const chosen = chosenTab(names, page);
  const choose = (name: string) => (location.hash = to(...page, name.toLowerCase()));
  const move = (event: KeyboardEvent) => {
    const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
    if (!step) return;
    const next = names[(names.indexOf(chosen) + step + names.length) % names.length] ?? chosen;
    choose(next);
    const tabs = (event.currentTarget as HTMLElement).children;
    (tabs[names.indexOf(next)] as HTMLElement).focus();
  };
  return (
    <div class="tabs" role="tablist" onKeyDown={move}>
      {names.map((name) => (
        <button key={name} type="button" role="tab" aria-selected={name === chosen} tabIndex={name === chosen ? 0 : -1}
          onClick={() => choose(name)}>{TAB_LABELS[name] ?? name}</button>
      ))}
    </div>
  );
}

export function chosenTab(names: string[], page: string[]): string {
  const word = route.value[page.length];
  return names.find((name) => name.toLowerCase() === word) ?? names[0] ?? "";
}

/** Polls `read` while the component is mounted. */
export function usePolled<T>(read: (signal: AbortSignal) => Promise<T>, every: number, ...on: unknown[]): [T | undefined, string, () => void] {
  const [value, setValue] = useState<T>();
  const [error, setError] = useState("");
  const [turn, setTurn] = useState(0);
  useEffect(() => {
    const stop = new AbortController();
    let timer: ReturnType<typeof setTimeout>;
    const look = async () => {
      try {
        const next = await read(stop.signal);
        if (stop.signal.aborted) return;
        setValue(() => next);
        setError("");
      } catch (reason) {
        if (stop.signal.aborted) return;
        setError(reason instanceof Error ? reason.message : String(reason));
      }
      timer = setTimeout(look, every);
    };
    void look();
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [turn, ...on]);
  return [value, error, () => setTurn((turn) => turn + 1)];
}

/** Preact types the attributes of each kind of `input` separately, and does not accept a choice of kinds. */
export const inputType = (type: "file" | "number" | "password" | "text") => ({ type: type as "text" });

export function Trouble({ text }: { text: string }) {
  return text ? <p class="error" role="alert">{text}</p> : null;
}
