//! Compares the reverse proxy with HAProxy (Debian's latest), Traefik and Caddy. wrk and h2load generate the
//! load, and nginx serves a small page. All processes share the machine's CPUs.

mod http2;

use super::table;
use crate::children::ChildGuard;
use crate::{fixtures, forky};
use gantry_model::http_ingress::{HttpIngressService, HttpIngressTask};
use gantry_model::id::{NodeId, ServiceId, TaskId};
use gantry_router::http_ingress::{HttpIngress, HttpIngressConfig};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Number of measurements of each proxy, unless `--count` is given.
pub const DEFAULT_ROUNDS: usize = 15;
/// Connection count and duration for wrk.
const WRK_ARGS: [&str; 4] = ["-t1", "-c64", "-d2s", "--latency"];
const BACKEND_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 11));
const BACKEND_PORT: u16 = 8471;
/// The HTTP ports of Gantry, HAProxy and Traefik.
const PORTS: [u16; 3] = [8472, 8473, 8474];
/// The HTTPS ports of Gantry, Traefik and Caddy.
const TLS_PORTS: [u16; 3] = [8475, 8476, 8477];
const HOST: &str = "bench.example";
/// The headers that Gantry and Traefik add besides `X-Forwarded-For`, in HAProxy syntax.
const HEADERS: [&str; 4] =
    ["X-Real-IP %[src]", "X-Forwarded-Proto http", "X-Forwarded-Port 80", "X-Forwarded-Host %[hdr(host)]"];
/// Debian packages for HAProxy and its libraries.
const HAPROXY: [&str; 13] = [
    "haproxy",
    "libc6",
    "libcrypt1",
    "libgcc-s1",
    "libjemalloc2",
    "liblua5.4-0",
    "libopentracing-c-wrapper0t64",
    "libopentracing1",
    "libpcre2-8-0",
    "libssl3t64",
    "libstdc++6",
    "libzstd1",
    "zlib1g",
];

/// Runs the benchmark and prints the results.
pub fn run(rounds: usize) -> Result<(), String> {
    let rounds = rounds.max(1);
    let dir = tempfile::tempdir().map_err(|e| format!("make a folder: {e}"))?;
    let dir = dir.path();
    let mut running = ChildGuard(vec![nginx(dir)?, haproxy(dir)?]);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(|e| e.to_string())?;
    let certificate = rcgen::CertificateParams::new([HOST.to_owned()]).and_then(|it| it.self_signed(&key));
    let certificate = certificate.map_err(|e| e.to_string())?;
    let pem = certificate.pem() + &key.serialize_pem();
    write(&dir.join("site.pem"), &pem)?;
    let front = router("GANTRY", dir, [PORTS[0], TLS_PORTS[0]], vec![pem])?;
    let pid = front.0.pid().ok_or("the reverse proxy is not running")?;
    let mut sides = vec![("gantry", PORTS[0]), ("haproxy 3.2, the same headers", PORTS[1])];
    let mut proxies = vec![http2::Proxy { name: "gantry", port: TLS_PORTS[0], pid }];
    match fixtures::micromamba() {
        Ok(()) => {
            let mut add = |name, port, child: Child| {
                proxies.push(http2::Proxy { name, port, pid: child.id() });
                running.0.push(child);
            };
            add("traefik 3.6", TLS_PORTS[1], traefik(dir)?);
            add("caddy 2.11", TLS_PORTS[2], caddy(dir)?);
            sides.push(("traefik 3.6", PORTS[2]));
        }
        Err(reason) => println!("without traefik and caddy: {reason}"),
    }
    listens(SocketAddr::new(BACKEND_IP, BACKEND_PORT))?;
    for port in sides.iter().map(|(_, port)| *port).chain(proxies.iter().map(|proxy| proxy.port)) {
        listens(SocketAddr::from(([127, 0, 0, 1], port)))?;
    }
    http1(&sides, rounds)?;
    http2::run(&proxies, certificate.der(), rounds)
}

/// Compares the reverse proxy with that of the `gantry` at `GANTRY_BEFORE`.
pub fn compare_with_previous(rounds: usize) -> Result<(), String> {
    let dirs = [tempfile::tempdir(), tempfile::tempdir()];
    let [dir, other] = dirs
        .each_ref()
        .map(|dir| dir.as_ref().map(|it| it.path()).map_err(|e| format!("make a folder: {e}")));
    let _backend = ChildGuard(vec![nginx(dir.clone()?)?]);
    let _now = router("GANTRY", dir?, [PORTS[0], TLS_PORTS[0]], Vec::new())?;
    let _before = router("GANTRY_BEFORE", other?, [PORTS[1], TLS_PORTS[1]], Vec::new())?;
    listens(SocketAddr::new(BACKEND_IP, BACKEND_PORT))?;
    http1(&[("gantry", PORTS[0]), ("the older gantry", PORTS[1])], rounds.max(1))
}

/// Gantry's reverse proxy, which is stopped on drop.
struct RouterGuard(HttpIngress);

impl Drop for RouterGuard {
    fn drop(&mut self) {
        // The reverse proxy exits once it has no services.
        self.0.learn(|wanted| wanted.services.clear());
        let _stopped = self.0.follow();
    }
}

fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn http1(sides: &[(&str, u16)], rounds: usize) -> Result<(), String> {
    let mut seen: Vec<Vec<(f64, f64)>> = vec![Vec::new(); sides.len()];
    for round in 0..=rounds {
        for (side, (_, port)) in sides.iter().enumerate() {
            let measured = ask(*port)?;
            // Discard the warm-up round.
            if round > 0 {
                seen[side].push(measured);
            }
        }
    }
    let results: Vec<(f64, f64)> = seen
        .iter()
        .map(|all| {
            let (mut rates, mut times): (Vec<f64>, Vec<f64>) = all.iter().copied().unzip();
            (median(&mut rates), median(&mut times))
        })
        .collect();
    println!("requests for a short page over 64 connections, medians of {rounds} rounds in turn");
    let rows: Vec<Vec<String>> = sides
        .iter()
        .zip(&results)
        .map(|((name, _), (rate, p99))| {
            let own = results[0];
            vec![
                (*name).to_owned(),
                format!("{rate:.0}"),
                format!("{p99:.2}"),
                format!("{:.2}", own.0 / rate),
                format!("{:.2}", own.1 / p99),
            ]
        })
        .collect();
    table(
        &["proxy", "requests/s", "99 % within ms", "gantry's rate / its rate", "gantry's time / its time"],
        &rows,
    );
    Ok(())
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    std::fs::write(path, text).map_err(|e| format!("write {}: {e}", path.display()))
}

fn spawn(command: &mut Command) -> Result<Child, String> {
    let quiet = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    quiet.spawn().map_err(|e| format!("start {command:?}: {e}"))
}

fn listens(address: SocketAddr) -> Result<(), String> {
    let begun = Instant::now();
    while TcpStream::connect(address).is_err() {
        if begun.elapsed() > Duration::from_secs(20) {
            return Err(format!("nobody listens at {address}"));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

fn nginx(dir: &Path) -> Result<Child, String> {
    let config = dir.join("nginx.conf");
    let text = format!(
        "daemon off; master_process off; pid {0}/nginx.pid; error_log /dev/null;
         events {{ worker_connections 4096; }}
         http {{ access_log off; keepalive_requests 100000000;
           client_body_temp_path {0}/a; proxy_temp_path {0}/b; fastcgi_temp_path {0}/c; uwsgi_temp_path {0}/d; scgi_temp_path {0}/e;
           server {{ listen {BACKEND_IP}:{BACKEND_PORT}; location / {{ return 200 \"hello\\n\"; }} }} }}\n",
        dir.display()
    );
    write(&config, &text)?;
    spawn(Command::new("nginx").arg("-c").arg(&config))
}

fn haproxy(dir: &Path) -> Result<Child, String> {
    // HAProxy needs a newer libc than the host has.
    let tree = forky::unpacked("haproxy", &HAPROXY);
    let libraries = tree.join("usr/lib/x86_64-linux-gnu");
    let config = dir.join("haproxy.cfg");
    let (port, headers) =
        (PORTS[1], HEADERS.map(|header| format!(" http-request set-header {header}\n")).concat());
    let text = format!(
        "global\n maxconn 4000\ndefaults\n mode http\n timeout connect 5s\n timeout client 60s\n timeout server 60s\n http-reuse always\n\
         frontend f\n bind 127.0.0.1:{port}\n acl shop hdr(host) -i {HOST}\n{headers} use_backend b if shop\n\
         backend b\n option forwardfor\n server s {BACKEND_IP}:{BACKEND_PORT}\n",
    );
    write(&config, &text)?;
    let mut command = Command::new(libraries.join("ld-linux-x86-64.so.2"));
    command
        .arg("--library-path")
        .arg(&libraries)
        .arg(tree.join("usr/sbin/haproxy"))
        .arg("-db")
        .arg("-f")
        .arg(&config);
    spawn(&mut command)
}

fn traefik(dir: &Path) -> Result<Child, String> {
    let tree = fixtures::conda(&["traefik=3.6.12"]);
    let rules = dir.join("rules.yml");
    let text = format!(
        "tls: {{certificates: [{{certFile: site.pem, keyFile: site.pem}}]}}\n\
         http:\n  routers:\n    r: {{rule: 'Host(`{HOST}`)', service: s}}\n    \
         t: {{rule: 'Host(`{HOST}`)', service: s, tls: {{}}}}\n  services:\n    s: {{loadBalancer: {{servers: [{{url: 'http://{BACKEND_IP}:{BACKEND_PORT}'}}]}}}}\n"
    );
    write(&rules, &text)?;
    let mut command = Command::new(tree.join("bin/traefik"));
    command.arg(format!("--entrypoints.web.address=127.0.0.1:{}", PORTS[2]));
    command.arg(format!("--entrypoints.websecure.address=127.0.0.1:{}", TLS_PORTS[1]));
    command.arg(format!("--providers.file.filename={}", rules.display())).arg("--log.level=ERROR");
    spawn(command.current_dir(dir).env("HOME", dir))
}

fn caddy(dir: &Path) -> Result<Child, String> {
    // By default, Caddy keeps fewer backend connections than there are concurrent requests.
    let text = format!(
        "{{\n admin off\n auto_https off\n default_bind 127.0.0.1\n}}\n\
         https://{HOST}:{} {{\n tls site.pem site.pem\n reverse_proxy {BACKEND_IP}:{BACKEND_PORT} {{\n\
         transport http {{\n keepalive_idle_conns_per_host 200\n }}\n }}\n}}\n",
        TLS_PORTS[2]
    );
    write(&dir.join("Caddyfile"), &text)?;
    let mut command = Command::new(fixtures::conda(&["caddy=2.11.2"]).join("bin/caddy"));
    spawn(command.arg("run").current_dir(dir).env_clear().env("HOME", dir))
}

/// Starts the executable that the environment variable `variable` names.
fn router(
    variable: &str,
    dir: &Path,
    [plain, secure]: [u16; 2],
    certificates: Vec<String>,
) -> Result<RouterGuard, String> {
    let gantry = std::env::var_os(variable).ok_or_else(|| format!("{variable} names no executable"))?;
    let config = HttpIngressConfig {
        command: vec![gantry, "router".into()],
        dir: dir.to_owned(),
        plain: Some(SocketAddr::new(IpAddr::from([127, 0, 0, 1]), plain)),
        secure: Some(SocketAddr::from(([127, 0, 0, 1], secure))),
        access_log: None,
    };
    let id = ServiceId::parse("bench").map_err(|e| e.to_string())?;
    let task = HttpIngressTask {
        ports: Vec::new(),
        id: TaskId::parse("task").map_err(|e| e.to_string())?,
        node: NodeId::default(),
        addresses: vec![BACKEND_IP],
    };
    let service = HttpIngressService {
        id: id.clone(),
        name: "bench".to_owned(),
        labels: [("gantry.http.host", HOST), ("gantry.http.tls", "both")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
        ports: vec![BACKEND_PORT],
        tasks: vec![task],
        ..HttpIngressService::default()
    };
    let front = HttpIngress::new(config);
    front.learn(|wanted| {
        wanted.is_known = true;
        wanted.certificates = certificates;
        wanted.services.insert(id, service.into());
    });
    front.follow().map_err(|e| gantry_model::error::chain(&e))?;
    Ok(RouterGuard(front))
}

/// Runs wrk and returns requests per second and p99 latency in milliseconds.
fn ask(port: u16) -> Result<(f64, f64), String> {
    let mut command = Command::new("wrk");
    command.args(WRK_ARGS).arg("-H").arg(format!("Host: {HOST}")).arg(format!("http://127.0.0.1:{port}/"));
    let output = command.output().map_err(|e| format!("start wrk: {e}"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if text.contains("Non-2xx") || text.contains("Socket errors") {
        return Err(format!("requests failed:\n{text}"));
    }
    let value = |name: &str| text.lines().find_map(|line| line.trim().strip_prefix(name)).map(str::trim);
    let rate = value("Requests/sec:").and_then(|rate| rate.parse().ok());
    let p99 = value("99%").and_then(milliseconds);
    rate.zip(p99).ok_or_else(|| format!("wrk said nothing that can be read:\n{text}"))
}

/// Parses a duration such as `812.00us`, `3.21ms` or `1.02s`.
fn milliseconds(text: &str) -> Option<f64> {
    let (number, factor) = match text {
        text if text.ends_with("us") => (&text[..text.len() - 2], 0.001),
        text if text.ends_with("ms") => (&text[..text.len() - 2], 1.0),
        text => (text.strip_suffix('s')?, 1000.0),
    };
    number.parse::<f64>().ok().map(|number| number * factor)
}
