// Links to the logs of a period. The period is the end of the URL, in Unix seconds.

import { route, to } from "./route";
import type { TimelineEvent } from "./schema";

export type Period = [since: number, until: number];

/** Seconds of logs to show before and after an event. */
const MARGIN = 60;

export const logsOf = (page: string[], period: Period) => to(...page, "log", ...period.map((time) => String(Math.round(time))));

/** Returns when an event began and ended. */
export function periodOf({ Time, EndedAt }: TimelineEvent): Period {
  return [Date.parse(Time) / 1000, (EndedAt ? Date.parse(EndedAt) : Date.now()) / 1000];
}

export function logsAround(page: string[], event: TimelineEvent): string {
  const [since, until] = periodOf(event);
  return logsOf(page, [since - MARGIN, until + MARGIN]);
}

/** Returns the current page without its tab, if it has logs. */
export function pageWithLogs(): string[] | undefined {
  const length = { applications: 2, services: 2, tasks: 2, containers: 3 }[route.value[0] ?? ""];
  return length && route.value.length >= length ? route.value.slice(0, length) : undefined;
}

/** Returns the period that the URL selects. */
export function chosenPeriod(): Period | undefined {
  const [tab, since, until] = route.value.slice(-3);
  return tab === "log" && Number(since) > 0 && Number(until) > 0 ? [Number(since), Number(until)] : undefined;
}
