// Notification channels: their settings, tests and last deliveries.

import { act, get, noSystem, read } from "../api";
import { Remove } from "../everywhere";
import { askForm, base64, ensureCluster, type Field, items } from "../form";
import type { ChannelResource, ChannelTypeInput as ChannelType } from "../schema";
import { Card, List, Opener, Page, State, tell, Trouble, usePolled } from "../ui";
import { ago, quoted } from "../words";

const path = (name: string) => `/gantry/resources/channel/${encodeURIComponent(name)}`;

/** The fields that each type has, and what they mean for it. */
const TYPES: Record<ChannelType, { title: string } & Partial<Record<"url" | "username" | "secret" | "from" | "to", Field>>> = {
  slack: { title: "Slack", secret: { label: "Webhook URL", isRequired: true, hint: "Also works with Mattermost and Rocket.Chat." } },
  discord: { title: "Discord", secret: { label: "Webhook URL", isRequired: true } },
  telegram: { title: "Telegram", secret: { label: "Bot token", isRequired: true }, to: { label: "Chat ID", isRequired: true } },
  ntfy: {
    title: "ntfy",
    url: { label: "Topic URL", hint: "If the topic's name is its only protection, leave this empty and enter the URL below." },
    username: { label: "Username", hint: "Leave it empty for an access token." },
    secret: { label: "Token, password or secret URL" },
  },
  email: {
    title: "email",
    url: { label: "Server", isRequired: true, hint: "For example: smtp://mail.example.org:587, or smtps:// for port 465." },
    username: { label: "Username" },
    secret: { label: "Password" },
    from: { label: "From", isRequired: true },
    to: { label: "To", isRequired: true, hint: "Separate addresses with commas." },
  },
  webhook: {
    title: "webhook",
    url: { label: "URL", hint: "Receives Alertmanager's format. If the URL is secret, leave this empty and enter it below." },
    username: { label: "Username", hint: "Leave it empty for a bearer token." },
    secret: { label: "Token, password or secret URL" },
  },
  heartbeat: { title: "heartbeat", secret: { label: "Ping URL", isRequired: true, hint: "Gets a request every minute." } },
};

/** The prefix of the secrets that this form creates, and therefore also removes. */
const prefixOf = (name: string) => `channel-${name}-`;

async function removeGenerated(name: string, secret = ""): Promise<void> {
  // The manager refuses to remove a secret that something else still uses.
  if (secret.startsWith(prefixOf(name)) && /^\d{13}$/.test(secret.slice(prefixOf(name).length))) await act("here", `/secrets/${secret}`, undefined, "DELETE").catch(() => {});
}

function askForChannel(type: ChannelType, again: () => void, stored?: ChannelResource): void {
  const [own, spec, isHeartbeat] = [TYPES[type], stored?.Spec, type === "heartbeat"];
  const field = (field: Field | undefined, value?: string): Field => ({ label: "", ...field, value, isHidden: !field });
  askForm({
    title: stored ? `Edit ${stored.Metadata.Name}` : `Add a ${own.title} channel`.replace(/a (?=email|ntfy)/, "an "),
    verb: "Save",
    fields: {
      name: { label: "Name", value: stored?.Metadata.Name, isRequired: true, isHidden: Boolean(stored), pattern: "[A-Za-z0-9][\\w.\\-]{0,39}" },
      url: field(own.url, spec?.URL),
      username: field(own.username, spec?.Username),
      secret: { ...field(own.secret), type: "password", ...(stored && { isRequired: false, hint: "Leave it empty to keep the current value." }) },
      from: field(own.from, spec?.From),
      to: field(own.to, spec?.To?.join(", ")),
      severity: { label: "Lowest severity", options: ["warning", "critical"], value: spec?.Severity ?? "warning", isHidden: isHeartbeat },
      deployments: { label: "Deployments", options: ["none", "failed", "all"], value: spec?.Deployments, isHidden: isHeartbeat },
      applications: { label: "Applications", value: spec?.Applications?.join(", "), hint: "Leave it empty for all.", isHidden: isHeartbeat },
      teams: { label: "Teams", value: spec?.Teams?.join(", "), hint: "Leave it empty for all that you may see.", isHidden: isHeartbeat },
    },
    run: async ({ name, url, username, secret, from, to, severity, deployments, applications, teams }) => {
      await ensureCluster();
      // The request would replace the settings of an existing channel.
      if (!stored && await get("here", path(name)).catch(() => false)) throw new Error(`Channel ${name} already exists.`);
      const labels = stored?.Metadata.Labels;
      const created = secret ? prefixOf(name) + Date.now() : undefined;
      // With an application's label, `gantry down` would remove the secret.
      if (created) await act("here", "/secrets/create", { Name: created, Labels: { ...labels, "com.docker.stack.namespace": undefined }, Data: base64(secret) });
      const Spec = {
        Type: type, URL: url.trim(), Username: username, Secret: created ?? spec?.Secret, From: from, To: to.split(",").map((one) => one.trim()).filter(Boolean),
        Severity: severity, Deployments: deployments, Applications: items(applications), Teams: items(teams),
      };
      try {
        await act("here", path(name), { Metadata: { Labels: labels }, Spec }, "PUT");
      } catch (reason) {
        await removeGenerated(name, created);
        throw reason;
      }
      if (created) await removeGenerated(name, spec?.Secret);
      again();
    },
  });
}

function receives({ Spec: spec, Metadata }: ChannelResource): string {
  if (spec.Type === "heartbeat") return "a request every minute";
  const teams = Metadata.Labels?.["gantry.team"] ?? spec.Teams?.join(", ");
  return [spec.Severity === "critical" ? "critical alerts" : "alerts", { none: "", failed: "and failed deployments", all: "and deployments" }[spec.Deployments ?? "none"],
    spec.Applications?.length && `of ${spec.Applications.join(", ")}`, teams && `in team ${teams}`].filter(Boolean).join(" ");
}

export default function Channels() {
  const [all, error, again] = usePolled((signal) => read("here", "ListChannelResources", {}, signal), 5_000);
  const test = async (name: string) => {
    const { Error: failure } = await act("here", `/gantry/channels/${encodeURIComponent(name)}/test`);
    tell(failure ? `The test of ${name} has failed: ${failure}` : `${name} has delivered the test message.`, Boolean(failure));
    again();
  };
  const rows = all?.map((channel) => {
    const [name = "", type = "webhook" as const, last] = [channel.Metadata.Name, channel.Spec.Type, channel.Status?.LastDelivery];
    return {
      key: name,
      text: `${name} ${type}`,
      cells: [name, TYPES[type].title, receives(channel),
        last ? <><State state={last.Error ? "failed" : "delivered"} as={last.Error ? "bad" : "good"} /> {ago(last.Time)} {last.Error}</> : "Not used yet",
        <div class="buttons">
          <Opener open={() => test(name)}>Test</Opener>
          <button type="button" onClick={() => askForChannel(type, again, channel)}>Edit</button>
          <Remove way="here" path={path(name)} name={name} command={`channel rm ${quoted(name)}`} then={() => void removeGenerated(name, channel.Spec.Secret).then(again)} />
        </div>],
    };
  });
  const add = (Object.keys(TYPES) as ChannelType[]).map((type) => <button key={type} type="button" onClick={() => askForChannel(type, again)}>Add {TYPES[type].title}</button>);
  return (
    <Page title="Notifications" actions={add}>
      <Trouble text={error} />
      <Card title="Channels">
        <List label="channels" none={noSystem.value ? "No channels. Those of the whole cluster are not shown to you." : "No channels. Nobody is told when something breaks."} head={["Name", "Type", "Receives", "Last delivery", "Actions"]} rows={rows} />
      </Card>
    </Page>
  );
}
