// Formatting of numbers, times and states.

import { signal } from "@preact/signals";

/** Ticks every second to refresh relative times. */
export const now = signal(Date.now());
setInterval(() => (now.value = Date.now()), 1_000);

const UNITS = ["B", "kB", "MB", "GB", "TB"];

/** Formats a size like Docker. */
export function bytes(size: number): string {
  let unit = 0;
  while (size >= 1000 && unit < UNITS.length - 1) {
    size /= 1000;
    unit += 1;
  }
  return `${size >= 100 || unit === 0 ? Math.round(size) : size.toPrecision(3)} ${UNITS[unit]}`;
}

export function percent(value: number): string {
  return `${value >= 10 ? Math.round(value) : value.toFixed(1)}%`;
}

/** Formats a relative time. */
export function ago(time: string | number | undefined): string {
  const at = typeof time === "number" ? time * 1000 : Date.parse(time ?? "");
  if (!at || at < 0) return "never";
  const seconds = Math.max(0, Math.round((now.value - at) / 1000));
  for (const [size, word] of [[86_400, "day"], [3_600, "hour"], [60, "minute"]] as const) {
    const number = Math.floor(seconds / size);
    if (number >= 1) return `${number} ${word}${number === 1 ? "" : "s"} ago`;
  }
  return seconds < 5 ? "just now" : `${seconds} seconds ago`;
}

/** Formats a time, or milliseconds since the epoch, as `2027-01-05 03:00:00` in the local time zone. */
export const dateTime = (time: string | number) => new Date(time).toLocaleString("sv");

export function many(number: number, one: string, more = `${one}s`): string {
  return `${number} ${number === 1 ? one : more}`;
}

/** Strips generated IDs from a container name: `web.1`. */
export function container(name: string): string {
  return name.replace(/^\//, "").replace(/(?:\.[a-z0-9]{25})+$/, "") || name;
}

/** Shell-quotes an argument for a copyable command. Labels can contain arbitrary characters. */
export function quoted(word: string): string {
  return /^[\w.@%+=:,/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/** Returns the familiar form of an image reference. */
export function image(name: string): string {
  return name.replace(/@sha256:.*/, "").replace(/^(?:docker\.io\/(?:library\/)?)/, "").replace(/^sha256:(.{12}).*/, "$1");
}

export type Mood = "good" | "busy" | "bad" | "off";

const MOODS: Record<string, Mood> = {
  running: "good", ready: "good", complete: "good", healthy: "good", active: "good", completed: "good",
  failed: "bad", rejected: "bad", orphaned: "bad", down: "bad", unhealthy: "bad", dead: "bad", disconnected: "bad",
  paused: "bad", rollback_paused: "bad", rollback_completed: "bad",
  succeeded: "good", idle: "good", missed: "bad", failing: "bad", stuck: "bad", late: "bad", skipped: "off", stopped: "off",
  exited: "off", shutdown: "off", remove: "off", created: "off", drain: "off", pause: "off", unknown: "off",
};

export function mood(state: string): Mood {
  return MOODS[state] ?? "busy";
}
