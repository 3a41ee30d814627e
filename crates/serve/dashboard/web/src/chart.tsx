// Usage charts for the last hour or day.

import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { noMonitoring, noSystem, read } from "./api";
import { reachable } from "./live";
import type { Charts } from "./schema";
import { Card, usePolled } from "./ui";
import { bytes, percent } from "./words";

interface Line {
  label: string;
  values: (number | null)[];
}

const COLOURS = ["--line-1", "--line-2", "--line-3", "--line-4", "--line-5", "--line-6"];
/** Each color is used twice: solid, then dashed. */
const MOST = 2 * COLOURS.length;
const SPANS: Record<string, number> = { hour: 3_600, day: 86_400 };
const LEAST = 600;
const HEIGHT = 150;
const CLOCK = new Intl.DateTimeFormat("sv", { hour: "2-digit", minute: "2-digit" });

const colourOf = (place: number) => COLOURS[place % COLOURS.length] ?? "";
const dashOf = (place: number) => (place < COLOURS.length ? [] : [5, 4]);

interface Scale {
  title: string;
  unit: (value: number) => string;
  /** Minimum y-axis range, so that tiny values do not look large. */
  least: number;
}

interface Kind extends Scale {
  /** The usage history series to plot. */
  names: (keyof Charts)[];
}

/** Plots lines over `times`, in Unix seconds. The caption shows the sum of the lines. */
export function Chart({ kind: { title, unit, least }, times, lines, span }: { kind: Scale; times: number[]; lines: Line[]; span: string }) {
  const place = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>();
  const [pointed, setPointed] = useState<number | null>();
  const names = lines.map((line) => line.label).join("\n");
  useEffect(() => {
    const box = place.current;
    if (!box) return;
    // Canvas does not resolve CSS variables or scheme-dependent colors.
    const colour = (name: string) => {
      box.style.color = `var(${name})`;
      return getComputedStyle(box).color;
    };
    const axis = { stroke: colour("--quiet"), grid: { stroke: colour("--edge"), width: 1 }, ticks: { show: false } };
    const now = () => Date.now() / 1000;
    plot.current = new uPlot(
      {
        width: box.clientWidth,
        height: HEIGHT,
        cursor: { y: false },
        legend: { show: false },
        series: [
          {},
          ...lines.map((_, place) => ({ stroke: colour(colourOf(place)), dash: dashOf(place), width: 1.5, points: { show: false }, spanGaps: true })),
        ],
        scales: {
          // Zoom in on short histories, which would otherwise be a dot at the edge of the chart.
          x: { range: (_, first) => [Math.max(now() - (SPANS[span] ?? 0), Math.min(first, now() - LEAST)), now()] },
          y: { range: (_, low, high) => [Math.min(0, low), Math.max(high * 1.1, least)] },
        },
        axes: [
          { ...axis, size: 28, space: 55, incrs: [120, 300, 600, 900, 1_800, 3_600, 7_200, 14_400, 21_600], values: (_, times) => times.map((time) => CLOCK.format(time * 1000)) },
          { ...axis, size: 68, values: (_, values) => values.map((value) => (value === 0 ? "0" : unit(value))) },
        ],
        hooks: { setCursor: [(plot) => setPointed(plot.cursor.idx)] },
      },
      [times, ...lines.map((line) => line.values)],
      box,
    );
    box.style.color = "";
    const watch = new ResizeObserver(() => plot.current?.setSize({ width: box.clientWidth, height: HEIGHT }));
    watch.observe(box);
    return () => {
      watch.disconnect();
      plot.current?.destroy();
    };
  }, [names, span]);
  useEffect(() => plot.current?.setData([times, ...lines.map((line) => line.values)]), [times]);
  const at = ({ values }: Line) => (pointed == null ? values.findLast((value) => value !== null) : values[pointed]);
  const shown = (value: number | null | undefined) => (value == null ? "–" : unit(value));
  const known = lines.map(at).filter((value) => value != null);
  const sum = shown(known.length > 0 ? known.reduce((sum, value) => sum + value, 0) : null);
  return (
    <figure class="chart">
      <figcaption>
        {title} <strong>{sum}</strong>{pointed != null && ` at ${CLOCK.format((times[pointed] ?? 0) * 1000)}`}
      </figcaption>
      <div ref={place} role="img" aria-label={`${title}: ${sum}`} />
      {lines.length > 1 && (
        <ul class="legend">
          {lines.map((line, place) => (
            <li key={line.label}><span class={place < COLOURS.length ? "line" : "line broken"} style={{ borderColor: `var(${colourOf(place)})` }} /> {line.label} {shown(at(line))}</li>
          ))}
        </ul>
      )}
    </figure>
  );
}

/** A source of usage history. A service has one part per node. */
export interface Source {
  label: string;
  parts: { way: string; of?: "container" | "service" | "volume"; id?: string }[];
}

export function ofNode(way: string, label: string): Source {
  return { label, parts: [{ way }] };
}

export function ofContainer(way: string, id: string, label: string): Source {
  return { label, parts: [{ way, of: "container", id }] };
}

export function ofVolume(way: string, name: string, label = name): Source {
  return { label, parts: [{ way, of: "volume", id: name }] };
}

/** Covers all of a service's containers, including those replaced by updates. */
export function ofService(id: string, label: string): Source {
  return { label, parts: reachable.value.map(({ way }) => ({ way, of: "service", id })) };
}

const KINDS: Kind[] = [
  { title: "CPU", names: ["CPU"], unit: percent, least: 1 },
  { title: "Memory", names: ["Memory"], unit: bytes, least: 1e6 },
  { title: "Network", names: ["Received", "Sent"], unit: (value) => `${bytes(value)}/s`, least: 1_000 },
  { title: "Disk", names: ["Read", "Written"], unit: (value) => `${bytes(value)}/s`, least: 1_000 },
  { title: "Processes", names: ["Processes"], unit: (value) => String(Math.round(value)), least: 2 },
  { title: "Volume size", names: ["Size"], unit: bytes, least: 1_000 },
];

/** Returns a lookup of values at multiples of `step`. Busy nodes sample less often, so values carry forward for two steps. */
export function aligned(times: number[], values: number[], step: number): (time: number) => number | undefined {
  const at = new Map(times.map((time, place) => [Math.round(time / step) * step, values[place]]));
  return (time) => at.get(time) ?? at.get(time - step) ?? at.get(time - 2 * step);
}

/** Usage charts for the sources in `of`. `each` provides an optional per-container view. */
export function Curves({ of, each = [], none = "No data yet. Metrics are collected every 10 seconds." }: { of: Source[]; each?: Source[]; none?: string }) {
  const [span, setSpan] = useState("hour");
  const [isEach, setEach] = useState(false);
  const all = isEach ? each : of;
  const refusal = all.some(({ parts }) => parts.some((part) => !part.of)) ? noSystem.value : noMonitoring.value;
  const shown = refusal ? [] : all.slice(0, MOST);
  const readAll = (signal: AbortSignal) =>
    Promise.all(shown.map(async ({ label, parts }) => {
      const answers = await Promise.all(parts.map(({ way, of, id }) =>
        read(way, "GetUsageHistory", { span, ...(of && { [of]: id }) }, signal).catch(() => null)));
      return { label, parts: answers.flatMap((part) => (part?.Times.length ? [part] : [])) };
    }));
  const key = JSON.stringify(shown);
  const [answer] = usePolled(async (signal) => ({ span, all: await readAll(signal) }), 10_000, span, key);
  // Ignore data fetched for a different time range.
  const histories: { label: string; parts: Charts[] }[] | undefined = answer?.span === span ? answer.all : undefined;
  if (refusal) return <Card title="Usage unavailable"><p class="quiet">{refusal}</p></Card>;
  const known = (histories ?? []).filter((one) => one.parts.length > 0);
  const step = span === "hour" ? 10 : 300;
  const taken = known.flatMap((one) => one.parts.flatMap((part) => part.Times.map((time: number) => Math.round(time / step) * step)));
  const times = [...new Set<number>(taken)].sort((a, b) => a - b);
  const aside = (
    <div class="tools">
      {each.length > 0 && (
        <select aria-label="Containers" value={String(isEach)} onChange={(event) => setEach(event.currentTarget.value === "true")}>
          <option value="false">Total</option>
          <option value="true">Per container</option>
        </select>
      )}
      <select aria-label="Time range" value={span} onChange={(event) => setSpan(event.currentTarget.value)}>
        <option value="hour">Last hour</option>
        <option value="day">Last 24 hours</option>
      </select>
    </div>
  );
  // Volumes only have a size metric.
  const having = ([name]: Kind["names"]) => known.filter(({ parts }) => parts[0][name]?.length);
  const lines = (names: Kind["names"]): Line[] =>
    having(names).flatMap(({ parts, label }, _, all) =>
      names.map((name) => {
        const values = parts.map((part) => aligned(part.Times, part[name] ?? [], step));
        const words = [all.length > 1 ? label : "", names.length > 1 || all.length === 1 ? name.toLowerCase() : ""];
        const sum = (time: number) => values.reduce<number | null>((sum, value) => {
          const own = value(time);
          return own === undefined ? sum : (sum ?? 0) + own;
        }, null);
        return { label: words.filter(Boolean).join(" "), values: times.map(sum) };
      }),
    );
  return (
    <Card title="Usage" aside={aside}>
      {all.length > MOST && <p class="quiet">Showing the first {MOST} of {all.length}.</p>}
      {known.length === 0 ? <p class="quiet">{histories ? none : "Loading…"}</p> : (
        <div class="charts">
          {KINDS.filter((kind) => having(kind.names).length > 0).map((kind) => <Chart key={kind.title} kind={kind} times={times} lines={lines(kind.names)} span={span} />)}
        </div>
      )}
    </Card>
  );
}
