// Logs of a container or of all tasks of a service: followed and searched.

import { useEffect, useRef, useState } from "preact/hooks";
import { ask as request, at, connect } from "./api";
import { nodeName, tasks } from "./live";
import { isContinued, LEVELS, levelOf, type Level } from "./levels";
import { Card, Trouble } from "./ui";

/** Older lines are dropped. */
const KEPT = 5_000;
/** Most lines that are added at the same time. */
const AT_ONCE = 500;

interface Line {
  time: string;
  source: string;
  text: string;
}

/** Takes frames of 8 bytes head and a payload out of a stream, or the raw bytes of a terminal. */
class Frames {
  private rest = new Uint8Array();
  private readonly texts = [new TextDecoder(), new TextDecoder(), new TextDecoder(), new TextDecoder()];
  private readonly open = ["", "", "", ""];

  constructor(private readonly isRaw: boolean) {}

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

// Colours of terminals mean nothing here.
const ESCAPES = /\u001b\[[0-9;?]*[A-Za-z]|\u001b\][^\u0007]*\u0007|\r/g;
const STAMP = /^(\d{4}-\d\d-\d\dT[\d:.]+Z) /;
const ORIGIN = /^(?:com\.docker\.swarm\.[\w.]+=[^, ]*,?)+ /;

function read(text: string, hasDetails: boolean): Line {
  let time = "";
  text = text.replace(STAMP, (_, stamp: string) => ((time = stamp), ""));
  let source = "";
  if (hasDetails) {
    text = text.replace(ORIGIN, (details) => {
      const id = /task\.id=(\w+)/.exec(details)?.[1] ?? "";
      const task = tasks.value.get(id);
      source = task ? `${task.Slot || nodeName(task.NodeID)}` : id.slice(0, 8);
      return "";
    });
  }
  return { time, source, text: text.replace(ESCAPES, "") };
}

const CLOCK = new Intl.DateTimeFormat("sv", { hour: "2-digit", minute: "2-digit", second: "2-digit" });

/** The time of day, and the day if it is another one. */
function shownTime(stamp: string): string {
  if (!stamp) return "";
  const time = new Date(stamp);
  const isToday = time.toDateString() === new Date().toDateString();
  return isToday ? CLOCK.format(time) : `${time.toLocaleDateString("sv")} ${CLOCK.format(time)}`;
}

/** The levels that lines have got, by their source: the next lines of a stack have the same. */
type Last = Map<string, Level | undefined>;

function row(line: Line, last: Last): HTMLElement {
  const row = document.createElement("div");
  const level = levelOf(line.text) ?? (isContinued(line.text) ? last.get(line.source) : undefined);
  last.set(line.source, level);
  row.dataset.level = level ?? "";
  const add = (tag: string, text: string, title = "") => {
    const part = document.createElement(tag);
    part.textContent = text;
    if (title) part.title = title;
    row.append(part);
  };
  add("time", shownTime(line.time), line.time);
  // A letter, because not everybody sees colours.
  add("i", level ? (level[0] ?? "").toUpperCase() : " ", level);
  if (line.source) add("b", line.source);
  row.append(document.createTextNode(line.text));
  return row;
}

/** A log of a node. */
export interface Source {
  way: string;
  /** Its path in the API, such as `/containers/ID/logs`. */
  path: string;
  /** Whose lines these are, if there are others. */
  name?: string;
  /** Whether its lines name their tasks. */
  isService?: boolean;
}

export function Logs({ of }: { of: Source[] }) {
  const box = useRef<HTMLDivElement>(null);
  const [search, setSearch] = useState("");
  const [isFollowed, setFollowed] = useState(true);
  /** How many of the levels are shown; all lines without a choice. */
  const [worst, setWorst] = useState(0);
  const [count, setCount] = useState(0);
  const [error, setError] = useState("");
  const followed = useRef(true);
  const wanted = useRef<(line: HTMLElement) => boolean>(() => true);
  followed.current = isFollowed;
  const words = search.toLowerCase();
  wanted.current = (line) =>
    (!words || (line.textContent ?? "").toLowerCase().includes(words)) && (worst === 0 || LEVELS.slice(0, worst).includes(line.dataset.level as Level));

  useEffect(() => {
    for (const line of box.current?.children ?? []) (line as HTMLElement).hidden = !wanted.current(line as HTMLElement);
  }, [search, worst]);

  useEffect(() => {
    const last: Last = new Map();
    const show = (lines: Line[]) => {
      const place = box.current;
      if (!place || lines.length === 0) return;
      const fresh = document.createDocumentFragment();
      for (const line of lines.slice(-KEPT)) {
        const shown = row(line, last);
        shown.hidden = !wanted.current(shown);
        fresh.append(shown);
      }
      place.append(fresh);
      while (place.children.length > KEPT) place.firstElementChild?.remove();
      setCount(place.children.length);
      if (followed.current) place.scrollTop = place.scrollHeight;
    };
    let pending: Line[] = [];
    // A container may write faster than anybody can read. What is left out here is in `gantry logs`.
    const timer = setInterval(() => {
      const lines = pending.sort((a, b) => a.time.localeCompare(b.time));
      pending = [];
      if (lines.length > AT_ONCE) {
        const text = `… ${lines.length - AT_ONCE} lines are left out …`;
        show([{ time: "", source: "", text }, ...lines.slice(-AT_ONCE)]);
      } else {
        show(lines);
      }
    }, 250);
    let isGone = false;
    const sockets = new Map<string, WebSocket>();
    const follow = (source: Source, last = "") => {
      const { way, path, name, isService = false } = source;
      // After a pause it goes on with the next line.
      const since = last ? `since=${last}&tail=all` : `tail=${Math.ceil(1000 / of.length)}`;
      const query = `stdout=1&stderr=1&follow=1&timestamps=1&${since}${isService ? "&details=1" : ""}`;
      let frames: Frames | undefined;
      const before = last;
      const socket = connect(at(way, `${path}?${query}`, "follow"));
      sockets.set(`${way}${path}`, socket);
      let isFailed = false;
      socket.onopen = () => setError("");
      socket.onmessage = ({ data }) => {
        if (typeof data === "string") {
          frames = new Frames(data !== "application/vnd.docker.multiplexed-stream");
          return;
        }
        const lines = frames?.take(new Uint8Array(data as ArrayBuffer)).map((line) => read(line, isService)) ?? [];
        for (const line of lines) {
          if (line.time && line.time <= before) continue;
          if (line.time > last) last = line.time;
          if (name) line.source = line.source ? `${name}.${line.source}` : name;
          pending.push(line);
        }
      };
      socket.onclose = () => {
        if (isGone || isFailed) return;
        setTimeout(() => isGone || follow(source, last), 2_000);
      };
      socket.onerror = async () => {
        isFailed = true;
        if (isGone) return;
        // A WebSocket doesn't tell why it was refused.
        const reason = await request(at(way, `${path}?stdout=1&tail=0`)).then(() => undefined, (reason) => reason);
        if (isGone) return;
        if (reason?.status === 403) return setError(reason.message);
        setError("The log can't be read now. It goes on as soon as it can.");
        setTimeout(() => isGone || follow(source, last), 2_000);
      };
    };
    box.current?.replaceChildren();
    setError("");
    of.forEach((source) => follow(source));
    return () => {
      isGone = true;
      clearInterval(timer);
      sockets.forEach((socket) => socket.close());
    };
  }, [JSON.stringify(of)]);

  const scrolled = () => {
    const place = box.current;
    if (place) setFollowed(place.scrollHeight - place.scrollTop - place.clientHeight < 30);
  };
  const aside = (
    <div class="tools">
      <input type="search" placeholder="Search the log" aria-label="Search the log" value={search} onInput={(event) => setSearch(event.currentTarget.value)} />
      <select aria-label="Levels" value={worst} onChange={(event) => setWorst(Number(event.currentTarget.value))}>
        <option value={0}>All lines</option>
        <option value={3}>Info and worse</option>
        <option value={2}>Warnings and errors</option>
        <option value={1}>Errors</option>
      </select>
    </div>
  );
  return (
    <Card title="Log" aside={aside}>
      <Trouble text={error} />
      <div class="log" ref={box} onScroll={scrolled} tabIndex={0} role="log" aria-label="Log" aria-live="off" />
      <p class="quiet">
        {count === 0 ? "No lines yet." : isFollowed ? "New lines appear at the end." : "Scroll to the end to follow."}
      </p>
    </Card>
  );
}
