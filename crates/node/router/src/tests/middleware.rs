//! End-to-end tests of middleware configured through labels.

use super::{ONE, Router, Server, TWO, here};
use crate::protocol::{NodeConfig, Update};
use gantry_model::http_ingress::HttpIngressService;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

fn labelled(mut service: HttpIngressService, labels: &[(&str, &str)]) -> HttpIngressService {
    service.labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    service
}

/// Starts a proxy and one backend, whose service has the host `web` and the given native labels.
fn own(labels: &[(&str, &str)]) -> (Router, Server) {
    let (router, server) = (Router::start(), Server::start("127.0.0.11:0", "I am web"));
    let mut web = labelled(here("web", server.address.port(), &[ONE]), &[("gantry.http.host", "web")]);
    web.labels.extend(labels.iter().map(|(key, value)| (format!("gantry.http.{key}"), (*value).to_owned())));
    router.follow(vec![web]);
    (router, server)
}

/// Starts a proxy and one backend with a single Traefik middleware.
fn middleware(labels: &[(&str, &str)]) -> (Router, Server) {
    let (router, server) = own(&[]);
    let route =
        [("traefik.http.routers.web.rule", "Host(`web`)"), ("traefik.http.routers.web.middlewares", "m")];
    let mut web = labelled(here("web", server.address.port(), &[ONE]), &route);
    let label =
        |(key, value): &(&str, &str)| (format!("traefik.http.middlewares.m.{key}"), (*value).to_owned());
    web.labels.extend(labels.iter().map(label));
    router.follow(vec![web]);
    (router, server)
}

fn get_with(router: &Router, header: &str) -> String {
    router.ask(&format!("GET / HTTP/1.1\r\nHost: web\r\n{header}\r\nConnection: close\r\n\r\n"))
}

fn post(router: &Router, path: &str, body: &str) -> String {
    let length = body.len();
    router.ask(&format!(
        "POST {path} HTTP/1.1\r\nHost: web\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    ))
}

#[track_caller]
fn is(answer: &str, status: u16, parts: &[&str]) {
    let has_all = parts.iter().all(|part| answer.contains(part));
    assert!(answer.starts_with(&format!("HTTP/1.1 {status}")) && has_all, "{answer}");
}

#[test]
fn redirects_headers_and_prefixes_follow_the_labels() {
    let (router, _server) =
        middleware(&[("redirectscheme.scheme", "https"), ("redirectscheme.permanent", "true")]);
    is(&router.get("web", "/a?b"), 308, &["location: https://web/a?b\r\n"]);
    let pattern =
        [("redirectregex.regex", "^http://web/old/(.*)"), ("redirectregex.replacement", "http://new/${1}")];
    let (router, _server) = middleware(&pattern);
    is(&router.get("web", "/old/a"), 307, &["location: http://new/a\r\n"]);
    is(&router.get("web", "/a"), 200, &[]);
    let headers = [("headers.customRequestHeaders.X-In", "1"), ("headers.customResponseHeaders.X-Out", "2")];
    let (router, _server) = middleware(&headers);
    is(&router.get("web", "/"), 200, &["x-in: 1", "x-out: 2"]);
    let (router, _server) = own(&[("host", "web/shop"), ("strip", "true")]);
    is(&router.get("web", "/shop/cart?a"), 200, &["GET /cart?a HTTP"]);
}

#[test]
fn header_values_from_labels_may_be_utf8() {
    let (router, _server) = middleware(&[("headers.customResponseHeaders.X-Site", "Zürich")]);
    is(&router.get("web", "/"), 200, &["x-site: Zürich"]);
    let users = ("basicauth.users", "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=");
    let (router, _server) = middleware(&[users, ("basicauth.realm", "Büro")]);
    is(&router.get("web", "/"), 401, &["www-authenticate: Basic realm=\"Büro\""]);
}

#[test]
fn only_who_knows_the_password_comes_in() {
    // ann:secret, as `htpasswd -s` writes it.
    let (router, server) = middleware(&[("basicauth.users", "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=")]);
    is(&router.get("web", "/"), 401, &["www-authenticate: Basic"]);
    is(&get_with(&router, "Authorization: Basic YW5uOndyb25n"), 401, &[]);
    assert_eq!(server.connections.load(Ordering::SeqCst), 0);
    is(&get_with(&router, "Authorization: Basic YW5uOnNlY3JldA=="), 200, &["I am web"]);
}

#[test]
fn limits_and_maintenance_are_answered_by_the_router() {
    let (router, _server) = own(&[("limit", "0.001")]);
    is(&router.get("web", "/"), 200, &[]);
    is(&router.get("web", "/"), 429, &[]);
    let (router, _server) = own(&[("max-body", "4")]);
    is(&post(&router, "/", "four"), 200, &["four"]);
    is(&post(&router, "/", "five!"), 413, &[]);
    let (router, _server) = own(&[("maintenance", "back at six")]);
    is(&router.get("web", "/"), 503, &["back at six"]);
    let (router, server) = middleware(&[("inflightreq.amount", "1")]);
    let mut open = TcpStream::connect(router.plain).expect("it accepts");
    open.write_all(b"POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 9\r\n\r\nhalf").expect("it is sent");
    until(|| server.connections.load(Ordering::SeqCst) == 1);
    until(|| router.get("web", "/").starts_with("HTTP/1.1 429"));
    drop(open);
    until(|| router.get("web", "/").starts_with("HTTP/1.1 200"));
}

#[track_caller]
fn until(mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < Duration::from_secs(10), "it did not happen");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn traefiks_weights_share_the_requests_and_a_cookie_keeps_the_choice() {
    let router = Router::start();
    let (old, new) = (Server::start("127.0.0.11:0", "I am old"), Server::start("127.0.0.12:0", "I am new"));
    let version = |name, server: &Server, ip, weight| {
        let labels = [
            ("traefik.http.routers.web.rule", "Host(`web`)"),
            ("traefik.http.services.web.loadbalancer.server.weight", weight),
            ("traefik.http.services.web.loadbalancer.sticky.cookie.name", "seat"),
        ];
        labelled(here(name, server.address.port(), &[ip]), &labels)
    };
    router.follow(vec![version("old", &old, ONE, "4"), version("new", &new, TWO, "1")]);
    let of_new: Vec<String> =
        (0..500).map(|_| router.get("web", "/")).filter(|text| text.contains("I am new")).collect();
    // The standard deviation is 9.
    assert!((45..=155).contains(&of_new.len()), "{} of 500", of_new.len());
    let cookie =
        of_new[0].split("set-cookie: ").nth(1).and_then(|rest| rest.split(';').next()).expect("a cookie");
    for _ in 0..20 {
        is(&get_with(&router, &format!("Cookie: a=b; {cookie}")), 200, &["I am new"]);
    }
    router.follow(vec![HttpIngressService { tasks: Vec::new(), ..version("new", &new, TWO, "1") }]);
    is(&get_with(&router, &format!("Cookie: {cookie}")), 200, &["I am old", "set-cookie: seat="]);
}

#[test]
fn a_request_that_writes_is_never_sent_twice() {
    let (router, server) = own(&[]);
    is(&post(&router, "/crash", ""), 502, &[]);
    assert_eq!(server.connections.load(Ordering::SeqCst), 1);
}

#[test]
fn each_request_gets_a_line_in_the_access_log() {
    let ((router, _server), dir) = (own(&[]), tempfile::tempdir().expect("a folder"));
    let file = dir.path().join("access.log");
    let place = NodeConfig { access_log: Some(file.clone()), ..NodeConfig::default() };
    router.shared.follow(Update { place: Some(place), ..Update::default() });
    router.get("web", "/a?b");
    router.get("other", "/");
    let log = || std::fs::read_to_string(&file).unwrap_or_default();
    until(|| log().lines().count() == 2);
    assert!(log().starts_with("127.0.0.1 - - ["), "{}", log());
    assert!(
        log().contains("\"GET /a?b HTTP/1.1\" 200 ") && log().contains("\"GET / HTTP/1.1\" 404 "),
        "{}",
        log()
    );
}

#[test]
fn slow_senders_and_giant_headers_harm_nobody() {
    let (router, server) = own(&[]);
    let begin = |address, bytes: &[u8]| {
        let mut client = TcpStream::connect(address).expect("it accepts");
        client.write_all(bytes).expect("it is sent");
        client
    };
    let _heads: Vec<TcpStream> =
        (0..50).map(|_| begin(router.plain, b"GET / HTTP/1.1\r\nHost: web\r\nA: ")).collect();
    let mut greetings: Vec<TcpStream> = (0..50).map(|_| begin(router.secure, &[22, 3, 1])).collect();
    let mut giant = begin(router.plain, b"GET / HTTP/1.1\r\nHost: web\r\nA: ");
    // The kernel's buffers hold some megabytes.
    assert!((0..1024).any(|_| giant.write_all(&[b'a'; 64 << 10]).is_err()), "the router reads on");
    is(&get_with(&router, &"A: 1\r\n".repeat(crate::limits::MAX_HEADER_FIELDS)), 431, &[]);
    assert_eq!(server.connections.load(Ordering::SeqCst), 0);
    is(&router.get("web", "/"), 200, &["I am web"]);
    greetings[0].set_read_timeout(Some(Duration::from_secs(40))).expect("a limit");
    greetings[0].read_to_end(&mut Vec::new()).expect("a silent client is sent away");
}
