// What an application's page shows first: whether it works, what runs, and what has failed.

import type { ComponentChildren } from "preact";
import { read } from "./api";
import { CommitState, short } from "./git-state";
import { firing, type Service } from "./live";
import { Alarm } from "./pages/overview";
import { to } from "./route";
import type { GitRepositoryResource } from "./schema";
import { releases } from "./specification";
import { Facts, State, usePolled } from "./ui";
import { ago } from "./words";

export default function Summary({ name, own, repository, facts }: { name: string; own: Service[]; repository?: GitRepositoryResource; facts: [string, ComponentChildren][] }) {
  // An application of docker compose has neither.
  const [all] = usePolled((signal) => releases(name, signal), 5_000, name);
  const [status] = usePolled((signal) => read("here", "InspectApplication", { name }, signal), 3_000, name);
  const [release, deployment] = [all?.find((one) => one.State === "succeeded"), status?.Deployments.at(-1)];
  const git = repository?.Status?.Environments?.find((one) => one.Application === name);
  const deployments = to("applications", name, "deployments");
  const reasons = [deployment?.Error, ...(deployment?.Failures ?? []).map((one) => `${one.Service}: ${one.Reason}`)].filter(Boolean);
  const failures = [
    deployment?.State === "failed" && `The deployment from ${ago(deployment.StartedAt)} failed: ${reasons.join("; ")}`,
    git?.State === "failed" && `Commit ${short(git.Commit)} failed to deploy.`,
    repository?.Status?.Error,
  ].filter(Boolean);
  const alerts = firing.value.filter((alert) => alert.Owner?.["com.docker.stack.namespace"] === name || own.some((service) => service.Name === alert.About));
  return (
    <>
      <Facts facts={[
        ...facts,
        ["Release", release && <><a href={deployments}>{release.Number}</a>, {ago(release.Created)}{release.User && ` by ${release.User}`}</>],
        ["Deployment", deployment?.State === "running" && <State state="in progress" as="busy" />],
        ["Running commit", short(git?.DeployedCommit)],
        ["Latest commit", git && <><a href={deployments}>{short(git.Commit) || "none"}</a> <CommitState state={git.State} /></>],
      ]} />
      {failures.length + alerts.length > 0 && (
        <ul class="alerts" aria-label="Failures">
          {failures.map((text) => <li key={text} class="critical"><p>{text} <a href={deployments}>View deployments</a></p></li>)}
          {alerts.map((alert) => <Alarm key={`${alert.Rule} ${alert.About} ${alert.Node}`} alert={alert} />)}
        </ul>
      )}
    </>
  );
}
