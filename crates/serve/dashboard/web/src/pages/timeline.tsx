// The history of the cluster or of one application, newest first.

import { useState } from "preact/hooks";
import { read } from "../api";
import { logsAround } from "../period";
import { to } from "../route";
import type { TimelineEvent } from "../schema";
import { Card, List, Page, State, Trouble, usePolled } from "../ui";
import { dateTime, many } from "../words";

const MOODS = { firing: "bad", failed: "bad", resolved: "good", succeeded: "good", canceled: "off", stopped: "off", removed: "off" } as const;
const RANGES = [["720h", "Last 30 days"], ["168h", "Last 7 days"], ["24h", "Last 24 hours"]];

function duration({ Time, EndedAt }: TimelineEvent): string {
  if (!EndedAt) return "ongoing";
  const seconds = Math.round((Date.parse(EndedAt) - Date.parse(Time)) / 1000);
  return seconds === 0 ? "" : seconds < 120 ? `${seconds} s` : seconds < 7_200 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3_600)} h`;
}

export function Timeline({ application }: { application?: string }) {
  const [since, setSince] = useState("720h");
  const [answer, error] = usePolled((signal) => read("here", "GetTimeline", { since, ...(application && { application }) }, signal), 5_000, since, application);
  const range = (
    <select aria-label="Time range" value={since} onChange={(event) => setSince(event.currentTarget.value)}>
      {RANGES.map(([value, title]) => <option key={value} value={value}>{title}</option>)}
    </select>
  );
  const rows = answer?.Events.map((event, index) => ({
    key: String(index),
    text: `${event.Type} ${event.Rule ?? ""} ${event.Status} ${event.About} ${event.Application ?? ""} ${event.Message}`,
    cells: [
      <time dateTime={event.Time}>{dateTime(event.Time)}</time>,
      duration(event),
      event.Type === "alert" ? `${event.Severity} alert ${event.Rule}` : event.Type,
      <State state={event.Status} as={MOODS[event.Status]} />,
      event.Application && !application ? <a href={to("timeline", event.Application)}>{event.About}</a> : event.About,
      <>
        {event.Message} {event.Repeats ? `(${event.Repeats + 1} times) ` : ""}{event.IsSilenced && "(silenced) "}
        {event.Status !== "resolved" && <span class="quiet">{event.Advice} </span>}
      </>,
      event.Application && <a href={logsAround(["applications", event.Application], event)}>Logs</a>,
    ],
  }));
  return (
    <Card title="Alerts, deployments, restarts, node losses and backups" aside={range}>
      <Trouble text={error} />
      <List label="timeline" none="Nothing has happened in this period." head={["Time", "Duration", "Event", "State", "About", "Message", "Details"]} rows={rows?.reverse()} />
      {answer && answer.Omitted > 0 && <p class="quiet">Not shown: {many(answer.Omitted, "earlier event")}. See <code>gantry timeline --until</code>.</p>}
    </Card>
  );
}

/** The page of an application outlasts the application. */
export default function TimelinePage({ application }: { application?: string }) {
  return <Page title={application ? `Timeline of ${application}` : "Timeline"}><Timeline application={application} /></Page>;
}
