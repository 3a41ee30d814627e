// The Git repositories that applications and secrets belong to.

import { read } from "./api";
import type { GitRepositoryResource } from "./schema";

/** Returns none if they cannot be listed: the pages that mention them must work without a cluster or the permission. */
export const readRepositories = (signal?: AbortSignal) => read("here", "ListGitRepositoryResources", {}, signal).catch((): GitRepositoryResource[] => []);

/** Returns the repository that deploys an application, which may be one of its previews. */
export function findRepository(all: GitRepositoryResource[], application: string): GitRepositoryResource | undefined {
  return all.find(({ Metadata: { Name: name }, Status: status }) => (
    name === application || status?.Environments?.some((one) => one.Application === application && one.State !== "inactive")
  ));
}

export const repositoryOf = async (application: string) => findRepository(await readRepositories(), application);
