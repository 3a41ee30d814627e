// Routes with their certificates, request rates, errors and latencies.

import { useState } from "preact/hooks";
import { noMonitoring, read } from "../api";
import { aligned, Chart } from "../chart";
import { fromNodes } from "../everywhere";
import { reachable, services } from "../live";
import { to } from "../route";
import { Addresses } from "../routes";
import type { IngressRoute, RouteHistory } from "../schema";
import { Card, List, Trouble, usePolled } from "../ui";
import { percent } from "../words";

type Series = "Requests" | "ClientErrors" | "ServerErrors" | "Seconds";

const rate = (value: number) => `${Number(value.toPrecision(2))}/s`;
const latency = (seconds: number) => (seconds < 1 ? `${Number((seconds * 1000).toPrecision(2))} ms` : `${seconds.toFixed(1)} s`);
export const until = (seconds?: number | null) => (seconds ? `until ${new Date(seconds * 1000).toISOString().slice(0, 10)}` : "");
const keyOf = (route: { Route: string; Service: string }) => `${route.Route} → ${route.Service}`;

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
    const id = [...services.value.values()].find((service) => service.Name === route.Service)?.ID;
    return {
      key: String(index),
      text: keyOf(route),
      cells: [<><Addresses of={[route]} />{route.URLs.length > 0 && route.Route.includes("(") && <code class="quiet">{route.Route}</code>}</>,
        id ? <a href={to("services", id)}>{route.Service}</a> : route.Service, String(route.Port), String(route.Tasks), until(route.CertificateUntil),
        own.length > 0 && rate(requests), requests > 0 && percent(100 * sum("ServerErrors") / requests), requests > 0 && latency(sum("Seconds") / requests), route.Trouble],
    };
  });
  const shown = routes?.find((route) => keyOf(route) === chosen) ?? routes?.[0];
  return (
    <>
      <Card title="Routes">
        <Trouble text={trouble} />
        <List label="routes" none="No service has a route." head={["Route", "Service", "Port", "Tasks", "Certificate", "Requests", "5xx", "Latency", "Message"]} rows={rows} />
      </Card>
      {routes && shown && <Requests route={shown} all={routes} choose={choose} />}
    </>
  );
}

function Requests({ route, all, choose }: { route: IngressRoute; all: IngressRoute[]; choose: (key: string) => void }) {
  const [span, setSpan] = useState("hour");
  const parts = useHistory(span, [route.Service])[0].filter((one) => keyOf(one) === keyOf(route));
  if (noMonitoring.value) return <Card title="Requests unavailable"><p class="quiet">{noMonitoring.value}</p></Card>;
  const step = span === "hour" ? 10 : 300;
  const times = [...new Set(parts.flatMap((part) => part.Times.map((time) => Math.round(time / step) * step)))].sort((a, b) => a - b);
  const line = (label: string, series: Series) => {
    const each = parts.map((part) => aligned(part.Times, part[series], step));
    return { label, values: times.map((time) => each.reduce((sum, at) => sum + (at(time) ?? 0), 0)) };
  };
  const requests = line("requests", "Requests");
  const mean = line("mean", "Seconds").values.map((seconds, place) => (requests.values[place] ? seconds / requests.values[place] : null));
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
          <Chart kind={{ title: "Request rate", unit: rate, least: 1 }} times={times} span={span} lines={[requests]} />
          <Chart kind={{ title: "Errors", unit: rate, least: 1 }} times={times} span={span} lines={[line("4xx", "ClientErrors"), line("5xx", "ServerErrors")]} />
          <Chart kind={{ title: "Mean latency", unit: latency, least: 0.01 }} times={times} span={span} lines={[{ label: "mean", values: mean }]} />
        </div>
      )}
    </Card>
  );
}
