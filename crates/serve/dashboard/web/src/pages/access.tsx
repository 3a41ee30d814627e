// Tokens, users, invitations, groups, teams and the audit log.

import { useState } from "preact/hooks";
import { act, read } from "../api";
import { Remove } from "../everywhere";
import { askForm, ensureCluster, items, lines, type Field } from "../form";
import { here } from "../live";
import type { GroupView, TeamView, UserView } from "../schema";
import { askToDisable, askToEnable } from "../totp";
import { ask, Card, chosenTab, Command, List, Opener, Page, State, Tabs, Trouble, usePolled } from "../ui";
import { ago, quoted } from "../words";
import { Invitations } from "./invitations";

const TABS = ["Tokens", "Users", "Invitations", "Groups", "Teams", "Audit"];
const GRANTS: Field = { label: "Grants", type: "lines", hint: "One per line, such as viewer, administrator or deployer,team=shop." };

const flags = (name: string, values: string[]) => values.map((value) => ` --${name} ${quoted(value)}`).join("");
const changes = (name: string, old: string[], now: string[]) =>
  flags(`${name}-rm`, old.filter((one) => !now.includes(one))) + flags(`${name}-add`, now.filter((one) => !old.includes(one)));
const path = (kind: string, name: string) => `/gantry/${kind}s/${encodeURIComponent(name)}`;
const small = (label: string, onClick: () => void) => <button type="button" class="small" onClick={onClick}>{label}</button>;
const grants = (all: string[]) => all.length > 0 && <ul>{all.map((grant) => <li key={grant}><code>{grant}</code></li>)}</ul>;

export default function Access() {
  const tab = chosenTab(TABS, ["access"]);
  const [own, , again] = usePolled((signal) => read("here", "GetIdentity", {}, signal), 60_000);
  const [codes, setCodes] = useState<string[]>();
  const enabled = (recovery: string[]) => {
    setCodes(recovery);
    again();
  };
  const disable = async (name: string) => askToDisable(name, !(await read("here", "ReviewAccess", { verb: "update", kind: "rights" })).Allowed, again);
  // Only a user with a password has the field.
  const actions = typeof own?.HasTOTP === "boolean" && (
    <>
      <button type="button" onClick={() => askForPassword(own.Name)}>Change password</button>
      {own.HasTOTP
        ? <Opener open={() => disable(own.Name)}>Turn off one-time codes</Opener>
        : <button type="button" onClick={() => askToEnable(own.Name, enabled)}>Turn on one-time codes</button>}
    </>
  );
  return (
    <Page title="Access" actions={actions}>
      {codes && own?.HasTOTP && (
        <Card title="Recovery codes">
          <p>Keep these in a safe place. Each replaces a one-time code once. They cannot be displayed again.</p>
          <Command text={codes.join("\n")} />
        </Card>
      )}
      <Tabs names={TABS} page={["access"]} />
      {tab === "Tokens" && <Tokens />}
      {tab === "Users" && <Users />}
      {tab === "Invitations" && <Invitations />}
      {tab === "Groups" && <Groups />}
      {tab === "Teams" && <Teams />}
      {tab === "Audit" && <AuditLog />}
    </Page>
  );
}

function askForPassword(name: string): void {
  const fields: Record<string, Field> = {
    ...(name === here.value?.User && { Current: { label: "Current password", type: "password", isRequired: true } }),
    Password: { label: "New password", type: "password", isRequired: true },
  };
  askForm({
    title: `Change the password of ${name}`, verb: "Change", text: "This ends the user's sessions.", fields,
    command: () => `gantry user passwd ${quoted(name)}`, run: (body) => act("here", `${path("user", name)}/password`, body, "PUT"),
  });
}

function Tokens() {
  const [all, error, again] = usePolled((signal) => read("here", "ListTokens", {}, signal), 10_000);
  const [issued, setIssued] = useState("");
  const create = () => askForm({
    title: "Create a token", verb: "Create",
    fields: {
      description: { label: "Description", isRequired: true },
      user: { label: "User", value: here.value?.User === "root" ? "" : here.value?.User, isRequired: true },
      days: { label: "Lifetime (days)", type: "number", value: "30", isRequired: true },
      only: { label: "Restrict to", type: "lines", hint: "One grant per line, such as read,logs. If empty, the token has all of the user's permissions." },
    },
    command: ({ description, user, days, only }) => `gantry token create${flags("user", [user])} --expires ${days}d${flags("only", lines(only))}${flags("description", [description])}`,
    run: async ({ description, user, days, only }) => {
      setIssued((await act("here", "/gantry/tokens", { User: user, Description: description, Lifetime: Math.max(1, Math.round(Number(days) * 86_400)), Only: lines(only) })).Token);
      again();
    },
  });
  const rows = all?.toSorted((a, b) => Number(a.Session) - Number(b.Session)).map((token) => ({
    key: token.ID,
    name: token.Description || token.ID,
    text: `${token.ID} ${token.User} ${token.Description}`,
    cells: [token.ID, token.Session ? "Session" : "Token", token.User, token.Description, grants(token.Only), ago(token.CreatedAt ?? undefined), new Date(token.ExpiresAt).toLocaleString("sv")],
  }));
  return (
    <Card title="Tokens and sessions" aside={<button type="button" onClick={create}>Create token</button>}>
      <Trouble text={error} />
      {issued && <div role="status"><p>Copy the new token now. It cannot be displayed again.</p><Command text={issued} /></div>}
      {(rows || !error) && <List label="tokens" none="No tokens." head={["ID", "Type", "User", "Description", "Restricted to", "Created", "Expires"]} rows={rows}
        bulk={[{ verb: "Revoke", isDangerous: true, then: again, command: ({ key }) => `gantry token rm ${key}`, run: ({ key }) => act("here", path("token", key), undefined, "DELETE") }]} />}
    </Card>
  );
}

function Users() {
  const [all, error, again] = usePolled((signal) => read("here", "ListUsers", {}, signal), 10_000);
  const isFirst = all?.length === 0;
  const create = () => askForm({
    title: "Create a user", verb: "Create",
    text: isFirst && <p class="banner">The first user turns on authentication for the whole cluster, and must be an administrator. Client certificates, the password file and anonymous registry pulls stop working.</p>,
    fields: {
      name: { label: "Name", isRequired: true },
      password: { label: "Password", type: "password", isRequired: isFirst, hint: "Leave it empty for a user who only has tokens or a certificate." },
      groups: { label: "Groups", hint: "Separated by commas." },
      granted: { ...GRANTS, value: isFirst ? "administrator" : "" },
    },
    command: ({ name, password, groups, granted }) => `gantry user create ${quoted(name || "NAME")}${password && " --password-stdin"}${flags("group", items(groups))}${flags("grant", lines(granted))}`,
    run: ({ name, password, groups, granted }) => ensureCluster().then(() => act("here", "/gantry/users", { Name: name, Password: password, Groups: items(groups), Grants: lines(granted) })).then(again),
  });
  const save = (user: UserView, change: Partial<UserView>) => act("here", `${path("user", user.Name)}?version=${user.Version}`, { ...user, ...change }, "PUT").then(again);
  const edit = (user: UserView) => askForm({
    title: `Edit ${user.Name}`, verb: "Save",
    fields: { groups: { label: "Groups", value: user.Groups.join(", ") }, granted: { ...GRANTS, value: user.Grants.join("\n") } },
    command: ({ groups, granted }) => `gantry user update ${quoted(user.Name)}${changes("group", user.Groups, items(groups))}${changes("grant", user.Grants, lines(granted))}`,
    run: ({ groups, granted }) => save(user, { Groups: items(groups), Grants: lines(granted) }),
  });
  const rows = all?.map((user) => {
    const verb = user.Disabled ? "Enable" : "Disable";
    const state = user.Disabled ? "disabled" : "active";
    const toggle = () => ask({ title: `${verb} ${user.Name}`, verb, command: () => `gantry user update ${quoted(user.Name)} --${verb.toLowerCase()}`, run: () => save(user, { Disabled: !user.Disabled }) });
    return {
      key: user.Name,
      state,
      text: [user.Name, ...user.Groups, ...user.Grants].join(" "),
      cells: [user.Name, <State state={state} as={user.Disabled ? "off" : "good"} />, user.Origin?.Provider, user.Groups.join(", "), grants(user.Grants), (
        <div class="actions">
          {small("Edit", () => edit(user))}{!user.Origin && small("Set password", () => askForPassword(user.Name))}{small(verb, toggle)}
          {user.HasTOTP && small("Turn off codes", () => askToDisable(user.Name, false, again))}
          <Remove isSmall way="here" path={path("user", user.Name)} name={user.Name} command={`user rm ${quoted(user.Name)}`} then={again} />
        </div>
      )],
    };
  });
  return (
    <Card title="Users" aside={all && <button type="button" onClick={create}>Create user</button>}>
      <Trouble text={error} />
      {(rows || !error) && <List label="users" none="No users. Everyone who can reach the API has root access." head={["Name", "State", "Provider", "Groups", "Grants", "Actions"]} rows={rows} />}
    </Card>
  );
}

function Groups() {
  const [all, error, again] = usePolled((signal) => read("here", "ListGroups", {}, signal), 10_000);
  const create = () => askForm({
    title: "Create a group", verb: "Create", fields: { name: { label: "Name", isRequired: true }, granted: GRANTS },
    command: ({ name, granted }) => `gantry group create ${quoted(name || "NAME")}${flags("grant", lines(granted))}`,
    run: ({ name, granted }) => act("here", "/gantry/groups", { Name: name, Grants: lines(granted) }).then(again),
  });
  const edit = (group: GroupView) => askForm({
    title: `Edit ${group.Name}`, verb: "Save", fields: { granted: { ...GRANTS, value: group.Grants.join("\n") } },
    command: ({ granted }) => `gantry group update ${quoted(group.Name)}${changes("grant", group.Grants, lines(granted))}`,
    run: ({ granted }) => act("here", `${path("group", group.Name)}?version=${group.Version}`, { ...group, Grants: lines(granted) }, "PUT").then(again),
  });
  const rows = all?.map((group) => ({
    key: group.Name,
    cells: [group.Name, group.Members?.join(", "), grants(group.Grants), (
      <div class="actions">
        {small("Edit", () => edit(group))}
        <Remove isSmall way="here" path={path("group", group.Name)} name={group.Name} command={`group rm ${quoted(group.Name)}`} then={again} />
      </div>
    )],
  }));
  return (
    <Card title="Groups" aside={all && <button type="button" onClick={create}>Create group</button>}>
      <Trouble text={error} />
      {(rows || !error) && <List label="groups" none="No groups." head={["Name", "Members", "Grants", "Actions"]} rows={rows} />}
    </Card>
  );
}

const ALLOW: Field = { label: "Allowed", type: "lines", hint: "What the team may use besides its own objects, one per line, such as use,kind=host-mount,name=/srv/shop or use,kind=network,team=default,name=proxy." };

const LIMITS: Field = { label: "Limits", type: "lines", hint: "Only those that differ from the defaults, one per line: tasks, objects, networks, secret-bytes or connections, as in tasks=50000." };
const limitsOf = (team: TeamView) => Object.entries(team.Limits).map(([key, most]) => `${key}=${most}`);
const parseLimits = (text: string) => Object.fromEntries(lines(text).map((line) => line.split("=")).map(([key, most]) => [key, most ? Number(most) : null]));

function Teams() {
  const [all, error, again] = usePolled((signal) => read("here", "ListTeams", {}, signal), 10_000);
  const create = () => askForm({
    title: "Create a team", verb: "Create", fields: { name: { label: "Name", isRequired: true }, allowed: ALLOW },
    command: ({ name, allowed }) => `gantry team create ${quoted(name || "NAME")}${flags("allow", lines(allowed))}`,
    run: ({ name, allowed }) => ensureCluster().then(() => act("here", "/gantry/teams", { Name: name, Allow: lines(allowed) })).then(again),
  });
  const edit = (team: TeamView) => askForm({
    title: `Edit ${team.Name}`, verb: "Save", fields: { allowed: { ...ALLOW, value: team.Allow.join("\n") }, limits: { ...LIMITS, value: limitsOf(team).join("\n") } },
    command: ({ allowed, limits }) => `gantry team update ${quoted(team.Name)}${changes("allow", team.Allow, lines(allowed))}${
      flags("limit", [...Object.keys(team.Limits).filter((key) => !(key in parseLimits(limits))).map((key) => `${key}=`), ...lines(limits)])}`,
    run: ({ allowed, limits }) =>
      act("here", `${path("team", team.Name)}?version=${team.Version}`, { ...team, Allow: lines(allowed), Limits: parseLimits(limits) }, "PUT").then(again),
  });
  const transfer = (team: TeamView) => askForm({
    title: `Transfer an application to ${team.Name}`, verb: "Transfer", fields: { name: { label: "Application", isRequired: true } },
    text: "The team gets its services, releases, secrets, volumes, images and backups.",
    command: ({ name }) => `gantry team transfer ${quoted(name || "APPLICATION")} ${quoted(team.Name)}`,
    run: ({ name }) => act("here", `/gantry/applications/${encodeURIComponent(name)}/transfer?team=${encodeURIComponent(team.Name)}`),
  });
  // Someone who works alone has only the default team.
  const rows = all && (all.length > 1 ? all : []).map((team) => ({
    key: team.Name,
    cells: [team.Name, grants(team.Allow), limitsOf(team).join(", "), (
      <div class="actions">
        {small("Edit", () => edit(team))}
        {small("Add application", () => transfer(team))}
        {team.Name !== "default" && <Remove isSmall way="here" path={path("team", team.Name)} name={team.Name} command={`team rm ${quoted(team.Name)}`} then={again} />}
      </div>
    )],
  }));
  return (
    <Card title="Teams" aside={all && <button type="button" onClick={create}>Create team</button>}>
      <Trouble text={error} />
      {(rows || !error) && <List label="teams" none="No teams. Create one to keep the applications of different people apart." head={["Name", "Allowed", "Limits", "Actions"]} rows={rows} />}
    </Card>
  );
}

const MAX_ENTRIES = 1_000;
const OUTCOMES = { begun: "busy", done: "good", failed: "bad", refused: "bad" } as const;

function AuditLog() {
  const [user, setUser] = useState("");
  const filters = user ? JSON.stringify({ user: [user] }) : undefined;
  const [page, error] = usePolled((signal) => read("here", "ReadAuditLog", { limit: MAX_ENTRIES, filters }, signal), 10_000, user);
  const rows = page?.Lines.toReversed().map((entry, place) => ({
    key: String(place),
    state: entry.Outcome,
    text: [entry.User, entry.Verb, entry.Kind, entry.Name, entry.Request, entry.From, entry.Node].join(" "),
    cells: [new Date(entry.Time).toLocaleString("sv"), entry.User, [entry.Verb, entry.Kind, entry.Name].join(" ").trim() || entry.Request,
      <State state={entry.Outcome} as={OUTCOMES[entry.Outcome]} />, entry.From, entry.Node, entry.Detail],
  }));
  return (
    <Card title="Audit log" aside={<input type="search" placeholder="Only this user" aria-label="Only this user" onChange={(event) => setUser(event.currentTarget.value.trim())} />}>
      <Trouble text={error || (page?.Warnings.join("; ") ?? "")} />
      {(rows || !error) && <List label="audit log" none="No entries." head={["Time", "User", "Action", "State", "From", "Node", "Message"]} rows={rows} />}
      {rows?.length === MAX_ENTRIES && <p class="quiet">Showing the last {MAX_ENTRIES} entries. For older ones, run <code>gantry audit</code>.</p>}
    </Card>
  );
}
