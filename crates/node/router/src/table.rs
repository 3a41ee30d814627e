//! The routing table. It is immutable, and is rebuilt on every configuration change.

use crate::backend::{Load, RouteCounts, Service};
use crate::entry_points::Defaults;
use crate::labels::{self, EntryPoints, NamedMiddlewares, Route, ServiceRoutes, Target, TcpRoute};
use crate::middleware::Middleware;
use crate::protocol::{Challenge, EntryPoint, NodeConfig, Update};
use crate::rule::MatchInput;
use gantry_model::http_ingress::HttpIngressService;
use gantry_model::id::ServiceId;
use gantry_model::ingress_config::{HttpsRedirect, IngressConfig};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

/// The configuration received from the daemon.
#[derive(Debug, Default)]
pub struct RouterState {
    is_locked: bool,
    services: BTreeMap<ServiceId, HttpIngressService>,
    /// The routes parsed from each service's labels.
    routes: BTreeMap<ServiceId, ServiceRoutes>,
    config: IngressConfig,
    defaults: Arc<Defaults>,
    /// The configuration of this node and its peers.
    pub place: NodeConfig,
    /// Pending ACME challenges.
    pub challenges: Vec<Challenge>,
}

impl RouterState {
    /// Applies an update and returns the new certificates if they changed.
    pub fn follow(&mut self, update: Update) -> Option<Vec<String>> {
        let Update { afresh, is_locked, services, gone, place, config, certificates, challenges } = update;
        if afresh {
            *self = Self::default();
        }
        self.is_locked = is_locked;
        let is_known = |new: &HttpIngressService| {
            self.services.get(&new.id).is_some_and(|old| {
                (&old.name, &old.labels, &old.application, &old.aliases)
                    == (&new.name, &new.labels, &new.application, &new.aliases)
            })
        };
        let has_same_labels = config.is_none() && gone.is_empty() && services.iter().all(is_known);
        if let Some(config) = config {
            self.config = config;
        }
        for id in gone {
            self.services.remove(&id);
        }
        self.services.extend(services.into_iter().map(|service| (service.id.clone(), service)));
        if !has_same_labels {
            self.parse_labels();
        }
        self.place = place.unwrap_or_else(|| std::mem::take(&mut self.place));
        self.challenges = challenges.unwrap_or_else(|| std::mem::take(&mut self.challenges));
        certificates
    }

    /// Parses the labels of every service again. Parsing only the changed services is not enough, because a
    /// route may use middleware that another service defines.
    fn parse_labels(&mut self) {
        let named = NamedMiddlewares::new(&self.config, self.services.values());
        self.defaults = Arc::new(Defaults::new(&named));
        self.routes.clear();
        for (id, service) in &self.services {
            let routes = labels::read(service, &named);
            for warning in &routes.warnings {
                tracing::warn!(service = service.name, warning, "invalid or unsupported routing label");
            }
            self.routes.insert(id.clone(), routes);
        }
    }

    /// Returns whether there is nothing to serve.
    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && self.config.dashboard.hostnames.is_empty()
    }
}

/// An immutable snapshot of all routes and services.
#[derive(Debug, Default)]
pub struct Table {
    /// Whether the daemon is waiting for the swarm's unlock key, and so cannot report new tasks.
    pub is_locked: bool,
    /// HTTP routes, in descending order of priority.
    routes: Vec<RouteEntry>,
    /// Maps each hostname to the routes for that host. The values are indexes into `routes`.
    by_host: HashMap<String, Vec<usize>>,
    /// Indexes of the routes that are not restricted to specific hostnames.
    of_any: Vec<usize>,
    /// The services that have a route for HTTPS only.
    https_services: HashSet<ServiceId>,
    tcp: HashMap<String, Arc<TcpRouteEntry>>,
    /// Services that scale up from zero on demand, keyed by virtual IP.
    by_vip: HashMap<IpAddr, Arc<Service>>,
    /// Maps a routing mesh port to the service and container port that receive its traffic. Contains only
    /// services that scale up from zero on demand.
    by_port: HashMap<u16, (Arc<Service>, u16)>,
    /// The cluster-wide defaults.
    pub defaults: Arc<Defaults>,
    /// The daemon's socket for connections to the dashboard.
    pub dashboard_socket: PathBuf,
    /// All services, including those without routes.
    pub services: BTreeMap<ServiceId, Arc<Service>>,
    /// Pending ACME challenges.
    pub challenges: Vec<Challenge>,
    /// The addresses of all backend containers. The value is `true` if the container's service can scale to
    /// zero.
    pub reached: HashMap<IpAddr, bool>,
    /// The loads of local containers by address. These are the only permitted relay targets.
    pub local: HashMap<IpAddr, Arc<Load>>,
    /// Relay addresses of nodes that are down.
    pub dead: HashSet<IpAddr>,
}

/// A route and the services that share it.
#[derive(Debug)]
pub struct RouteEntry {
    route: Route,
    /// The services that the route's traffic is split between.
    pub shares: Vec<WeightedService>,
}

/// A service that receives a weighted share of a route's traffic.
#[derive(Debug)]
pub struct WeightedService {
    /// The backend service.
    pub service: Arc<Service>,
    /// The requests that the route has forwarded to the service.
    pub counts: Arc<RouteCounts>,
    /// The forwarding settings, including the weight.
    pub target: Target,
    /// The middleware to apply, in order.
    pub middlewares: Vec<Arc<Middleware>>,
}

/// A TCP route and its service.
#[derive(Debug)]
pub struct TcpRouteEntry {
    /// The backend service.
    pub service: Arc<Service>,
    /// The server names and forwarding settings.
    pub route: TcpRoute,
}

impl Table {
    /// Builds the table, carrying over counters from `before`.
    pub fn new(known: &RouterState, before: &Self) -> Self {
        let mut table = Self {
            challenges: known.challenges.clone(),
            is_locked: known.is_locked,
            dashboard_socket: known.place.dashboard_socket.clone(),
            defaults: Arc::clone(&known.defaults),
            ..Self::default()
        };
        let mut routes: Vec<(Route, Arc<Service>)> = Vec::new();
        for wanted in known.services.values() {
            let old = before.services.get(&wanted.id).map(AsRef::as_ref);
            let mut service = Service::new(wanted, &known.place, old);
            if known.is_locked && service.is_function {
                // The socket of a local function stays open, but only an unlocked daemon serves it.
                service.remove_local_tasks();
            }
            let service = Arc::new(service);
            table.local.extend(service.local_tasks().map(|task| (task.ip, Arc::clone(&task.load))));
            table.reached.extend(service.all_tasks().map(|task| (task.ip, wanted.wakes)));
            table.dead.extend(wanted.dead.iter().filter_map(|node| known.place.others.get(node)));
            if wanted.wakes {
                table.by_vip.extend(wanted.vips.iter().map(|vip| (*vip, Arc::clone(&service))));
                let ports = wanted.published.iter();
                table.by_port.extend(ports.map(|(port, target)| (*port, (Arc::clone(&service), *target))));
            }
            let options = known.routes[&wanted.id].clone();
            routes.extend(options.routes.into_iter().map(|route| (route, Arc::clone(&service))));
            for route in options.tcp {
                let (service, names) = (Arc::clone(&service), route.names.clone());
                let wanted = Arc::new(TcpRouteEntry { service, route });
                table.tcp.extend(names.into_iter().map(|name| (name, Arc::clone(&wanted))));
            }
            table.services.insert(wanted.id.clone(), service);
        }
        for (route, service) in &mut routes {
            if let Some(backend) = route.backend.as_ref().and_then(|id| table.services.get(id)) {
                *service = Arc::clone(backend);
            }
            if route.entry_points == EntryPoints::Secure {
                table.https_services.insert(service.id.clone());
            }
        }
        // Break ties by name, so that all nodes use the same order.
        routes.sort_by(|(a, _), (b, _)| b.priority.cmp(&a.priority).then_with(|| a.name.cmp(&b.name)));
        let mut same: HashMap<String, usize> = HashMap::new();
        for (route, service) in routes {
            let key = format!("{} {:?} {:?}", route.priority, route.entry_points, route.rule);
            let share = WeightedService {
                counts: service.counts.of_route(&route.text),
                service,
                target: route.target.clone(),
                middlewares: route.middlewares.clone(),
            };
            let place = *same.entry(key).or_insert(table.routes.len());
            match table.routes.get_mut(place) {
                // Invalid labels on one service do not disable a route that others share.
                Some(_) if route.closed.is_some() => {}
                Some(wanted) if wanted.route.closed.is_some() => {
                    *wanted = RouteEntry { route, shares: vec![share] }
                }
                Some(wanted) => wanted.shares.push(share),
                None => table.add(RouteEntry { route, shares: vec![share] }),
            }
        }
        table
    }

    fn add(&mut self, wanted: RouteEntry) {
        let place = self.routes.len();
        match wanted.route.rule.hosts() {
            Some(hosts) => {
                for host in hosts {
                    self.by_host.entry(host.to_owned()).or_default().push(place);
                }
            }
            None => self.of_any.push(place),
        }
        self.routes.push(wanted);
    }

    /// Returns the highest-priority route that matches a request on `entry_point`.
    pub fn find(&self, asked: &MatchInput<'_>, entry_point: EntryPoint) -> Option<&RouteEntry> {
        let takes = |place: &&usize| {
            let route = &self.routes[**place].route;
            let is_open = match route.entry_points {
                EntryPoints::Both | EntryPoints::Best => true,
                EntryPoints::Plain => entry_point == EntryPoint::Plain,
                EntryPoints::Secure => entry_point == EntryPoint::Secure,
            };
            is_open && route.rule.takes(asked)
        };
        let of_host = self.by_host.get(asked.host).and_then(|places| places.iter().find(takes));
        let of_any =
            self.of_any.iter().find(|place| of_host.is_none_or(|other| *place < other) && takes(place));
        of_any.or(of_host).map(|place| &self.routes[*place])
    }

    /// Returns the route for a request that a trusted proxy received over TLS and forwarded to the HTTP port.
    ///
    /// HTTP routes are a fallback, and only for services without HTTPS routes. Next to an HTTPS route, an
    /// HTTP route usually just redirects, and so has no authentication.
    pub fn find_offloaded(&self, asked: &MatchInput<'_>) -> Option<&RouteEntry> {
        let is_eligible = |route: &&RouteEntry| {
            self.defaults.https_redirect == HttpsRedirect::Off
                && route.shares.iter().all(|share| !self.https_services.contains(&share.service.id))
        };
        self.find(asked, EntryPoint::Secure)
            .or_else(|| self.find(asked, EntryPoint::Plain).filter(is_eligible))
    }

    /// Returns the TCP route for a TLS server name, falling back to the `*` route.
    pub fn tcp(&self, name: Option<&str>) -> Option<&Arc<TcpRouteEntry>> {
        name.and_then(|name| self.tcp.get(name)).or_else(|| self.tcp.get("*"))
    }

    /// Returns the service and container port that a redirected connection was meant for. The firewall
    /// redirects connections to the proxy while their service is scaled to zero. `wanted` is the connection's
    /// original destination.
    pub fn woken(&self, wanted: SocketAddr) -> Option<(Arc<Service>, u16)> {
        let by_vip = self.by_vip.get(&wanted.ip()).map(|service| (Arc::clone(service), wanted.port()));
        by_vip.or_else(|| self.by_port.get(&wanted.port()).cloned())
    }

    /// Returns whether the proxy must read each TLS connection's server name (SNI) to choose between a TCP
    /// route, the dashboard and HTTPS.
    pub fn routes_by_sni(&self) -> bool {
        !self.tcp.is_empty() || !self.defaults.dashboard.hostnames.is_empty()
    }
}

impl RouteEntry {
    /// Returns the reason the route is disabled, if it is.
    pub fn closed(&self) -> Option<&str> {
        self.route.closed.as_deref()
    }

    /// Returns whether HTTP requests are redirected to HTTPS once the host has a certificate.
    pub fn prefers_tls(&self) -> bool {
        self.route.entry_points == EntryPoints::Best
    }

    /// Selects one of the services that share this route. If the sticky cookie `seat` identifies a task,
    /// returns that task's service. If not, makes a weighted choice using the random number `draw`. Services
    /// without tasks are considered only if no service has a task.
    pub fn share(&self, seat: Option<&str>, draw: u64) -> Option<&WeightedService> {
        if let [only] = self.shares.as_slice() {
            return Some(only);
        }
        if let Some(seat) = seat {
            let sits = |share: &&WeightedService| share.service.all_tasks().any(|task| task.seat == seat);
            if let Some(share) = self.shares.iter().find(sits) {
                return Some(share);
            }
        }
        let has_tasks =
            self.shares.iter().any(|share| share.target.weight > 0 && !share.service.tasks.is_empty());
        let weight = |share: &WeightedService| match has_tasks && share.service.tasks.is_empty() {
            true => 0,
            false => u64::from(share.target.weight),
        };
        let sum: u64 = self.shares.iter().map(weight).sum();
        let mut rest = draw.checked_rem(sum)?;
        self.shares.iter().find(|share| match rest.checked_sub(weight(share)) {
            Some(less) => {
                rest = less;
                false
            }
            None => true,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderMap, Method};

    fn service(name: &str, labels: &[(&str, &str)]) -> HttpIngressService {
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let id = ServiceId::parse(name).unwrap_or_else(|_| panic!("{name} is no id"));
        HttpIngressService { id, name: name.to_owned(), labels, ..HttpIngressService::default() }
    }

    fn table(services: Vec<HttpIngressService>) -> Table {
        let mut known = RouterState::default();
        known.follow(Update { services, ..Update::default() });
        Table::new(&known, &Table::default())
    }

    fn asked(table: &Table, host: &str, path: &str, entry_point: EntryPoint) -> String {
        let headers = HeaderMap::new();
        let client = IpAddr::from([10, 0, 0, 1]);
        let asked = MatchInput { host, path, query: None, method: &Method::GET, headers: &headers, client };
        let found = table.find(&asked, entry_point).map(|wanted| &wanted.shares);
        found.into_iter().flatten().map(|share| share.service.name.as_str()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn labels_are_parsed_again_only_when_some_have_changed() {
        let shop = service(
            "shop",
            &[
                ("traefik.http.routers.shop.rule", "Host(`a.example`)"),
                ("traefik.http.routers.shop.middlewares", "v1"),
            ],
        );
        let definer = service("definer", &[("traefik.http.middlewares.v1.addprefix.prefix", "/v1")]);
        let mut known = RouterState::default();
        let mut route_after = |update: Update| {
            known.follow(update);
            known.routes[&shop.id].routes[0].clone()
        };
        let write = |service: HttpIngressService| Update { services: vec![service], ..Update::default() };
        assert!(route_after(write(shop.clone())).closed.is_some());
        let first = route_after(write(definer.clone()));
        assert_eq!(first.closed, None);
        let second = route_after(write(HttpIngressService { ports: vec![8080], ..shop.clone() }));
        assert!(Arc::ptr_eq(&first.middlewares[0], &second.middlewares[0]));
        assert!(route_after(Update { gone: vec![definer.id], ..Update::default() }).closed.is_some());
    }

    #[test]
    fn the_most_exact_route_takes_the_request() {
        let table = table(vec![
            service("shop", &[("gantry.http.host", "a.example")]),
            service("api", &[("gantry.http.host", "a.example/api")]),
            service(
                "all",
                &[
                    ("traefik.http.routers.all.rule", "PathPrefix(`/`)"),
                    ("traefik.http.routers.all.priority", "1"),
                ],
            ),
            service(
                "status",
                &[
                    ("traefik.http.routers.s.rule", "Path(`/status`)"),
                    ("traefik.http.routers.s.priority", "900"),
                ],
            ),
            service("safe", &[("gantry.http.host", "b.example"), ("gantry.http.tls", "only")]),
        ]);
        for (host, path, entry_point, expected) in [
            ("a.example", "/", EntryPoint::Plain, "shop"),
            ("a.example", "/api/1", EntryPoint::Plain, "api"),
            ("a.example", "/apis", EntryPoint::Plain, "shop"),
            ("a.example", "/status", EntryPoint::Plain, "status"),
            ("b.example", "/", EntryPoint::Secure, "safe"),
            ("b.example", "/", EntryPoint::Plain, "safe"),
            ("c.example", "/", EntryPoint::Plain, "all"),
        ] {
            assert_eq!(asked(&table, host, path, entry_point), expected, "{host}{path}");
        }
    }

    #[test]
    fn services_that_want_the_same_share_it_by_their_weights() {
        let old = service("old", &[("gantry.http.host", "a.example"), ("gantry.http.weight", "90")]);
        let new = service("new", &[("gantry.http.host", "a.example"), ("gantry.http.weight", "10")]);
        let table = table(vec![old, new]);
        assert_eq!(asked(&table, "a.example", "/", EntryPoint::Plain), "new old");
        let wanted = &table.routes[0];
        let count = |name: &str| {
            (0..100).filter(|draw| wanted.share(None, *draw).is_some_and(|s| s.service.name == name)).count()
        };
        assert_eq!((count("old"), count("new")), (90, 10));
    }

    #[test]
    fn a_change_replaces_only_what_it_names() {
        let mut known = RouterState::default();
        let (a, b) = (
            service("a", &[("gantry.http.host", "a.example")]),
            service("b", &[("gantry.http.host", "b.example")]),
        );
        known.follow(Update { afresh: true, services: vec![a.clone(), b], ..Update::default() });
        known.follow(Update { gone: vec![a.id], ..Update::default() });
        let table = Table::new(&known, &Table::default());
        assert_eq!(asked(&table, "a.example", "/", EntryPoint::Plain), "");
        assert_eq!(asked(&table, "b.example", "/", EntryPoint::Plain), "b");
    }
}
