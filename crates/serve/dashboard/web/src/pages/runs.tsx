// Job list, run history and run logs.

import { useState } from "preact/hooks";
import { act, read } from "../api";
import type { Service } from "../live";
import { Logs } from "../logs";
import { to } from "../route";
import type { Attempt, Job, Run } from "../schema";
import { ask, Card, Facts, List, State, Trouble, usePolled } from "../ui";
import { ago, many } from "../words";

const time = (stamp?: string | null) => (stamp ? new Date(stamp).toLocaleString("sv") : "");
const took = ({ StartedAt: from, EndedAt: until }: Run | Attempt) => (from && until ? `${((Date.parse(until) - Date.parse(from)) / 1000).toFixed(1)} s` : "");
const how = (job: Job) => <State state={job.Trouble?.Kind ?? job.State} />;

function when({ Settings: { Schedule: schedule, Zone: zone, After: after } }: Job): string {
  const leaders = after.map((leader) => `after ${leader.Job}${leader.On === "success" ? "" : `:${leader.On}`}`);
  return [...(schedule ? [`${schedule} (${zone})`] : []), ...leaders].join("; ") || "on demand";
}

export function JobList() {
  const [jobs = [], trouble] = usePolled((signal) => read("here", "ListJobs", {}, signal), 5_000);
  const rows = [...jobs].sort((a, b) => a.Name.localeCompare(b.Name)).map((job) => ({
    key: job.ID,
    text: `${job.Name} ${job.State} ${job.Trouble?.Kind ?? ""}`,
    cells: [<a href={to("services", job.ID)}>{job.Name}</a>, how(job), when(job), job.Last ? <><State state={job.Last.State} /> {ago(job.Last.EndedAt ?? undefined)}</> : "", time(job.Next)],
  }));
  return (
    <Card title={many(jobs.length, "scheduled or on-demand job")}>
      <Trouble text={trouble} />
      <List label="scheduled or on-demand jobs" head={["Name", "State", "Schedule", "Last run", "Next run"]} rows={rows} none="" />
    </Card>
  );
}

export function Runs({ service: { ID: id, Name: name } }: { service: Service }) {
  const path = `/gantry/jobs/${id}`;
  const [answer, trouble, again] = usePolled((signal) => Promise.all([read("here", "InspectJob", { id }, signal), read("here", "ListJobRuns", { id, limit: 100 }, signal)]), 2_000, id);
  const [chosen, choose] = useState(0);
  if (!answer) return <Trouble text={trouble} />;
  const [job, runs] = answer;
  const shown = runs.find((run) => run.Number === chosen);
  const button = (verb: string, action: string, text: string) => (
    <button type="button" onClick={() => ask({
      title: `${verb} ${name}`, verb, text,
      command: () => `gantry job ${action} ${name}`,
      run: () => act("here", `${path}/${action}`).then(again),
    })}>{verb}</button>
  );
  const buttons = (
    <div class="actions">
      {button("Run", "run", "Dependent jobs will also run.")}
      {job.State === "paused" ? button("Resume", "resume", "Runs missed while the job was paused will be skipped.") : button("Pause", "pause", "Runs in progress will continue.")}
      {runs.some((run) => !run.EndedAt) && button("Stop", "stop", "All unfinished runs will be stopped.")}
    </div>
  );
  return (
    <>
      <Trouble text={trouble} />
      <Facts facts={[["Job status", <>{how(job)} {job.Trouble?.Detail}</>], ["Schedule", when(job)], ["Next run", time(job.Next)]]} />
      <Card title="Runs" aside={buttons}>
        <List label="runs" none="No runs yet." head={["Run", "State", "Scheduled for", "Duration", "Reason"]}
          rows={runs.map((run) => ({
            key: run.ID,
            text: `${run.Number} ${run.State} ${run.Reason}`,
            cells: [<button type="button" aria-pressed={run === shown} onClick={() => choose(run.Number)}>View run {run.Number}</button>, <State state={run.State} />, time(run.Due), took(run), run.Reason],
          }))} />
      </Card>
      {shown && <Attempts run={shown} />}
      {shown && <Logs key={chosen} of={[{ way: "here", path: `${path}/runs/${chosen}/logs` }]} />}
    </>
  );
}

function Attempts({ run }: { run: Run }) {
  const rows = run.Shards.flatMap((shard) => (shard.Attempts ?? []).map((attempt, place) => ({
    key: `${shard.Name}.${place}`,
    text: `${shard.Name} ${attempt.State} ${attempt.Node}`,
    cells: [shard.Name, <State state={attempt.State} />, attempt.Node, took(attempt), String(attempt.ExitCode ?? ""), attempt.Reason ?? ""],
  })));
  return <Card title={`Attempts for run ${run.Number}`}><List label="attempts" none="No attempts." head={["Shard", "State", "Node", "Duration", "Exit code", "Reason"]} rows={rows} /></Card>;
}
