// Service list and detail pages.

import { act, filters, get, updateService as update, type Json } from "../api";
import { Curves, ofContainer, ofService } from "../chart";
import { ApplicationLink, ImageLink, NodeLink, TaskLink } from "../everywhere";
import { lazy } from "../lazy";
import { count, current, firing, here, nodeName, nodes, services, stateOf, wayTo, type Port, type Service, type Task } from "../live";
import { Logs } from "../logs";
import { to } from "../route";
import { Addresses, useRoutes } from "../routes";
import { Specification } from "../specification";
import { ask, Card, Facts, List, Opener, Page, State, Tabs, chosenTab, usePolled, type Bulk, type Row } from "../ui";
import { ago, image, many } from "../words";
import { Happened, isAbout } from "./events";
import { Members, Plans } from "./plans";
import { JobList, Runs } from "./runs";

const AlertRules = lazy(() => import("../service-form"));
const Domains = lazy(() => import("./domains"));

/** Returns the host for published port links: the page's hostname or, on localhost, the connected node's address. */
function host(): string {
  if (!["localhost", "127.0.0.1"].includes(location.hostname)) return location.hostname;
  const address = nodes.value.get(here.value?.NodeID ?? "")?.Addr || "localhost";
  return address.includes(":") ? `[${address}]` : address;
}

function PortLink({ port: { PublishedPort: published, TargetPort: target, Protocol: protocol, PublishMode: mode } }: { port: Port }) {
  const words = `${published}→${target}/${protocol}`;
  // Only routing mesh ports are published on every node.
  if (protocol !== "tcp" || mode === "host" || !published) return <>{words}</>;
  const scheme = target === 443 || target === 8443 ? "https" : "http";
  return <a href={`${scheme}://${host()}:${published}`} target="_blank" rel="noreferrer" title="Open in new tab">{words}</a>;
}

export function Ports({ service }: { service: Service }) {
  return <>{(service.Ports ?? []).map((port, place) => <>{place > 0 && ", "}<PortLink port={port} /></>)}</>;
}

const isJob = (service: Service) => service.Mode.endsWith("job");
const isTransient = (service: Service) => Boolean(service.HasRuns) && service.Wanted === 0;

/** Returns a node that runs the service and therefore has its image. */
function wayToImage(service: Service): string {
  return wayTo(current(service).find((task) => ["running", "unhealthy"].includes(task.State))?.NodeID);
}

const restart = (id: string) => update(id, (spec) => (spec.TaskTemplate.ForceUpdate = (spec.TaskTemplate.ForceUpdate ?? 0) + 1));

const BULK: Bulk[] = [
  { verb: "Restart", command: ({ name }) => `gantry service update --force ${name}`, run: ({ key }) => restart(key) },
  { verb: "Remove", isDangerous: true, text: "Volumes will be kept.", command: ({ name }) => `gantry service rm ${name}`, run: ({ key }) => act("here", `/services/${key}`, undefined, "DELETE") },
];

/** Returns the word under which the state filter lists a service. */
function summary(service: Service): string {
  const { running, done, wanted } = count(service);
  return wanted === 0 && running === 0 ? "stopped" : running + done < wanted ? "degraded" : running > 0 ? "running" : "completed";
}

/** Lists all services, or one application's services. */
export function ServiceList({ of, label, none, isOfOne = false }: { of: Service[]; label: string; none: string; isOfOne?: boolean }) {
  const rows: Row[] = [...of].sort((a, b) => a.Name.localeCompare(b.Name)).map((service) => ({
    key: service.ID,
    name: service.Name,
    state: summary(service),
    text: [service.Name, service.Application, service.Image, service.Mode].join(" "),
    cells: [
      <a href={to("services", service.ID)}>{service.Name}</a>,
      <Health service={service} />,
      <ImageLink way={wayToImage(service)} name={service.Image} id={service.ImageID} />,
      !isOfOne && service.Application && <ApplicationLink name={service.Application} />,
      Boolean(service.Ports?.length) && <Ports service={service} />,
    ],
  }));
  const isIdle = ({ state }: Row) => Number(state === "stopped" || state === "completed");
  rows.sort((a, b) => isIdle(a) - isIdle(b));
  return <List label={label} bulk={BULK} head={["Name", "State", "Image", "Application", "Ports"]} rows={rows} none={none} />;
}

export function Services() {
  const all = [...services.value.values()].filter((service) => !service.HasRuns);
  const jobs = all.filter(isJob);
  const others = all.filter((service) => !isJob(service));
  return (
    <Page title="Services" actions={<><Opener open={async () => (await import("../job-form")).askToCreateJob()}>Create job</Opener><a class="button main" href={to("deploy")}>Deploy</a></>}>
      <Card title={many(others.length, "service")}>
        <ServiceList of={others} label="services" none="No services yet. Run `gantry up` to deploy an application from a Compose file." />
      </Card>
      {jobs.length > 0 && <Card title={many(jobs.length, "job")}><ServiceList of={jobs} label="jobs" none="" /></Card>}
      {all.length < services.value.size && <JobList />}
    </Page>
  );
}

export function Health({ service }: { service: Service }) {
  const { running, done, wanted } = count(service);
  const has = (rule: string) => firing.value.some((alert) => alert.Rule === rule && alert.About === service.Name);
  if (has("VolumeUnavailable")) return <State state="volume unavailable" as="bad" />;
  if (has("TaskFails")) return <State state={`${running} of ${wanted} running, crash loop`} as="bad" />;
  if (service.AwaitsPromotion && !has("TasksMissing")) return <State state="awaiting promotion" as="busy" />;
  if (service.Update?.State === "updating") return <State state="updating" as="busy" />;
  if (isTransient(service)) return <State state={running > 0 ? "running" : "idle"} as="good" />;
  if (wanted === 0) return <State state="stopped" as="off" />;
  if (isJob(service)) return <State state={`${done} of ${wanted} completed`} as={done >= wanted ? "good" : "busy"} />;
  if (done >= wanted) return <State state="completed" as="good" />;
  const isTroubled = has("TasksMissing") || current(service).some((task) => task.Error);
  return <State state={`${running} of ${wanted - done} running`} as={running + done >= wanted ? "good" : isTroubled ? "bad" : "busy"} />;
}

function actions(service: Service) {
  const { ID: id, Name: name } = service;
  const again = isJob(service) ? "Run again" : "Restart";
  // An image that is pinned by its ID came from no registry, and one that has only a digest has no tag to follow.
  const canPull = !service.ImageID && !/^sha256:|(?:^|\/)[^:/]+@/.test(service.Image);
  return (
    <>
      {service.AwaitsPromotion !== undefined && (
        <>
          <button type="button" class="main" disabled={!service.AwaitsPromotion} onClick={() => ask({
            title: `Promote ${name}`, verb: "Promote", text: "The new version will replace the old version and receive all traffic.",
            command: () => `gantry service promote ${name}`,
            run: () => act("here", `/gantry/services/${id}/promote`),
          })}>Promote</button>
          <button type="button" onClick={() => ask({
            title: `Abort the update of ${name}`, verb: "Abort update", text: "The new version will be stopped. The old version will keep running.",
            command: () => `gantry service abort ${name}`,
            run: () => act("here", `/gantry/services/${id}/abort`),
          })}>Abort update</button>
        </>
      )}
      {service.Mode === "replicated" && !isTransient(service) && (
        <button type="button" onClick={() => ask({
          title: `Scale ${name}`, verb: "Scale",
          input: { label: "Replicas", type: "number", min: 0, value: String(service.Wanted ?? 1) },
          command: (number) => `gantry service scale ${name}=${number}`,
          run: (number) => update(id, (spec) => (spec.Mode.Replicated.Replicas = Number(number))),
        })}>Scale</button>
      )}
      <Opener open={async () => (await import("../service-form")).askToUpdate(service)}>Update</Opener>
      {!isTransient(service) && <button type="button" onClick={() => ask({
        title: `${again} ${name}`, verb: again, text: isJob(service) ? "The entire job will run again." : "All containers will be replaced in a rolling restart.",
        option: canPull && { label: `Pull ${image(service.Image)} again`, details: [] },
        command: (_, isPulled) => `gantry service update --force${isPulled ? ` --image ${image(service.Image)}` : ""} ${name}`,
        run: async (_, isPulled) => (isPulled ? (await import("../service-form")).pullAndRestart(service) : restart(id)),
      })}>{again}</button>}
      <button type="button" onClick={() => ask({
        title: `Roll back ${name}`, verb: "Roll back", text: "The service will revert to its previous spec.",
        command: () => `gantry service rollback ${name}`,
        run: () => update(id, () => {}, "&rollback=previous"),
      })}>Roll back</button>
      <button type="button" class="danger" onClick={() => ask({
        title: `Remove ${name}`, verb: "Remove", isDangerous: true, text: "The service's containers will be stopped. Volumes will be kept.",
        command: () => `gantry service rm ${name}`,
        run: async () => {
          await act("here", `/services/${id}`, undefined, "DELETE");
          location.hash = to("services");
        },
      })}>Remove</button>
    </>
  );
}

const TABS = ["Tasks", "Log", "Usage", "Alerts", "Events", "Specification"];

export function ServicePage({ id }: { id: string }) {
  const service = services.value.get(id);
  const page = ["services", id];
  const routes = useRoutes(service ? [service] : []);
  if (!service) return <Page title="Service"><p>This service no longer exists.</p></Page>;
  const extra = [...(routes.length > 0 ? ["Domains"] : []), ...(service.IsStateful ? ["Members"] : []), ...(service.HasPlans ? ["Plans"] : [])];
  const tabs = !service.HasRuns ? ["Tasks", ...extra, ...TABS.slice(1)] : ["Runs", ...TABS.slice(isTransient(service) ? 2 : 0)];
  const tab = chosenTab(tabs, page);
  const running = current(service).filter((task) => ["running", "unhealthy"].includes(task.State) && task.ContainerID);
  return (
    <Page kind={isJob(service) || service.HasRuns ? "Job" : "Service"} title={service.Name} actions={actions(service)}>
      <Facts facts={[
        ["Address", routes.length > 0 && <Addresses of={routes} />],
        ["State", <Health service={service} />],
        ["Image", <ImageLink way={wayToImage(service)} name={service.Image} id={service.ImageID} />],
        ["Application", service.Application && <ApplicationLink name={service.Application} />],
        ["Ports", Boolean(service.Ports?.length) && <Ports service={service} />],
        ["Last update", service.Update && <><State state={service.Update.State} /> {service.Update.Message}</>],
      ]} />
      <Tabs names={tabs} page={page} />
      {tab === "Runs" && <Runs service={service} />}
      {tab === "Tasks" && <Tasks service={service} />}
      {tab === "Domains" && <Domains routes={routes} />}
      {tab === "Alerts" && <AlertRules service={service} />}
      {tab === "Members" && <Members service={service} />}
      {tab === "Plans" && <Plans service={service} />}
      {tab === "Log" && <Logs of={[{ way: "here", path: `/services/${id}/logs`, isService: true }]} services={{ service: id }} />}
      {tab === "Usage" && <Curves of={[ofService(id, "all containers")]} each={running.map((task) => ofContainer(wayTo(task.NodeID), task.ContainerID ?? "", taskName(task)))} />}
      {tab === "Events" && <Happened is={(event) => isAbout(id, event)} />}
      {tab === "Specification" && <Specification id={id} application={service.Application} />}
    </Page>
  );
}

function taskName(task: Task): string {
  return task.Slot ? String(task.Slot) : nodeName(task.NodeID);
}

function Tasks({ service }: { service: Service }) {
  const own = current(service).sort((a, b) => a.Slot - b.Slot || nodeName(a.NodeID).localeCompare(nodeName(b.NodeID)));
  const [all] = usePolled<Json[]>((signal) => get("here", `/tasks?${filters({ service: [service.ID] })}`, signal), 5_000, service.ID);
  const shown = new Set(own.map((task) => task.ID));
  const past = (all ?? []).filter((task) => !shown.has(task.ID));
  past.sort((a, b) => b.Status.Timestamp.localeCompare(a.Status.Timestamp));
  const container = (way: string, id: string | undefined) => id && <a href={to("containers", way, id)}>{id.slice(0, 12)}</a>;
  return (
    <>
      <Card title="Current tasks">
        <List label="tasks" none="No tasks are scheduled." head={["Task", "State", "Node", "Since", "Container", "Reason", "Actions"]}
          rows={own.map((task) => ({
            key: task.ID,
            text: `${task.Slot} ${task.State} ${nodeName(task.NodeID)} ${task.Error}`,
            cells: [<TaskLink id={task.ID} name={taskName(task)} />, <State state={stateOf(task)} />, <NodeLink id={task.NodeID} />, ago(task.Since), container(wayTo(task.NodeID), task.ContainerID), task.Error ?? "",
              ["running", "unhealthy"].includes(task.State) && task.ContainerID && <a class="button small" href={to("containers", wayTo(task.NodeID), task.ContainerID, "terminal")}>Terminal</a>],
          }))} />
      </Card>
      {past.length > 0 && (
        <Card title="Task history">
          <List label="past tasks" none="" head={["Task", "State", "Node", "Ended", "Container", "Reason"]}
            rows={past.map((task) => ({
              key: task.ID,
              text: `${task.Slot} ${task.Status.State} ${task.Status.Err}`,
              cells: [<TaskLink id={task.ID} name={String(task.Slot ?? nodeName(task.NodeID))} />, <State state={task.Status.State} />, <NodeLink id={task.NodeID} />, ago(task.Status.Timestamp),
                container(wayTo(task.NodeID), task.Status.ContainerStatus?.ContainerID), task.Status.Err ?? task.Status.Message ?? ""],
            }))} />
        </Card>
      )}
    </>
  );
}
