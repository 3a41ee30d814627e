// The HTTP routes of services, and links to their sites.

import { read } from "./api";
import type { Service } from "./live";
import type { IngressRoute } from "./schema";
import { usePolled } from "./ui";

/** Polls the routes that lead to the given services. */
export function useRoutes(of: Service[]): IngressRoute[] {
  const [all = []] = usePolled((signal) => read("here", "ListRoutes", {}, signal), 5_000);
  const names = new Set(of.map((service) => service.Name));
  return all.filter((route) => names.has(route.Service));
}

/** Links to the sites of routes. A route without a URL, such as a wildcard, shows its rule. */
export function Addresses({ of }: { of: IngressRoute[] }) {
  const urls = new Set(of.flatMap((route) => route.URLs));
  const rules = new Set(of.filter((route) => route.URLs.length === 0).map((route) => route.Route));
  return (
    <ul>
      {[...urls].map((url) => <li key={url}><a href={url} target="_blank" rel="noreferrer">{url}</a></li>)}
      {[...rules].map((rule) => <li key={rule}>{rule}</li>)}
    </ul>
  );
}
