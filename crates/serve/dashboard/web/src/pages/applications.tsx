// Application list and detail pages.

import { filters, read } from "../api";
import { ofContainers, ofServices } from "../application";
import { Curves, ofContainer, ofService } from "../chart";
import { applicationOf, ContainerLink, ImageLink, NodeLink, useContainers, type Member } from "../everywhere";
import { lazy } from "../lazy";
import { count, services, type Service } from "../live";
import { Logs } from "../logs";
import { findRepository, readRepositories } from "../repositories";
import { to } from "../route";
import { Addresses, useRoutes } from "../routes";
import { Card, List, Page, State, Tabs, chosenTab, Trouble, usePolled } from "../ui";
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
  if (own.length + containers.length === 0) return <State state="not deployed" as="off" />;
  if (all === 0 && isStarted) return <State state="jobs only" as="good" />;
  if (running === 0 && (all === 0 || containers.length === all)) return <State state="stopped" as="off" />;
  const unit = containers.length === 0 ? "service" : meant.length === 0 ? "container" : "workload";
  return <State state={`${running} of ${many(all, unit)} running`} as={running === all ? "good" : running === 0 ? "bad" : "busy"} />;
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
  const [repositories = []] = usePolled(readRepositories, 5_000);
  // A repository whose first build runs or has failed has no services yet.
  const ofGit = new Map(repositories.map((one) => [one.Metadata.Name, one.Status?.Environments?.[0]]));
  for (const name of ofGit.keys()) of(name);
  const routes = Map.groupBy(useRoutes([...services.value.values()]), (route) => route.Service);
  const routesTo = (own: Service[]) => own.flatMap((service) => routes.get(service.Name) ?? []);
  const isStarted = useStarted();
  const applications = [...names].map(([name, { own, containers }]) => (
    { name, own, containers, isOn: isStarted(own) || containers.some(({ container }) => container.State === "running") }
  ));
  const { compare } = new Intl.Collator();
  const rows = applications.sort((a, b) => Number(b.isOn) - Number(a.isOn) || compare(a.name, b.name)).map(({ name, own, containers, isOn }) => ({
    key: name,
    text: [name, ...routesTo(own).map((route) => route.Route)].join(" "),
    state: isOn ? "started" : "stopped",
    cells: [
      <a href={to("applications", name)}>{name}</a>,
      routesTo(own).length > 0 && <Addresses of={routesTo(own)} />,
      <Whole own={own} containers={containers} isStarted={isStarted(own)} />,
      [own.length > 0 && many(own.length, "service"), containers.length > 0 && many(containers.length, "container")].filter(Boolean).join(", "),
      ofGit.get(name)?.State === "failed" ? <State state="latest commit failed" as="bad" /> : ofGit.get(name)?.DeployedCommit.slice(0, 12),
    ],
  }));
  return (
    <Page title="Applications" actions={<a class="button main" href={to("new")}>New application</a>}>
      <Trouble text={trouble} />
      <Card title={many(rows.length, "application")}>
        <List label="applications" none="No applications yet. Click New application, or run `gantry up`." head={["Name", "Address", "State", "Workloads", "Commit"]} rows={rows} />
      </Card>
    </Page>
  );
}

const Summary = lazy(() => import("../application-summary"));
const ImageUpdates = lazy(() => import("../image-updates"));
const Variables = lazy(async () => ({ default: (await import("./application-tabs")).Variables }));
const Data = lazy(async () => ({ default: (await import("./application-tabs")).Data }));
const GitDeployments = lazy(async () => ({ default: (await import("./git")).Deployments }));
const GitSettings = lazy(async () => ({ default: (await import("./git")).RepositorySettings }));
const TABS = ["Parts", "Deployments", "Log", "Usage", "Variables", "Domains", "Data", "Timeline", "Events", "Settings"];

export function ApplicationPage({ name }: { name: string }) {
  const page = ["applications", name];
  const own = [...services.value.values()].filter((service) => service.Application === name).sort((a, b) => a.Name.localeCompare(b.Name));
  const { all, trouble } = useOwnContainers(`com.docker.compose.project=${name}`);
  const containers = all ?? [];
  const routes = useRoutes(own);
  const isStarted = useStarted()(own);
  // A failed request keeps the last value, and with it the form in the settings.
  const [repository, , again] = usePolled(async (signal) => findRepository(await read("here", "ListGitRepositoryResources", {}, signal), name), 3_000, name);
  // A preview has no settings of its own.
  const isProduction = repository?.Metadata.Name === name;
  const isEmpty = own.length + containers.length === 0;
  if (isEmpty && !repository) {
    return (
      <Page kind="Application" title={name}>
        <Trouble text={trouble} />
        <p>{all ? <>This application has no services or containers. <a href={to(...page, "log")}>Search the logs that are kept</a></> : "Loading…"}</p>
        {all && chosenTab(TABS, page) === "Log" && <Logs of={[]} services={{ application: name }} />}
      </Page>
    );
  }
  // Only services have routes, releases and a history.
  const available = own.length > 0 ? TABS : isEmpty ? ["Deployments", "Settings"] : ["Parts", "Log", "Usage", "Events"];
  const tabs = available.filter((one) => one !== "Settings" || isProduction);
  const tab = chosenTab(tabs, page);
  const short = (service: Service) => service.Name.replace(`${name}_`, "");
  const called = ({ container }: Member) => container.Names[0]?.slice(1) ?? container.Id;
  return (
    <Page kind="Application" title={name} actions={own.length > 0 ? ofServices(name, own, isStarted) : !isEmpty && ofContainers(name, containers)}>
      <Trouble text={trouble} />
      <Summary name={name} own={own} repository={repository} facts={[
        ["Address", routes.length > 0 && <Addresses of={routes} />], ["State", <Whole own={own} containers={containers} isStarted={isStarted} />],
      ]} />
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
      {tab === "Deployments" && own.length > 0 && <Releases name={name} />}
      {tab === "Deployments" && repository && <GitDeployments stored={repository} application={name} />}
      {tab === "Variables" && <Variables name={name} isFromGit={!!repository} editor={repository ? to("applications", repository.Metadata.Name, "settings") : to("deploy", name)} />}
      {tab === "Data" && <Data name={name} own={own} />}
      {tab === "Settings" && <GitSettings stored={repository} again={again} />}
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
