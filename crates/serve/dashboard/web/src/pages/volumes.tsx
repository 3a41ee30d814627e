// Volume list and detail pages.

import { act, filters, get, noSystem, read, type Json } from "../api";
import { Curves, ofVolume } from "../chart";
import { client, ContainerLink, NodeLink, Remove, useEverywhere } from "../everywhere";
import { askForm, ensureCluster, LABELS, lines, nodeField, pair, wayOfNode as way } from "../form";
import { lost, nodes, services } from "../live";
import { useIsAdministrator } from "../may";
import { to } from "../route";
import type { BackupConfigInput } from "../schema";
import { Fixed, settings } from "../specification";
import { ask, Card, Facts, List, Page, State, Trouble, usePolled, type Bulk, type Row } from "../ui";
import { ago, bytes, many, quoted } from "../words";
import { Happened, isAbout } from "./events";
import { NodeState } from "./overview";
import { BackupCoverage, Recovery, ServiceBackups } from "./plans";

function askToCreate(then: () => void): void {
  const options = (size: string): Record<string, string> => (size ? { filesystem: "btrfs", size } : {});
  askForm({
    title: "Create a volume", verb: "Create",
    fields: {
      name: { label: "Name", isRequired: true },
      node: nodeField(),
      size: { label: "Size limit", hint: "Such as 10g. A volume with a limit uses btrfs and supports snapshots." },
      labels: LABELS,
    },
    command: ({ name, node, size, labels }) => [`${client(way(node))} volume create`, ...Object.entries(options(size)).map((option) => `-o ${quoted(option.join("="))}`),
      ...lines(labels).map((label) => `--label ${quoted(label)}`), quoted(name || "NAME")].join(" "),
    run: async ({ name, node, size, labels }) => {
      // The API would return an existing volume as if it were new.
      if (await get(way(node), `/volumes/${encodeURIComponent(name)}`).catch(() => false)) throw new Error(`Volume ${name} already exists on ${node}.`);
      await act(way(node), "/volumes/create", { Name: name, DriverOpts: options(size), Labels: Object.fromEntries(lines(labels).map(pair)) });
      then();
    },
  });
}

export function Volumes() {
  const [answer, error, again] = useEverywhere(noSystem.value ? "/volumes" : "/system/df?type=volume", 20_000);
  const rows = answer?.found.flatMap(([place, own]) =>
    (own.Volumes ?? []).filter((one: Json) => !one.ClusterVolume).map((one: Json) => ({
      key: `${place.way} ${one.Name}`,
      name: one.Name,
      state: one.UsageData && (one.UsageData.RefCount > 0 ? "in use" : "unused"),
      text: `${one.Name} ${place.name}`,
      cells: [<a href={to("volumes", place.way, one.Name)}>{one.Name}</a>, one.UsageData ? bytes(one.UsageData.Size) : "", one.UsageData ? many(one.UsageData.RefCount, "container") : "", <NodeLink id={place.way} />,
        <Remove isSmall way={place.way} path={`/volumes/${encodeURIComponent(one.Name)}`} name={one.Name} command={`volume rm ${one.Name}`} then={again} />],
    })),
  ).sort((a: Row, b: Row) => (a.state ?? "").localeCompare(b.state ?? "") || (a.name ?? "").localeCompare(b.name ?? ""));
  const wayOf = ({ key }: Row) => key.split(" ")[0] ?? "";
  const remove: Bulk = {
    verb: "Remove", isDangerous: true, text: "All data in these volumes will be permanently deleted.", then: again,
    command: (row) => `${client(wayOf(row))} volume rm ${row.name}`,
    run: (row) => act(wayOf(row), `/volumes/${encodeURIComponent(row.name ?? "")}`, undefined, "DELETE"),
  };
  return (
    <Page title="Volumes" actions={<button type="button" class="main" onClick={() => askToCreate(again)}>Create volume</button>}>
      <Trouble text={error || (answer?.silent ?? "") || lost.value} />
      <Card title={rows ? many(rows.length, "volume") : "Volumes"}>
        <List label="volumes" none="No volumes." head={["Name", "Size", "Used by", "Node", "Actions"]} rows={rows} bulk={[remove]} />
      </Card>
      {!noSystem.value && nodes.value.size > 0 && <BoundVolumes />}
      {!noSystem.value && nodes.value.size > 1 && <Standbys />}
      {nodes.value.size > 0 && <ClusterVolumes />}
      {nodes.value.size > 0 && <Recovery />}
      {nodes.value.size > 0 && <BackupCoverage />}
      {!noSystem.value && <BackupDestination />}
    </Page>
  );
}

/** The user supplies the password. One that was generated here would be lost with the browser tab, and all backups with it. */
function askForDestination(old: BackupConfigInput | undefined, then: () => void): void {
  const password = { type: "password", isRequired: true } as const;
  askForm({
    title: "Set the backup destination", verb: "Save",
    text: <p class="banner">Keep a copy of the password outside the cluster. Without it, no backup can be restored.</p>,
    fields: {
      root: { label: "Destination", errors: /\bRoot:/, value: old?.Root, isRequired: true, hint: "A directory that all nodes share, or s3:https://HOST/BUCKET/PREFIX. Every node needs restic." },
      schedule: { label: "Schedule", errors: /invalid backup schedule/, value: old?.Schedule, hint: "For the cluster state. By default, 0 3 * * *." },
      password: { ...password, label: "Password", errors: /\bPassword:|wrong password/, hint: "At least 20 random characters. For an existing destination, its password." },
      repeated: { ...password, label: "Repeat the password", errors: /do not match/ },
      id: { label: "S3 access key ID", errors: /Access Key Id/i },
      key: { label: "S3 secret access key", type: "password", errors: /request signature/ },
      region: { label: "S3 region", hint: "Optional." },
      pruneId: { label: "S3 access key ID for pruning", hint: "Optional. Only managers get this key, so the other one needs no permission to delete backups." },
      pruneKey: { label: "S3 secret access key for pruning", type: "password" },
      access: { label: "Access", options: ["read-write", "read-only"], value: old?.ReadOnly ? "read-only" : undefined, hint: "A read-only destination is only restored from, as in a drill." },
    },
    command: ({ root, schedule, access }) => `gantry backup init --password-file FILE${access === "read-only" ? " --read-only" : ""}${schedule && ` --schedule ${quoted(schedule)}`} ${quoted(root || "DESTINATION")}`,
    run: async ({ root, schedule, password, repeated, id, key, region, pruneId, pruneKey, access }) => {
      if (password !== repeated) throw new Error("The passwords do not match.");
      const variables = (id: string, key: string) =>
        Object.fromEntries(Object.entries({ AWS_ACCESS_KEY_ID: id, AWS_SECRET_ACCESS_KEY: key, AWS_DEFAULT_REGION: region }).filter(([, value]) => value && root.startsWith("s3:")));
      const spec = {
        Root: root.trim(), Schedule: schedule, Password: password, ReadOnly: access === "read-only",
        Environment: variables(id, key), PruneEnvironment: pruneId ? variables(pruneId, pruneKey) : {},
      };
      await ensureCluster();
      // This fails for a wrong password or wrong credentials, before they replace working ones.
      await act("here", "/gantry/backups/init", spec);
      await act("here", "/gantry/resources/backup-config/default", { Spec: spec }, "PUT").then(then);
    },
  });
}

export function BackupDestination() {
  const isCluster = nodes.value.size > 0;
  const [all, , again] = usePolled(async (signal) => (isCluster ? read("here", "ListBackupConfigResources", {}, signal) : []), 10_000, isCluster);
  const isAdministrator = useIsAdministrator();
  if (!all || !isAdministrator) return null;
  const { Spec: spec, Status: status } = all.find((one) => one.Metadata.Name === "default") ?? {};
  return (
    <Card title="Backup destination" aside={<button type="button" onClick={() => askForDestination(spec, again)}>Set destination</button>}>
      <Trouble text={status?.Error ?? ""} />
      {spec ? <Facts facts={[["Destination", spec.Root + (spec.ReadOnly ? " (read-only)" : "")], ["Last backup of the cluster state", ago(status?.SucceededAt ?? undefined)]]} /> : <p class="quiet">Nothing is backed up until you set a destination.</p>}
    </Card>
  );
}

/** Shows the recorded locations of service volumes, including those on nodes that are down. */
function BoundVolumes() {
  const [all, error] = usePolled((signal) => read("here", "ListBoundVolumes", {}, signal), 10_000);
  const rows = all?.map((volume) => {
    const node = nodes.value.get(volume.NodeID);
    return {
      key: volume.Name,
      text: `${volume.Name} ${node?.Name ?? ""} ${volume.Services.join(" ")}`,
      cells: [volume.Name, <NodeLink id={volume.NodeID} />, node ? <NodeState node={node} /> : <State state="removed" as="bad" />, volume.Services.join(", "), volume.WaitingReason],
    };
  });
  return (
    <Card title="Service volumes">
      <Trouble text={error} />
      {(rows || !error) && <List label="service volumes" none="No service volumes." head={["Name", "Node", "Node status", "Services", "Waiting reason"]} rows={rows} />}
    </Card>
  );
}

function Standbys() {
  const [all, error] = usePolled((signal) => read("here", "ListVolumeStandbyResources", {}, signal), 10_000);
  const rows = all?.flatMap(({ Metadata, Spec, Status }) => !Status || Metadata.DeletedAt ? [] : [{
    key: Metadata.Name,
    text: Metadata.Name,
    cells: [Metadata.Name, <NodeLink id={Status.Source.NodeID} />, Status.NodeID ? <NodeLink id={Status.NodeID} /> : "", `${Spec.IntervalSeconds} s`,
      Status.CopiedAt ? ago(Status.CopiedAt) : "never", Status.Message || (Status.Promoting ? "promoting" : "")],
  }]);
  if (!error && !rows?.length) return null;
  return (
    <Card title="Standby copies">
      <Trouble text={error} />
      {rows && <List label="standby copies" none="No standby copies." head={["Volume", "Node", "Standby node", "Interval", "Copied", "Message"]} rows={rows} />}
    </Card>
  );
}

/** Shows the volumes on shared storage, if there are any. */
function ClusterVolumes() {
  const [answer] = usePolled((signal) => get("here", "/volumes", signal), 10_000);
  const rows = answer?.Volumes?.filter((one: Json) => one.ClusterVolume).map(({ Name, Driver, Status, ClusterVolume: { Spec, PublishStatus } }: Json) => ({
    key: Name,
    text: `${Name} ${Driver} ${Spec.Group ?? ""}`,
    cells: [Name, <State state={Status.State} as={Status.Error ? "bad" : Status.State.startsWith("in use") ? "good" : undefined} />,
      Driver, Spec.AccessMode.Scope, Spec.AccessMode.Sharing, Spec.Availability,
      PublishStatus?.length ? PublishStatus.map((one: Json) => <span key={one.NodeID} class="item"><NodeLink id={one.NodeID} /></span>) : "", Status.Error ?? ""],
  })).sort((a: Row, b: Row) => a.key.localeCompare(b.key));
  if (!rows?.length) return null;
  return (
    <Card title="Cluster volumes">
      <List label="cluster volumes" none="No cluster volumes." head={["Name", "State", "Driver", "Scope", "Sharing", "Availability", "Nodes", "Message"]} rows={rows} />
    </Card>
  );
}

function Snapshots({ way, name }: { way: string; name: string }) {
  const [all, error, again] = usePolled((signal) => read(way, "ListSnapshots", { name }, signal), 10_000, way, name);
  const path = `/gantry/volumes/${name}/snapshots`;
  const create = (
    <button type="button" onClick={() => ask({
      title: `Take a snapshot of ${name}`, verb: "Take snapshot",
      command: () => `gantry volume snapshot create ${name}`,
      run: () => act(way, path).then(again),
    })}>Take snapshot</button>
  );
  return (
    <Card title="Snapshots" aside={create}>
      <Trouble text={error} />
      <List label="snapshots" none="No snapshots." head={["Name", "Created", "Actions"]}
        rows={all?.map((one) => ({
          key: one.Name,
          cells: [one.Name, ago(one.CreatedAt), <Remove isSmall way={way} path={`${path}/${one.Name}`} name={one.Name} command={`volume snapshot rm ${name} ${one.Name}`} then={again} />],
        }))} />
    </Card>
  );
}

export function VolumePage({ way, name }: { way: string; name: string }) {
  const path = `/volumes/${encodeURIComponent(name)}`;
  const [answer, error] = usePolled(async (signal) => Promise.all([
    get(way, path, signal),
    get(way, `/containers/json?all=1&${filters({ volume: [name] })}`, signal),
  ]), 5_000, way, name);
  // Poll infrequently: computing the size scans every file.
  const [usage] = usePolled((signal) => get(way, "/system/df?type=volume", signal), 60_000, way, name);
  if (!answer) return <Page title="Volume">{error ? <Trouble text={error} /> : <p class="quiet">Loading…</p>}</Page>;
  const [volume, users] = answer;
  const size = usage?.Volumes?.find((one: Json) => one.Name === name)?.UsageData?.Size;
  const mount = (container: Json) => container.Mounts.find((mount: Json) => mount.Name === name);
  const owners = [...services.value.values()].filter((service) => users.some((container: Json) => container.Labels?.["com.docker.swarm.service.id"] === service.ID));
  const remove = <Remove way={way} path={path} name={name} command={`volume rm ${name}`} text="All data in this volume will be permanently deleted." then={() => (location.hash = to("volumes"))} />;
  return (
    <Page kind="Volume" title={name} actions={remove}>
      <Trouble text={error} />
      <Facts facts={[
        ["Node", <NodeLink id={way} />],
        ["Size", size === undefined ? "" : bytes(size)],
        ["Available", volume.Status?.SizeBytes && `${bytes(volume.Status.AvailableBytes)} of ${bytes(volume.Status.SizeBytes)}`],
        ["Driver", volume.Driver],
        ["Created", ago(volume.CreatedAt)],
        ["Mount point", volume.Mountpoint],
        ...settings(volume.Options, volume.Labels),
      ]} />
      <Card title={`Mounted by ${many(users.length, "container")}`}>
        <List label="containers" none="Not mounted by any container." head={["Container", "State", "Mount path", "Access", "Actions"]}
          rows={users.map((container: Json) => ({
            key: container.Id,
            cells: [<ContainerLink way={way} id={container.Id} name={container.Names[0]?.slice(1)} />, <State state={container.State} />,
              mount(container)?.Destination, mount(container)?.RW === false ? "read-only" : "read-write",
              <a class="button small" href={to("containers", way, container.Id, "files")}>Files</a>],
          }))} />
      </Card>
      {owners.map((service) => <ServiceBackups key={service.ID} service={service} />)}
      {volume.Options?.filesystem && <Snapshots way={way} name={name} />}
      <Curves of={[ofVolume(way, name)]} none="No data yet. Directory-backed volumes are measured while mounted by a running container." />
      <Fixed spec={volume} />
      <Happened on={way} is={(event) => event.Type === "volume" && isAbout(name, event)} />
    </Page>
  );
}
