//! End-to-end tests with HTTPS backends.

use super::forwarding::{proxy, read_until, send};
use super::{ONE, here};
use crate::protocol::Update;
use gantry_model::ingress_config::{IngressConfig, ServersTransport};
use http_body_util::Either;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::runtime::Runtime;

const HTTPS: (&str, &str) = ("gantry.http.scheme", "https");
const INSECURE: (&str, &str) = ("gantry.http.backend-tls.insecure-skip-verify", "true");
const CA: &str = "gantry.http.backend-tls.ca";

/// A backend with a self-signed certificate. It echoes a POST body, or else the request's version and URI.
struct Backend {
    port: u16,
    certificate: String,
    _runtime: Runtime,
}

fn backend(name: &str, alpn: &[&str]) -> Backend {
    let own = rcgen::generate_simple_self_signed([name.to_owned()]).expect("a certificate");
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let mut config = rustls::ServerConfig::builder_with_provider(gantry_http_client::tls::provider())
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(vec![own.cert.der().clone()], key))
        .expect("a configuration");
    config.alpn_protocols = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let runtime = Runtime::new().expect("a runtime");
    let listener = runtime.block_on(tokio::net::TcpListener::bind((ONE, 0))).expect("a port");
    let port = listener.local_addr().expect("an address").port();
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(stream) = acceptor.accept(stream).await else { continue };
            let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
            let (stream, service) = (TokioIo::new(stream), hyper::service::service_fn(respond));
            if is_http2 {
                let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(builder.max_concurrent_streams(100).serve_connection(stream, service));
            } else {
                tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(stream, service));
            }
        }
    });
    Backend { port, certificate: own.cert.pem(), _runtime: runtime }
}

async fn respond(
    request: http::Request<Incoming>,
) -> Result<http::Response<Either<String, Incoming>>, Infallible> {
    if request.method() == http::Method::POST {
        return Ok(http::Response::new(Either::Right(request.into_body())));
    }
    let text = format!("{:?} {};", request.version(), request.uri());
    Ok(http::Response::new(Either::Left(text)))
}

#[test]
fn the_http_version_is_negotiated_except_for_upgrades() {
    for (alpn, expected) in [
        (["h2", "http/1.1"].as_slice(), "HTTP/2.0 https://web.example/x;"),
        (&["http/1.1"], "HTTP/1.1 /x;"),
        (&[], "HTTP/1.1 /x;"),
    ] {
        let backend = backend("web.example", alpn);
        let router = proxy(backend.port, &[HTTPS, (CA, &backend.certificate)]);
        let head = "GET /x HTTP/1.1\r\nHost: web.example\r\n";
        let mut client = send(&router, &format!("{head}\r\n{head}Connection: upgrade\r\nUpgrade: a\r\n\r\n"));
        read_until(&mut client, expected);
        read_until(&mut client, "HTTP/1.1 /x;");
    }
}

#[test]
fn the_certificate_is_verified_unless_that_is_turned_off() {
    let (other, backend) = (backend("web.internal", &[]), backend("web.internal", &[]));
    let name = ("gantry.http.backend-tls.server-name", "web.internal");
    for (labels, status, text) in [
        (vec![HTTPS, name], 502, "trusted CA"),
        (vec![HTTPS, name, (CA, other.certificate.as_str())], 502, "trusted CA"),
        (vec![HTTPS, (CA, backend.certificate.as_str())], 502, "another name"),
        (vec![HTTPS, name, (CA, "/etc/ca.pem")], 503, "invalid labels"),
        (vec![HTTPS, name, (CA, backend.certificate.as_str())], 200, "/x;"),
        (vec![HTTPS, INSECURE], 200, "/x;"),
    ] {
        let response = proxy(backend.port, &labels).get("web.example", "/x");
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(text),
            "{labels:?}: {response}"
        );
    }
}

#[test]
fn a_servers_transport_verifies_the_backend_of_a_traefik_service() {
    let (router, backend) = (super::Router::start(), backend("web.internal", &[]));
    let transport = ServersTransport {
        server_name: "web.internal".into(),
        root_cas: vec![backend.certificate.clone()],
        insecure_skip_verify: false,
    };
    let config = IngressConfig {
        servers_transports: [("own".to_owned(), transport)].into(),
        ..IngressConfig::default()
    };
    router.shared.follow(Update { config: Some(config), ..Update::default() });
    for (name, status) in [("own@file", 200), ("default@internal", 502), ("missing@file", 503)] {
        let mut web = here("web", backend.port, &[ONE]);
        web.labels = [
            ("enable", "true"),
            ("http.services.s.loadbalancer.server.scheme", "https"),
            ("http.routers.r.service", "s"),
            ("http.services.s.loadbalancer.serverstransport", name),
        ]
        .map(|(key, value)| (format!("traefik.{key}"), value.to_owned()))
        .into();
        router.follow(vec![web]);
        assert!(router.get("web", "/").starts_with(&format!("HTTP/1.1 {status}")), "{name}");
    }
}

#[test]
fn an_unverified_connection_is_not_reused_by_a_route_that_verifies() {
    let backend = backend("web.example", &["h2"]);
    let router = proxy(backend.port, &[HTTPS, INSECURE]);
    let mut strict = here("strict", backend.port, &[ONE]);
    strict.labels = [HTTPS, ("gantry.http.host", "web.example/strict")]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
    router.follow(vec![strict]);
    let requests = ["/x", "/strict"].map(|path| format!("GET {path} HTTP/1.1\r\nHost: web.example\r\n\r\n"));
    let mut client = send(&router, &requests.concat());
    read_until(&mut client, "/x;");
    assert_eq!(read_until(&mut client, "\r\n"), "HTTP/1.1 502 Bad Gateway\r\n");
}

#[test]
fn open_streams_beyond_the_backends_limit_do_not_block_requests() {
    let backend = backend("web.example", &["h2"]);
    let router = proxy(backend.port, &[HTTPS, INSECURE]);
    let mut clients = Vec::new();
    // Each worker has its own pool, so this exceeds the limit with up to two workers.
    for _ in 0..210 {
        let mut client = send(&router, "POST / HTTP/1.1\r\nHost: web.example\r\nContent-Length: 1\r\n\r\n");
        assert_eq!(read_until(&mut client, "\r\n"), "HTTP/1.1 200 OK\r\n");
        clients.push(client);
    }
}
