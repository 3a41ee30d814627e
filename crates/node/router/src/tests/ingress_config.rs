//! End-to-end tests of the ingress configuration, and of references between services.

use super::{ONE, Router, Server, here};
use crate::labels::{self, NamedMiddlewares};
use crate::protocol::{Challenge, Update};
use gantry_model::http_ingress::HttpIngressService;
use gantry_model::ingress_config::{HttpsRedirect, IngressConfig};
use gantry_model::subnet::Subnet;
use std::collections::BTreeMap;

const HTTPS: &str = "X-Forwarded-Proto: https\r\n";

struct Fixture {
    router: Router,
    server: Server,
}

/// Parses space-separated `KEY=VALUE` pairs.
fn pairs(prefix: &str, text: &str) -> BTreeMap<String, String> {
    let pairs = text.split_whitespace().map(|pair| pair.split_once('=').expect("a pair"));
    pairs.map(|(key, value)| (format!("{prefix}{key}"), value.to_owned())).collect()
}

fn shared(middlewares: &[(&str, &str)]) -> IngressConfig {
    let middlewares = middlewares.iter().map(|(name, options)| ((*name).to_owned(), pairs("", options)));
    IngressConfig { middlewares: middlewares.collect(), ..IngressConfig::default() }
}

fn proxies() -> Vec<Subnet> {
    ["127.0.0.1", "10.0.0.0/8"].map(|text| Subnet::parse_range(text).expect("a subnet")).to_vec()
}

impl Fixture {
    fn start() -> Self {
        Self { router: Router::start(), server: Server::start("127.0.0.11:0", "backend") }
    }

    /// Returns a service with labels below `traefik.http`. A router without a rule matches its name.
    fn service(&self, name: &str, labels: &str) -> HttpIngressService {
        HttpIngressService {
            labels: pairs("traefik.http.", labels),
            ..here(name, self.server.address.port(), &[ONE])
        }
    }

    fn deploy(&self, name: &str, labels: &str) {
        self.router.follow(vec![self.service(name, labels)]);
    }

    fn deploy_native(&self, name: &str, labels: &str) {
        let labels = pairs("gantry.http.", &format!("host={name} {labels}"));
        self.router.follow(vec![HttpIngressService { labels, ..self.service(name, "") }]);
    }

    fn configure(&self, config: &IngressConfig) {
        self.router.shared.follow(Update { config: Some(config.clone()), ..Update::default() });
    }

    #[track_caller]
    fn expect(&self, host: &str, headers: &str, status: u16, parts: &[&str]) {
        let request = format!("GET /x?q=1 HTTP/1.1\r\nHost: {host}\r\n{headers}Connection: close\r\n\r\n");
        let response = self.router.ask(&request).to_lowercase();
        assert!(response.starts_with(&format!("http/1.1 {status}")), "{response}");
        assert!(parts.iter().all(|part| response.contains(part)), "{response}");
    }
}

#[test]
fn default_middlewares_apply_to_every_route_and_cannot_be_replaced() {
    let it = Fixture::start();
    let mut config = shared(&[
        ("all", "chain.middlewares=office"),
        ("office", "ipallowlist.sourcerange=192.0.2.0/24"),
        ("mark", "headers.framedeny=true"),
    ]);
    it.deploy("a", "routers.r.middlewares=office middlewares.office.ipallowlist.sourcerange=0.0.0.0/0");
    it.deploy_native("b", "");
    for (default, status, part) in
        [("mark", 200, "x-frame-options: deny"), ("all", 403, ""), ("missing", 503, "")]
    {
        config.http.middlewares = vec![default.to_owned()];
        it.configure(&config);
        it.expect("a", "", status, &[part]);
        it.expect("b", "", status, &[part]);
    }
}

#[test]
fn routes_use_shared_middlewares_and_are_disabled_without_them() {
    let it = Fixture::start();
    it.deploy("a", "routers.r.middlewares=Strip@file middlewares.strip.addprefix.prefix=/own");
    it.deploy("b", "routers.r.middlewares=strip@docker");
    it.deploy_native("c", "middlewares=strip");
    it.expect("a", "", 503, &[]);
    it.expect("c", "", 503, &[]);
    it.configure(&shared(&[("strip", "stripprefixregex.regex[0]=/x{1,3}")]));
    ["a", "b", "c"].iter().for_each(|host| it.expect(host, "", 200, &["get /?q=1 "]));
}

#[test]
fn invalid_shared_middlewares_and_the_chains_that_use_them_are_reported() {
    let config = shared(&[
        ("a", "plugin.x=1"),
        ("b", "chain.middlewares=a"),
        ("c", "chain.middlewares=c"),
        ("d", ""),
        ("e", "retry.attempts=2"),
    ]);
    let (errors, warnings) = NamedMiddlewares::new(&config, std::iter::empty()).check_shared();
    assert_eq!(Vec::from_iter(errors.keys()), ["a", "b", "c", "d"]);
    assert_eq!(warnings, ["middleware e: retry has no effect in Gantry"]);
}

#[test]
fn the_configuration_decides_which_routers_are_exposed() {
    let (it, mut config) = (Fixture::start(), IngressConfig::default());
    let mut enabled = it.service("a", "routers.r.entrypoints=Public");
    enabled.labels.insert("traefik.enable".to_owned(), "true".to_owned());
    it.router.follow(vec![enabled]);
    it.deploy("b", "routers.r.entrypoints=web");
    it.deploy("c", "routers.r.priority=1");
    let expect = |config: &IngressConfig, statuses: [u16; 3]| {
        it.configure(config);
        ["a", "b", "c"].iter().zip(statuses).for_each(|(host, status)| it.expect(host, "", status, &[]));
    };
    expect(&config, [503, 200, 200]);
    config.http.names = vec!["public".to_owned()];
    expect(&config, [200, 503, 200]);
    config.http.as_default = false;
    expect(&config, [200, 503, 404]);
    config.exposed_by_default = false;
    expect(&config, [200, 404, 404]);
}

#[test]
fn the_https_redirect_spares_acme_challenges_and_trusted_proxies() {
    let it = Fixture::start();
    let mut config = IngressConfig { https_redirect: HttpsRedirect::Permanent, ..IngressConfig::default() };
    it.configure(&config);
    it.deploy("a", "routers.r.tls.options=default");
    it.expect("a", HTTPS, 308, &["location: https://a/x?q=1"]);
    let challenge = Challenge { host: "a".into(), token: "t".into(), answer: "proof".into() };
    it.router.shared.follow(Update { challenges: Some(vec![challenge]), ..Update::default() });
    assert!(it.router.get("a", "/.well-known/acme-challenge/t").contains("proof"));
    config.http.trusted_proxies = proxies();
    it.configure(&config);
    it.expect("a", HTTPS, 200, &["x-forwarded-proto: https", "x-forwarded-port: 443"]);
    it.expect("a", "X-Forwarded-Proto: https, http\r\n", 308, &[]);
}

#[test]
fn a_request_that_a_proxy_decrypted_passes_the_https_middlewares() {
    let (it, mut config) =
        (Fixture::start(), shared(&[("v1", "addprefix.prefix=/v1"), ("v2", "addprefix.prefix=/v2")]));
    config.http.trusted_proxies = proxies();
    config.http.middlewares = vec!["v1".to_owned()];
    config.https.middlewares = vec!["v1".to_owned(), "v2".to_owned()];
    it.configure(&config);
    it.deploy(
        "a",
        "routers.plain.entrypoints=web routers.tls.tls=true routers.tls.middlewares=m \
         middlewares.m.ipallowlist.sourcerange=192.0.2.1",
    );
    it.deploy("b", "routers.plain.entrypoints=web");
    it.expect("a", HTTPS, 403, &[]);
    it.expect("b", HTTPS, 200, &["get /v2/v1/x"]);
    it.expect("b", "", 200, &["get /v1/x"]);
    it.deploy("c", "routers.plain.entrypoints=web routers.tls.tls=true routers.tls.rule=Path(`/public`)");
    it.expect("c", HTTPS, 404, &[]);
    it.deploy("d", "routers.plain.entrypoints=web routers.plain.service=noop@internal");
    it.expect("d", HTTPS, 503, &[]);
}

#[test]
fn the_client_is_the_last_untrusted_address() {
    let (it, mut config) = (Fixture::start(), IngressConfig::default());
    let from = |addresses: &str| format!("X-Forwarded-For: {addresses}\r\n");
    it.deploy_native("a", "allow=192.0.2.7");
    it.deploy_native("b", "limit=0.001");
    it.expect("a", &from("192.0.2.7"), 403, &[]);
    config.http.trusted_proxies = proxies();
    it.configure(&config);
    let seen = ["x-forwarded-for: 192.0.2.7, 10.0.0.1, 127.0.0.1\r", "x-real-ip: 192.0.2.7\r"];
    it.expect("a", &(from("é, 192.0.2.7:5") + &from("10.0.0.1")), 200, &seen);
    it.expect("a", &from("192.0.2.7, 192.0.2.8"), 403, &[]);
    it.expect("a", &from("192.0.2.7, unknown"), 403, &[]);
    for (client, status) in [("192.0.2.1", 200), ("192.0.2.2", 200), ("192.0.2.1", 429)] {
        it.expect("b", &from(client), status, &[]);
    }
}

#[test]
fn only_a_trusted_proxy_may_name_the_user() {
    let (it, mut config) = (Fixture::start(), IngressConfig::default());
    it.deploy_native("a", "");
    let request = "GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-Email: ada@example.org\r\n\
                   X-Forwarded-Auth_User: alias\r\nX-Forwarded-Uri: /alias\r\nConnection: close\r\n\r\n";
    assert!(!it.router.ask(request).contains("ada@"));
    config.http.trusted_proxies = proxies();
    it.configure(&config);
    let answer = it.router.ask(request).to_lowercase();
    assert!(answer.contains("x-forwarded-email: ada@example.org") && !answer.contains("alias"), "{answer}");
}

#[test]
fn only_listed_addresses_may_send_a_proxy_header() {
    let (it, mut config) = (Fixture::start(), IngressConfig::default());
    it.deploy_native("a", "");
    let request = "PROXY TCP4 192.0.2.7 10.0.0.1 5 80\r\nGET / HTTP/1.1\r\nHost: a\r\n\
                   X-Forwarded-For: 192.0.2.8\r\nConnection: close\r\n\r\n";
    config.http.trusted_proxies = proxies();
    it.configure(&config);
    assert!(it.router.ask(request).starts_with("HTTP/1.1 400"));
    config.http.proxy_protocol = proxies();
    it.configure(&config);
    assert!(it.router.ask(request).to_lowercase().contains("x-forwarded-for: 192.0.2.7\r"));
    it.expect("a", "", 200, &["x-forwarded-for: 127.0.0.1\r"]);
}

#[test]
fn forward_auth_finds_an_alias_on_a_shared_network() {
    let it = Fixture::start();
    let on = |network: &str, alias: &str, service: HttpIngressService| HttpIngressService {
        aliases: [(network.to_owned(), vec![alias.to_owned()])].into(),
        ..service
    };
    let labels = format!(
        "routers.r.middlewares=m middlewares.m.forwardauth.maxResponseBodySize=4096 \
         middlewares.m.forwardauth.address=http://the-auth:{}/verify",
        it.server.address.port()
    );
    let web = on("net", "web", it.service("a", &labels));
    let warnings = labels::read(&web, &NamedMiddlewares::from_services([&web].into_iter())).warnings;
    assert!(warnings[0].contains("no service with routing labels is named the-auth"), "{warnings:?}");
    it.router.follow(vec![web]);
    for (name, network, status) in [("auth", "other", 503), ("auth", "net", 200), ("second", "net", 503)] {
        it.router.follow(vec![on(network, "the-auth", it.service(name, ""))]);
        it.expect("a", "Cookie: good\r\n", status, &[]);
    }
}

#[test]
fn a_router_reaches_another_service_only_within_its_application() {
    let (it, api) = (Fixture::start(), Server::start("127.0.0.11:0", "the api"));
    let router = HttpIngressService {
        application: "shop".into(),
        tasks: Vec::new(),
        ..it.service("a", "routers.r.service=api")
    };
    let labels = format!("services.api.loadbalancer.server.port={}", api.address.port());
    for (application, status, part) in [("blog", 503, "disabled"), ("shop", 200, "the api")] {
        let backend = HttpIngressService { application: application.into(), ..it.service("b", &labels) };
        it.router.follow(vec![router.clone(), backend]);
        it.expect("a", "", status, &[part]);
    }
}

#[test]
fn rate_limits_with_the_same_name_count_each_service_separately() {
    let it = Fixture::start();
    for name in ["a", "b"] {
        it.deploy(name, "routers.r.middlewares=m middlewares.m.ratelimit.average=0.001");
        it.expect(name, "", 200, &[]);
        it.expect(name, "", 429, &[]);
    }
}

#[test]
fn a_body_limit_of_zero_means_no_limit() {
    let it = Fixture::start();
    it.deploy("a", "routers.r.middlewares=m middlewares.m.buffering.maxRequestBodyBytes=0");
    assert!(
        it.router
            .ask("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\nConnection: close\r\n\r\nabc")
            .ends_with("abc")
    );
}

#[test]
fn maintenance_true_serves_a_standard_text() {
    let it = Fixture::start();
    it.deploy_native("a", "maintenance=true");
    it.expect("a", "", 503, &["down for maintenance"]);
}
