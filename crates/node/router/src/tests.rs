//! End-to-end tests of the reverse proxy with real clients and servers on loopback addresses.

mod backend_tls;
mod drain;
mod forwarding;
mod http2;
mod ingress_config;
mod middleware;

use crate::protocol::{EntryPoint, NodeConfig, RELAY_PORT, Update};
use crate::worker::Shared;
use crate::worker_threads::Workers;
use gantry_model::http_ingress::{HttpIngressService, HttpIngressTask};
use gantry_model::id::{NodeId, ServiceId, TaskId};
use http_body_util::BodyExt;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{CertificateParams, KeyPair};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// A reverse proxy that listens for both HTTP and HTTPS.
struct Router {
    shared: Arc<Shared>,
    workers: Workers,
    plain: SocketAddr,
    secure: SocketAddr,
}

impl Router {
    fn start() -> Self {
        let shared = Arc::new(Shared::default());
        let workers = Workers::start(&shared).expect("workers");
        let open = |entry_point| {
            let socket = TcpListener::bind("127.0.0.1:0").expect("a port");
            let address = socket.local_addr().expect("an address");
            workers.listen(entry_point, socket).expect("it listens");
            address
        };
        let (plain, secure) = (open(EntryPoint::Plain), open(EntryPoint::Secure));
        Self { shared, workers, plain, secure }
    }

    fn follow(&self, services: Vec<HttpIngressService>) {
        self.shared.follow(Update { services, ..Update::default() });
    }

    /// Sends a request on a new connection and returns the raw response.
    fn ask(&self, request: &str) -> String {
        let mut client = TcpStream::connect(self.plain).expect("it accepts");
        client.set_read_timeout(Some(Duration::from_secs(20))).expect("a limit");
        client.write_all(request.as_bytes()).expect("it takes the request");
        let mut answer = String::new();
        // If the proxy resets the connection, use the data received so far.
        let _ = client.read_to_string(&mut answer);
        answer
    }

    fn get(&self, host: &str, path: &str) -> String {
        self.ask(&format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"))
    }

    /// Sends an HTTP/2 request to `web.example` with one `cookie` field for each cookie, as browsers do.
    async fn get_http2(&self, cookies: &[&str]) -> http::Response<String> {
        let stream = TokioIo::new(tokio::net::TcpStream::connect(self.plain).await.expect("it accepts"));
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.expect("HTTP/2");
        tokio::spawn(connection);
        let request = http::Request::get("http://web.example/x?q=1");
        let request =
            cookies.iter().fold(request, |request, cookie| request.header("cookie", cookie.as_bytes()));
        let response = sender.send_request(request.body(String::new()).expect("a request"));
        let response = tokio::time::timeout(Duration::from_secs(20), response).await.expect("no timeout");
        let (head, body) = response.expect("a response").into_parts();
        let body = body.collect().await.expect("a body").to_bytes();
        http::Response::from_parts(head, String::from_utf8_lossy(&body).to_lowercase())
    }
}

/// A backend that responds with its name and the request it received.
struct Server {
    address: SocketAddr,
    stop: Arc<AtomicBool>,
    connections: Arc<AtomicUsize>,
    thread: Option<JoinHandle<()>>,
}

impl Server {
    fn start(address: &str, name: &'static str) -> Self {
        let listener = TcpListener::bind(address).expect("a port");
        let address = listener.local_addr().expect("an address");
        let (stop, connections) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let (ended, count) = (Arc::clone(&stop), Arc::clone(&connections));
        let thread = std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if ended.load(Ordering::SeqCst) {
                    return;
                }
                count.fetch_add(1, Ordering::SeqCst);
                std::thread::spawn(move || drop(talk(stream, name)));
            }
        });
        Self { address, stop, connections, thread: Some(thread) }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        // Unblock the accept loop.
        drop(TcpStream::connect(self.address));
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// Size of a response that is too large to buffer.
const BIG: usize = 256 << 20;
const PIECE: usize = 64 << 10;
/// Number of bytes of the large response that the backends have written.
static SENT: AtomicUsize = AtomicUsize::new(0);

fn talk(stream: TcpStream, name: &str) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut writer = stream;
    loop {
        let (mut head, mut length, mut is_upgrade) = (String::new(), 0, false);
        loop {
            let mut line = String::new();
            if reader.read_line(&mut line)? == 0 {
                return Ok(());
            }
            let lower = line.to_ascii_lowercase();
            if let Some(value) = lower.strip_prefix("content-length:") {
                length = value.trim().parse().unwrap_or(0);
            }
            is_upgrade |= lower.starts_with("upgrade:");
            if line == "\r\n" {
                break;
            }
            head.push_str(&line);
        }
        if is_upgrade {
            writer.write_all(
                b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n",
            )?;
            std::io::copy(&mut reader, &mut writer)?;
            return Ok(());
        }
        if head.starts_with("POST /busy") {
            std::thread::sleep(Duration::from_secs(6));
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body)?;
        if head.contains(" /crash ") {
            return Ok(());
        }
        if head.starts_with("GET /verify") {
            let lower = head.to_ascii_lowercase();
            let is_known = lower.contains("cookie: good") && lower.contains("x-forwarded-uri: /x?q=1");
            let line = if is_known { "200 OK\r\nRemote-User: ann" } else { "302 Found\r\nLocation: /login" };
            write!(writer, "HTTP/1.1 {line}\r\nContent-Length: 2\r\n\r\nno")?;
            continue;
        }
        if head.starts_with("GET /big") {
            write!(writer, "HTTP/1.1 200 OK\r\nContent-Length: {BIG}\r\n\r\n")?;
            for _ in 0..BIG / PIECE {
                writer.write_all(&[b'x'; PIECE])?;
                SENT.fetch_add(PIECE, Ordering::SeqCst);
            }
            continue;
        }
        let text = format!("{name}\n{head}\n{}", String::from_utf8_lossy(&body));
        write!(writer, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{text}", text.len())?;
    }
}

fn id<T>(parse: fn(&str) -> Result<T, gantry_model::id::InvalidId>, text: &str) -> T {
    parse(text).unwrap_or_else(|_| panic!("{text} is no id"))
}

/// Builds a service with a hostname and tasks at the given addresses.
fn service(name: &str, port: u16, tasks: &[(&str, IpAddr)]) -> HttpIngressService {
    let task = |(node, ip): &(&str, IpAddr)| {
        let number = ip.to_string().replace('.', "x");
        HttpIngressTask {
            ports: Vec::new(),
            id: id(TaskId::parse, &format!("t{number}")),
            node: id(NodeId::parse, node),
            addresses: vec![*ip],
        }
    };
    HttpIngressService {
        id: id(ServiceId::parse, name),
        name: name.to_owned(),
        labels: [("gantry.http.host".to_owned(), format!("{name}.example"))].into(),
        ports: vec![port],
        tasks: tasks.iter().map(task).collect(),
        ..HttpIngressService::default()
    }
}

const ONE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 11));
const TWO: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 12));

#[test]
fn requests_reach_the_service_whose_host_they_name() {
    let router = Router::start();
    let (web, shop) = (Server::start("127.0.0.11:0", "I am web"), Server::start("127.0.0.12:0", "I am shop"));
    router.follow(vec![here("web", web.address.port(), &[ONE]), here("shop", shop.address.port(), &[TWO])]);
    let answer = router.get("web.example", "/x?q=1");
    assert!(answer.contains("I am web\nGET /x?q=1 HTTP/1.1"), "{answer}");
    assert!(answer.to_lowercase().contains("x-forwarded-for: 127.0.0.1"), "{answer}");
    assert!(router.get("shop.example:80", "/").contains("I am shop"));
    assert!(router.get("other.example", "/").starts_with("HTTP/1.1 404"));
    assert!(router.ask("GET / HTTP/1.1\r\nConnection: close\r\n\r\n").starts_with("HTTP/1.1 400"));
    let form = "POST / HTTP/1.1\r\nHost: web.example\r\nContent-Length: 4\r\nConnection: close\r\n\r\na=12";
    assert!(router.ask(form).ends_with("a=12"));
    // Sequential requests reuse one backend connection.
    let before = web.connections.load(Ordering::SeqCst);
    let mut client = TcpStream::connect(router.plain).expect("it accepts");
    let mut reader = BufReader::new(client.try_clone().expect("a copy"));
    for _ in 0..20 {
        client.write_all(b"GET / HTTP/1.1\r\nHost: web.example\r\n\r\n").expect("it is sent");
        let mut length = 0;
        loop {
            let mut line = String::new();
            reader.read_line(&mut line).expect("a line");
            if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                length = value.trim().parse().expect("a number");
            }
            if line == "\r\n" {
                break;
            }
        }
        reader.read_exact(&mut vec![0; length]).expect("the body");
    }
    assert!(web.connections.load(Ordering::SeqCst) <= before + 2);
    assert_eq!(router.workers.sockets().len(), 2);
}

/// Builds a service on the local node, whose ID is empty in these tests.
fn here(name: &str, port: u16, tasks: &[IpAddr]) -> HttpIngressService {
    let tasks: Vec<(&str, IpAddr)> = tasks.iter().map(|ip| ("n1", *ip)).collect();
    let mut service = service(name, port, &tasks);
    service.tasks.iter_mut().for_each(|task| task.node = NodeId::default());
    service
}

#[test]
fn no_request_is_lost_while_tasks_are_replaced() {
    let router = Router::start();
    let first = Server::start("127.0.0.11:0", "first");
    let port = first.address.port();
    router.follow(vec![here("web", port, &[ONE])]);
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..4)
            .map(|_| {
                scope.spawn(|| {
                    let mut count = 0;
                    while !stop.load(Ordering::Relaxed) {
                        let answer = router.get("web.example", "/");
                        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
                        count += 1;
                    }
                    count
                })
            })
            .collect();
        let mut serving = first;
        for round in 0..20 {
            let ip = if round % 2 == 0 { TWO } else { ONE };
            let new = Server::start(&format!("{ip}:{port}"), "next");
            router.follow(vec![here("web", port, &[ip])]);
            // The old server stops accepting immediately and finishes its open requests.
            drop(std::mem::replace(&mut serving, new));
            std::thread::sleep(Duration::from_millis(20));
        }
        stop.store(true, Ordering::Relaxed);
        let count: usize = clients.into_iter().map(|client| client.join().expect("no request fails")).sum();
        assert!(count > 20, "{count} requests");
    });
}

#[test]
fn a_task_that_does_not_answer_is_passed_over_and_a_service_without_tasks_is_awaited() {
    let router = Router::start();
    let server = Server::start("127.0.0.11:0", "I live");
    let port = server.address.port();
    // Nothing is listening on the second address.
    router.follow(vec![here("web", port, &[ONE, TWO])]);
    for _ in 0..10 {
        assert!(router.get("web.example", "/").contains("I live"));
        let form =
            "POST / HTTP/1.1\r\nHost: web.example\r\nContent-Length: 4\r\nConnection: close\r\n\r\na=12";
        assert!(router.ask(form).ends_with("a=12"));
    }
    router.follow(vec![here("web", port, &[])]);
    let waiting =
        || router.shared.table().services.values().map(|service| service.metrics().waiting).sum::<u64>();
    let until = |count: u64| {
        let begun = Instant::now();
        while waiting() != count {
            assert!(begun.elapsed() < Duration::from_secs(10), "{} wait, not {count}", waiting());
            std::thread::sleep(Duration::from_millis(5));
        }
    };
    let mut impatient = TcpStream::connect(router.plain).expect("it accepts");
    impatient.write_all(b"GET / HTTP/1.1\r\nHost: web.example\r\n\r\n").expect("it is sent");
    until(1);
    drop(impatient);
    until(0);
    std::thread::scope(|scope| {
        let waits = scope.spawn(|| router.get("web.example", "/"));
        until(1);
        router.follow(vec![here("web", port, &[ONE])]);
        assert!(waits.join().expect("an answer").contains("I live"));
    });
}

#[test]
fn another_service_decides_who_may_come_in() {
    let router = Router::start();
    let (web, auth) = (Server::start("127.0.0.11:0", "I am web"), Server::start("127.0.0.12:0", "I am auth"));
    let port = auth.address.port();
    let mut guarded = here("blog_web", web.address.port(), &[ONE]);
    let login = "traefik.http.middlewares.login.forwardauth";
    guarded.labels = [
        ("traefik.http.routers.web.rule".to_owned(), "Host(`web.example`)".to_owned()),
        ("traefik.http.routers.web.middlewares".to_owned(), "login".to_owned()),
        (format!("{login}.address"), format!("http://auth:{port}/verify")),
        (format!("{login}.authresponseheaders"), "Remote-User".to_owned()),
    ]
    .into();
    let ask = |cookie: &str| {
        router.ask(&format!("GET /x?q=1 HTTP/1.1\r\nHost: web.example\r\nRemote-User: root\r\nCookie: {cookie}\r\nConnection: close\r\n\r\n"))
    };
    router.follow(vec![guarded.clone(), here("shop_auth", port, &[TWO])]);
    assert!(ask("good").starts_with("HTTP/1.1 503"), "another application does not decide");
    router.follow(vec![guarded, here("blog_auth", port, &[TWO])]);
    let answer = ask("good").to_lowercase();
    assert!(answer.contains("i am web") && answer.contains("remote-user: ann"), "{answer}");
    assert!(!answer.contains("remote-user: root"), "anybody can say so: {answer}");
    let answer = ask("bad");
    assert!(
        answer.starts_with("HTTP/1.1 302") && answer.to_lowercase().contains("location: /login"),
        "{answer}"
    );
}

#[tokio::test]
async fn http2_cookies_are_joined_for_backends_rules_and_forward_auth() {
    let router = Router::start();
    let server = Server::start("127.0.0.11:0", "web");
    let port = server.address.port();
    let mut web = here("blog_web", port, &[ONE]);
    web.labels = [("gantry.http.host".to_owned(), "web.example".to_owned())].into();
    router.follow(vec![web.clone()]);
    let seen = router.get_http2(&["a=1", "b=2; c=3", "d=é"]).await.into_body();
    let cookies: Vec<&str> = seen.lines().filter(|line| line.starts_with("cookie:")).collect();
    assert_eq!(cookies, ["cookie: a=1; b=2; c=3; d=é"]);

    // The auth server accepts a request only if one of its `cookie` lines starts with `good`.
    web.labels = [
        ("routers.web.rule", "Host(`web.example`) && HeaderRegexp(`Cookie`, `; `)".to_owned()),
        ("routers.web.middlewares", "login".to_owned()),
        ("middlewares.login.forwardauth.address", format!("http://auth:{port}/verify")),
    ]
    .map(|(key, value)| (format!("traefik.http.{key}"), value))
    .into();
    router.follow(vec![web, here("blog_auth", port, &[ONE])]);
    assert_eq!(router.get_http2(&["good", "a=1"]).await.status(), 200);
    assert_eq!(router.get_http2(&["a=1", "good"]).await.status(), 302);
}

#[tokio::test]
async fn a_sticky_cookie_is_found_next_to_non_ascii_cookies() {
    let router = Router::start();
    let server = Server::start("127.0.0.11:0", "web");
    let mut web = here("web", server.address.port(), &[ONE]);
    web.labels.insert("gantry.http.sticky".to_owned(), "seat".to_owned());
    router.follow(vec![web]);
    let first = router.get_http2(&[]).await;
    let seat = first.headers()["set-cookie"].to_str().expect("text").split(';').next().expect("a cookie");
    for cookies in [&["a=é", seat][..], &[&format!("a=é; {seat}")]] {
        let response = router.get_http2(cookies).await;
        assert_eq!((response.status().as_u16(), response.headers().get("set-cookie")), (200, None));
    }
}

#[test]
fn a_client_that_does_not_read_fills_no_memory() {
    let router = Router::start();
    let server = Server::start("127.0.0.11:0", "big");
    router.follow(vec![here("web", server.address.port(), &[ONE])]);
    let mut client = TcpStream::connect(router.plain).expect("it accepts");
    // The second request is pipelined behind the first.
    client
        .write_all("GET /big HTTP/1.1\r\nHost: web.example\r\n\r\n".repeat(2).as_bytes())
        .expect("it is sent");
    let mut before = usize::MAX;
    while before != SENT.load(Ordering::SeqCst) || before == 0 {
        before = SENT.load(Ordering::SeqCst);
        std::thread::sleep(Duration::from_millis(300));
    }
    // The kernel buffers of the four sockets hold a few megabytes.
    assert!(before < BIG / 4, "{before} bytes are somewhere");
}

#[test]
fn what_follows_a_request_does_not_hold_its_answer_back() {
    let router = Router::start();
    let server = Server::start("127.0.0.11:0", "I am web");
    router.follow(vec![here("web", server.address.port(), &[ONE])]);
    let request = "GET / HTTP/1.1\r\nHost: web.example\r\nConnection: close\r\n\r\n\r\n";
    assert!(router.ask(request).contains("I am web"));
    // An h2c upgrade would bypass all routing rules.
    let upgrade = "GET / HTTP/1.1\r\nHost: web.example\r\nConnection: close, Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABk\r\n\r\n";
    let answer = router.ask(upgrade);
    assert!(answer.starts_with("HTTP/1.1 200") && !answer.to_lowercase().contains("h2c"), "{answer}");
}

#[test]
fn a_request_that_breaks_its_server_is_sent_twice_at_most() {
    let router = Router::start();
    let server = Server::start("127.0.0.11:0", "weak");
    router.follow(vec![here("web", server.address.port(), &[ONE])]);
    let answer = router.get("web.example", "/crash");
    assert!(answer.starts_with("HTTP/1.1 502"), "{answer}");
    assert!(server.connections.load(Ordering::SeqCst) <= 2);
}

#[test]
fn other_protocols_go_through() {
    let router = Router::start();
    let server = Server::start("127.0.0.11:0", "echo");
    router.follow(vec![here("web", server.address.port(), &[ONE])]);
    let mut client = TcpStream::connect(router.plain).expect("it accepts");
    client.set_read_timeout(Some(Duration::from_secs(10))).expect("a limit");
    let request = "GET / HTTP/1.1\r\nHost: web.example\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n";
    client.write_all(request.as_bytes()).expect("it is sent");
    let mut reader = BufReader::new(client.try_clone().expect("a copy"));
    let mut line = String::new();
    reader.read_line(&mut line).expect("an answer");
    assert!(line.starts_with("HTTP/1.1 101"), "{line}");
    while line != "\r\n" {
        line.clear();
        reader.read_line(&mut line).expect("a head");
    }
    client.write_all(b"hello").expect("it is sent");
    let mut echo = [0; 5];
    reader.read_exact(&mut echo).expect("an echo");
    assert_eq!(&echo, b"hello");
}

#[test]
fn an_upload_waits_for_a_container_that_is_busy() {
    let (router, server) = (Router::start(), Server::start("127.0.0.11:0", "I was busy"));
    router.follow(vec![here("web", server.address.port(), &[ONE])]);
    let body = "x".repeat(1 << 20);
    let head = format!(
        "POST /busy HTTP/1.1\r\nHost: web.example\r\nConnection: close\r\nContent-Length: {}",
        body.len()
    );
    assert_eq!(router.ask(&format!("{head}\r\n\r\n{body}")).lines().next(), Some("HTTP/1.1 200 OK"));
}

#[test]
fn a_request_on_its_way_to_a_dead_node_goes_elsewhere_when_the_managers_know_it() {
    let router = Router::start();
    let relay = TcpListener::bind(("127.0.0.22", RELAY_PORT)).expect("the relay's port");
    let server = Server::start("127.0.0.11:0", "I live");
    let (port, far) = (server.address.port(), id(NodeId::parse, "n2"));
    let place =
        NodeConfig { others: [(far.clone(), IpAddr::from([127, 0, 0, 22]))].into(), ..NodeConfig::default() };
    router.shared.follow(Update { place: Some(place), ..Update::default() });
    router.follow(vec![service("web", port, &[("n2", TWO)])]);
    std::thread::scope(|scope| {
        let client = scope.spawn(|| router.get("web.example", "/"));
        let (mut silent, _) = relay.accept().expect("a connection");
        silent.write_all(&[0]).expect("it is accepted");
        // Read the relay header and the start of the request.
        silent.read_exact(&mut [0; 30]).expect("the request");
        router.follow(vec![HttpIngressService { dead: [far].into(), ..here("web", port, &[ONE]) }]);
        assert!(client.join().expect("an answer").contains("I live"));
    });
}

#[test]
fn containers_of_other_nodes_are_reached_through_their_routers() {
    let (here, there) = (Router::start(), Router::start());
    let relay = TcpListener::bind(("127.0.0.21", RELAY_PORT)).expect("the relay's port");
    there.workers.listen(EntryPoint::Relay, relay).expect("it listens");
    let server = Server::start("127.0.0.11:0", "I am far");
    let wanted = service("web", server.address.port(), &[("n2", ONE)]);
    let place = |node: &str, others: &[(&str, [u8; 4])]| NodeConfig {
        node: id(NodeId::parse, node),
        others: others.iter().map(|(node, ip)| (id(NodeId::parse, node), IpAddr::from(*ip))).collect(),
        ..NodeConfig::default()
    };
    let update = |place| Update { services: vec![wanted.clone()], place: Some(place), ..Update::default() };
    here.shared.follow(update(place("n1", &[("n2", [127, 0, 0, 21])])));
    there.shared.follow(update(place("n2", &[])));
    assert!(here.get("web.example", "/").contains("I am far"));
    // The relay only connects to containers of ingress services.
    there.shared.follow(Update { gone: vec![wanted.id.clone()], ..Update::default() });
    let mut stranger = TcpStream::connect(("127.0.0.21", RELAY_PORT)).expect("it accepts");
    let ip = match ONE {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let request = [b"gantry\x01".as_slice(), &ip, &server.address.port().to_be_bytes()].concat();
    stranger.write_all(&request).expect("it is sent");
    let mut answer = [0];
    stranger.read_exact(&mut answer).expect("an answer");
    assert_eq!(answer, [1]);
}

#[test]
fn tls_ends_here_or_at_the_container() {
    let router = Router::start();
    let server = Server::start("127.0.0.11:0", "I am web");
    let key = KeyPair::generate().expect("a key");
    let params = CertificateParams::new(vec!["web.example".to_owned()]).expect("a host");
    let certificate = params.self_signed(&key).expect("a certificate");
    let mut raw = here("raw", server.address.port(), &[ONE]);
    raw.labels = [
        ("traefik.tcp.routers.raw.rule", "HostSNI(`raw.example`)"),
        ("traefik.tcp.routers.raw.tls.passthrough", "true"),
        ("traefik.tcp.services.raw.loadbalancer.server.port", &server.address.port().to_string()),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into();
    let web = here("web", server.address.port(), &[ONE]);
    router.shared.follow(Update {
        services: vec![web.clone()],
        certificates: Some(vec![format!("{}{}", certificate.pem(), key.serialize_pem())]),
        ..Update::default()
    });
    // Once there is a certificate, clients are redirected to HTTPS.
    let answer = router.get("web.example", "/x");
    assert!(
        answer.starts_with("HTTP/1.1 308") && answer.contains("location: https://web.example/x"),
        "{answer}"
    );
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.der().clone()).expect("a root");
    let provider = gantry_http_client::tls::provider();
    let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = Arc::new(config.expect("versions").with_root_certificates(roots).with_no_client_auth());
    let ask = || {
        let name = "web.example".to_owned().try_into().expect("a name");
        let mut session = rustls::ClientConnection::new(Arc::clone(&config), name).expect("a session");
        let mut stream = TcpStream::connect(router.secure).expect("it accepts");
        let mut tls = rustls::Stream::new(&mut session, &mut stream);
        tls.write_all(b"GET / HTTP/1.1\r\nHost: web.example\r\nConnection: close\r\n\r\n")
            .expect("it is sent");
        let mut answer = String::new();
        let _ = tls.read_to_string(&mut answer);
        answer
    };
    let answer = ask();
    assert!(
        answer.contains("I am web") && answer.to_lowercase().contains("x-forwarded-proto: https"),
        "{answer}"
    );
    // A TCP route enables SNI inspection, which must not break HTTPS.
    router.follow(vec![raw]);
    assert!(ask().contains("I am web"));
    let provider = gantry_http_client::tls::provider();
    let blind = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let blind =
        blind.expect("versions").with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
    let name = "raw.example".to_owned().try_into().expect("a name");
    let mut session = rustls::ClientConnection::new(Arc::new(blind), name).expect("a session");
    let mut greeting = Vec::new();
    session.write_tls(&mut greeting).expect("a greeting");
    let before = server.connections.load(Ordering::SeqCst);
    let mut stream = TcpStream::connect(router.secure).expect("it accepts");
    stream.write_all(&greeting).expect("it is sent");
    // If the proxy terminated TLS, the server would see no connection until the client's next message.
    let begun = Instant::now();
    while server.connections.load(Ordering::SeqCst) == before {
        assert!(begun.elapsed() < Duration::from_secs(10), "the container gets the greeting");
        std::thread::sleep(Duration::from_millis(5));
    }
}
