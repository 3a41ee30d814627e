import { read } from "./api";
import { usePolled } from "./ui";

/** Returns whether the user may change the cluster itself, or undefined until that is known. Lists look empty to those who may not read them. */
export function useIsAdministrator(): boolean | undefined {
  return usePolled((signal) => read("here", "ReviewAccess", { verb: "update", kind: "swarm" }, signal), 60_000)[0]?.Allowed;
}
