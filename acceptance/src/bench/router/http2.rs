//! HTTP/2 over TLS: the request rate with h2load, and the memory that idle connections occupy.

use super::{HOST, median};
use crate::bench::table;
use rustix::net::{AddressFamily, SocketType};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

const IDLE_CONNECTIONS: usize = 10_000;
/// Frame types and flags (RFC 9113, section 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// A running proxy.
pub struct Proxy {
    pub name: &'static str,
    pub port: u16,
    pub pid: u32,
}

/// Measures the proxies, of which Gantry is the first, and prints the results.
pub fn run(proxies: &[Proxy], certificate: &CertificateDer<'static>, rounds: usize) -> Result<(), String> {
    let mut rates = vec![Vec::new(); proxies.len()];
    for _ in 0..=rounds {
        for (proxy, rates) in proxies.iter().zip(&mut rates) {
            rates.push(rate(proxy.port)?);
        }
    }
    let config = client_config(certificate).map_err(|e| format!("configure TLS: {e}"))?;
    let mut results = Vec::new();
    for (proxy, rates) in proxies.iter().zip(&mut rates) {
        let memory =
            idle_memory(proxy, &config).map_err(|e| format!("idle connections to {}: {e}", proxy.name))?;
        // The first round is the warm-up.
        results.push((proxy.name, median(&mut rates[1..]), memory));
    }
    let (_, own_rate, own_memory) = results[0];
    let row = |(name, rate, memory): (&str, f64, f64)| {
        vec![
            name.to_owned(),
            format!("{rate:.0}"),
            format!("{memory:.0}"),
            format!("{:.2}", own_rate / rate),
            format!("{:.2}", own_memory / memory),
        ]
    };
    println!(
        "\nHTTP/2 over TLS: 16 connections with 4 streams each, then {IDLE_CONNECTIONS} idle connections"
    );
    let rows: Vec<Vec<String>> = results.into_iter().map(row).collect();
    table(
        &["proxy", "requests/s", "idle MiB", "rate ratio (target ≥ 2)", "memory ratio (target ≤ 0.25)"],
        &rows,
    );
    Ok(())
}

/// Runs h2load and returns requests per second.
fn rate(port: u16) -> Result<f64, String> {
    let mut command = Command::new("h2load");
    command.args(["-c16", "-m4", "-D2"]).arg(format!("--connect-to=127.0.0.1:{port}"));
    let output =
        command.arg(format!("https://{HOST}/")).output().map_err(|e| format!("start h2load: {e}"))?;
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    let is_valid =
        ["protocol: h2", " 0 failed", " 0 3xx, 0 4xx, 0 5xx"].iter().all(|part| text.contains(part));
    let rate = text.split(", ").find_map(|part| part.strip_suffix(" req/s")?.parse().ok());
    rate.filter(|_| is_valid).ok_or_else(|| format!("requests failed:\n{text}"))
}

fn client_config(certificate: &CertificateDer<'static>) -> Result<Arc<ClientConfig>, rustls::Error> {
    let mut roots = RootCertStore::empty();
    roots.add(certificate.clone())?;
    let mut config = ClientConfig::builder_with_provider(gantry_http_client::tls::provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// Returns the proxy's resident memory in MiB, while it holds connections that have each served one request.
fn idle_memory(proxy: &Proxy, config: &Arc<ClientConfig>) -> io::Result<f64> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    // Gantry limits the connections from each address.
    let clients = (1..=100).cycle().take(IDLE_CONNECTIONS);
    let _open = clients.map(|client| connect(client, proxy.port, config)).collect::<io::Result<Vec<_>>>()?;
    let status = std::fs::read_to_string(format!("/proc/{}/status", proxy.pid))?;
    if std::fs::read_dir(format!("/proc/{}/fd", proxy.pid))?.count() < IDLE_CONNECTIONS {
        return Err(io::Error::other("the proxy has closed some of them"));
    }
    let kib = status.split_whitespace().skip_while(|word| *word != "VmRSS:").nth(1).unwrap_or_default();
    Ok(kib.parse::<f64>().map_err(io::Error::other)? / 1024.0)
}

/// Opens a connection and completes one request.
fn connect(client: u8, port: u16, config: &Arc<ClientConfig>) -> io::Result<TcpStream> {
    let socket = rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None)?;
    rustix::net::bind(&socket, &SocketAddr::from(([127, 0, 1, client], 0)))?;
    rustix::net::connect(&socket, &SocketAddr::from(([127, 0, 0, 1], port)))?;
    let mut socket = TcpStream::from(socket);
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(Duration::from_secs(20)))?;
    let name = HOST.try_into().map_err(io::Error::other)?;
    let mut session = ClientConnection::new(Arc::clone(config), name).map_err(io::Error::other)?;
    let mut tls = rustls::Stream::new(&mut session, &mut socket);
    // GET, https, / and the authority, from HPACK's static table (RFC 7541, appendix A).
    let fields = [[0x82, 0x87, 0x84, 0x41, HOST.len() as u8].as_slice(), HOST.as_bytes()].concat();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    tls.write_all(
        &[preface, frame(SETTINGS, 0, 0, &[]), frame(HEADERS, END_STREAM | END_HEADERS, 1, &fields)].concat(),
    )?;
    loop {
        let mut head = [0; 9];
        tls.read_exact(&mut head)?;
        tls.read_exact(&mut vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))])?;
        match (head[3], head[4]) {
            (SETTINGS, 0) => tls.write_all(&frame(SETTINGS, ACK, 0, &[]))?,
            (DATA, END_STREAM) => return Ok(socket),
            _ => {}
        }
    }
}

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream].as_slice(), payload].concat()
}
