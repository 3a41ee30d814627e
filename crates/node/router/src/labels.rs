//! Parses service labels into routes and middleware.
//!
//! Both Gantry's native labels (such as `gantry.http.host`) and Traefik's are supported. Invalid or
//! unsupported labels produce warnings. If ignoring a label could leave a service unprotected, the route
//! fails closed.

mod error;
mod links;
mod middleware;
mod named;
mod native;
mod tls_hosts;
mod traefik;
mod tree;

pub use crate::backend::{Scheme, Target};
pub use crate::backend_tls::BackendTls;
pub use links::Links;
pub use named::NamedMiddlewares;

use crate::middleware::Middleware;
use crate::rule::Rule;
use gantry_model::http_ingress::HttpIngressService;
use gantry_model::id::ServiceId;
use std::sync::Arc;

/// A route, which selects requests and defines how they are forwarded to a service.
#[derive(Debug, Clone)]
pub struct Route {
    /// The route name, used in messages.
    pub name: String,
    /// The rule that requests must match.
    pub rule: Rule,
    /// The match priority. Higher values are tried first.
    pub priority: u64,
    /// The entry points on which the route is served.
    pub entry_points: EntryPoints,
    /// The middleware to apply, in order.
    pub middlewares: Vec<Arc<Middleware>>,
    /// Settings for forwarding to the service's tasks.
    pub target: Target,
    /// The service whose tasks receive the requests, if it is not the one that defines the route.
    pub backend: Option<ServiceId>,
    /// The reason that the route's auth server cannot be found. Unlike a disabled route, such a route still
    /// guards the services that share it.
    pub unresolved: Option<String>,
    /// The rule as written in the labels.
    pub text: String,
    /// If the route rejects all requests, the reason. A route rejects all requests when one of its labels is
    /// invalid and that label might have been intended to restrict access.
    pub closed: Option<String>,
}

/// The entry points on which a route is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryPoints {
    /// HTTP only.
    Plain,
    /// HTTPS only.
    Secure,
    /// Both HTTP and HTTPS.
    Both,
    /// Both HTTP and HTTPS, with HTTP redirected to HTTPS once the host has a certificate.
    Best,
}

/// A TCP route that matches on the TLS server name (SNI).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TcpRoute {
    /// The server names to match. `*` matches any name that no other route claims.
    pub names: Vec<String>,
    /// Whether the proxy terminates TLS instead of passing it through to the container.
    pub ends_tls: bool,
    /// Settings for forwarding to the service's tasks.
    pub target: Target,
}

/// The routes defined by one service's labels.
#[derive(Debug, Clone, Default)]
pub struct ServiceRoutes {
    /// The HTTP routes.
    pub routes: Vec<Route>,
    /// The TCP routes.
    pub tcp: Vec<TcpRoute>,
    /// Human-readable warnings about invalid or unsupported labels.
    pub warnings: Vec<String>,
}

/// Lowercases a Traefik middleware or service reference and strips its provider, turning `Login@docker` into
/// `login`.
fn bare_name(reference: &str) -> String {
    reference.split('@').next().unwrap_or(reference).to_ascii_lowercase()
}

/// Parses a service's routing labels.
pub fn read(service: &HttpIngressService, named: &NamedMiddlewares) -> ServiceRoutes {
    let mut options = ServiceRoutes::default();
    native::read(service, named, &mut options);
    traefik::read(service, named, &mut options);
    let defaults = named.defaults();
    for route in &mut options.routes {
        for middleware in &mut route.middlewares {
            if let Middleware::Limit(limit) = &**middleware {
                *middleware = Arc::new(Middleware::Limit(limit.scoped(&service.name)));
            }
        }
        match &defaults {
            Ok([http, https]) => {
                let lists = [
                    Some(&route.middlewares),
                    (route.entry_points != EntryPoints::Secure).then_some(http),
                    (route.entry_points != EntryPoints::Plain).then_some(https),
                ];
                route.unresolved = lists.into_iter().flatten().find_map(|list| named::unresolved(list));
            }
            // The cause may quote an option, which only administrators may see.
            Err(_) => route.closed = Some("the cluster's ingress configuration is invalid".to_owned()),
        }
        options
            .warnings
            .extend(route.unresolved.iter().map(|reason| format!("route {}: {reason}", route.name)));
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::MatchInput;
    use http::{HeaderMap, Method};

    fn service(labels: &[(&str, &str)]) -> HttpIngressService {
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        HttpIngressService { name: "web".into(), labels, ..HttpIngressService::default() }
    }

    fn service_routes(labels: &[(&str, &str)]) -> ServiceRoutes {
        let service = service(labels);
        read(&service, &NamedMiddlewares::from_services(std::iter::once(&service)))
    }

    fn takes(route: &Route, host: &str, path: &str) -> bool {
        let headers = HeaderMap::new();
        let client = std::net::IpAddr::from([10, 0, 0, 1]);
        route.rule.takes(&MatchInput {
            host,
            path,
            query: None,
            method: &Method::GET,
            headers: &headers,
            client,
        })
    }

    #[test]
    fn a_host_is_all_that_it_takes() {
        let options = service_routes(&[
            ("gantry.http.host", "shop.example, www.example/shop"),
            ("gantry.http.port", "8080"),
        ]);
        assert_eq!(options.warnings, Vec::<String>::new());
        assert_eq!(options.routes.len(), 2);
        assert!(
            takes(&options.routes[0], "shop.example", "/x")
                && !takes(&options.routes[0], "www.example", "/x")
        );
        assert!(
            takes(&options.routes[1], "www.example", "/shop/1")
                && !takes(&options.routes[1], "www.example", "/shopping")
        );
        assert_eq!(
            (options.routes[0].target.port, options.routes[0].entry_points),
            (Some(8080), EntryPoints::Best)
        );
    }

    #[test]
    fn labels_for_traefik_mean_the_same() {
        let options = service_routes(&[
            ("traefik.enable", "true"),
            ("traefik.http.routers.web.rule", "Host(`a.example`) && PathPrefix(`/api`)"),
            ("traefik.http.routers.web.entrypoints", "websecure"),
            ("traefik.http.routers.web.tls.certresolver", "le"),
            ("traefik.http.routers.web.middlewares", "strip@docker, login"),
            ("traefik.http.middlewares.strip.stripprefix.prefixes", "/api"),
            ("traefik.http.middlewares.login.basicauth.users", "u:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M="),
            ("traefik.http.services.web.loadbalancer.server.port", "3000"),
            ("traefik.http.services.web.loadbalancer.sticky.cookie.name", "seat"),
        ]);
        assert_eq!(options.warnings, Vec::<String>::new());
        let [route] = options.routes.as_slice() else { panic!("{options:?}") };
        assert_eq!(
            (route.entry_points, route.middlewares.len(), route.target.port),
            (EntryPoints::Secure, 2, Some(3000))
        );
        assert_eq!(route.target.sticky.as_deref(), Some("seat"));
        assert!(takes(route, "a.example", "/api/x") && !takes(route, "a.example", "/"));
    }

    #[test]
    fn a_service_that_is_only_enabled_answers_to_its_name() {
        let options = service_routes(&[("traefik.enable", "true")]);
        assert!(takes(&options.routes[0], "web", "/"), "{options:?}");
    }

    #[test]
    fn what_protects_is_never_left_out() {
        let rule = ("traefik.http.routers.web.rule", "Host(`a.example`)");
        for (labels, routes, part) in [
            (
                vec![rule, ("traefik.http.routers.web.middlewares", "login")],
                0,
                "login is not defined by any service",
            ),
            (
                vec![
                    rule,
                    ("traefik.http.routers.web.middlewares", "login"),
                    ("traefik.http.middlewares.login.forwardauth.address", "https://auth"),
                ],
                0,
                "http://",
            ),
            (
                vec![
                    rule,
                    ("traefik.http.routers.web.middlewares", "login"),
                    ("traefik.http.middlewares.login.digestauth.users", "a:b:c"),
                ],
                0,
                "digestauth",
            ),
            (
                vec![
                    rule,
                    ("traefik.http.routers.web.middlewares", "pages"),
                    (
                        "traefik.http.middlewares.pages.headers.accesscontrolalloworiginlist",
                        "https://b.example",
                    ),
                    ("traefik.http.middlewares.pages.headers.accesscontrolallowmethods", "GET,PUT"),
                    ("traefik.http.middlewares.pages.headers.sslredirect", "true"),
                    ("traefik.http.middlewares.pages.retry.attempts", "2"),
                ],
                1,
                "retry",
            ),
            (
                vec![
                    rule,
                    ("traefik.http.routers.web.middlewares", "small"),
                    ("traefik.http.middlewares.small.retry.attempts", "2"),
                ],
                1,
                "retry",
            ),
            (vec![("traefik.http.routers.web.rule", "Host(`a.example`")], 0, "expected"),
            (vec![rule, ("traefik.http.routers.web.tls.options", "strict")], 0, "tls.options"),
            (
                vec![("gantry.http.host", "a.example"), ("gantry.http.users", "nonsense")],
                0,
                "gantry.http.users",
            ),
            (vec![("gantry.http.host", "a.example"), ("gantry.http.hots", "x")], 0, "gantry.http.hots"),
            (vec![("gantry.http.host", "a.example"), ("gantry.http.port", "http")], 0, "gantry.http.port"),
        ] {
            let options = service_routes(&labels);
            let open = options.routes.iter().filter(|route| route.closed.is_none()).count();
            assert_eq!(open, routes, "{labels:?}: {options:?}");
            // The route must still exist, or a less specific one would receive its requests.
            let is_there = !options.routes.is_empty() || part == "expected";
            assert!(is_there, "{labels:?}: {options:?}");
            assert!(
                options.warnings.iter().any(|text| text.contains(part)),
                "{labels:?}: {:?}",
                options.warnings
            );
        }
    }

    #[test]
    fn another_service_does_not_replace_a_middleware() {
        let defines = |name: &str, range| HttpIngressService {
            name: name.to_owned(),
            ..service(&[("traefik.http.middlewares.m.ipallowlist.sourcerange", range)])
        };
        let user =
            service(&[("traefik.http.routers.r.middlewares", "m"), ("traefik.http.routers.r.priority", "7")]);
        let route = |all: &[HttpIngressService]| {
            read(&user, &NamedMiddlewares::from_services(all.iter())).routes.remove(0)
        };
        assert_eq!(route(&[defines("a", "10.0.0.0/8"), defines("b", "10.0.0.0/8")]).closed, None);
        let closed = route(&[defines("a", "10.0.0.0/8"), defines("b", "0.0.0.0/0")]);
        assert_eq!(
            (closed.closed.as_deref(), closed.priority),
            (Some("a and b have conflicting definitions of middleware m"), 7)
        );
        let own = route(&[defines("web", "10.0.0.0/8"), defines("b", "0.0.0.0/0")]);
        assert!(format!("{:?}", own.middlewares).contains("10.0.0.0"), "{own:?}");
    }

    #[test]
    fn tcp_is_told_apart_by_the_name_in_its_greeting() {
        let options = service_routes(&[
            ("traefik.tcp.routers.db.rule", "HostSNI(`db.example`) || HostSNI(`data.example`)"),
            ("traefik.tcp.routers.db.tls.passthrough", "true"),
            ("traefik.tcp.services.db.loadbalancer.server.port", "5432"),
        ]);
        assert_eq!(options.warnings, Vec::<String>::new());
        let [route] = options.tcp.as_slice() else { panic!("{options:?}") };
        assert_eq!(route.names, ["db.example", "data.example"]);
        assert_eq!((route.ends_tls, route.target.port), (false, Some(5432)));
    }

    #[test]
    fn a_tcp_route_with_an_unsupported_option_is_disabled() {
        for option in ["middlewares", "tls.options", "midlewares"] {
            let options = service_routes(&[
                ("traefik.tcp.routers.db.rule", "HostSNI(`db.example`)"),
                ("traefik.tcp.routers.db.tls", "true"),
                (&format!("traefik.tcp.routers.db.{option}"), "office-only"),
                ("traefik.tcp.services.db.loadbalancer.server.port", "5432"),
            ]);
            assert!(options.tcp.is_empty(), "{options:?}");
            assert_eq!(options.warnings, [format!("TCP route db: {option} is not supported")]);
        }
    }

    #[test]
    fn maintenance_false_serves_the_route() {
        for (value, middlewares) in [("false", 0), ("Back soon", 1)] {
            let options =
                service_routes(&[("gantry.http.host", "a.example"), ("gantry.http.maintenance", value)]);
            assert_eq!(options.routes[0].middlewares.len(), middlewares);
        }
    }
}
