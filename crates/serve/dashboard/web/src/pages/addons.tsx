// Add-ons: their state, URL, parameters, backups and passwords.

import { useState } from "preact/hooks";
import { act, read } from "../api";
import { carryOut } from "../application";
import { ApplicationLink } from "../everywhere";
import { askForm, flags } from "../form";
import { services } from "../live";
import { route, to } from "../route";
import type { Addon } from "../schema";
import { ask, Card, Command, Facts, List, Page, State, tell, Trouble, usePolled } from "../ui";
import { ago, dateTime } from "../words";
import { Input, readTemplate, REFRESH, useCommand } from "./catalog";
import { Members } from "./plans";

export function Readiness({ addon: { Members: members, Problems: problems } }: { addon: Addon }) {
  const ready = members.filter((member) => member.Ready).length;
  const isGood = ready > 0 && ready === members.length && problems.length === 0;
  return <State state={`${ready} of ${members.length} members ready`} as={isGood ? "good" : "bad"} />;
}

const clients = (addon: Addon) => addon.Clients.map((client) => client.Service || "(hidden)").join(", ");
const backup = ({ Backup: backup }: Addon) => backup && (backup.BackedUpAt ? `${backup.Status}, last ${ago(backup.BackedUpAt)}` : backup.Status);

function Parameters({ addon: { Name: name, Template: type, Parameters: values }, then }: { addon: Addon; then: () => void }) {
  const [template, error] = usePolled(() => readTemplate(type), REFRESH);
  const [edits, setEdits] = useState<Record<string, string>>({});
  const { run, isBusy, result, failure } = useCommand("The update failed.");
  const update = async (variables: Record<string, string>, rebuild: boolean) => {
    if (!(await run({ Name: name, Act: "update-addon", Variables: variables, Rebuild: rebuild }))) return;
    if (!rebuild) setEdits({});
    tell("The add-on was updated");
    then();
  };
  return (
    <Card title="Parameters">
      <Trouble text={error} />
      <form class="narrow" onSubmit={(event) => { event.preventDefault(); void update(edits, false); }}>
        {template?.Parameters.map((one) => (
          <Input key={one.Name} parameter={one} given={edits[one.Name] ?? values[one.Name]} failure={failure} onChange={(value) => setEdits((old) => ({ ...old, [one.Name]: value }))} />
        ))}
        <p class="quiet">A change restarts the members one at a time. A new version stops all of them while the data is upgraded.</p>
        <div class="buttons">
          <button type="submit" class="main" disabled={isBusy}>{isBusy ? "Working…" : "Apply"}</button>
          <button type="button" disabled={isBusy} onClick={() => update({}, true)}>Install security updates</button>
        </div>
      </form>
      {result}
      <Command text={["gantry addon update", name, ...flags("set", Object.entries(edits).map((entry) => entry.join("=")))].join(" ")} />
    </Card>
  );
}

function Actions({ addon }: { addon: Addon }) {
  const name = addon.Name;
  const rotate = () => ask({
    title: `Rotate the password of ${name}`, verb: "Rotate", command: () => `gantry addon rotate-password ${name}`,
    text: "The services that bind the add-on are updated. Other clients need the new URL afterward.",
    run: (_, __, say) => carryOut({ Name: name, Act: "rotate-password" }, say).then(() => tell(`Add-on ${name} has a new password`)),
  });
  const iso = (time: string) => (time ? new Date(time.replace(" ", "T")).toISOString() : undefined);
  const copy = () => askForm({
    title: `Restore ${name} into a new add-on`, verb: "Restore", text: "The original keeps running.",
    fields: {
      copy: { label: "Name", value: `${name}-restored`, isRequired: true, pattern: "[a-z][a-z0-9\\-]*" },
      time: { label: "Time", isHidden: !addon.Recoverable, hint: "Local time as YYYY-MM-DD HH:MM:SS. Leave it empty for the latest state." },
    },
    command: ({ copy, time }) => ["gantry addon restore", name, copy, ...flags("time", time ? [time.replace(" ", "T")] : [])].join(" "),
    run: ({ copy, time }, say) => carryOut({ Name: copy, Act: "copy-addon", Source: name, Time: iso(time) }, say),
  });
  const remove = () => askForm({
    title: `Remove ${name}`, verb: "Remove", isDangerous: true, text: "Backups are kept.",
    fields: { data: { label: "Data and passwords", options: ["Keep", "Delete"] } },
    command: ({ data }) => `gantry addon rm ${data === "Delete" ? "--volumes " : ""}${name}`,
    run: async ({ data }, say) => {
      if (addon.Clients.length > 0) throw new Error(`These services bind the add-on: ${clients(addon)}.`);
      await carryOut({ Name: name, Act: "down", Volumes: data === "Delete" }, say);
      location.hash = to("addons");
    },
  });
  return (
    <>
      {addon.Backup?.BackedUpAt && <button type="button" onClick={copy}>Restore</button>}
      <button type="button" onClick={rotate}>Rotate password</button>
      <button type="button" class="danger" onClick={remove}>Remove</button>
    </>
  );
}

function Details({ name }: { name: string }) {
  const [addon, error, again] = usePolled((signal) => read("here", "InspectAddon", { name }, signal), 3_000, name);
  const [url, setUrl] = useState("");
  const reveal = () => act("here", `/gantry/addons/${name}/url`).then(setUrl, (reason) => tell(reason.message, true));
  const service = [...services.value.values()].find((one) => one.Name === addon?.Service);
  const period = addon?.Recoverable;
  return (
    <Page kind="Add-on" title={name} actions={addon && <Actions addon={addon} />}>
      <Trouble text={error || (addon?.Problems.join(". ") ?? "")} />
      {addon && <>
        <Card title="Overview">
          <Facts facts={[
            ["Type", addon.Template],
            ["State", <Readiness addon={addon} />],
            ["Application", <ApplicationLink name={name} />],
            ["URL", url ? <Command text={url} /> : <button type="button" class="small" onClick={reveal}>Show URL</button>],
            ["Clients", clients(addon) || "none"],
            ["Backups", backup(addon)],
            ["Recoverable", period && `from ${dateTime(period.From)} to ${period.Until ? dateTime(period.Until) : "now"}`],
          ]} />
          <p class="quiet">To connect from your computer, use <code>gantry addon connect {name}</code> or <code>gantry port-forward {name} PORT</code>.</p>
        </Card>
        {service && <Members service={service} />}
        <Parameters addon={addon} then={again} />
      </>}
    </Page>
  );
}

function All() {
  const [all, error] = usePolled((signal) => read("here", "ListAddons", {}, signal), 3_000);
  return (
    <Page title="Databases" actions={<a class="button main" href={to("catalog")}>Create</a>}>
      <Trouble text={error} />
      <Card title="Add-ons">
        <List label="add-ons" none="No add-ons." head={["Name", "Type", "State", "Backups", "Clients"]}
          rows={all?.map((addon) => ({
            key: addon.Name,
            text: `${addon.Name} ${addon.Template}`,
            cells: [<a href={to("addons", addon.Name)}>{addon.Name}</a>, `${addon.Template} ${addon.Parameters.version ?? ""}`, <Readiness addon={addon} />, backup(addon), clients(addon)],
          }))} />
      </Card>
    </Page>
  );
}

export default function Addons() {
  const name = route.value[1];
  return name ? <Details key={name} name={name} /> : <All />;
}
