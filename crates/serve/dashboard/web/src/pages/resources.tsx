// Gantry resources, such as quotas and certificates, with one list per registered kind.

import { get, read } from "../api";
import { Remove } from "../everywhere";
import { PATHS, type KindInfo, type Metadata } from "../schema";
import { Card, List, Page, Trouble, usePolled } from "../ui";
import { ago } from "../words";

/** These kinds have pages of their own. */
const SHOWN_ELSEWHERE = ["application", "release", "channel", "history-page", "ingress-config", "node-pool", "node-rollout", "rebalance", "catalog", "catalog-template", "git-repository", "git-log", "image-update"];

/** Formats the non-empty fields of a spec or status on one line. */
function fields(value: object | null): string {
  const set = Object.entries(value ?? {}).filter(([, field]) => field !== null && field !== "" && field !== 0);
  return set.map(([key, field]) => `${key}=${typeof field === "string" ? field : JSON.stringify(field)}`).join(", ");
}

/** A resource of any kind, including kinds added after the dashboard was built. */
interface Resource {
  Metadata: Metadata;
  Spec: object;
  Status: object | null;
}

async function readAll(signal: AbortSignal): Promise<[KindInfo, Resource[]][]> {
  const kinds = await read("here", "ListKinds", {}, signal);
  const withResources = async (kind: KindInfo): Promise<[KindInfo, Resource[]]> => [kind, await get("here", `${PATHS.ListKinds}/${kind.Kind}`, signal)];
  return Promise.all(kinds.filter((kind) => !SHOWN_ELSEWHERE.includes(kind.Kind)).map(withResources));
}

export function Resources() {
  const [kinds, error, again] = usePolled(readAll, 10_000);
  return (
    <Page title="Other resources">
      <Trouble text={error} />
      {kinds?.map(([{ Kind: kind, Description: description }, all]) => (
        <Card key={kind} title={`${kind}: ${description}`}>
          <List label={kind} none="No resources." head={["Name", "Spec", "Status", "Updated", "Actions"]}
            rows={all.map(({ Metadata: { Name: name, UpdatedAt: updated }, Spec: spec, Status: status }) => ({
              key: name,
              text: name,
              cells: [name, fields(spec), fields(status), ago(updated ?? undefined),
                <Remove isSmall way="here" path={`/gantry/resources/${kind}/${encodeURIComponent(name)}`} name={name} command={`resource rm ${kind} ${name}`} then={again} />],
            }))} />
        </Card>
      ))}
    </Page>
  );
}
