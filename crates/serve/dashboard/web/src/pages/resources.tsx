// Gantry's own resources, such as quotas and certificates: one list for each registered kind.

import { get, type Json } from "../api";
import { Remove } from "../everywhere";
import { Card, List, Page, Trouble, usePolled } from "../ui";
import { ago } from "../words";

/** These kinds are shown on the pages of their applications. */
const SHOWN_ELSEWHERE = ["application", "release"];

/** The fields of a spec or a status that are set, in one line. */
function fields(value: Json): string {
  const set = Object.entries(value ?? {}).filter(([, field]) => field !== null && field !== "" && field !== 0);
  return set.map(([key, field]) => `${key}=${typeof field === "string" ? field : JSON.stringify(field)}`).join(", ");
}

async function read(signal: AbortSignal): Promise<[Json, Json[]][]> {
  const kinds: Json[] = await get("here", "/gantry/resources", signal);
  const withResources = async (kind: Json): Promise<[Json, Json[]]> => [kind, await get("here", `/gantry/resources/${kind.Kind}`, signal)];
  return Promise.all(kinds.filter((kind) => !SHOWN_ELSEWHERE.includes(kind.Kind)).map(withResources));
}

export function Resources() {
  const [kinds, error, again] = usePolled(read, 10_000);
  return (
    <Page title="Resources">
      <Trouble text={error} />
      {kinds?.map(([{ Kind: kind, Description: description }, all]) => (
        <Card key={kind} title={`${kind}: ${description}`}>
          <List label={kind} none="None." head={["Name", "Spec", "Status", "Updated", "Action"]}
            rows={all.map(({ Metadata: { Name: name, UpdatedAt: updated }, Spec: spec, Status: status }) => ({
              key: name,
              text: name,
              cells: [name, fields(spec), fields(status), ago(updated),
                <Remove isSmall way="here" path={`/gantry/resources/${kind}/${encodeURIComponent(name)}`} name={name} command={`resource rm ${kind} ${name}`} then={again} />],
            }))} />
        </Card>
      ))}
    </Page>
  );
}
