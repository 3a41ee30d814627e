// The state of the commits of an application that is deployed from Git.

import { repositoryOf } from "./repositories";
import { to } from "./route";
import type { GitEnvironmentState } from "./schema";
import { Facts, State, usePolled } from "./ui";

const MOODS = { pending: "busy", deploying: "busy", deployed: "good", unchanged: "good", "rolled-back": "off", replaced: "off", failed: "bad", inactive: "off" } as const;

export const short = (commit: string | undefined) => commit?.slice(0, 12) ?? "";

export const CommitState = ({ state }: { state: GitEnvironmentState }) => <State state={state} as={MOODS[state]} />;

/** Shows the commit that runs, and what has become of the latest one. */
export default function Commits({ application }: { application: string }) {
  const [repository] = usePolled(() => repositoryOf(application), 5_000, application);
  const own = repository?.Status?.Environments?.find((one) => one.Application === application);
  if (!repository || !own) return null;
  const log = to("git", repository.Metadata.Name, String(own.History?.at(-1)?.Number ?? ""));
  return (
    <Facts facts={[
      ["Running commit", short(own.DeployedCommit)],
      ["Latest commit", <><a href={log}>{short(own.Commit) || "none"}</a> <CommitState state={own.State ?? "pending"} /></>],
    ]} />
  );
}
