// Application list and detail pages.

import { filters, get, type Json } from "../api";
import { carryOut, ofContainers, ofServices } from "../application";
import { Curves, ofContainer, ofService } from "../chart";
import { applicationOf, ContainerLink, ImageLink, NodeLink, useContainers, type Member } from "../everywhere";
import { count, services, type Service } from "../live";
import { Logs } from "../logs";
import { to } from "../route";
import { releases, type Release } from "../specification";
import { ask, Card, Facts, List, Page, State, Tabs, chosenTab, Trouble, usePolled } from "../ui";
import { ago, many, quoted } from "../words";
import { Happened, isAbout } from "./events";
import { ServiceList } from "./services";

/** Polls containers created by docker compose, excluding task containers. */
function useOwnContainers(label: string): { all: Member[] | undefined; trouble: string } {
  const { all, trouble } = useContainers(filters({ label: [label] }));
  return { all: all?.filter(({ container }) => !container.Labels["com.docker.swarm.task.id"]), trouble };
}

function Whole({ own, containers }: { own: Service[]; containers: Member[] }) {
  const meant = own.filter((service) => service.Wanted !== 0);
  const running = meant.filter((service) => count(service).running + count(service).done >= count(service).wanted).length
    + containers.filter(({ container }) => container.State === "running").length;
  const all = meant.length + containers.length;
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
  const rows = [...names].sort(([a], [b]) => a.localeCompare(b)).map(([name, { own, containers }]) => ({
    key: name,
    cells: [
      <a href={to("applications", name)}>{name}</a>,
      <Whole own={own} containers={containers} />,
      [own.length > 0 && many(own.length, "service"), containers.length > 0 && many(containers.length, "container")].filter(Boolean).join(", "),
    ],
  }));
  return (
    <Page title="Applications" actions={<a class="button main" href={to("deploy")}>Deploy</a>}>
      <Trouble text={trouble} />
      <Card title={many(rows.length, "application")}>
        <List label="applications" none="No applications yet. Run `gantry up` to deploy one from a Compose file." head={["Name", "State", "Workloads"]} rows={rows} />
      </Card>
    </Page>
  );
}

const TABS = ["Parts", "Releases", "Log", "Usage", "Events"];

export function ApplicationPage({ name }: { name: string }) {
  const page = ["applications", name];
  const tab = chosenTab(TABS, page);
  const own = [...services.value.values()].filter((service) => service.Application === name).sort((a, b) => a.Name.localeCompare(b.Name));
  const { all, trouble } = useOwnContainers(`com.docker.compose.project=${name}`);
  const containers = all ?? [];
  if (own.length + containers.length === 0) {
    return <Page kind="Application" title={name}><Trouble text={trouble} /><p>{all ? "This application has no services or containers." : "Loading…"}</p></Page>;
  }
  // Only services have releases.
  const tabs = own.length > 0 ? TABS : TABS.filter((name) => name !== "Releases");
  const short = (service: Service) => service.Name.replace(`${name}_`, "");
  const called = ({ container }: Member) => container.Names[0]?.slice(1) ?? container.Id;
  return (
    <Page kind="Application" title={name} actions={own.length > 0 ? ofServices(name, own) : ofContainers(name, containers)}>
      <Trouble text={trouble} />
      <Facts facts={[["State", <Whole own={own} containers={containers} />]]} />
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
      {tab === "Releases" && <Releases name={name} />}
      {tab === "Log" && <Logs of={[
        ...own.map((service) => ({ way: "here", path: `/services/${service.ID}/logs`, name: short(service), isService: true })),
        ...containers.map((member) => ({ way: member.place.way, path: `/containers/${member.container.Id}/logs`, name: called(member) })),
      ]} />}
      {tab === "Events" && <Happened is={(event) => own.some((service) => isAbout(service.ID, event)) || applicationOf(event.Actor.Attributes) === name} />}
      {tab === "Usage" && <Curves of={[
        ...own.map((service) => ofService(service.ID, short(service))),
        ...containers.map((member) => ofContainer(member.place.way, member.container.Id, called(member))),
      ]} />}
    </Page>
  );
}

/** Lists the services changed by a release. */
function changes(release: Release, before: Release | undefined): string {
  const old = before?.Services ?? {};
  const changed = Object.keys(release.Services).filter((key) => JSON.stringify(release.Services[key]) !== JSON.stringify(old[key]));
  const gone = Object.keys(old).filter((key) => !release.Services[key]);
  return [...changed, ...gone.map((key) => `${key} removed`)].join(", ");
}

const hasSucceeded = (release: Release) => release.State === "succeeded";

/** Lists the release's services that have been removed, or that serve the version of another deployment. */
function replaced(release: Release, deployed: Json[]): string[] {
  const hash = (spec: Json) => spec.Labels?.["com.docker.compose.config-hash"];
  const serving = deployed.map((service) => service.GantryStagedUpdate?.StableSpec ?? service.Spec);
  const isServed = (spec: Json) => serving.some((other) => other.Name === spec.Name && hash(other) === hash(spec));
  return Object.keys(release.Services).filter((key) => !isServed(release.Services[key]));
}

/** The state of a release as `gantry releases` shows it, with its reason. */
function state(release: Release, all: Release[], deployed: Json[]): string {
  if (release === all.find(hasSucceeded)) {
    const keys = replaced(release, deployed);
    return keys.length > 0 ? `modified: ${keys.join(", ")}` : "current";
  }
  return release.State === "running" ? "deploying" : [release.State, release.Reason].filter(Boolean).join(": ");
}

function Releases({ name }: { name: string }) {
  const own = filters({ label: [`com.docker.stack.namespace=${name}`] });
  const [found, error, again] = usePolled((signal) => Promise.all([releases(name, signal), get("here", `/services?${own}`, signal)]), 5_000, name);
  const [all, deployed] = found ?? [];
  const back = async (number: number, say: (words: string) => void) => {
    await carryOut({ Name: name, Act: "rollback", Release: number }, say);
    again();
  };
  return (
    <Card title={all ? many(all.length, "release") : "Releases"}>
      <Trouble text={error} />
      <List label="releases" none="No releases yet. `gantry up` creates a release whenever it applies changes." head={["Release", "State", "Created", "User", "Source", "Changes", "Actions"]}
        rows={all?.map((release, place) => ({
          key: String(release.Number),
          cells: [String(release.Number), state(release, all, deployed), ago(release.Created), release.User, release.Source,
            changes(release, all.slice(place + 1).find(hasSucceeded)), place > 0 && hasSucceeded(release) && (
            <button type="button" class="small" onClick={() => ask({
              title: `Roll back ${name} to release ${release.Number}`, verb: "Roll back", text: "All services will revert to the selected release. This creates a new release.",
              command: () => `gantry rollback --project-name ${quoted(name)} ${release.Number}`,
              run: (_, __, say) => back(release.Number, say),
            })}>Roll back</button>
          )],
        }))} />
    </Card>
  );
}
