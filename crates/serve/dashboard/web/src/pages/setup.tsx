// The settings that a new server needs, in the order in which to make them.

import { useState } from "preact/hooks";
import { act, get, goOnAt, read, type Json } from "../api";
import { askForm, ensureCluster, items } from "../form";
import { nodes } from "../live";
import { useIsAdministrator } from "../may";
import { to } from "../route";
import { Card, Facts, List, Opener, Page, State, Trouble, usePolled } from "../ui";
import { many, quoted } from "../words";
import { until } from "./domains";
import { AddNode } from "./join";
import { BackupDestination } from "./volumes";

const PATH = "/gantry/resources/ingress-config";
const EVERYWHERE = ["0.0.0.0/0", "::/0"];
const ACCESS = { all: "Anyone who can log in", some: "Only these networks", none: "Nobody (webhooks only)" };

const readConfig = async (signal?: AbortSignal): Promise<Json> => (await get("here", PATH, signal))[0] ?? { Spec: {} };
const accessOf = (allow: string[]) => (allow.length === 0 ? ACCESS.none : EVERYWHERE.every((all) => allow.includes(all)) ? ACCESS.all : ACCESS.some);

async function askForHostname(then: () => void): Promise<void> {
  const { Metadata: metadata, Spec: spec } = await readConfig();
  const { Hostnames: old = [], Allow: allowed = EVERYWHERE } = spec.Dashboard ?? {};
  // A mistake in a new hostname must not take away the one that works.
  const current: string[] = old.filter((name: string) => name === location.hostname);
  const hostnamesOf = (text: string) => [...new Set([...items(text.toLowerCase()), ...current])];
  const allowOf = (access: string, networks: string) => (access === ACCESS.all ? EVERYWHERE : access === ACCESS.none ? [] : items(networks).map((one) => (one.includes("/") ? one : `${one}/${one.includes(":") ? 128 : 32}`)));
  askForm({
    title: "Set up HTTPS", verb: "Save",
    fields: {
      email: { label: "Email address", value: spec.ACME?.Email, errors: /ACME\.Email/, hint: "For the ACME account that orders all certificates. Setting it accepts the server's terms of service." },
      server: { label: "ACME server", value: spec.ACME?.Server, errors: /ACME\.Server/, hint: "Leave it empty for Let's Encrypt." },
      hostnames: {
        label: "Dashboard hostname", value: old.join(", "), errors: /Dashboard\.Hostnames/,
        hint: `Point its DNS record at a manager, and open ports 80 and 443.${current.length > 0 ? ` ${current} stays until you remove it from another hostname.` : ""}`,
      },
      access: { label: "Who may open the dashboard there", options: Object.values(ACCESS), value: accessOf(allowed), hint: "Webhooks are accepted from anywhere. With nobody, the dashboard needs SSH." },
      networks: { label: "Networks", value: accessOf(allowed) === ACCESS.some ? allowed.join(", ") : "", errors: /Dashboard\.Allow|network/, hint: "For example 192.0.2.0/24, 198.51.100.7." },
    },
    command: ({ email, server, hostnames, access, networks }) => {
      const allow = access === ACCESS.all ? "all" : allowOf(access, networks).join();
      const all = { "acme-email": email, "acme-server": server, "dashboard-hostname": hostnamesOf(hostnames).join(), "dashboard-allow": allow };
      return ["gantry ingress update", ...Object.entries(all).map(([flag, value]) => `--${flag} ${value ? quoted(value) : "''"}`)].join(" ");
    },
    run: async ({ email, server, hostnames, access, networks }) => {
      if (access === ACCESS.some && items(networks).length === 0) throw new Error("Enter at least one network.");
      if (access === ACCESS.all && items(networks).length > 0) throw new Error(`These networks have no effect. Remove them, or choose "${ACCESS.some}".`);
      const changed = { ACME: { Email: email.trim(), Server: server.trim() }, Dashboard: { ...spec.Dashboard, Hostnames: hostnamesOf(hostnames), Allow: allowOf(access, networks) } };
      await ensureCluster();
      await act("here", `${PATH}/default`, { Metadata: metadata, Spec: { ...spec, ...changed } }, "PUT");
      then();
    },
  });
}

function Https() {
  const [both, error, again] = usePolled((signal) => Promise.all([readConfig(signal), read("here", "ListDashboardHosts", {}, signal)]), 2_000);
  const [config, hosts] = both ?? [];
  const { ACME: acme, Dashboard: { Allow: allow = EVERYWHERE } = {} } = config?.Spec ?? {};
  const [next, setNext] = useState("");
  const continueAt = (name: string) => {
    goOnAt(`https://${name}`);
    setNext(name);
  };
  // Removing the resource resets the backoff.
  const retry = (name: string) => act("here", `/gantry/resources/certificate/${name}`, undefined, "DELETE").then(again);
  return (
    <Card title="HTTPS and the dashboard's hostname" aside={<Opener kind={acme?.Email ? undefined : "main"} open={() => askForHostname(again)}>Set up HTTPS</Opener>}>
      {next && error ? <p class="banner">The dashboard is now at <a href={`https://${next}/`}>{next}</a>. You can close this tab.</p> : <Trouble text={error} />}
      {config && <Facts facts={[
        ["ACME account", acme?.Email ? `${acme.Email} at ${acme.Server || "Let's Encrypt"}` : "None, so no certificates are ordered."],
        ["Dashboard access", hosts?.length ? (accessOf(allow) === ACCESS.some ? allow.join(", ") : accessOf(allow)) : ""],
      ]} />}
      {hosts && <List label="hostnames" none="The dashboard and Git webhooks have no hostname." head={["Hostname", "State", "Certificate", "Actions"]}
        rows={hosts.map(({ Hostname: name, Problem: problem, CertificateUntil: expiry, WebhooksOnly: isClosed, IsPending: isPending }) => {
          return {
            key: name,
            cells: [name, <State state={isPending ? "pending" : problem ? "failed" : "ready"} />, problem || until(expiry ?? 0), <>
              {problem && !isPending && acme?.Email && <Opener kind="small" open={() => retry(name)}>Retry now</Opener>}
              {expiry && !isClosed && name !== location.hostname && <button type="button" class="small main" onClick={() => continueAt(name)}>Continue there</button>}
            </>],
          };
        })} />}
    </Card>
  );
}

function Notifications() {
  const [all] = usePolled((signal) => read("here", "ListChannelResources", {}, signal), 10_000);
  return (
    <Card title="Notifications" aside={<a class="button" href={to("notifications")}>Manage channels</a>}>
      {all && <p class="quiet">{all.length > 0 ? `Events go to ${all.map((one) => one.Metadata.Name).join(", ")}.` : "Nobody is told about failures until you add a channel."}</p>}
    </Card>
  );
}

export default function Setup() {
  const isAdministrator = useIsAdministrator();
  if (!isAdministrator) return <Page title="Setup"><p class="quiet">{isAdministrator === false ? "Only administrators can view and change these settings." : "Loading…"}</p></Page>;
  return (
    <Page title="Setup">
      <Https />
      <BackupDestination />
      <Notifications />
      <Card title="Nodes" aside={<AddNode />}>
        <p class="quiet">{many(Math.max(1, nodes.value.size), "node")}. One is enough to start with. Three managers survive the loss of one.</p>
      </Card>
    </Page>
  );
}
