// Log viewer for containers and services, with live tailing and full-history search.

import { useEffect, useRef, useState } from "preact/hooks";
import { ask as request, at, connect } from "./api";
import { nodeName, tasks } from "./live";
import { isContinued, LEVELS, levelOf, type Level } from "./levels";
import { chosenPeriod, logsOf, pageWithLogs, type Period } from "./period";
import { to } from "./route";
import type { LogBatch, LogSource } from "./schema";
import { Card, Opener, Trouble } from "./ui";
import { dateTime, many } from "./words";

/** Maximum number of lines to keep. Older lines are dropped. */
const KEPT = 5_000;
/** Maximum number of lines to append per batch. */
const AT_ONCE = 1_000;
/** Maximum number of lines that a search of services reads. */
const SEARCHED = 100_000;
/** Search debounce delay, in milliseconds. */
const TYPING = 300;

interface Line {
  time: string;
  /** The task ID, for service logs. */
  task?: string;
  source: string;
  text: string;
  level?: Level | undefined;
  isContext?: boolean | undefined;
}

/** Decodes a multiplexed stream (8-byte header plus payload) or raw TTY output into lines. */
class Frames {
  private rest = new Uint8Array();
  private readonly texts = [new TextDecoder(), new TextDecoder(), new TextDecoder(), new TextDecoder()];
  private readonly open = ["", "", "", ""];

  private readonly isRaw: boolean;

  /** `kind` is the response's content type. */
  constructor(kind: string | null) {
    this.isRaw = kind !== "application/vnd.docker.multiplexed-stream";
  }

  /** Returns any unterminated lines. */
  end(): string[] {
    return this.open.filter(Boolean);
  }

  take(bytes: Uint8Array): string[] {
    if (this.isRaw) return this.lines(1, bytes);
    const all = new Uint8Array(this.rest.length + bytes.length);
    all.set(this.rest);
    all.set(bytes, this.rest.length);
    const found: string[] = [];
    let start = 0;
    while (all.length - start >= 8) {
      const length = new DataView(all.buffer, start + 4, 4).getUint32(0);
      if (all.length - start - 8 < length) break;
      found.push(...this.lines(all[start] ?? 1, all.subarray(start + 8, start + 8 + length)));
      start += 8 + length;
    }
    this.rest = all.slice(start);
    return found;
  }

  private lines(stream: number, bytes: Uint8Array): string[] {
    const text = (this.open[stream] ?? "") + (this.texts[stream]?.decode(bytes, { stream: true }) ?? "");
    const lines = text.split("\n");
    this.open[stream] = lines.pop() ?? "";
    return lines;
  }
}

// Terminal escape sequences to strip.
const ESCAPES = /\u001b\[[0-9;?]*[A-Za-z]|\u001b\][^\u0007]*\u0007|\r/g;
const STAMP = /^(\d{4}-\d\d-\d\dT[\d:.]+Z) /;
const ORIGIN = /^(?:com\.docker\.swarm\.[\w.]+=[^, ]*,?)+ /;

function read(text: string, hasDetails: boolean): Line {
  let time = "";
  text = text.replace(STAMP, (_, stamp: string) => ((time = stamp), ""));
  let source = "";
  let id = "";
  if (hasDetails) {
    text = text.replace(ORIGIN, (details) => {
      id = /task\.id=(\w+)/.exec(details)?.[1] ?? "";
      const task = tasks.value.get(id);
      source = task ? `${task.Slot || nodeName(task.NodeID)}` : id.slice(0, 8);
      return "";
    });
  }
  return { time, task: id, source, text: text.replace(ESCAPES, "") };
}

const CLOCK = new Intl.DateTimeFormat("sv", { hour: "2-digit", minute: "2-digit", second: "2-digit" });

/** Formats a time, including the date if it is not today. */
function shownTime(stamp: string): string {
  if (!stamp) return "";
  const time = new Date(stamp);
  const isToday = time.toDateString() === new Date().toDateString();
  return isToday ? CLOCK.format(time) : `${time.toLocaleDateString("sv")} ${CLOCK.format(time)}`;
}

function row(line: Line): HTMLElement {
  const row = document.createElement("div");
  const { level } = line;
  row.dataset.level = level ?? "";
  if (line.isContext) row.className = "context";
  const add = (tag: string, text: string, title = "") => {
    const part = document.createElement(tag);
    part.textContent = text;
    if (title) part.title = title;
    row.append(part);
  };
  add("time", shownTime(line.time), line.time);
  // Show a letter so that the level is not conveyed by color alone.
  add("i", level ? (level[0] ?? "").toUpperCase() : " ", level);
  if (line.source) add("b", line.source);
  row.append(document.createTextNode(line.text));
  return row;
}

/** A log stream on a node. */
export interface Source {
  way: string;
  /** The API path, such as `/containers/ID/logs`. */
  path: string;
  /** The line prefix, if there are multiple sources. */
  name?: string;
  /** Whether lines include task IDs. */
  isService?: boolean;
}

/** The services whose nodes search the logs, including those of removed containers. */
export type Services = { application: string } | { service: string };

/** The log filter. */
interface Wanted {
  /** The text or regular expression to find, ignoring case. */
  words: string;
  isRegex?: boolean;
  /** Number of levels to show, most severe first; 0 shows all lines. */
  worst: number;
  period?: Period | undefined;
  /** Number of lines around each match. Only for services. */
  context?: number;
  /** A release number. Only for services. */
  release?: string;
}

/** Returns a test for the text of a line. Throws if the regular expression is invalid. */
function matcher({ words, isRegex }: Wanted): (text: string) => boolean {
  const [regex, lower] = [isRegex ? new RegExp(words, "i") : undefined, words.toLowerCase()];
  return (text) => regex?.test(text) ?? text.toLowerCase().includes(lower);
}

/** Sets a line's level, and returns whether that is wanted. `levels` has the last level of each task, which stack traces inherit. */
function hasLevel(line: Line, levels: Map<string, Level | undefined>, worst: number): boolean {
  line.level = levelOf(line.text) ?? (isContinued(line.text) ? levels.get(line.task ?? "") : undefined);
  levels.set(line.task ?? "", line.level);
  return worst === 0 || LEVELS.slice(0, worst).includes(line.level as Level);
}

/** Returns when a search began, in Unix seconds by the node's clock. Following resumes there, to get the lines written in the meantime. */
const startOf = (answer: Response) => Date.parse(answer.headers.get("Date") ?? new Date().toISOString()) / 1000 - 1;

/** Pads the fraction of a timestamp to nine digits, so that timestamps sort as text. */
const sortable = (time: string) => time.replace(/(?:\.(\d+))?Z$/, (_, digits = "") => `.${digits.padEnd(9, "0")}Z`);

/** Has the nodes search the logs of services. Returns the reasons why the result is incomplete. */
async function searchServices(of: Services, wanted: Wanted, limit: number, signal: AbortSignal, found: (lines: Line[], start: number) => void): Promise<string[]> {
  const { words, isRegex, worst, period, context, release } = wanted;
  const query = Object.entries({ ...of, all: 1, limit, since: period?.[0], until: period?.[1], release, pattern: words, fixed: !isRegex, ignoreCase: 1, context });
  const text = new URLSearchParams(query.filter(([, value]) => value).map(([key, value]) => [key, String(value)]));
  const answer = await request(at("here", `/gantry/logs?${text}`), { signal });
  const pieces = answer.body?.pipeThrough(new TextDecoderStream()).getReader();
  const [levels, warnings] = [new Map<string, Level | undefined>(), [] as string[]];
  let [sources, rest] = [[] as LogSource[], ""];
  for (let piece = await pieces?.read(); piece && !piece.done; piece = await pieces?.read()) {
    const records = (rest + piece.value).split("\n");
    rest = records.pop() ?? "";
    for (const batch of records.map((record) => JSON.parse(record) as Partial<LogBatch>)) {
      sources = batch.Sources ?? sources;
      warnings.push(...(batch.Warnings ?? []));
      const lines = (batch.Lines ?? []).map(({ Source, Time, Text, IsContext }): Line => {
        const { Log: log, Hostname: hostname } = sources[Source] as LogSource;
        const source = `${"application" in of ? `${log.ServiceName.replace(`${of.application}_`, "")}.` : ""}${log.Slot || hostname}`;
        return { time: sortable(Time), task: log.TaskID, source, text: Text.replace(/\n$/, "").replace(ESCAPES, ""), isContext: IsContext };
      });
      found(lines.filter((line) => hasLevel(line, levels, worst) || line.isContext), startOf(answer));
      if (batch.IsLast) return warnings;
    }
  }
  return [...warnings, "the connection was lost"];
}

/** Reads one source: optionally searches its history, then follows it. */
class Reader {
  /** The latest timestamp per task, since lines from different tasks arrive out of order. */
  private readonly seen = new Map<string, string>();
  private readonly levels = new Map<string, Level | undefined>();
  /** The timestamp from which the next connection resumes. */
  private since = "";
  private socket?: WebSocket;

  constructor(readonly source: Source, private readonly wanted: Wanted, private readonly stop: AbortSignal) {
    stop.addEventListener("abort", () => this.socket?.close());
  }

  private address(query: string, way?: string): string {
    const { path, isService } = this.source;
    return at(this.source.way, `${path}?stdout=1&stderr=1&timestamps=1&${query}${isService ? "&details=1" : ""}`, way);
  }

  /** Returns the matching lines that are newer than `known`. */
  private take(texts: string[], known: ReadonlyMap<string, string>): Line[] {
    const { name, isService = false } = this.source;
    const matches = matcher(this.wanted);
    return texts.map((text) => read(text, isService)).filter((line) => {
      const task = line.task ?? "";
      if (line.time && line.time <= (known.get(task) ?? "")) return false;
      if (line.time > (this.seen.get(task) ?? "")) this.seen.set(task, line.time);
      if (name) line.source = line.source ? `${name}.${line.source}` : name;
      // Lines without a timestamp come from the daemon and may report a missing node.
      return (hasLevel(line, this.levels, this.wanted.worst) && matches(line.text)) || !line.time;
    });
  }

  /** Makes `follow` continue after a search that began at `start`, in Unix seconds, and found `lines`. */
  resumeAfter(start: number, lines: Line[]): void {
    this.since = String(start);
    for (const { task = "", time } of lines) if (time > (this.seen.get(task) ?? "")) this.seen.set(task, time);
  }

  /** Searches the entire log or the period in the browser, keeping only matches in memory. */
  async search(found: (lines: Line[]) => void): Promise<void> {
    const { period } = this.wanted;
    const answer = await request(this.address(`tail=all${period ? `&since=${period[0]}&until=${period[1]}` : ""}`), { signal: this.stop });
    this.resumeAfter(startOf(answer), []);
    const frames = new Frames(answer.headers.get("Content-Type"));
    const take = (texts: string[]) => found(this.take(texts, new Map()));
    const pieces = answer.body?.getReader();
    for (let piece = await pieces?.read(); piece?.value; piece = await pieces?.read()) take(frames.take(piece.value));
    take(frames.end());
  }

  /** Follows the log, reconnecting as needed. Starts with the last `tail` lines unless a search ran first. */
  follow(tail: number, found: (lines: Line[]) => void, trouble: (text: string) => void): void {
    if (this.stop.aborted) return;
    const again = () => setTimeout(() => this.follow(tail, found, trouble), 2_000);
    const known = new Map(this.seen);
    const socket = connect(this.address(`follow=1&${this.since ? `since=${this.since}&tail=all` : `tail=${tail}`}`, "follow"));
    this.socket = socket;
    let frames: Frames | undefined;
    let isFailed = false;
    let hasNews = false;
    socket.onopen = () => trouble("");
    socket.onmessage = ({ data }) => {
      if (typeof data === "string") {
        frames = new Frames(data);
        return;
      }
      hasNews = true;
      found(this.take(frames?.take(new Uint8Array(data as ArrayBuffer)) ?? [], known));
    };
    socket.onclose = () => {
      if (hasNews) this.since = [...this.seen.values()].sort().at(-1) ?? this.since;
      if (!isFailed) again();
    };
    socket.onerror = async () => {
      isFailed = true;
      if (this.stop.aborted) return;
      // WebSocket errors have no details, so get the reason over HTTP.
      const reason = await request(this.address("tail=0")).then(() => undefined, (reason) => reason);
      if (this.stop.aborted) return;
      if (reason?.status === 403) return trouble(reason.message);
      trouble("Failed to load logs. Retrying…");
      again();
    };
  }
}

const inOrder = (lines: Line[]) => lines.sort((a, b) => Number(a.time > b.time) - Number(a.time < b.time));

/** Searches all sources, the nodes doing that for `services`. Returns the reasons why the result is incomplete. */
async function searchAll(readers: Reader[], services: Services | undefined, wanted: Wanted, limit: number, signal: AbortSignal, found: (lines: Line[]) => void): Promise<string[]> {
  const covered = readers.filter((reader) => services && reader.source.isService);
  const ends = await Promise.allSettled([
    ...readers.filter((reader) => !covered.includes(reader) && !wanted.release).map((reader) => reader.search(found).then(() => [])),
    services ? searchServices(services, wanted, limit, signal, (lines, start) => {
      covered.forEach((reader) => reader.resumeAfter(start, lines));
      found(lines);
    }) : [],
  ]);
  return ends.flatMap((end) => (end.status === "rejected" ? [end.reason.message] : end.value));
}

/** Returns the complete logs of all sources, in order. Fails if a part is missing and there is nothing else. */
export async function readAll(of: Source[], services?: Services): Promise<Line[]> {
  const [all, wanted, { signal }] = [[] as Line[][], { words: "", worst: 0 }, new AbortController()];
  const problems = await searchAll(of.map((source) => new Reader(source, wanted, signal)), services, wanted, 0, signal, (lines) => all.push(lines));
  const lines = inOrder(all.flat());
  if (lines.length === 0 && problems.length > 0) throw new Error(problems.join("; "));
  return [...problems.map((problem) => ({ time: "", source: "", text: `gantry: ${problem}` })), ...lines];
}

/** Search progress. */
interface Search {
  found: number;
  isOver: boolean;
}

function outcome({ found, isOver }: Search): string {
  if (!isOver) return `Searching: ${many(found, "line")} so far…`;
  return `Found ${many(found, "line")}${found > KEPT ? ` (showing the last ${KEPT})` : ""}.`;
}

export function Logs({ of, services }: { of: Source[]; services?: Services | undefined }) {
  const [isRegex, setRegex] = useState(false);
  const [context, setContext] = useState(0);
  const [release, setRelease] = useState("");
  const box = useRef<HTMLDivElement>(null);
  const [search, setSearch] = useState("");
  const [words, setWords] = useState("");
  const [isFollowed, setFollowed] = useState(true);
  const [worst, setWorst] = useState(0);
  const [count, setCount] = useState(0);
  const [error, setError] = useState("");
  const [unsearched, setUnsearched] = useState("");
  const [progress, setProgress] = useState<Search>();
  const [page, period] = [pageWithLogs(), chosenPeriod()];
  const followed = useRef(true);
  followed.current = isFollowed;

  useEffect(() => {
    const timer = setTimeout(() => setWords(search), TYPING);
    return () => clearTimeout(timer);
  }, [search]);

  useEffect(() => {
    const stop = new AbortController();
    const isSearch = words !== "" || worst > 0 || period !== undefined || release !== "" || of.length === 0;
    const wanted = { words, isRegex, worst, period, context, release };
    const readers = of.map((source) => new Reader(source, wanted, stop.signal));
    const show = (lines: Line[]) => {
      const place = box.current;
      if (!place || lines.length === 0) return;
      place.append(...lines.slice(-KEPT).map(row));
      while (place.children.length > KEPT) place.firstElementChild?.remove();
      setCount(place.children.length);
      if (followed.current) place.scrollTop = place.scrollHeight;
    };
    let pending: Line[] = [];
    const state: Search = { found: 0, isOver: !isSearch };
    const timer = setInterval(() => {
      if (!state.isOver) return setProgress({ ...state });
      const lines = inOrder(pending);
      pending = [];
      // Skip lines if a container logs too fast to read.
      const note = { time: "", source: "", text: `… ${many(lines.length - AT_ONCE, "line")} skipped; search covers the full log …` };
      show(isSearch || lines.length <= AT_ONCE ? lines : [note, ...lines.slice(-AT_ONCE)]);
    }, 250);
    const add = (lines: Line[]) => lines.forEach((line) => pending.push(line));
    const begin = async () => {
      if (isSearch) {
        const failed = await searchAll(readers, services, wanted, SEARCHED, stop.signal, (lines) => {
          add(lines);
          state.found += lines.filter((line) => line.time && !line.isContext).length;
          if (pending.length > 2 * KEPT) pending = inOrder(pending).slice(-KEPT);
        });
        if (stop.signal.aborted) return;
        if (failed.length > 0) setUnsearched(`Search results are incomplete: ${failed.join("; ")}`);
        show(inOrder(pending));
        pending = [];
        state.isOver = true;
        setProgress({ ...state });
      }
      if (period || release) return;
      try {
        matcher(wanted);
      } catch {
        return setError("New lines are not shown, because the browser does not support this regular expression.");
      }
      readers.forEach((reader) => reader.follow(Math.ceil(AT_ONCE / of.length), add, setError));
    };
    box.current?.replaceChildren();
    setCount(0);
    setFollowed(true);
    setError("");
    setUnsearched("");
    setProgress(isSearch ? { ...state } : undefined);
    void begin();
    return () => {
      stop.abort();
      clearInterval(timer);
    };
  }, [JSON.stringify(of), words, isRegex, worst, context, release, String(period)]);

  const scrolled = () => {
    const place = box.current;
    if (place) setFollowed(place.scrollHeight - place.scrollTop - place.clientHeight < 30);
  };
  const bound = (index: 0 | 1, label: string) => page && period && (
    <input type="datetime-local" step={1} aria-label={label} value={dateTime(period[index] * 1000).replace(" ", "T")} onChange={(event) => {
      const time = Date.parse(event.currentTarget.value) / 1000;
      if (time > 0) location.replace(logsOf(page, index === 0 ? [time, period[1]] : [period[0], time]));
    }} />
  );
  const now = () => Date.now() / 1000;
  const aside = (
    <div class="tools">
      <input type="search" placeholder="Search logs" aria-label="Search logs" value={search} onInput={(event) => setSearch(event.currentTarget.value)} />
      <label><input type="checkbox" checked={isRegex} onChange={(event) => setRegex(event.currentTarget.checked)} /> Regular expression</label>
      {services && (
        <select aria-label="Lines of context" value={context} onChange={(event) => setContext(Number(event.currentTarget.value))}>
          {[0, 3, 10, 50].map((lines) => <option value={lines}>{lines === 0 ? "No context" : `${lines} lines of context`}</option>)}
        </select>
      )}
      {services && "application" in services && (
        <input type="number" min={1} placeholder="Release" aria-label="Release" value={release} onChange={(event) => setRelease(event.currentTarget.value)} />
      )}
      <select aria-label="Log level" value={worst} onChange={(event) => setWorst(Number(event.currentTarget.value))}>
        <option value={0}>All levels</option>
        <option value={3}>Info and above</option>
        <option value={2}>Warnings and errors</option>
        <option value={1}>Errors</option>
      </select>
      {bound(0, "Since")}
      {bound(1, "Until")}
      {page && <button type="button" onClick={() => (location.hash = period ? to(...page, "log") : logsOf(page, [now() - 3_600, now()]))}>{period ? "Follow" : "Choose a period"}</button>}
      <Opener open={async () => (await import("./download")).askForLogs(of, services)}>Download</Opener>
    </div>
  );
  return (
    <Card title="Logs" aside={aside}>
      <Trouble text={unsearched || error} />
      <div class="log" ref={box} onScroll={scrolled} tabIndex={0} role="log" aria-label="Logs" aria-live="off" />
      <p class="quiet">
        <span role="status" aria-busy={progress?.isOver === false}>{progress && `${outcome(progress)} `}</span>
        {period || release || of.length === 0 ? "" : count === 0 && !progress ? "No logs yet." : isFollowed ? "Following logs." : "Scroll to the bottom to follow logs."}
      </p>
    </Card>
  );
}
