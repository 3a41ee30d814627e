// Log viewer for containers and services, with live tailing and full-history search.

import { useEffect, useRef, useState } from "preact/hooks";
import { ask as request, at, connect } from "./api";
import { nodeName, tasks } from "./live";
import { isContinued, LEVELS, levelOf, type Level } from "./levels";
import { chosenPeriod, logsOf, pageWithLogs, type Period } from "./period";
import { to } from "./route";
import { Card, Opener, Trouble } from "./ui";
import { dateTime, many } from "./words";

/** Maximum number of lines to keep. Older lines are dropped. */
const KEPT = 5_000;
/** Maximum number of lines to append per batch. */
const AT_ONCE = 1_000;
/** Search debounce delay, in milliseconds. */
const TYPING = 300;

interface Line {
  time: string;
  /** The task ID, for service logs. */
  task?: string;
  source: string;
  text: string;
  level?: Level | undefined;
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

/** The log filter. */
interface Wanted {
  /** Lowercase search text. */
  words: string;
  /** Number of levels to show, most severe first; 0 shows all lines. */
  worst: number;
  period?: Period | undefined;
}

/** Reads one source: optionally searches its history, then follows it. */
class Reader {
  /** The latest timestamp per task, since lines from different tasks arrive out of order. */
  private readonly seen = new Map<string, string>();
  /** The last level per task, which stack trace lines inherit. */
  private readonly levels = new Map<string, Level | undefined>();
  /** The timestamp from which the next connection resumes. */
  private since = "";
  private socket?: WebSocket;

  constructor(private readonly source: Source, private readonly wanted: Wanted, private readonly stop: AbortSignal) {
    stop.addEventListener("abort", () => this.socket?.close());
  }

  private address(query: string, way?: string): string {
    const { path, isService } = this.source;
    return at(this.source.way, `${path}?stdout=1&stderr=1&timestamps=1&${query}${isService ? "&details=1" : ""}`, way);
  }

  /** Returns the matching lines that are newer than `known`. */
  private take(texts: string[], known: ReadonlyMap<string, string>): Line[] {
    const { name, isService = false } = this.source;
    const { words, worst } = this.wanted;
    return texts.map((text) => read(text, isService)).filter((line) => {
      const task = line.task ?? "";
      if (line.time && line.time <= (known.get(task) ?? "")) return false;
      if (line.time > (this.seen.get(task) ?? "")) this.seen.set(task, line.time);
      if (name) line.source = line.source ? `${name}.${line.source}` : name;
      line.level = levelOf(line.text) ?? (isContinued(line.text) ? this.levels.get(task) : undefined);
      this.levels.set(task, line.level);
      // Lines without a timestamp come from the daemon and may report a node missing from the search.
      if (!line.time) return true;
      return `${line.source} ${line.text}`.toLowerCase().includes(words) && (worst === 0 || LEVELS.slice(0, worst).includes(line.level as Level));
    });
  }

  /** Searches the entire log or the period, keeping only matches in memory. */
  async search(found: (lines: Line[], searched: number) => void): Promise<void> {
    const { period } = this.wanted;
    const answer = await request(this.address(`tail=all${period ? `&since=${period[0]}&until=${period[1]}` : ""}`), { signal: this.stop });
    // Resume from the start of the search, by the node's clock, to get lines written in the meantime.
    this.since = String(Date.parse(answer.headers.get("Date") ?? new Date().toISOString()) / 1000 - 1);
    const frames = new Frames(answer.headers.get("Content-Type"));
    const take = (texts: string[]) => found(this.take(texts, new Map()), texts.length);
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

/** Returns the complete logs of all sources, in order. */
export async function readAll(of: Source[]): Promise<Line[]> {
  const all: Line[][] = [];
  await Promise.all(of.map((source) => new Reader(source, { words: "", worst: 0 }, new AbortController().signal).search((lines) => all.push(lines))));
  return inOrder(all.flat());
}

/** Search progress. */
interface Search {
  found: number;
  searched: number;
  isOver: boolean;
}

function outcome({ found, searched, isOver }: Search): string {
  if (!isOver) return `Searching: ${found} of ${many(searched, "line")} so far…`;
  return `Found ${found} of ${many(searched, "line")}${found > KEPT ? ` (showing the last ${KEPT})` : ""}.`;
}

export function Logs({ of }: { of: Source[] }) {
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
    const timer = setTimeout(() => setWords(search.toLowerCase()), TYPING);
    return () => clearTimeout(timer);
  }, [search]);

  useEffect(() => {
    const stop = new AbortController();
    const isSearch = words !== "" || worst > 0 || period !== undefined;
    const readers = of.map((source) => new Reader(source, { words, worst, period }, stop.signal));
    const show = (lines: Line[]) => {
      const place = box.current;
      if (!place || lines.length === 0) return;
      place.append(...lines.slice(-KEPT).map(row));
      while (place.children.length > KEPT) place.firstElementChild?.remove();
      setCount(place.children.length);
      if (followed.current) place.scrollTop = place.scrollHeight;
    };
    let pending: Line[] = [];
    const state: Search = { found: 0, searched: 0, isOver: !isSearch };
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
        const ends = await Promise.allSettled(readers.map((reader) => reader.search((lines, searched) => {
          add(lines);
          state.found += lines.filter((line) => line.time).length;
          state.searched += searched;
          if (pending.length > 2 * KEPT) pending = inOrder(pending).slice(-KEPT);
        })));
        if (stop.signal.aborted) return;
        const failed = ends.flatMap((end) => (end.status === "rejected" ? [end.reason.message] : []));
        if (failed.length > 0) setUnsearched(`Search results are incomplete: ${failed.join("; ")}`);
        show(inOrder(pending));
        pending = [];
        state.isOver = true;
        setProgress({ ...state });
      }
      if (!period) readers.forEach((reader) => reader.follow(Math.ceil(AT_ONCE / of.length), add, setError));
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
  }, [JSON.stringify(of), words, worst, String(period)]);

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
      <select aria-label="Log level" value={worst} onChange={(event) => setWorst(Number(event.currentTarget.value))}>
        <option value={0}>All levels</option>
        <option value={3}>Info and above</option>
        <option value={2}>Warnings and errors</option>
        <option value={1}>Errors</option>
      </select>
      {bound(0, "Since")}
      {bound(1, "Until")}
      {page && <button type="button" onClick={() => (location.hash = period ? to(...page, "log") : logsOf(page, [now() - 3_600, now()]))}>{period ? "Follow" : "Choose a period"}</button>}
      <Opener open={async () => (await import("./download")).askForLogs(of)}>Download</Opener>
    </div>
  );
  return (
    <Card title="Logs" aside={aside}>
      <Trouble text={unsearched || error} />
      <div class="log" ref={box} onScroll={scrolled} tabIndex={0} role="log" aria-label="Logs" aria-live="off" />
      <p class="quiet">
        <span role="status" aria-busy={progress?.isOver === false}>{progress && `${outcome(progress)} `}</span>
        {period ? "" : count === 0 && !progress ? "No logs yet." : isFollowed ? "Following logs." : "Scroll to the bottom to follow logs."}
      </p>
    </Card>
  );
}
