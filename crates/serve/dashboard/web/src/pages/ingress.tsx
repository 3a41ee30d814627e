// HTTP ingress: the routes, and the cluster-wide configuration that applies to them.

import { filters, get, read, type Json } from "../api";
import { Remove } from "../everywhere";
import { askForm } from "../form";
import { Card, Facts, List, Page, Trouble, usePolled } from "../ui";
import { ago, quoted } from "../words";
import Domains, { until } from "./domains";
import { create } from "./secrets";

/** The stored spec, which may omit any field. */
interface Config {
  HTTP?: EntryPoint;
  HTTPS?: EntryPoint;
  HTTPSRedirect?: string;
  ExposedByDefault?: boolean;
  Constraints?: string[];
  Middlewares?: Record<string, Record<string, string>>;
  ServersTransports?: Record<string, object>;
}

type EntryPoint = Partial<Record<"Names" | "Middlewares" | "TrustedProxies" | "ProxyProtocol", string[]>>;

const readRoutes = (signal: AbortSignal) => read("here", "ListRoutes", {}, signal);
const readConfig = async (signal: AbortSignal): Promise<Config> => (await get("here", "/gantry/resources/ingress-config", signal))[0]?.Spec ?? {};
const joined = (list?: string[]) => list?.join(", ") || "None";

export function Ingress() {
  const [routes, routesError] = usePolled(readRoutes, 5_000);
  const [config, configError] = usePolled(readConfig, 10_000);
  return (
    <Page title="Ingress">
      <Trouble text={routesError || configError} />
      <Domains routes={routes} />
      <Certificates />
      {config && (
        <>
          <Card title="Defaults">
            <Facts facts={[
              ["Nodes", config.Constraints?.join(", ") || "All"],
              ["Redirect to HTTPS", config.HTTPSRedirect ?? "off"],
              ["traefik.enable", config.ExposedByDefault === false ? "Required" : "Optional"],
              ["Servers transports", Object.keys(config.ServersTransports ?? {}).join(", ")],
            ]} />
            <List label="entry points" none="" head={["Entry point", "Names", "Middlewares", "Trusted proxies", "PROXY protocol"]}
              rows={(["HTTP", "HTTPS"] as const).map((key) => {
                const own = config[key] ?? {};
                return { key, cells: [key, own.Names?.join(", ") ?? "", joined(own.Middlewares), joined(own.TrustedProxies), joined(own.ProxyProtocol)] };
              })} />
          </Card>
          <Card title="Shared middlewares">
            <List label="shared middlewares" none="No shared middlewares." head={["Name", "Options"]}
              rows={Object.entries(config.Middlewares ?? {}).map(([name, options]) => ({ key: name, cells: [name, joined(Object.keys(options))] }))} />
          </Card>
        </>
      )}
    </Page>
  );
}

const CERTIFICATE = "gantry.http.certificate";

/** Lists the certificates from ACME and the uploaded ones. */
function Certificates() {
  const [ordered = []] = usePolled((signal) => read("here", "ListCertificateResources", {}, signal), 10_000);
  const [secrets, error, again] = usePolled<Json[]>((signal) => get("here", `/secrets?${filters({ label: [CERTIFICATE] })}`, signal), 10_000);
  const add = () => askForm({
    title: "Add a certificate", verb: "Add", text: "Gantry serves it for the hostnames that it covers.",
    fields: {
      name: { label: "Name", isRequired: true },
      chain: { label: "Certificate chain (PEM)", type: "lines", isRequired: true, errors: /certificate chain/ },
      key: { label: "Private key (PEM)", type: "lines", isRequired: true, errors: /private key/ },
    },
    command: ({ name }) => `cat site.crt site.key | gantry secret create --label ${CERTIFICATE}= ${quoted(name || "NAME")} -`,
    run: ({ name, chain, key }) => {
      if (!chain.includes("-----BEGIN CERTIFICATE-----")) throw new Error("The certificate chain is not in PEM format.");
      if (!/-----BEGIN (?:RSA |EC )?PRIVATE KEY-----/.test(key)) throw new Error("The private key must be in PEM format, without a passphrase.");
      return create("secret", name, `${chain.trim()}\n${key.trim()}\n`, { [CERTIFICATE]: "" }).then(again);
    },
  });
  const uploaded = secrets?.filter((secret) => !("gantry.http.acme" in secret.Spec.Labels));
  const rows = uploaded && [
    ...ordered.map(({ Metadata: { Name: name, UpdatedAt: updated }, Status: status }) => ({
      key: `acme ${name}`, cells: [name, "ACME", until(Date.parse(status?.NotAfter ?? "") / 1000), ago(updated ?? undefined), status?.Error],
    })),
    ...uploaded.map(({ ID: id, UpdatedAt: updated, Spec: { Name: name } }) => ({
      key: name, cells: [name, "Uploaded", "", ago(updated), "", <Remove isSmall way="here" path={`/secrets/${id}`} name={name} command={`secret rm ${name}`} then={again} />],
    })),
  ];
  return (
    <Card title="Certificates" aside={<button type="button" onClick={add}>Add certificate</button>}>
      <Trouble text={error} />
      {(rows || !error) && <List label="certificates" none="No certificates. To order them automatically, set the ACME account on the Setup page." head={["Name", "Source", "Valid", "Modified", "Problem", "Actions"]} rows={rows} />}
    </Card>
  );
}
