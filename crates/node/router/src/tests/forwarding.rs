//! End-to-end tests of what the proxy forwards.

use super::{ONE, Router, Server, here};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts a proxy that routes `web.example` to `port`, with additional labels.
pub fn proxy(port: u16, labels: &[(&str, &str)]) -> Router {
    let (router, mut web) = (Router::start(), here("web", port, &[ONE]));
    web.labels.extend(labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    router.follow(vec![web]);
    router
}

/// Sends `request` on a new connection.
pub fn send(router: &Router, request: &str) -> TcpStream {
    let mut client = TcpStream::connect(router.plain).expect("a connection");
    client.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    write(&mut client, request);
    client
}

fn write(stream: &mut TcpStream, text: &str) {
    stream.write_all(text.as_bytes()).expect("write");
}

/// Reads up to and including `end`.
#[track_caller]
pub fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let (mut text, mut byte) = (String::new(), [0]);
    while !text.ends_with(end) {
        let result = stream.read_exact(&mut byte);
        assert!(result.is_ok(), "{result:?} after {text:?}");
        text.push(char::from(byte[0]));
    }
    text
}

/// A request in progress, of which the test plays both ends.
struct Exchange {
    client: TcpStream,
    backend: TcpStream,
    /// The header section that the backend received.
    head: String,
    _router: Router,
}

fn exchange(method: &str, headers: &str, labels: &[(&str, &str)]) -> Exchange {
    let listener = TcpListener::bind((ONE, 0)).expect("a port");
    // This limits `accept`, and accepted sockets inherit it.
    rustix::net::sockopt::set_socket_timeout(&listener, rustix::net::sockopt::Timeout::Recv, Some(TIMEOUT))
        .expect("a timeout");
    let router = proxy(listener.local_addr().expect("an address").port(), labels);
    let client = send(&router, &format!("{method} / HTTP/1.1\r\nHost: web.example\r\n{headers}\r\n"));
    let (mut backend, _) = listener.accept().expect("a connection");
    Exchange { client, head: read_until(&mut backend, "\r\n\r\n"), backend, _router: router }
}

#[test]
fn underscores_are_forwarded_unless_they_could_spoof_a_header() {
    let auth = Server::start("127.0.0.12:0", "auth");
    let labels = [
        ("traefik.http.routers.r.rule", "Host(`web.example`)"),
        ("traefik.http.routers.r.middlewares", "a,b,c"),
        ("traefik.http.middlewares.a.headers.customrequestheaders.X-Role", ""),
        ("traefik.http.middlewares.a.headers.customrequestheaders.X_Tier", "free"),
        ("traefik.http.middlewares.b.basicauth.users", "u:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M="),
        ("traefik.http.middlewares.b.basicauth.headerfield", "X-User"),
        ("traefik.http.middlewares.c.forwardauth.address", &format!("http://{}/", auth.address)),
        ("traefik.http.middlewares.c.forwardauth.authresponseheaders", "Remote-User"),
        ("traefik.http.middlewares.c.forwardauth.authresponseheadersregex", "^x-auth-"),
    ];
    let names =
        "X_Forwarded_For X.Real-IP Transfer_Encoding X_Role X-Tier X_User Remote_User X_Auth_Id Cdn_Ip";
    let spoofed: String = names.split(' ').flat_map(|name| [name, ": spoofed\r\n"]).collect();
    let headers = format!("Authorization: Basic dTp0ZXN0\r\napi_key: 1\r\nCdn-Ip: 2\r\n{spoofed}");
    let head = exchange("GET", &headers, &labels).head;
    assert!(!head.contains("spoofed"), "{head}");
    assert!(
        ["api_key: 1", "cdn-ip: 2", "x_tier: free", "x-user: u"].iter().all(|line| head.contains(line)),
        "{head}"
    );
}

#[test]
fn chunked_bodies_are_streamed_and_only_responses_keep_their_trailers() {
    let Exchange { client, backend, .. } =
        &mut exchange("GET", "Transfer-Encoding: chunked\r\nTE: trailers\r\nTrailer: a\r\n", &[]);
    write(client, "3\r\nabc\r\n0\r\na: 1\r\n\r\n");
    assert_eq!(read_until(backend, "\r\n\r\n"), "3\r\nabc\r\n0\r\n\r\n");
    write(backend, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: b\r\n\r\n");
    read_until(client, "\r\n\r\n");
    for part in ["9\r\ndata: 1\n\n\r\n", "0\r\nb: 2\r\n\r\n"] {
        write(backend, part);
        read_until(client, part);
    }
}

#[test]
fn many_headers_and_legacy_responses_are_forwarded() {
    let headers = "a: 1\r\n".repeat(150);
    let Exchange { client, backend, head, .. } = &mut exchange("GET", &headers, &[]);
    assert!(head.contains(&headers), "{head}");
    write(backend, &format!("HTTP/1.0 200 OK\r\n{headers}b : 1\r\n 2\r\n\r\n"));
    let head = read_until(client, "\r\n\r\n");
    assert!(head.starts_with("HTTP/1.1 200") && head.contains(&headers) && head.contains("b: 1 2"), "{head}");
}

#[test]
fn quotes_are_encoded_in_pipelined_targets_but_not_in_bodies() {
    let server = Server::start("127.0.0.11:0", "web");
    let router = proxy(server.address.port(), &[]);
    let request = |connection| {
        format!(
            "PUT /é?q=\"a\" HTTP/1.1\r\nHost: web.example\r\nConnection: {connection}\r\nContent-Length: 7\r\n\r\nA /?\"b\""
        )
    };
    let responses = router.ask(&["keep-alive", "keep-alive", "close"].map(request).concat());
    for part in ["PUT /é?q=%22a%22 ", "A /?\"b\""] {
        assert_eq!(responses.matches(part).count(), 3, "{responses}");
    }
}

#[test]
fn quotes_are_encoded_after_a_chunked_body_and_a_refused_upgrade_ends_the_connection() {
    let Exchange { client, backend, .. } = &mut exchange("PUT", "Transfer-Encoding: chunked\r\n", &[]);
    write(client, "E\r\n0\r\n\r\nA /?\"\r\n\r\n\r\n0\r\n\r\n");
    read_until(backend, "0\r\n\r\nA /?\"\r\n\r\n\r\n0\r\n\r\n");
    for upgrade in ["h2c", "websocket"] {
        write(backend, "HTTP/1.1 204 No Content\r\n\r\n");
        assert!(!read_until(client, "\r\n\r\n").contains("close"));
        let headers = format!("Host: web.example\r\nConnection: upgrade\r\nUpgrade: {upgrade}\r\n");
        write(client, &format!("GET /?\" HTTP/1.1\r\n{headers}\r\n"));
        assert!(read_until(backend, "\r\n\r\n").starts_with("GET /?%22 "));
    }
    write(backend, "HTTP/1.1 204 No Content\r\n\r\n");
    assert!(std::io::read_to_string(client).expect("a closed connection").contains("connection: close"));
}

#[test]
fn a_protected_path_cannot_be_reached_by_another_spelling() {
    let server = Server::start("127.0.0.11:0", "web");
    let labels = [
        ("traefik.http.routers.r.rule", "PathPrefix(`/admin/`)"),
        ("traefik.http.routers.r.middlewares", "m"),
        ("traefik.http.middlewares.m.ipallowlist.sourcerange", "192.0.2.0/24"),
    ];
    let router = proxy(server.address.port(), &labels);
    for path in ["/admin;a/x", "/;/admin/x", "/admin\\x", "/admin%5Cx", "/.%2Fadmin/x"] {
        assert!(router.get("web.example", path).starts_with("HTTP/1.1 400"), "{path}");
        let public = path.replace("admin", "public");
        assert!(router.get("web.example", &public).contains(&format!("GET {public} ")), "{public}");
    }
    assert!(router.get("web.example", "/admin/x;a").starts_with("HTTP/1.1 403"));
}

#[test]
fn the_backend_decides_whether_an_upload_continues() {
    let headers = "Expect: 100-continue\r\nContent-Length: 3\r\n";
    let Exchange { client, backend, head, .. } = &mut exchange("PUT", headers, &[]);
    assert!(head.contains("expect: 100-continue"), "{head}");
    write(backend, "HTTP/1.1 413 Too Large\r\nContent-Length: 2\r\n\r\n");
    let head = read_until(client, "\r\n\r\n");
    assert!(head.starts_with("HTTP/1.1 413") && head.contains("connection: close"), "{head}");
    write(client, "abc");
    write(backend, "no");
    assert_eq!(std::io::read_to_string(client).expect("the end of the response"), "no");
    assert_eq!(std::io::read_to_string(backend).expect("the end of the request"), "");

    for interim in ["HTTP/1.1 100 Continue\r\n\r\n", ""] {
        let Exchange { client, backend, .. } = &mut exchange("PUT", headers, &[]);
        write(backend, interim);
        read_until(client, "100 Continue\r\n\r\n");
        write(client, "abc");
        read_until(backend, "abc");
    }
}

#[test]
fn a_response_in_the_middle_of_an_upload_reaches_the_client() {
    let body = "x".repeat(20 << 20);
    for _ in 0..10 {
        let Exchange { mut client, mut backend, _router, .. } =
            exchange("PUT", &format!("Content-Length: {}\r\n", body.len()), &[]);
        let backend = std::thread::spawn(move || {
            read_until(&mut backend, "x");
            write(&mut backend, "HTTP/1.1 413 Too Large\r\nContent-Length: 2\r\n\r\nno");
        });
        write(&mut client, &body);
        assert!(read_until(&mut client, "\r\n\r\nno").starts_with("HTTP/1.1 413"));
        backend.join().expect("the backend");
    }
}

#[test]
fn an_upgrade_to_an_h2c_backend_uses_http1_and_can_be_half_closed() {
    let headers = "connection: upgrade\r\nupgrade: websocket\r\n";
    let Exchange { client, backend, head, .. } =
        &mut exchange("GET", headers, &[("gantry.http.scheme", "h2c")]);
    assert!(head.contains("upgrade: websocket"), "{head}");
    write(backend, &format!("HTTP/1.1 101 Switching Protocols\r\n{headers}\r\n"));
    backend.shutdown(std::net::Shutdown::Write).expect("shutdown");
    assert!(std::io::read_to_string(&*client).expect("a response").starts_with("HTTP/1.1 101"));
    write(client, "A /?\"b\"");
    read_until(backend, "A /?\"b\"");
}

#[test]
fn without_passhostheader_the_host_is_the_address_of_the_task() {
    let labels = [
        ("traefik.http.routers.r.rule", "Host(`web.example`)"),
        ("traefik.http.services.s.loadbalancer.passhostheader", "false"),
    ];
    let Exchange { backend, head, .. } = exchange("GET", "", &labels);
    let host = format!("\nhost: {}\r", backend.local_addr().expect("an address"));
    assert!(head.contains(&host) && head.contains("x-forwarded-host: web.example"), "{head}");
}

#[test]
fn each_piece_of_a_compressed_response_is_sent_at_once() {
    let traefik = [
        ("traefik.http.routers.r.rule", "Host(`web.example`)"),
        ("traefik.http.routers.r.middlewares", "m"),
        ("traefik.http.middlewares.m.compress.encodings", "br,gzip"),
    ];
    for (labels, encoding) in [(&[("gantry.http.compress", "true")][..], "zstd"), (&traefik, "gzip")] {
        let Exchange { mut client, mut backend, _router, .. } =
            exchange("GET", "Accept-Encoding: zstd, gzip\r\n", labels);
        write(
            &mut backend,
            "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nTransfer-Encoding: chunked\r\n\r\n",
        );
        let head = read_until(&mut client, "\r\n\r\n");
        assert!(head.contains(&format!("content-encoding: {encoding}\r")), "{head}");
        let mut received = Vec::new();
        let mut relay = |sent: &str| {
            write(&mut backend, sent);
            let size = usize::from_str_radix(read_until(&mut client, "\r\n").trim(), 16).expect("a size");
            (&mut client).take(size as u64).read_to_end(&mut received).expect("a chunk");
            read_until(&mut client, "\r\n");
            let mut text = String::new();
            let result = match encoding {
                "gzip" => flate2::read::GzDecoder::new(&received[..]).read_to_string(&mut text),
                _ => zstd::Decoder::new(&received[..]).and_then(|mut it| it.read_to_string(&mut text)),
            };
            (text, result.is_ok())
        };
        assert_eq!(relay("3\r\none\r\n"), ("one".to_owned(), false));
        assert_eq!(relay("3\r\ntwo\r\n"), ("onetwo".to_owned(), false));
        assert_eq!(relay("0\r\n\r\n"), ("onetwo".to_owned(), true));
        assert_eq!(read_until(&mut client, "\r\n\r\n"), "0\r\n\r\n");
    }
}

#[test]
fn a_compressed_response_that_breaks_off_does_not_look_complete() {
    let Exchange { mut client, mut backend, _router, .. } =
        exchange("GET", "Accept-Encoding: gzip\r\n", &[("gantry.http.compress", "true")]);
    write(&mut backend, "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 5000\r\n\r\npart");
    assert!(read_until(&mut client, "\r\n\r\n").contains("content-encoding: gzip"));
    drop(backend);
    let mut rest = Vec::new();
    client.read_to_end(&mut rest).expect("the connection closes");
    assert!(!rest.ends_with(b"0\r\n\r\n"), "{rest:?}");
}
