// The releases of an application, with their build logs.

import { useState } from "preact/hooks";
import { filters, get, read, type Json } from "../api";
import { carryOut } from "../application";
import { releases, type Release } from "../specification";
import { ask, Card, List, Trouble, usePolled } from "../ui";
import { ago, many, quoted } from "../words";

/** Lists the services changed by a release. */
function changes(release: Release, before: Release | undefined): string {
  const old = before?.Services ?? {};
  const changed = Object.keys(release.Services).filter((key) => JSON.stringify(release.Services[key]) !== JSON.stringify(old[key]));
  const gone = Object.keys(old).filter((key) => !release.Services[key]);
  return [...changed, ...gone.map((key) => `${key} removed`)].join(", ");
}

const hasSucceeded = (release: Release) => release.State === "succeeded";

/** Lists the release's services that have been removed, or that serve the version of another deployment. */
export function replaced(release: Release, deployed: Json[]): string[] {
  const hash = (spec: Json) => spec.Labels?.["com.docker.compose.config-hash"];
  const serving = deployed.map((service) => service.GantryStagedUpdate?.StableSpec ?? service.Spec);
  const isServed = (spec: Json) => serving.some((other) => other.Name === spec.Name && hash(other) === hash(spec));
  return Object.keys(release.Services).filter((key) => !isServed(release.Services[key]));
}

/** The state of a release as `gantry releases` shows it, with its reason. */
function state(release: Release, all: Release[], deployed: Json[]): string {
  if (release === all.find(hasSucceeded)) {
    const keys = replaced(release, deployed);
    return keys.length > 0 ? `modified: ${keys.join(", ")}` : "current";
  }
  return release.State === "running" ? "deploying" : [release.State, release.Reason].filter(Boolean).join(": ");
}

export default function Releases({ name }: { name: string }) {
  const own = filters({ label: [`com.docker.stack.namespace=${name}`] });
  const [found, error, again] = usePolled((signal) => Promise.all([releases(name, signal), get("here", `/services?${own}`, signal)]), 5_000, name);
  const [all, deployed] = found ?? [];
  const [data] = usePolled((signal) => read("here", "ListReleaseData", { name }, signal), 5_000, name);
  const snapshotTime = (release: Release) => data?.find((it) => it.Release === release.Number && !it.Error)?.TakenAt;
  const [shown, show] = useState(0);
  const back = async (number: number, isConfirmed: boolean, say: (words: string) => void, withData = false) => {
    await carryOut({ Name: name, Act: "rollback", Release: number, Confirmed: isConfirmed, WithData: withData }, say);
    again();
  };
  return (
    <>
      <Card title={all ? many(all.length, "release") : "Releases"}>
        <Trouble text={error} />
        <List label="releases" none="No releases yet. `gantry up` creates a release whenever it applies changes." head={["Release", "State", "Created", "User", "Source", "Changes", "Actions"]}
          rows={all?.map((release, place) => ({
            key: String(release.Number),
            cells: [String(release.Number), state(release, all, deployed), ago(release.Created), release.User, release.Source,
              changes(release, all.slice(place + 1).find(hasSucceeded)), <div class="actions">
              <button type="button" class="small" aria-pressed={shown === release.Number} onClick={() => show(release.Number)}>Build log</button>
              {place > 0 && hasSucceeded(release) && (
              <button type="button" class="small" onClick={() => ask({
                title: `Roll back ${name} to release ${release.Number}`, verb: "Roll back", text: "All services will revert to the selected release. This creates a new release.",
                option: { label: "Continue even if a service gets other volumes than it has now", details: [] },
                command: (_, isConfirmed) => `gantry rollback${isConfirmed ? " --yes" : ""} --project-name ${quoted(name)} ${release.Number}`,
                run: (_, isConfirmed, say) => back(release.Number, isConfirmed, say),
              })}>Roll back</button>
              )}
              {snapshotTime(release) && (
              <button type="button" class="small" onClick={() => ask({
                title: `Roll back ${name} to release ${release.Number} with its data`, verb: "Roll back",
                text: `All services stop, and their local volumes and the bind mounts in the project directory return to the snapshot from ${ago(snapshotTime(release) ?? "")}. The newer data is set aside. Other storage and add-ons are not rewound.`,
                command: () => `gantry rollback --with-data --project-name ${quoted(name)} ${release.Number}`,
                run: (_, __, say) => back(release.Number, true, say, true),
              })}>Roll back with data</button>
              )}
            </div>],
          }))} />
      </Card>
      {shown > 0 && <BuildLog key={shown} name={name} number={shown} />}
    </>
  );
}

function BuildLog({ name, number }: { name: string; number: number }) {
  const [files, error] = usePolled((signal) => read("here", "GetReleaseFiles", { name, number: String(number) }, signal), 60_000);
  return (
    <Card title={`Build log of release ${number}`}>
      <Trouble text={error} />
      {files && (files.BuildLog ? <pre class="log" tabIndex={0}>{files.BuildLog}</pre> : <p class="quiet">This release built no images.</p>)}
    </Card>
  );
}
