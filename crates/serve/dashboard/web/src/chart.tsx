// Usage charts for the last hour or day.

import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { noMonitoring, noSystem, read } from "./api";
import { reachable, services } from "./live";
import { logsAround, logsOf, pageWithLogs, type Period, periodOf } from "./period";
import type { Charts, TimelineEvent } from "./schema";
import { Card, usePolled } from "./ui";
import { bytes, dateTime, percent } from "./words";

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
  /** Whether the caption shows the sum of the lines, which is the default, or the first line. */
  isSum?: boolean;
}

interface Kind extends Scale {
  /** The usage history series to plot. */
  names: (keyof Charts)[];
}

/** Polls the deployments and alerts of the current page's application or service, or else the alerts of the cluster. */
export function useMarks(span: string, service?: string): TimelineEvent[] {
  const [kind, id = ""] = pageWithLogs() ?? [];
  const own = service ? [...services.value.values()].find((one) => one.Name === service) : kind === "services" ? services.value.get(id) : undefined;
  const application = kind === "applications" ? id : own?.Application;
  const query = { since: `${SPANS[span]}s`, type: ["alert", "deployment"], ...(application && { application }) };
  const [answer] = usePolled(async (signal) => (noMonitoring.value ? undefined : read("here", "GetTimeline", query, signal)), 10_000, span, application);
  return answer?.Events.filter((event) => application || (own ? event.About === own.Name : !event.Team)) ?? [];
}

/** Lists the marks of the charts, for those who cannot see them or cannot drag. */
export function Marks({ of }: { of: TimelineEvent[] }) {
  const page = pageWithLogs();
  return (
    <>
      {of.length > 0 && (
        <ul class="legend" aria-label="Marked events">
          {of.slice(-MOST).map((event, place) => {
            const text = `${dateTime(event.Time).slice(11, 16)} ${event.Rule ?? (event.Release ? `release ${event.Release}` : "deployment")}${event.Rule ? "" : ` ${event.Status}`}`;
            return <li key={place} title={event.Message}><span class={`mark ${event.Type}`} /> {page ? <a href={logsAround(page, event)}>{text}</a> : text}</li>;
          })}
        </ul>
      )}
      {page && <p class="quiet">Drag across a chart to open the logs of that period.</p>}
    </>
  );
}

interface ChartProps {
  kind: Scale;
  /** Unix seconds at regular intervals. */
  times: number[];
  lines: Line[];
  span: string;
  marks: TimelineEvent[];
  /** Periods for which a part of the data is missing. */
  partial?: Period[];
}

/** Plots lines over time. `null` is a gap. */
export function Chart({ kind: { title, unit, least, isSum = true }, times, lines, span, marks, partial = [] }: ChartProps) {
  const bands = useRef<[colour: string, alpha: number, period: Period][]>([]);
  bands.current = [
    ...partial.map((period): [string, number, Period] => ["--quiet", 0.2, period]),
    ...marks.map((event): [string, number, Period] => (event.Type === "alert" ? ["--bad", 0.15, periodOf(event)] : ["--text", 0.6, [periodOf(event)[0], 0]])),
  ];
  const place = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(undefined);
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
    const fills = Object.fromEntries(["--quiet", "--bad", "--text"].map((name) => [name, colour(name)]));
    const drawBands = (plot: uPlot) => {
      const { ctx, bbox: { left, top, width, height } } = plot;
      ctx.save();
      for (const [name, alpha, period] of bands.current) {
        const [from = 0, to = 0] = period.map((time) => Math.min(plot.valToPos(time, "x", true), left + width));
        if (Math.max(from, to) < left) continue;
        [ctx.fillStyle, ctx.globalAlpha] = [fills[name] ?? "", alpha];
        ctx.fillRect(Math.max(from, left), top, Math.max(to - Math.max(from, left), devicePixelRatio), height);
      }
      ctx.restore();
    };
    const openLogs = (plot: uPlot) => {
      const [page, { left, width }] = [pageWithLogs(), plot.select];
      if (page && width > 0) location.hash = logsOf(page, [plot.posToVal(left, "x"), plot.posToVal(left + width, "x")]);
    };
    // A line needs two values.
    const isolated = ({ data }: uPlot, series: number) => [...data[0].keys()].filter((at) => data[series]?.[at] != null && data[series][at - 1] == null && data[series][at + 1] == null);
    plot.current = new uPlot(
      {
        width: box.clientWidth,
        height: HEIGHT,
        cursor: { y: false, drag: { x: pageWithLogs() !== undefined, setScale: false, dist: 4 } },
        legend: { show: false },
        series: [
          {},
          ...lines.map((_, place) => ({ stroke: colour(colourOf(place)), dash: dashOf(place), width: 1.5, points: { show: false, size: 3, filter: isolated } })),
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
        hooks: { setCursor: [(plot) => setPointed(plot.cursor.idx)], drawAxes: [drawBands], setSelect: [openLogs] },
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
  const known = lines.slice(0, isSum ? undefined : 1).map(at).filter((value) => value != null);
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

/** Returns the times at which to plot series that were sampled at `sampled`: every step from the first sample to the last. */
export function grid(sampled: number[][], span: string): number[] {
  const step = span === "hour" ? 10 : 300;
  const all = sampled.flatMap((times) => times.slice(0, 1).concat(times.slice(-1))).map((time) => Math.round(time / step));
  const last = Math.max(...all);
  const first = Math.max(Math.min(...all), last - (SPANS[span] ?? 0) / step);
  return all.length > 0 ? Array.from({ length: last - first + 1 }, (_, place) => (first + place) * step) : [];
}

/** Returns the index of the sample for each time of `grid`, or -1 where one is missing. A busy node samples less often. */
export function aligned(times: number[], grid: number[]): number[] {
  const intervals = times.slice(1).map((time, place) => time - (times[place] ?? 0)).sort((a, b) => a - b);
  const step = (grid[1] ?? 0) - (grid[0] ?? 0);
  const reach = 0.75 * Math.max(step > 0 ? step : 300, intervals.length > 2 ? intervals[intervals.length >> 1] ?? 0 : 0);
  let next = 0;
  return grid.map((time) => {
    const distance = (place: number) => Math.abs((times[place] ?? Infinity) - time);
    while (next + 1 < times.length && distance(next + 1) <= distance(next)) next++;
    return distance(next) <= reach ? next : -1;
  });
}

/** Adds up series that `aligned` has given their `places`. The sum is `null` where none of them has a sample. */
export function summed(parts: { values: number[]; places: number[] }[], grid: number[]): (number | null)[] {
  return grid.map((_, at) => parts.reduce<number | null>((sum, { values, places }) => {
    const own = values[places[at] ?? -1];
    return own === undefined ? sum : (sum ?? 0) + own;
  }, null));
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
  const marks = useMarks(span);
  // Ignore data fetched for a different time range.
  const histories: { label: string; parts: Charts[] }[] | undefined = answer?.span === span ? answer.all : undefined;
  if (refusal) return <Card title="Usage unavailable"><p class="quiet">{refusal}</p></Card>;
  const known = (histories ?? []).filter((one) => one.parts.length > 0);
  const times = grid(known.flatMap((one) => one.parts.map((part) => part.Times)), span);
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
        const values = summed(parts.map((part) => ({ values: part[name] ?? [], places: aligned(part.Times, times) })), times);
        const words = [all.length > 1 ? label : "", names.length > 1 || all.length === 1 ? name.toLowerCase() : ""];
        return { label: words.filter(Boolean).join(" "), values };
      }),
    );
  return (
    <Card title="Usage" aside={aside}>
      {all.length > MOST && <p class="quiet">Showing the first {MOST} of {all.length}.</p>}
      {known.length === 0 ? <p class="quiet">{histories ? none : "Loading…"}</p> : (
        <div class="charts">
          {KINDS.filter((kind) => having(kind.names).length > 0).map((kind) => <Chart key={kind.title} kind={kind} times={times} lines={lines(kind.names)} span={span} marks={marks} />)}
        </div>
      )}
      {known.length > 0 && <Marks of={marks} />}
    </Card>
  );
}
