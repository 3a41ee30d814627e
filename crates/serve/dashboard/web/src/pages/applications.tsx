// Application list and detail pages.

import { filters, read } from "../api";
import { ofContainers, ofServices } from "../application";
import { Curves, ofContainer, ofService } from "../chart";
import { applicationOf, ContainerLink, ImageLink, NodeLink, useContainers, type Member } from "../everywhere";
import { lazy } from "../lazy";
import { count, services, type Service } from "../live";
import { Logs } from "../logs";
import { to } from "../route";
import { Addresses, useRoutes } from "../routes";
import { Card, Facts, List, Opener, Page, State, Tabs, chosenTab, Trouble, usePolled } from "../ui";
import { many } from "../words";
import { Happened, isAbout } from "./events";
import { ServiceList } from "./services";

const Domains = lazy(() => import("./domains"));
const Timeline = lazy(async () => ({ default: (await import("./timeline")).Timeline }));
const Releases = lazy(() => import("./releases"));

/** Polls containers created by docker compose, excluding task containers. */
function useOwnContainers(label: string): { all: Member[] | undefined; trouble: string } {
  const { all, trouble } = useContainers(filters({ label: [label] }));
  return { all: all?.filter(({ container }) => !container.Labels["com.docker.swarm.task.id"]), trouble };
}

/** Returns a test for whether any of some services is started. A job has no replicas between its runs, so only its state tells. */
function useStarted(): (own: Service[]) => boolean {
  const hasJobs = [...services.value.values()].some((service) => service.HasRuns);
  const [jobs] = usePolled(async (signal) => (hasJobs ? read("here", "ListJobs", {}, signal) : []), 3_000, hasJobs);
  return (own) => own.some((service) => service.Wanted !== 0 || jobs?.some((job) => job.ID === service.ID && job.State !== "stopped"));
}

function Whole({ own, containers, isStarted }: { own: Service[]; containers: Member[]; isStarted: boolean }) {
  const meant = own.filter((service) => service.Wanted !== 0);
  const running = meant.filter((service) => count(service).running + count(service).done >= count(service).wanted).length
    + containers.filter(({ container }) => container.State === "running").length;
  const all = meant.length + containers.length;
  if (all === 0 && isStarted) return <State state="jobs only" as="good" />;
  if (running === 0 && (all === 0 || containers.length === all)) return <State state="stopped" as="off" />;
  return <State state={`${running} of ${all} running`} as={running === all ? "good" : running === 0 ? "bad" : "busy"} />;
}

export function Applications() {
  const { all, trouble } = useOwnContainers("com.docker.compose.project");
  const names = new Map<string, { own: Service[]; containers: Member[] }>();
  const of = (name: string) => {
    const known = names.get(name) ?? { own: [], containers: [] };
    names.set(name, known);
    return known;
  };
  for (const service of services.value.values()) if (service.Application) of(service.Application).own.push(service);
  for (const member of all ?? []) of(applicationOf(member.container.Labels)).containers.push(member);
  const routes = useRoutes([...services.value.values()]);
  const routesTo = (own: Service[]) => routes.filter((route) => own.some((service) => service.Name === route.Service));
  const isStarted = useStarted();
  const isOn = (name: string) => isStarted(of(name).own) || of(name).containers.some(({ container }) => container.State === "running");
  const rows = [...names].sort(([a], [b]) => Number(isOn(b)) - Number(isOn(a)) || a.localeCompare(b)).map(([name, { own, containers }]) => ({
    key: name,
    text: [name, ...routesTo(own).map((route) => route.Route)].join(" "),
    state: isOn(name) ? "started" : "stopped",
    cells: [
      <a href={to("applications", name)}>{name}</a>,
      routesTo(own).length > 0 && <Addresses of={routesTo(own)} />,
      <Whole own={own} containers={containers} isStarted={isStarted(own)} />,
      [own.length > 0 && many(own.length, "service"), containers.length > 0 && many(containers.length, "container")].filter(Boolean).join(", "),
    ],
  }));
  return (
    <Page title="Applications" actions={<><Opener open={async () => (await import("../run-image")).askToRun()}>Run an image</Opener><a class="button main" href={to("deploy")}>Deploy</a></>}>
      <Trouble text={trouble} />
      <Card title={many(rows.length, "application")}>
        <List label="applications" none="No applications yet. Run `gantry up` to deploy one from a Compose file." head={["Name", "Address", "State", "Workloads"]} rows={rows} />
      </Card>
    </Page>
  );
}

const Commits = lazy(() => import("../git-state"));
const ImageUpdates = lazy(() => import("../image-updates"));
const TABS = ["Parts", "Domains", "Releases", "Log", "Usage", "Timeline", "Events"];

export function ApplicationPage({ name }: { name: string }) {
  const page = ["applications", name];
  const tab = chosenTab(TABS, page);
  const own = [...services.value.values()].filter((service) => service.Application === name).sort((a, b) => a.Name.localeCompare(b.Name));
  const { all, trouble } = useOwnContainers(`com.docker.compose.project=${name}`);
  const containers = all ?? [];
  const routes = useRoutes(own);
  const isStarted = useStarted()(own);
  if (own.length + containers.length === 0) {
    return (
      <Page kind="Application" title={name}>
        <Trouble text={trouble} />
        <p>{all ? <>This application has no services or containers. <a href={to(...page, "log")}>Search the logs that are kept</a></> : "Loading…"}</p>
        {all && tab === "Log" && <Logs of={[]} services={{ application: name }} />}
      </Page>
    );
  }
  // Only services have routes, releases and a history.
  const tabs = own.length > 0 ? TABS : TABS.filter((name) => !["Domains", "Releases", "Timeline"].includes(name));
  const short = (service: Service) => service.Name.replace(`${name}_`, "");
  const called = ({ container }: Member) => container.Names[0]?.slice(1) ?? container.Id;
  return (
    <Page kind="Application" title={name} actions={own.length > 0 ? ofServices(name, own, isStarted) : ofContainers(name, containers)}>
      <Trouble text={trouble} />
      <Facts facts={[["Address", routes.length > 0 && <Addresses of={routes} />], ["State", <Whole own={own} containers={containers} isStarted={isStarted} />]]} />
      <Commits application={name} />
      <ImageUpdates application={name} />
      <Tabs names={tabs} page={page} />
      {tab === "Parts" && own.length > 0 && <Card title={many(own.length, "service")}><ServiceList isOfOne of={own} label="services" none="" /></Card>}
      {tab === "Parts" && containers.length > 0 && (
        <Card title={many(containers.length, "container")}>
          <List label="containers" none="" head={["Name", "State", "Image", "Node"]}
            rows={containers.map(({ place, container }) => ({
              key: container.Id,
              text: `${called({ place, container })} ${container.State} ${place.name}`,
              cells: [<ContainerLink way={place.way} id={container.Id} name={called({ place, container })} />, <State state={container.State} />,
                <ImageLink way={place.way} name={container.Image} id={container.ImageID} />, <NodeLink id={place.way} />],
            }))} />
        </Card>
      )}
      {tab === "Domains" && <Domains routes={routes} />}
      {tab === "Releases" && <Releases name={name} />}
      {tab === "Log" && <Logs services={own.length > 0 ? { application: name } : undefined} of={[
        ...own.map((service) => ({ way: "here", path: `/services/${service.ID}/logs`, name: short(service), isService: true })),
        ...containers.map((member) => ({ way: member.place.way, path: `/containers/${member.container.Id}/logs`, name: called(member) })),
      ]} />}
      {tab === "Timeline" && <Timeline application={name} />}
      {tab === "Events" && <Happened is={(event) => own.some((service) => isAbout(service.ID, event)) || applicationOf(event.Actor.Attributes) === name} />}
      {tab === "Usage" && <Curves of={[
        ...own.map((service) => ofService(service.ID, short(service))),
        ...containers.map((member) => ofContainer(member.place.way, member.container.Id, called(member))),
      ]} />}
    </Page>
  );
}
