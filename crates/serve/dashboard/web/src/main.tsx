// Page layout and login.

import { signal } from "@preact/signals";
import { render, type ComponentChild } from "preact";
import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { ask, comeBack, enter, goOnAt, HANDOVER, isIn, leave, takeOver, visit } from "./api";
import { lazy } from "./lazy";
import { firing, follow, here, nodes, refreshStatus, silentSince } from "./live";
import { ApplicationPage, Applications } from "./pages/applications";
import { Containers, ContainerPage } from "./pages/containers";
import { Events } from "./pages/events";
import { Overview } from "./pages/overview";
import { Resources } from "./pages/resources";
import { ServicePage, Services } from "./pages/services";
import { TaskPage } from "./pages/tasks";
import { route, to } from "./route";
import { Command, Overlays, Page, usePolled } from "./ui";
import { ago, quoted } from "./words";

// Pages that load on demand, which keeps the first page small.
const Access = lazy(() => import("./pages/access"));
const Addons = lazy(() => import("./pages/addons"));
const Catalog = lazy(() => import("./pages/catalog"));
const Channels = lazy(() => import("./pages/channels"));
const Fleet = lazy(() => import("./pages/fleet"));
const Git = lazy(() => import("./pages/git"));
const Deploy = lazy(() => import("./pages/deploy"));
const ImagePage = lazy(async () => ({ default: (await import("./pages/images")).ImagePage }));
const Images = lazy(async () => ({ default: (await import("./pages/images")).Images }));
const Ingress = lazy(async () => ({ default: (await import("./pages/ingress")).Ingress }));
const NetworkPage = lazy(async () => ({ default: (await import("./pages/networks")).NetworkPage }));
const Networks = lazy(async () => ({ default: (await import("./pages/networks")).Networks }));
const NewApplication = lazy(() => import("./pages/new"));
const NodePage = lazy(async () => ({ default: (await import("./pages/nodes")).NodePage }));
const Nodes = lazy(async () => ({ default: (await import("./pages/nodes")).Nodes }));
const RegistryPage = lazy(async () => ({ default: (await import("./pages/registry")).RegistryPage }));
const Search = lazy(() => import("./pages/search"));
const SecretPage = lazy(async () => ({ default: (await import("./pages/secrets")).SecretPage }));
const Secrets = lazy(async () => ({ default: (await import("./pages/secrets")).Secrets }));
const Setup = lazy(() => import("./pages/setup"));
const TimelinePage = lazy(() => import("./pages/timeline"));
const Traffic = lazy(async () => ({ default: (await import("./pages/traffic")).Traffic }));
const VolumePage = lazy(async () => ({ default: (await import("./pages/volumes")).VolumePage }));
const Volumes = lazy(async () => ({ default: (await import("./pages/volumes")).Volumes }));

type Entry = [kind: string, title: string, page: () => ComponentChild];

/** The menu. Each section opens its first page, and lists its pages while one of them is open. */
const SECTIONS: Record<string, [Entry, ...Entry[]]> = {
  Overview: [["", "Overview", () => <Overview />], ["timeline", "Timeline", () => <TimelinePage />], ["events", "Events", () => <Events />]],
  Applications: [["applications", "Applications", () => <Applications />], ["git", "Git", () => <Git />]],
  Databases: [["addons", "Databases", () => <Addons />]],
  Catalog: [["catalog", "Catalog", () => <Catalog />]],
  Nodes: [["nodes", "Nodes", () => <Nodes />], ["fleet", "Fleet", () => <Fleet />]],
  Resources: [
    ["services", "Services", () => <Services />],
    ["containers", "Containers", () => <Containers />],
    ["images", "Images", () => <Images />],
    ["volumes", "Volumes", () => <Volumes />],
    ["networks", "Networks", () => <Networks />],
    ["traffic", "Traffic", () => <Traffic />],
    ["secrets", "Secrets", () => <Secrets />],
    ["resources", "Other resources", () => <Resources />],
  ],
  Settings: [["setup", "Setup", () => <Setup />], ["access", "Access", () => <Access />], ["ingress", "Ingress", () => <Ingress />], ["notifications", "Notifications", () => <Channels />]],
};

/** Maps pages without a menu entry to the entry that stands for them. */
const WITHIN: Record<string, string> = { new: "applications", deploy: "applications", configs: "secrets", registry: "images", tasks: "services" };

function Current() {
  const [kind = "", first, second] = route.value;
  const key = `${first}/${second}`;
  if (kind === "applications" && first) return <ApplicationPage key={first} name={first} />;
  if (kind === "services" && first) return <ServicePage key={first} id={first} />;
  if (kind === "tasks" && first) return <TaskPage key={first} id={first} />;
  if (kind === "nodes" && first) return <NodePage key={first} id={first} />;
  if (kind === "containers" && first && second) return <ContainerPage key={second} way={first} id={second} />;
  if (kind === "networks" && first && second) return <NetworkPage key={key} way={first} id={second} />;
  if (kind === "volumes" && first && second) return <VolumePage key={key} way={first} name={second} />;
  if (kind === "images" && first && second) return <ImagePage key={key} way={first} name={second} />;
  if (kind === "registry" && first) return <RegistryPage key={first} way={first} />;
  if (kind === "secrets" && first) return <SecretPage key={first} kind="secret" id={first} />;
  if (kind === "configs" && first) return <SecretPage key={first} kind="config" id={first} />;
  if (kind === "timeline" && first) return <TimelinePage key={first} application={first} />;
  if (kind === "deploy") return <Deploy key={first} known={first} />;
  if (kind === "new") return <NewApplication />;
  if (kind === "search") return <Search text={first ?? ""} />;
  const page = Object.values(SECTIONS).flat().find(([name]) => name === kind);
  return <>{page ? page[2]() : <Page title="Not found"><p>This page does not exist.</p></Page>}</>;
}

/** Reports an unresponsive manager and offers to switch to another. */
function Silence({ since }: { since: number }) {
  const others = [...nodes.value.values()].filter((node) => node.Role === "manager" && node.State === "ready" && node.ID !== here.value?.NodeID);
  others.sort((a, b) => a.Name.localeCompare(b.Name));
  const served = others.filter((node) => node.Dashboard);
  const [first] = others;
  return (
    <div class="banner">
      <p role="alert">{here.value?.Name ?? "The manager"} last responded {ago(since / 1000)}. Reconnecting…</p>
      {served.length > 0 && <p class="actions">{served.map((node) => <button key={node.ID} type="button" onClick={() => goOnAt(node.Dashboard ?? "")}>Switch to {node.Name}</button>)}</p>}
      {served.length === 0 && first && (
        <>
          <p>You can also connect to another manager: {others.map((node) => `${node.Name} (${node.Addr})`).join(", ")}.</p>
          <Command text={`gantry -H ${quoted(`ssh://${first.Addr.includes(":") ? `[${first.Addr}]` : first.Addr}`)} dashboard`} />
        </>
      )}
    </div>
  );
}

function Frame() {
  // Before the first paint, because every page waits for this data.
  useLayoutEffect(follow, []);
  usePolled(refreshStatus, 5_000, here.value);
  const [kind = ""] = route.value;
  const current = WITHIN[kind] ?? kind;
  const section = Object.keys(SECTIONS).find((title) => SECTIONS[title]?.some(([name]) => name === current));
  const search = (event: SubmitEvent) => {
    event.preventDefault();
    location.hash = to("search", String(new FormData(event.currentTarget as HTMLFormElement).get("text")).trim());
    setOpen(false);
  };
  // On phones, the menu is collapsed by default.
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <a class="skip" href="#main" onClick={(event) => {
        event.preventDefault();
        document.querySelector("main")?.focus();
      }}>Skip to content</a>
      <nav aria-label="Main">
        <a class="brand" href={to()}><img src="/icon.svg" alt="" width="28" height="28" /> Gantry</a>
        <button type="button" class="menu" aria-expanded={isOpen} aria-controls="pages" onClick={() => setOpen(!isOpen)}>
          {section ?? "Menu"} <span aria-hidden="true">▾</span>
        </button>
        <div id="pages" class={isOpen ? "open" : ""}>
          <form role="search" onSubmit={search}><input type="search" name="text" placeholder="Find anything" aria-label="Find anything" required /></form>
          <ul>
            {Object.entries(SECTIONS).map(([title, pages]) => {
              const [[first, firstTitle]] = pages;
              const others = pages.filter(([, name]) => name !== title);
              // On a phone, the menu stays open while it offers the pages of a section.
              const close = () => setOpen(isOpen && firstTitle !== title);
              return (
                <li key={title}>
                  <a href={to(first)} aria-current={first === current && firstTitle === title ? "page" : undefined} onClick={close}>
                    {title}{first === "" && firing.value.length > 0 && <span class="count" title="Active alerts">{firing.value.length}</span>}
                  </a>
                  {title === section && others.length > 0 && (
                    <ul onClick={() => setOpen(false)}>
                      {others.map(([name, text]) => <li key={name}><a href={to(name)} aria-current={name === current ? "page" : undefined}>{text}</a></li>)}
                    </ul>
                  )}
                </li>
              );
            })}
          </ul>
        </div>
        <footer>
          {here.value?.User && <span>Logged in as <strong>{here.value.User}</strong></span>}
          <span>{here.value?.Name}</span>
          <span class="quiet">{here.value && `Gantry ${here.value.Version}`}</span>
          <button type="button" class="small" onClick={() => void leave()}>Log out</button>
        </footer>
      </nav>
      <main id="main" tabIndex={-1}>
        {silentSince.value && <Silence since={silentSince.value} />}
        {here.value?.Error && <p class="banner" role="alert">{here.value.Error}</p>}
        <Current />
      </main>
      <Overlays />
    </>
  );
}

/** The last login error. */
const refusal = signal("");
const refuse = (reason: Error) => void (refusal.value = reason.message);

/** The token of the invitation that the address has. */
const invitation = signal("");
/** Whether that token is from `gantry setup`. */
let isSetup = false;

function LogIn() {
  const [providers, setProviders] = useState<string[]>([]);
  const [needsCode, setNeedsCode] = useState(false);
  useEffect(() => void ask("/session/providers").then((answer) => answer.json()).then(setProviders, () => {}), []);
  const isInvited = invitation.value !== "";
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    const { user, password, repeated = password, code } = Object.fromEntries(new FormData(event.currentTarget as HTMLFormElement));
    refusal.value = password === repeated ? "" : "The passwords do not match.";
    if (refusal.value) return;
    await enter({ User: user, Password: password, Code: code, Invitation: invitation.value || undefined }).then(
      () => (invitation.value = ""),
      (reason) => (reason.kind === "code-required" ? setNeedsCode(true) : refuse(reason)),
    );
  };
  return (
    <main class="login">
      <form onSubmit={submit}>
        <h1><img src="/icon.svg" alt="" width="40" height="40" /> Gantry</h1>
        {isInvited ? <p>{isSetup ? "Create the first administrator." : "You are invited."} Choose a username and a password.</p> : <p>Run <code>gantry dashboard</code> to log in without a password.</p>}
        <label>Username<input name="user" autocomplete="username" required /></label>
        <label>Password<input name="password" type="password" autocomplete={isInvited ? "new-password" : "current-password"} required /></label>
        {isInvited && <label>Repeat it<input name="repeated" type="password" autocomplete="new-password" required /></label>}
        {needsCode && <label>One-time code or recovery code<input name="code" autocomplete="one-time-code" required ref={focus} /></label>}
        {refusal.value && <p class="error" role="alert">{refusal.value}</p>}
        <button type="submit" class="main">{isInvited ? "Create user" : "Log in"}</button>
        {isInvited
          ? <button type="button" onClick={() => (invitation.value = refusal.value = "")}>Cancel</button>
          : providers.map((name) => <button key={name} type="button" onClick={() => void visit(name).catch(refuse)}>Log in with {name}</button>)}
      </form>
    </main>
  );
}

const focus = (input: HTMLInputElement | null) => input?.focus();

function App() {
  if (isIn.value === undefined) return null;
  return isIn.value && !invitation.value ? <Frame /> : <LogIn />;
}

function takeInvitation(): void {
  const [, kind, token] = /^#(invitation|setup)=([\w-]+)/.exec(location.hash) ?? [];
  if (!token) return;
  isSetup = kind === "setup";
  const page = isSetup ? "setup" : "applications";
  history.replaceState(null, "", `/#/${page}`);
  route.value = [page];
  invitation.value = token;
}

async function start(): Promise<void> {
  takeInvitation();
  addEventListener("hashchange", takeInvitation);
  const token = /^#token=([\w.-]+)/.exec(location.hash)?.[1];
  if (token) {
    // Remove the single-use token from the browser history.
    history.replaceState(null, "", "/#/");
    route.value = [];
    await enter({ Token: token }).catch(refuse);
  } else if (location.pathname === "/callback") {
    const query = new URLSearchParams(location.search);
    history.replaceState(null, "", "/#/");
    await comeBack(query).catch(refuse);
  }
  const isKnown = () => ask("/api/here/_ping").then(() => true, () => false);
  if (location.search === HANDOVER) {
    history.replaceState(null, "", `/${location.hash}`);
    // Never replace a valid session.
    if (!(await isKnown())) await takeOver();
    window.opener = null;
  }
  if (!isIn.value) isIn.value = await isKnown();
}

render(<App />, document.getElementById("app") as HTMLElement);
void start();
