// Application-level actions, which the manager runs in a worker.

import { act, ask as request, type Json } from "./api";
import type { Member } from "./everywhere";
import type { Service } from "./live";
import { to } from "./route";
import type { ComposeFile } from "./schema";
import { ask, Opener, type Question } from "./ui";
import { quoted } from "./words";

/** A deployment request to the manager. */
export interface Order {
  Name: string;
  Act: "up" | "redeploy" | "rollback" | "stop" | "start" | "restart" | "down" | "templates" | "install" | "catalog" | "update-addon" | "rotate-password" | "copy-addon";
  /** The template to install or describe, the source of a catalog, or the add-on to copy. */
  Source?: string;
  /** The values of a template's parameters. */
  Variables?: Record<string, string>;
  /** The access to the host that an administrator allows a template. */
  AllowedHostAccess?: string[];
  File?: ComposeFile;
  DryRun?: boolean;
  /** The name of a secret with registry credentials. */
  RegistrySecret?: string;
  Release?: number;
  /** Whether a rollback may give mount points other data than they have now. */
  Confirmed?: boolean;
  WithData?: boolean;
  Volumes?: boolean;
  /** Whether an add-on's images are built again. */
  Rebuild?: boolean;
  /** The time that a copy of an add-on is restored to. */
  Time?: string;
}

/** What the worker reports. */
type WorkerEvent = { Type: "log" | "warning" | "failed"; Value: string } | { Type: "template"; Value: Json } | { Type: "succeeded" };

/** The result of a deployment request. `error` is empty after a success. */
interface Outcome {
  error: string;
  warnings: string[];
  templates: Json[];
}

/** Sends a deployment request and streams the accumulated output to `hear`. */
export async function order(what: Order, hear: (words: string) => void = () => {}): Promise<Outcome> {
  const answer = await request("/deploy", { method: "POST", body: what });
  const reader = answer.body?.pipeThrough(new TextDecoderStream()).getReader();
  const outcome: Outcome = { error: "The connection closed before the operation finished. It continues on the manager.", warnings: [], templates: [] };
  let [text, rest] = ["", ""];
  for (let part = await reader?.read(); part && !part.done; part = await reader?.read()) {
    const lines = (rest + part.value).split("\n");
    rest = lines.pop() ?? "";
    for (const event of lines.map((line): WorkerEvent => JSON.parse(line))) {
      if (event.Type === "log") text += event.Value;
      else if (event.Type === "template") outcome.templates.push(event.Value);
      else if (event.Type === "succeeded") outcome.error = "";
      else if (event.Type === "failed") {
        outcome.error = event.Value;
        text += `${event.Value}\n`;
      } else {
        outcome.warnings.push(event.Value);
        text += `WARNING: ${event.Value}\n`;
      }
    }
    hear(text);
  }
  return outcome;
}

/** Sends a deployment request and reports the latest progress line. Returns the warnings. */
export async function carryOut(what: Order, say: (words: string) => void): Promise<string> {
  const { error, warnings } = await order(what, (words) => say(words.trimEnd().split("\n").at(-1) ?? ""));
  if (error) throw new Error(error);
  return warnings.join("\n");
}

function button(verb: string, name: string, text: string, command: string, run: Question["run"]) {
  return <button type="button" onClick={() => ask({ title: `${verb} ${name}`, verb, text, command: () => command, run })}>{verb}</button>;
}

/** Action buttons for an application deployed as services. */
export function ofServices(name: string, services: Service[], isOn: boolean) {
  const deed = (verb: string, act: "stop" | "start" | "restart", text: string) =>
    button(verb, name, text, `gantry compose --project-name ${quoted(name)} ${act}`, (_, __, say) => carryOut({ Name: name, Act: act }, say));
  const remove = async () => (await import("./remove-application")).askToRemoveServices(name, services);
  return (
    <>
      <a class="button main" href={to("deploy", name)}>Edit</a>
      <Opener open={async () => (await import("./redeploy")).askToRedeploy(name)}>Pull and redeploy</Opener>
      {!isOn
        ? deed("Start", "start", "All services will be restored to their previous replica counts.")
        : <>{deed("Restart", "restart", "The containers of each service will be stopped and started again, one at a time.")}{deed("Stop", "stop", "This stops all of the application's containers. Other resources are kept, and you can start it again later.")}</>}
      <Opener kind="danger" open={remove}>Remove</Opener>
    </>
  );
}

/** Action buttons for an application started by docker compose, whose containers are node-local. */
export function ofContainers(name: string, members: Member[]) {
  const elsewhere = members.filter(({ place }) => place.way !== "here").map(({ place }) => place.name);
  const where = elsewhere.length > 0 ? `  # on ${[...new Set(elsewhere)].join(", ")}` : "";
  const running = members.filter(({ container }) => container.State === "running");
  const each = (word: string, those: Member[]) => () => Promise.all(those.map(({ place, container }) => act(place.way, `/containers/${container.Id}/${word}`)));
  const deed = (verb: string, word: string, text: string, those: Member[]) =>
    button(verb, name, text, `docker compose --project-name ${quoted(name)} ${word}${where}`, each(word, those));
  const remove = async () => (await import("./remove-application")).askToRemoveContainers(name, members);
  return (
    <>
      {running.length === 0
        ? deed("Start", "start", "This starts all of the application's containers.", members)
        : <>{deed("Restart", "restart", "This restarts the application's running containers.", running)}{deed("Stop", "stop", "This stops all of the application's containers. Other resources are kept, and you can start it again later.", running)}</>}
      <Opener kind="danger" open={remove}>Remove</Opener>
    </>
  );
}
