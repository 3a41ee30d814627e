// Numbers, times and states for people.

import { signal } from "@preact/signals";

/** Changes once a second, for ages that grow. */
export const now = signal(Date.now());
setInterval(() => (now.value = Date.now()), 1_000);

const UNITS = ["B", "kB", "MB", "GB", "TB"];

/** A size as Docker writes it. */
export function bytes(size: number): string {
  let unit = 0;
  while (size >= 1000 && unit < UNITS.length - 1) {
    size /= 1000;
    unit += 1;
  }
  return `${size >= 100 || unit === 0 ? Math.round(size) : size.toPrecision(3)} ${UNITS[unit]}`;
}

export function percent(value: number): string {
  return `${value >= 10 ? Math.round(value) : value.toFixed(1)} %`;
}

/** How long ago something was. */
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

export function many(number: number, one: string, more = `${one}s`): string {
  return `${number} ${number === 1 ? one : more}`;
}

/** A container's name without the ids that the managers put there: `web.1`. */
export function container(name: string): string {
  return name.replace(/^\//, "").replace(/(?:\.[a-z0-9]{25})+$/, "") || name;
}

/** A word of a command line that people may copy. Labels can have anything in them. */
export function quoted(word: string): string {
  return /^[\w.@%+=:,/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/** The part of an image's name that people know it by. */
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
