// HTTP ingress: the routes, and the cluster-wide configuration that applies to them.

import { get, read } from "../api";
import { Card, Facts, List, Page, Trouble, usePolled } from "../ui";

/** The stored spec, which may omit any field. */
interface Config {
  HTTP?: EntryPoint;
  HTTPS?: EntryPoint;
  HTTPSRedirect?: string;
  ExposedByDefault?: boolean;
  Middlewares?: Record<string, Record<string, string>>;
  ServersTransports?: Record<string, object>;
}

type EntryPoint = Partial<Record<"Names" | "Middlewares" | "TrustedProxies" | "ProxyProtocol", string[]>>;

const readRoutes = (signal: AbortSignal) => read("here", "ListRoutes", {}, signal);
const readConfig = async (signal: AbortSignal): Promise<Config> => (await get("here", "/gantry/resources/ingress-config", signal))[0]?.Spec ?? {};
const until = (seconds?: number | null) => (seconds ? `until ${new Date(seconds * 1000).toISOString().slice(0, 10)}` : "");
const joined = (list?: string[]) => list?.join(", ") || "None";

export function Ingress() {
  const [routes, routesError] = usePolled(readRoutes, 5_000);
  const [config, configError] = usePolled(readConfig, 10_000);
  return (
    <Page title="Ingress">
      <Trouble text={routesError || configError} />
      <Card title="Routes">
        <List label="routes" none="No service has a route." head={["Route", "Service", "Port", "Tasks", "Certificate", "Problem"]}
          rows={routes?.map((route, index) => ({
            key: String(index),
            text: `${route.Route} ${route.Service}`,
            cells: [route.Route, route.Service, String(route.Port), String(route.Tasks), until(route.CertificateUntil), route.Trouble],
          }))} />
      </Card>
      {config && (
        <>
          <Card title="Defaults">
            <Facts facts={[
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
