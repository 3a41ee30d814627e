// API client for all nodes, and session handling.

import { signal } from "@preact/signals";
import { PATHS, type Operations } from "./schema";

/** An untyped Docker API document. The Gantry API types are in `schema.ts`. */
// eslint-disable-next-line @typescript-eslint/no-explicit-any
export type Json = any;

/** The session's localStorage key. localStorage is per origin, so other ports on this host cannot read it. */
const SESSION = "gantry-session";

function session(): string {
  return localStorage.getItem(SESSION) ?? "";
}

/** Opens an authenticated WebSocket. */
export function connect(path: string): WebSocket {
  const address = new URL(path, location.href);
  address.protocol = address.protocol.replace("http", "ws");
  const socket = new WebSocket(address, ["gantry", session()]);
  socket.binaryType = "arraybuffer";
  return socket;
}

/** Whether this browser is logged in; undefined until that is known. */
export const isIn = signal<boolean | undefined>(undefined);

/** The reason this user cannot view what spans all teams; empty if access is allowed. */
export const noSystem = signal("");
/** The reason this user cannot even view the alerts and charts of services. */
export const noMonitoring = signal("");

export class Refusal extends Error {
  constructor(readonly status: number, message: string, readonly kind = "") {
    super(message);
  }
}

export interface Options {
  method?: string;
  /** Sent as JSON, unless it is a `Blob`. */
  body?: unknown;
  headers?: Record<string, string>;
  signal?: AbortSignal;
}

/** Sends a request and returns the response. Throws on an error status. */
export async function ask(path: string, options: Options = {}): Promise<Response> {
  const { method = "GET", body, signal } = options;
  const headers: Record<string, string> = { ...(body !== undefined && { "Content-Type": "application/json" }), ...options.headers };
  if (session()) headers["Authorization"] = `Bearer ${session()}`;
  const answer = await fetch(path, { method, headers, body: body === undefined ? null : body instanceof Blob ? body : JSON.stringify(body), signal: signal ?? null });
  if (answer.ok) return answer;
  if (answer.status === 401) isIn.value = false;
  const text = await answer.text();
  let message = text.trim() || `${method} ${path}: status ${answer.status}`;
  let kind = "";
  try {
    ({ message = message, kind = "" } = JSON.parse(text));
  } catch {
    // Not JSON: use the body as the message.
  }
  throw new Refusal(answer.status, message.replace(/^rpc error: code = \w+ desc = /, ""), kind);
}

/** Returns the URL of an API path on a node. */
export function at(node: string, path: string, way = "api"): string {
  return `/${way}/${encodeURIComponent(node)}${path}`;
}

/** Requests denied on the current page. Cached because each poll would add an audit log entry. */
const refused = new Map<string, Refusal>();
addEventListener("hashchange", () => refused.clear());

/** Fetches JSON from a node's API. */
export async function get(node: string, path: string, signal?: AbortSignal): Promise<Json> {
  const isOfNode = /^\/gantry\/history(\?span=\w+)?$/.test(path);
  if (noSystem.peek() && (isOfNode || /^\/(system\/df|gantry\/connections)/.test(path))) throw new Refusal(403, noSystem.peek());
  const address = at(node, path);
  if (refused.has(address)) throw refused.get(address);
  const answer = await ask(address, { signal }).catch((reason) => {
    if (reason.status === 403) refused.set(address, reason);
    throw reason;
  });
  return answer.json();
}

/** Calls a Gantry API GET operation on a node. */
export function read<Id extends keyof Operations>(node: string, id: Id, parameters: Operations[Id]["parameters"], signal?: AbortSignal): Promise<Operations[Id]["response"]> {
  let path = PATHS[id];
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    if (path.includes(`{${name}}`)) path = path.replace(`{${name}}`, encodeURIComponent(String(value)));
    else if (value !== undefined) [value].flat().forEach((one) => query.append(name, String(one)));
  }
  return get(node, query.size ? `${path}?${query}` : path, signal);
}

/** Sends a mutating request to a node's API. */
export async function act(node: string, path: string, body?: unknown, method = "POST"): Promise<Json> {
  const text = await (await ask(at(node, path), { method, body })).text();
  return text ? JSON.parse(text.split("\n")[0] ?? "null") : null;
}

/** Applies a change to a service's current spec. */
export async function updateService(id: string, change: (spec: Json) => unknown, query = ""): Promise<void> {
  const service = await get("here", `/services/${id}`);
  await change(service.Spec);
  await act("here", `/services/${id}/update?version=${service.Version.Index}${query}`, service.Spec);
}

/** Logs in with a login link token or a password. */
export async function enter(key: Record<string, unknown>): Promise<void> {
  const answer = await (await ask("/session", { method: "POST", body: key })).json();
  localStorage.setItem(SESSION, answer.Session);
  isIn.value = true;
}

/** Storage key for the tab's ticket during a provider login. The ticket stops others from completing or substituting the login. */
const TICKET = "gantry-ticket";

/** Redirects to an OpenID Connect provider. */
export async function visit(provider: string): Promise<void> {
  const begun = await (await ask(`/session/providers/${encodeURIComponent(provider)}`, { method: "POST" })).json();
  sessionStorage.setItem(TICKET, begun.Ticket);
  location.assign(begun.URL);
}

/** Completes the login from the provider's callback parameters. */
export async function comeBack(query: URLSearchParams): Promise<void> {
  const ticket = sessionStorage.getItem(TICKET);
  sessionStorage.removeItem(TICKET);
  if (!ticket) throw new Error("This login was not started in this tab. Log in again.");
  if (query.has("error")) throw new Error(`The identity provider denied the login: ${query.get("error_description") ?? query.get("error")}`);
  await enter({ Return: { Ticket: ticket, State: query.get("state") ?? "", Code: query.get("code") ?? "", Issuer: query.get("iss") ?? "" } });
}

/** Query string of a tab that receives its session from its opener. */
export const HANDOVER = "?handover";

/** Opens this page on another manager. The session never appears in a URL and is only sent to a tab served with the manager's certificate. */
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

/** Requests the session from the opener tab. If there is no response, the user has to log in. */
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
  // If the request fails, the session still expires eventually.
  await ask("/session", { method: "DELETE" }).catch(() => {});
  localStorage.removeItem(SESSION);
  // Reload to clear this user's data from the page.
  location.reload();
}

export function filters(wanted: Record<string, string[]>): string {
  return `filters=${encodeURIComponent(JSON.stringify(wanted))}`;
}
