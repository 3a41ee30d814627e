// The members, plans and backups of a service.

import { act, get, read, type Json } from "../api";
import type { Service } from "../live";
import { to } from "../route";
import type { BackupView, Plan } from "../schema";
import { ask, Card, List, State, Trouble, usePolled } from "../ui";
import { ago, bytes } from "../words";

const MOODS = { idle: "off", running: "busy", paused: "off", failed: "bad", complete: "good", canceled: "off" } as const;

export function Members({ service: { ID: id, Name: name } }: { service: Service }) {
  const [all, error, again] = usePolled((signal) => read("here", "ListMembers", { id }, signal), 2_000, id);
  const replace = (member: string) => ask({
    title: `Replace ${member}`, verb: "Replace", isDangerous: true,
    text: "The member will start with empty volumes, and must get its data from the other members. The old data stays on its node.",
    command: () => `gantry member replace ${name} ${member}`,
    run: () => act("here", `/gantry/services/${id}/members/${member}/replace`).then(again),
  });
  return (
    <Card title="Members">
      <Trouble text={error} />
      <List label="members" none="No members yet." head={["Name", "State", "Role", "Lag", "Node", "Address", "Message", "Actions"]}
        rows={all?.map((member) => ({
          key: member.Name,
          text: `${member.Name} ${member.Role} ${member.Node}`,
          cells: [member.Name, <State state={member.Ready ? "ready" : "not ready"} as={member.Ready ? "good" : "bad"} />, member.Role, member.Lag, member.Node, member.Address, member.Message,
            <button type="button" class="small danger" onClick={() => replace(member.Name)}>Replace</button>],
        }))} />
    </Card>
  );
}

/** Returns the commands that make sense for a plan. Gantry itself starts those that have a target, and the two built-in ones. */
function commands(name: string, state: string, hasStepsLeft: boolean, isRollout: boolean): string[] {
  const cancel = isRollout ? [] : ["Cancel"];
  if (state === "running") return ["Pause", ...cancel];
  if (state === "paused") return ["Resume", ...cancel];
  if (state === "failed" && hasStepsLeft) return ["Retry", "Skip", ...cancel];
  return isRollout || ["replace", "restore"].includes(name) ? [] : ["Start"];
}

/** Warns of downtime. The conditions follow `add_backup` in the planner, which only runs when the plan starts. */
function BackupNotice({ id }: { id: string }) {
  const [service] = usePolled((signal) => get("here", `/services/${id}`, signal), 60_000, id);
  if (!service) return null;
  const { Labels: labels, Mounts: mounts = [] } = service.Spec.TaskTemplate.ContainerSpec;
  const volumes = mounts.filter((mount: Json) => mount.Type === "volume" && !mount.ReadOnly);
  const isDump = { ...labels, ...service.Spec.Labels }["gantry.backup.command"];
  const isSnapshot = volumes.length === 1 && volumes[0].VolumeOptions?.DriverConfig?.Options?.filesystem;
  return isDump || isSnapshot ? null : <p class="banner">This stops the service, one replica at a time. Each starts again when its latest changes have been uploaded.</p>;
}

export function Plans({ service: { ID: id, Name: name } }: { service: Service }) {
  const [all, error, again] = usePolled((signal) => read("here", "ListServicePlans", { id }, signal), 2_000, id);
  const control = (plan: string, verb: string) => ask({
    title: `${verb} plan ${plan}`, verb: `${verb} ${verb === "Skip" ? "step" : "plan"}`, isDangerous: verb === "Skip",
    text: plan === "backup" && verb === "Start" && <BackupNotice id={id} />,
    command: () => `gantry plan ${verb.toLowerCase()} ${name} ${plan}`,
    run: () => act("here", `/gantry/services/${id}/plans/${plan}/${verb.toLowerCase()}`).then(again),
  });
  const rows = all?.map(({ Step: step, Plan: { Name: plan = "", State: state = "idle", Steps: steps = [], Message: message, SucceededAt: succeeded, Target: target } }) => ({
    key: plan,
    text: `${plan} ${state}`,
    cells: [plan, <State state={state} as={MOODS[state as keyof typeof MOODS]} />, `${steps.filter((one) => one.State !== "pending").length} of ${steps.length}`,
      succeeded && ago(succeeded), state === "failed" ? message : [step, message].filter(Boolean).join(": "),
      commands(plan, state, Boolean(step), Boolean(target)).map((verb) => <span key={verb} class="item"><button type="button" class="small" onClick={() => control(plan, verb)}>{verb}</button></span>)],
  }));
  const backup = all?.find((view) => view.Plan.Name === "backup")?.Plan;
  return (
    <>
      <Card title="Plans">
        <Trouble text={error} />
        <List label="plans" none="No plans." head={["Name", "State", "Steps", "Last success", "Message", "Actions"]} rows={rows} />
      </Card>
      {backup && <Backups id={id} name={name} plan={backup} />}
    </>
  );
}

/** Shows the backups of a service, which include its volumes. */
export function ServiceBackups({ service: { ID: id, Name: name, Application: application } }: { service: Service }) {
  const [all] = usePolled((signal) => read("here", "ListServicePlans", { id }, signal), 2_000, id);
  const plan = all?.find((view) => view.Plan.Name === "backup")?.Plan;
  if (plan) return <Backups id={id} name={name} plan={plan} />;
  // The next deployment would remove a label that is not in the Compose file.
  const advice = application
    ? <>add <code>{"x-gantry: {backup: true}"}</code> to the service in <a href={to("deploy", application)}>the Compose file of {application}</a></>
    : <>add the label <code>gantry.backup=true</code> to <a href={to("services", id)}>the service</a></>;
  return all ? <Card title={`Backups of ${name}`}><p class="quiet">Backups are off. To turn them on, {advice}.</p></Card> : null;
}

/** Lists the backups, and reloads them whenever the backup plan succeeds. */
function Backups({ id, name, plan: { SucceededAt: latest, State: state, Message: message } }: { id: string; name: string; plan: Plan }) {
  // Poll infrequently: each request opens the restic repository.
  const [all, error] = usePolled((signal) => read("here", "ListBackups", { id }, signal), 30_000, id, latest);
  // A backup has one snapshot for each replica, and is restored as a whole.
  const key = (backup: BackupView) => `${backup.Origin} ${backup.ID}`;
  const backups = all && [...new Map(all.map((snapshot) => [key(snapshot), snapshot])).values()].reverse();
  const sources = (backup: BackupView) => all?.filter((one) => key(one) === key(backup)).map((one) => one.Source).sort().join(", ");
  const restore = ({ ID: backup, Origin: origin, IsCurrent: isCurrent, Cluster: cluster }: BackupView) => ask({
    title: `Restore ${name}`, verb: "Restore", isDangerous: true,
    text: `The data of all replicas will be replaced with backup ${backup}${isCurrent ? "" : `, which is from origin ${origin} in cluster ${cluster}`}.`,
    command: () => `gantry backup restore ${isCurrent ? "" : `--origin ${origin} `}${name} ${backup}`,
    run: () => act("here", `/gantry/services/${id}/restore?${new URLSearchParams({ backup, origin })}`).then(() => `Started to restore ${name}`),
  });
  const start = () => ask({
    title: `Back up ${name}`, verb: "Back up", text: <BackupNotice id={id} />, command: () => `gantry plan start ${name} backup`,
    run: () => act("here", `/gantry/services/${id}/plans/backup/start`).then(() => `Started a backup of ${name}`),
  });
  return (
    <Card title={`Backups of ${name}`} aside={<button type="button" disabled={state === "running"} onClick={start}>{state === "running" ? "Backing up…" : "Back up now"}</button>}>
      <Trouble text={error || (state === "failed" ? `The last backup failed: ${message}` : "")} />
      <List label="backups" none="No backups yet." head={["ID", "State", "Sources", "Taken", "Origin", "Actions"]}
        rows={backups?.map((backup) => ({
          key: key(backup),
          cells: [backup.ID, backup.IsUnknown ? <State state="unknown" as="bad" /> : backup.Complete ? <State state="complete" /> : <State state="incomplete" as="bad" />, sources(backup), ago(backup.Time),
            backup.IsCurrent ? "current" : backup.Origin,
            backup.Complete && <button type="button" class="small danger" onClick={() => restore(backup)}>Restore</button>],
        }))} />
    </Card>
  );
}

/** Lists every service that has data, with the state of its backups. */
export function BackupCoverage() {
  const [all, , again] = usePolled((signal) => read("here", "ListBackupCoverage", {}, signal), 5_000);
  if (!all?.length) return null;
  const confirm = (id: string, name: string, isPaused: boolean) => ask({
    title: `Confirm the data of ${name}`, verb: "Confirm",
    text: isPaused ? "The current data will be backed up from now on. The earlier backups are kept." : "The smaller backups will count as normal ones, and the earlier backups will expire as usual.",
    command: () => `gantry backup confirm ${name}`,
    run: () => act("here", `/gantry/services/${id}/backups/confirm`).then(again),
  });
  return (
    <Card title="Backup coverage">
      <List label="backup coverage" none="" head={["Service", "Status", "Last backup", "Size", "Last check", "Last verified", "Omitted", "Actions"]}
        rows={all.map(({ ServiceID: id, Service: name, Status: status, BackedUpAt: taken, Bytes: size, CheckedAt: checked, VerifiedAt: verified, Omitted: omitted }) => ({
          key: id,
          text: `${name} ${status}`,
          cells: [<a href={to("services", id)}>{name}</a>, <State state={status} as={status === "ok" ? "good" : ["none", "shared", "pending", "read-only"].includes(status) ? "off" : "bad"} />,
            taken ? ago(taken) : "none", taken && bytes(size), checked ? ago(checked) : "none", verified ? ago(verified) : "none", omitted.join(", "),
            ["paused", "shrunk"].includes(status) && <button type="button" class="small" onClick={() => confirm(id, name, status === "paused")}>Confirm data</button>],
        }))} />
    </Card>
  );
}

/** The progress of `gantry backup recover`, until it is confirmed. */
export function Recovery() {
  const [found, , again] = usePolled((signal) => read("here", "ListRecoveryResources", {}, signal), 2_000);
  const status = found?.[0]?.Status;
  if (!status) return null;
  const confirm = () => ask({
    title: "Confirm that the old cluster is gone", verb: "Confirm",
    text: "Backups, jobs, Git deployments and notifications will resume. Services that still wait for their data stay stopped. Do not confirm a drill.",
    command: () => "gantry backup confirm --recovery",
    run: () => act("here", "/gantry/backups/recovery", { Confirm: true }).then(again),
  });
  return (
    <Card title="Recovery">
      <List label="recovered services" none="The cluster had no services." head={["Service", "State", "Backup", "Message"]}
        rows={Object.entries(status.Services).map(([name, { Phase: phase, BackedUpAt: taken, Message: message }]) => ({
          key: name,
          cells: [name, <State state={phase} as={phase === "running" ? "good" : phase === "failed" ? "bad" : phase === "stopped" ? "off" : "busy"} />, taken ? ago(taken) : "none", message],
        }))} />
      <div class="actions"><button type="button" onClick={confirm}>Confirm recovery</button></div>
    </Card>
  );
}
