// Requests to the API of any node, and the session.

import { signal } from "@preact/signals";
import { PATHS, type Operations } from "./schema";

/** A JSON document of Docker's API. Gantry's own API has types in `schema.ts`. */
// eslint-disable-next-line @typescript-eslint/no-explicit-any
export type Json = any;

/** Where the session is kept. Other ports of this machine are other places, and don't get it. */
const SESSION = "gantry-session";

function session(): string {
  return localStorage.getItem(SESSION) ?? "";
}

/** Opens a WebSocket as the one who is logged in. */
export function connect(path: string): WebSocket {
  const address = new URL(path, location.href);
  address.protocol = address.protocol.replace("http", "ws");
  const socket = new WebSocket(address, ["gantry", session()]);
  socket.binaryType = "arraybuffer";
  return socket;
}

/** Whether this browser is logged in; undefined until that is known. */
export const isIn = signal<boolean | undefined>(undefined);

/** Why this user sees no alerts and figures, if that is so. */
export const noSystem = signal("");

export class Refusal extends Error {
  constructor(readonly status: number, message: string) {
    super(message);
  }
}

export interface Options {
  method?: string;
  body?: unknown;
  signal?: AbortSignal;
}

/** Sends a request, and returns the answer if it is a success. */
export async function ask(path: string, options: Options = {}): Promise<Response> {
  const { method = "GET", body, signal } = options;
  const headers: Record<string, string> = body === undefined ? {} : { "Content-Type": "application/json" };
  if (session()) headers["Authorization"] = `Bearer ${session()}`;
  const answer = await fetch(path, { method, headers, body: body === undefined ? null : JSON.stringify(body), signal: signal ?? null });
  if (answer.ok) return answer;
  if (answer.status === 401) isIn.value = false;
  const text = await answer.text();
  let message = text.trim() || `${method} ${path}: status ${answer.status}`;
  try {
    message = JSON.parse(text).message ?? message;
  } catch {
    // The answer is the message.
  }
  throw new Refusal(answer.status, message.replace(/^rpc error: code = \w+ desc = /, ""));
}

/** The address of a path in a node's API. */
export function at(node: string, path: string, way = "api"): string {
  return `/${way}/${encodeURIComponent(node)}${path}`;
}

/** What was refused to this page. It would ask again and again, and each refusal is a line in the audit log. */
const refused = new Map<string, Refusal>();
addEventListener("hashchange", () => refused.clear());

/** A JSON document from a node's API. */
export async function get(node: string, path: string, signal?: AbortSignal): Promise<Json> {
  if (noSystem.peek() && /^\/(system\/df|gantry\/(status|history|connections))/.test(path)) throw new Refusal(403, noSystem.peek());
  const address = at(node, path);
  if (refused.has(address)) throw refused.get(address);
  const answer = await ask(address, { signal }).catch((reason) => {
    if (reason.status === 403) refused.set(address, reason);
    throw reason;
  });
  return answer.json();
}

/** Calls a GET operation of Gantry's own API on a node. */
export function read<Id extends keyof Operations>(node: string, id: Id, parameters: Operations[Id]["parameters"], signal?: AbortSignal): Promise<Operations[Id]["response"]> {
  let path = PATHS[id];
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    if (path.includes(`{${name}}`)) path = path.replace(`{${name}}`, encodeURIComponent(String(value)));
    else if (value !== undefined) [value].flat().forEach((one) => query.append(name, String(one)));
  }
  return get(node, query.size ? `${path}?${query}` : path, signal);
}

/** Changes something through a node's API. */
export async function act(node: string, path: string, body?: unknown, method = "POST"): Promise<Json> {
  const text = await (await ask(at(node, path), { method, body })).text();
  return text ? JSON.parse(text.split("\n")[0] ?? "null") : null;
}

/** Logs in with the link's token or a password. */
export async function enter(key: Record<string, unknown>): Promise<void> {
  const answer = await (await ask("/session", { method: "POST", body: key })).json();
  localStorage.setItem(SESSION, answer.Session);
  isIn.value = true;
}

/** Where a tab keeps the ticket of its log-in while it is at a provider. So nobody else can end that log-in, or slip in another. */
const TICKET = "gantry-ticket";

/** Goes to a provider of OpenID Connect. */
export async function visit(provider: string): Promise<void> {
  const begun = await (await ask(`/session/providers/${encodeURIComponent(provider)}`, { method: "POST" })).json();
  sessionStorage.setItem(TICKET, begun.Ticket);
  location.assign(begun.URL);
}

/** Logs in with what a provider has sent the browser back with. */
export async function comeBack(query: URLSearchParams): Promise<void> {
  const ticket = sessionStorage.getItem(TICKET);
  sessionStorage.removeItem(TICKET);
  if (!ticket) throw new Error("This log-in was not begun here. Log in again.");
  if (query.has("error")) throw new Error(`The provider has refused: ${query.get("error_description") ?? query.get("error")}`);
  await enter({ Return: { Ticket: ticket, State: query.get("state") ?? "", Code: query.get("code") ?? "", Issuer: query.get("iss") ?? "" } });
}

/** Marks the address of a tab that gets its session from the one that has opened it. */
export const HANDOVER = "?handover";

/** Opens this page at another manager. The session is in no address, and goes only to a tab that has the manager's certificate. */
export function goOnAt(address: string): void {
  const { origin } = new URL(address);
  const tab = open(`${origin}/${HANDOVER}${location.hash}`);
  const give = (event: MessageEvent) => {
    if (!tab || event.source !== tab || event.origin !== origin) return;
    removeEventListener("message", give);
    tab.postMessage(session(), origin);
  };
  addEventListener("message", give);
}

/** Asks the tab that has opened this one for its session. Without an answer, the user logs in. */
export async function takeOver(): Promise<void> {
  const opener: Window | null = window.opener;
  if (!opener) return;
  const given = await new Promise<unknown>((done) => {
    addEventListener("message", (event) => event.source === opener && done(event.data));
    setTimeout(done, 10_000);
    opener.postMessage(HANDOVER, "*");
  });
  if (typeof given === "string") localStorage.setItem(SESSION, given);
}

export async function leave(): Promise<void> {
  // Without an answer the session ends by itself later.
  await ask("/session", { method: "DELETE" }).catch(() => {});
  localStorage.removeItem(SESSION);
  // The next user of this browser finds nothing of this one.
  location.reload();
}

export function filters(wanted: Record<string, string[]>): string {
  return `filters=${encodeURIComponent(JSON.stringify(wanted))}`;
}
