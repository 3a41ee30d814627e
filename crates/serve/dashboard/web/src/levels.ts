// Log level detection for common log formats.

/** The severity of a log line. */
export type Level = "error" | "warning" | "info" | "debug";

/** Most severe first. */
export const LEVELS: Level[] = ["error", "warning", "info", "debug"];

const WORDS: Record<string, Level> = {
  e: "error", f: "error", err: "error", error: "error", fatal: "error", panic: "error", crit: "error", critical: "error", severe: "error", alert: "error", emerg: "error",
  w: "warning", warn: "warning", warning: "warning",
  i: "info", info: "info", information: "info", notice: "info", log: "info",
  d: "debug", debug: "debug", trace: "debug", verbose: "debug",
};

// `level=warn`, `"severity":"ERROR"`, and the numeric levels of pino and bunyan.
const FIELD = /(?:^|[\s{,"'.])(?:level|lvl|severity|levelname)["']?\s*[=:]\s*["']?(\w+)/i;
// klog format: `E1224 16:30:15`.
const LETTER = /^([EWIF])\d{4} \d\d:/;
// `ERROR`, `[error]`, `<warn>`, `error:` near the beginning.
const WORD = /(?:^|[\s|])(?:[[<(](\w+)[\]>)]|([A-Z]{3,11})\b|([A-Za-z]+):(?=\s))/g;
const NEAR = 120;
const TRACE = /^(?:Traceback \(|panic: |Exception in thread |Uncaught |Unhandled |[\w.]*(?:Error|Exception)(?::|$))/;

function ofNumber(number: number): Level {
  return number >= 50 ? "error" : number >= 40 ? "warning" : number >= 30 ? "info" : "debug";
}

export function levelOf(text: string): Level | undefined {
  const field = FIELD.exec(text)?.[1] ?? LETTER.exec(text)?.[1];
  if (field) return /^\d+$/.test(field) ? ofNumber(Number(field)) : WORDS[field.toLowerCase()];
  for (const [, ...found] of text.slice(0, NEAR).matchAll(WORD)) {
    const word = found.find(Boolean)?.toLowerCase() ?? "";
    if (word.length > 1 && WORDS[word]) return WORDS[word];
  }
  return TRACE.test(text) ? "error" : undefined;
}

/** Returns whether a line continues the previous one, as in a stack trace. */
export function isContinued(text: string): boolean {
  return /^(?:\s+\S|Caused by: |goroutine \d)/.test(text);
}
