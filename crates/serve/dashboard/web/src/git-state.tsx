// The state of the commits of an application that is deployed from Git.

import type { GitEnvironmentState } from "./schema";
import { State } from "./ui";

const MOODS = { pending: "busy", deploying: "busy", deployed: "good", unchanged: "good", "rolled-back": "off", replaced: "off", failed: "bad", inactive: "off" } as const;

export const short = (commit: string | undefined) => commit?.slice(0, 12) ?? "";

export const CommitState = ({ state }: { state: GitEnvironmentState }) => <State state={state} as={MOODS[state]} />;
