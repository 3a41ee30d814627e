// Routes with their certificates, request rates, errors and latencies.

import { useState } from "preact/hooks";
import { noMonitoring, read } from "../api";
import { aligned, Chart, grid, Marks, summed, useMarks } from "../chart";
import { fromNodes } from "../everywhere";
import { nodes, reachable, services } from "../live";
import type { Period } from "../period";
import { to } from "../route";
import { Addresses } from "../routes";
import type { IngressRoute, RouteHistory } from "../schema";
import { Card, List, Trouble, usePolled } from "../ui";
import { percent } from "../words";

type Series = "Requests" | "ClientErrors" | "ServerErrors";

const rate = (value: number) => `${Number(value.toPrecision(2))}/s`;
const latency = (seconds: number) => (seconds < 1 ? `${Number((seconds * 1000).toPrecision(2))} ms` : `${seconds.toFixed(1)} s`);
export const until = (seconds?: number | null) => (seconds ? `until ${new Date(seconds * 1000).toISOString().slice(0, 10)}` : "");
const keyOf = (route: { Route: string; Service: string }) => `${route.Route} → ${route.Service}`;

/** Estimates a quantile from the requests in each bucket, as Prometheus does. In the last bucket, it is the highest bound. */
function quantile(share: number, bounds: (number | null | undefined)[], counts: number[]): number | null {
  let rank = share * counts.reduce((sum, count) => sum + count, 0);
  if (rank === 0) return null;
  for (const [place, count] of counts.entries()) {
    const lower = bounds[place - 1] ?? 0;
    if (count >= rank) return lower + ((bounds[place] ?? lower) - lower) * rank / count;
    rank -= count;
  }
  return bounds.at(-2) ?? null;
}

const boundsOf = (parts: RouteHistory[]) => parts[0]?.Latency.map((bucket) => bucket.UpTo) ?? [];

/** Polls the history of routes on all nodes, since each node's reverse proxy counts its own requests. */
function useHistory(span: string, service: string[]): [RouteHistory[], string] {
  const places = noMonitoring.value ? [] : reachable.value;
  const look = async (signal: AbortSignal) => ({ span, ...await fromNodes(places, (place) => read(place.way, "ListRouteHistory", { span, service }, signal)) });
  const [answer] = usePolled(look, 10_000, span, service.join(), places.map((place) => place.way).join());
  return answer?.span === span ? [answer.found.flatMap(([, own]) => own), answer.silent] : [[], ""];
}

export default function Domains({ routes }: { routes: IngressRoute[] | undefined }) {
  const [latest, trouble] = useHistory("now", []);
  const [chosen, choose] = useState("");
  const rows = routes?.map((route, index) => {
    const own = latest.filter((one) => keyOf(one) === keyOf(route) && (one.Times[0] ?? 0) > Date.now() / 1000 - 120);
    const sum = (series: Series) => own.reduce((sum, one) => sum + (one[series][0] ?? 0), 0);
    const requests = sum("Requests");
    const slow = quantile(0.95, boundsOf(own), boundsOf(own).map((_, bucket) => own.reduce((sum, one) => sum + (one.Latency[bucket]?.Requests[0] ?? 0), 0)));
    const id = [...services.value.values()].find((service) => service.Name === route.Service)?.ID;
    return {
      key: String(index),
      text: keyOf(route),
      cells: [<><Addresses of={[route]} />{route.URLs.length > 0 && route.Route.includes("(") && <code class="quiet">{route.Route}</code>}</>,
        id ? <a href={to("services", id)}>{route.Service}</a> : route.Service, String(route.Port), String(route.Tasks), until(route.CertificateUntil),
        own.length > 0 && rate(requests), requests > 0 && percent(100 * sum("ServerErrors") / requests), slow !== null && latency(slow), route.Trouble],
    };
  });
  const shown = routes?.find((route) => keyOf(route) === chosen) ?? routes?.[0];
  return (
    <>
      <Card title="Routes">
        <Trouble text={trouble} />
        <List label="routes" none="No service has a route." head={["Route", "Service", "Port", "Tasks", "Certificate", "Requests", "5xx", "p95 latency", "Message"]} rows={rows} />
      </Card>
      {routes && shown && <Requests route={shown} all={routes} choose={choose} />}
    </>
  );
}

function Requests({ route, all, choose }: { route: IngressRoute; all: IngressRoute[]; choose: (key: string) => void }) {
  const [span, setSpan] = useState("hour");
  const parts = useHistory(span, [route.Service])[0].filter((one) => keyOf(one) === keyOf(route));
  const marks = useMarks(span, route.Service);
  if (noMonitoring.value) return <Card title="Requests unavailable"><p class="quiet">{noMonitoring.value}</p></Card>;
  const times = grid(parts.map((part) => part.Times), span);
  const places = parts.map((part) => aligned(part.Times, times));
  // From its first request on, a node samples a route for as long as its daemon runs. The last sample may be yet to come.
  const isPartial = times.map((time, at) => at < times.length - 1 && parts.some((part, index) => places[index]?.[at] === -1 && (part.Times[0] ?? 0) < time));
  const partial = times.flatMap((time, at): Period[] => (isPartial[at] && !isPartial[at - 1] ? [[time, times[isPartial.indexOf(false, at)] ?? time]] : []));
  // Without the data of all nodes, a zero would claim too much.
  const sum = (of: (part: RouteHistory) => number[]) =>
    summed(parts.map((part, index) => ({ values: of(part), places: places[index] ?? [] })), times).map((value, at) => (value === 0 && isPartial[at] ? null : value));
  const line = (label: string, series: Series) => ({ label, values: sum((part) => part[series]) });
  const buckets = boundsOf(parts).map((_, bucket) => sum((part) => part.Latency[bucket]?.Requests ?? []));
  const percentiles = [50, 95, 99].map((share) => ({ label: `p${share}`, values: times.map((_, at) => quantile(share / 100, boundsOf(parts), buckets.map((counts) => counts[at] ?? 0))) }));
  const down = [...nodes.value.values()].filter((node) => node.State !== "ready").map((node) => node.Name);
  const common = { times, span, marks, partial };
  const aside = (
    <div class="tools">
      <select aria-label="Route" value={keyOf(route)} onChange={(event) => choose(event.currentTarget.value)}>
        {[...new Set(all.map(keyOf))].map((key) => <option key={key}>{key}</option>)}
      </select>
      <select aria-label="Time range" value={span} onChange={(event) => setSpan(event.currentTarget.value)}>
        <option value="hour">Last hour</option>
        <option value="day">Last 24 hours</option>
      </select>
    </div>
  );
  return (
    <Card title="Requests" aside={aside}>
      {times.length === 0 ? <p class="quiet">No requests yet. Metrics are collected every 10 seconds.</p> : (
        <div class="charts">
          <Chart kind={{ title: "Request rate", unit: rate, least: 1 }} {...common} lines={[line("requests", "Requests")]} />
          <Chart kind={{ title: "Errors", unit: rate, least: 1 }} {...common} lines={[line("4xx", "ClientErrors"), line("5xx", "ServerErrors")]} />
          <Chart kind={{ title: "Latency", unit: latency, least: 0.01, isSum: false }} {...common} lines={percentiles} />
        </div>
      )}
      {down.length > 0 && <p class="quiet">The requests that these nodes have received are missing until they return: {down.join(", ")}.</p>}
      {partial.length > 0 && <p class="quiet">In the gray periods, the data of a node is missing.</p>}
      {times.length > 0 && <Marks of={marks} />}
    </Card>
  );
}
