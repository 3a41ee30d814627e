//! TLS certificates, either issued by a real ACME server (Pebble) or supplied by the user.

use crate::http_ingress::answers;
use acceptance::children::ChildGuard;
use acceptance::cluster::{WAIT_TIMEOUT, with_image};
use acceptance::nodes::{Nodes, Setup};
use acceptance::suite::{Case, case, full};
use acceptance::{forky, wait};
use rcgen::{CertificateParams, KeyPair};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// Directory URL of the ACME server on the first node.
pub const PEBBLE: &str = "https://127.0.0.1:14000/dir";
/// Pebble's management address, which serves its CA certificate.
pub const AUTHORITY: &str = "127.0.0.1:15000";
/// The test DNS server's management address.
pub const DNS: &str = "127.0.0.1:8055";
/// Default certificate lifetime in seconds.
pub const VALIDITY_SECS: u32 = 90 * 86_400;

pub const CASES: &[Case<Nodes>] = &[
    case("certificates come by themselves, and requests without TLS are sent on", by_themselves),
    full("a certificate comes by TLS-ALPN-01 where port 80 is closed", by_alpn),
    full("a certificate that the user brings is used", brought),
    full("every TLS host gets a certificate or a reason", certificate_or_reason),
    full("missing and differing ACME settings are reported", missing_settings),
];

pub fn write(path: &Path, text: &str) {
    let dir = path.parent().unwrap_or(path);
    let written = std::fs::create_dir_all(dir).and_then(|()| std::fs::write(path, text));
    written.unwrap_or_else(|e| panic!("write {}: {e}", path.display()));
}

/// Has the cluster order its certificates from Pebble.
pub fn with_acme(nodes: Nodes) -> Nodes {
    nodes.cli(1).ok(&format!("ingress update --acme-email admin@shop.example --acme-server {PEBBLE}"));
    nodes
}

/// Saves the root certificate of the running Pebble, and returns its path.
pub fn save_root(nodes: &Nodes) -> PathBuf {
    let (own, path) = (nodes.path("pebble.pem"), nodes.path("root.pem"));
    let url = format!("https://{AUTHORITY}/roots/0");
    write(&path, &nodes.sh(1, &format!("curl -fsS --noproxy '*' --cacert {} {url}", own.display())));
    path
}

/// Starts Pebble on the first node, with a DNS server that resolves every name to node 2, or to the
/// only node. Certificates are valid for `life` seconds.
pub fn pebble(nodes: &Nodes, life: u32) -> ChildGuard {
    let address = nodes.address(nodes.all().len().min(2)).to_string();
    let dns = [
        "-defaultIPv4",
        &address,
        "-defaultIPv6",
        "",
        "-dnsserver",
        "127.0.0.1:8053",
        "-http01",
        "",
        "-https01",
        "",
        "-tlsalpn01",
        "",
        "-doh",
        "",
        "-management",
        DNS,
    ];
    let mut servers = start(nodes, "pebble-challtestsrv", &dns, "8053");
    servers.0.append(&mut pebble_with_dns(nodes, life, "127.0.0.1:8053").0);
    servers
}

/// Starts Pebble on the first node. It sends its DNS queries to `dns_server`.
pub fn pebble_with_dns(nodes: &Nodes, life: u32, dns_server: &str) -> ChildGuard {
    let key = KeyPair::generate().expect("a key");
    let params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).expect("a host");
    let certificate = params.self_signed(&key).expect("a certificate");
    let (pem, key_file) = (nodes.path("pebble.pem"), nodes.path("pebble.key"));
    write(&pem, &certificate.pem());
    write(&key_file, &key.serialize_pem());
    write(&nodes.certificates().join("127.0.0.1:14000/ca.crt"), &certificate.pem());
    let config = nodes.path("pebble.json");
    let settings = serde_json::json!({"pebble": {
        "listenAddress": "127.0.0.1:14000", "managementListenAddress": AUTHORITY,
        "certificate": pem, "privateKey": key_file, "httpPort": 80, "tlsPort": 443,
        "profiles": {"default": {"description": "", "validityPeriod": life}},
        "retryAfter": {"authz": 1, "order": 1},
    }});
    write(&config, &settings.to_string());
    let config = config.display().to_string();
    start(nodes, "pebble", &["-config", &config, "-dnsserver", dns_server], "14000")
}

/// Starts one of Pebble's programs on the first node, and waits until it listens on `port`.
fn start(nodes: &Nodes, program: &str, args: &[&str], port: &str) -> ChildGuard {
    let mut command = Command::new(forky::unpacked("pebble", &["pebble"]).join("usr/bin").join(program));
    command.args(args).env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_AUTHZREUSE", "0").stdin(Stdio::null());
    let path = nodes.path(&format!("{program}.log"));
    let log = std::fs::File::create(&path).unwrap_or_else(|e| panic!("{e}"));
    let errors = log.try_clone().unwrap_or_else(|e| panic!("{e}"));
    command.stdout(log).stderr(errors);
    let server = ChildGuard(vec![nodes.spawn_on(1, command)]);
    wait::until(&format!("{program} listens"), WAIT_TIMEOUT, || {
        let log = std::fs::read_to_string(&path).unwrap_or_default();
        wait::that(log.contains(port), log)
    });
    server
}

/// Returns the `openssl s_client` output, including the PEM certificate, for `host` on a node.
pub fn handshake(nodes: &Nodes, node: usize, port: u16, host: &str) -> Result<String, String> {
    let mut command = Command::new("openssl");
    command.args(["s_client", "-connect", &format!("{}:{port}", nodes.address(node)), "-servername", host]);
    let output = wait::output(command.stdin(Stdio::null())).map_err(|e| e.to_string())?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if text.contains("-----END CERTIFICATE-----") {
        Ok(text)
    } else {
        Err(format!("{text}{}", String::from_utf8_lossy(&output.stderr)))
    }
}

/// Returns the issuer of the certificate that a node serves for `host`.
pub fn issuer(nodes: &Nodes, node: usize, host: &str) -> Result<String, String> {
    let text = handshake(nodes, node, 443, host)?;
    let line = text.lines().find(|line| line.starts_with("issuer=")).map(str::to_owned);
    line.ok_or(text)
}

fn by_themselves(nodes: &Nodes) {
    let _servers = pebble(nodes, VALIDITY_SECS);
    let _shop = nodes.service("shop").replicas(2).flags("--label gantry.http.host=www.shop.example").create();
    for node in 1..=3 {
        wait::until(&format!("node {node} has a certificate"), 2 * WAIT_TIMEOUT, || {
            let issuer = issuer(nodes, node, "www.shop.example")?;
            wait::that(issuer.contains("Pebble"), format!("{issuer}\n{}", log(nodes)))
        });
    }
    let session = handshake(nodes, 1, 443, "www.shop.example").expect("a handshake");
    assert!(session.contains("Server public key is 256 bit"), "{session}");
    let sent = crate::http_ingress::ask(nodes, 3, "www.shop.example", "x");
    assert!(sent.as_ref().is_err_and(|reason| reason.contains("308")), "{sent:?}");
    let docker = nodes.docker(1);
    assert_eq!(docker.ok("config ls -q"), "", "the proof is gone");
    let secrets = docker.ok("secret ls --format {{.Name}}");
    assert!(secrets.contains("certificate-www.shop.example-"), "{secrets}");
    for secret in docker.ok("secret ls -q").lines() {
        docker.ok(&format!("secret rm {secret}"));
    }
}

fn by_alpn(_: &Nodes) {
    let nodes = &with_acme(with_image(Setup::new(2).flags(&["--http-ingress-listen=off"]).up()));
    let _servers = pebble(nodes, VALIDITY_SECS);
    let _shop = nodes.service("shop").flags("--label gantry.http.host=www.shop.example").create();
    wait::until("there is a certificate", 2 * WAIT_TIMEOUT, || {
        let issuer = issuer(nodes, 2, "www.shop.example")?;
        wait::that(issuer.contains("Pebble"), format!("{issuer}\n{}", log(nodes)))
    });
    assert!(
        crate::http_ingress::ask(nodes, 2, "www.shop.example", "")
            .is_err_and(|reason| reason.contains("refused"))
    );
}

fn log(nodes: &Nodes) -> String {
    let all = nodes.daemon_log(1);
    let lines: Vec<&str> = all.lines().filter(|line| line.contains("certificate")).collect();
    lines[lines.len().saturating_sub(5)..].join("\n")
}

/// Installs a certificate as a secret named after `host`, waits until it is served, and returns its path.
pub fn bring(nodes: &Nodes, host: &str) -> PathBuf {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::new(vec![host.to_owned()]).expect("a host");
    params.distinguished_name.push(rcgen::DnType::CommonName, "brought along");
    let certificate = params.self_signed(&key).expect("a certificate");
    let file = nodes.path("own.pem");
    write(&file, &format!("{}{}", certificate.pem(), key.serialize_pem()));
    let secret = format!("secret create --label gantry.http.certificate= {host} {}", file.display());
    nodes.docker(1).ok(&secret);
    wait::until("the certificate is shown", Duration::from_secs(20), || {
        let issuer = issuer(nodes, 2, host)?;
        wait::that(issuer.contains("brought along"), issuer)
    });
    file
}

fn brought(nodes: &Nodes) {
    let own = nodes.service("own").flags("--label gantry.http.host=own.example").create();
    bring(nodes, "own.example");
    let plain = nodes
        .service("plain")
        .flags("--label gantry.http.host=plain.example --label gantry.http.tls=off")
        .create();
    answers(nodes, "plain.example");
    drop(plain);
    assert!(nodes.docker(1).fails("secret rm own.example").err.contains("only certificate for own.example"));
    drop(own);
    nodes.docker(1).ok("secret rm own.example");
}

/// Creates a service that has routing labels but no tasks.
pub fn create_route(nodes: &Nodes, name: &str, labels: &[&str]) {
    let mut args = vec!["service", "create", "-d", "--replicas=0", "--no-resolve-image", "--name", name];
    args.extend(labels.iter().flat_map(|label| ["--label", *label]));
    args.push("unused");
    nodes.docker(1).ok_args(&args);
}

/// Waits until the first node serves a certificate from Pebble for `host`, and returns its issuer.
pub fn await_certificate(nodes: &Nodes, host: &str) -> String {
    wait::until(&format!("{host} has a certificate"), 2 * WAIT_TIMEOUT, || {
        let issuer = issuer(nodes, 1, host)?;
        wait::that(issuer.contains("Pebble"), format!("{issuer}\n{}", log(nodes))).map(|()| issuer)
    })
}

/// Waits until a line in the output of a `gantry` command contains all of `parts`.
pub fn await_line(nodes: &Nodes, command: &str, parts: &[&str]) {
    wait::until(&format!("gantry {command} prints {parts:?}"), 2 * WAIT_TIMEOUT, || {
        let output = nodes.gantry(1, &Vec::from_iter(command.split(' '))).out;
        wait::that(output.lines().any(|line| parts.iter().all(|part| line.contains(part))), output)
    });
}

fn certificate_or_reason(nodes: &Nodes) {
    let _servers = pebble(nodes, VALIDITY_SECS);
    create_route(nodes, "only", &["gantry.http.host=only.example,*.wild.example", "gantry.http.tls=only"]);
    create_route(
        nodes,
        "traefik",
        &[
            "traefik.enable=true",
            "traefik.http.routers.a.rule=Host(`bare.example`)",
            "traefik.http.routers.b.rule=HostRegexp(`^app-.+$`)",
            "traefik.tcp.routers.c.rule=HostSNI(`db.example`)",
            "traefik.tcp.routers.c.tls=true",
            "traefik.tcp.services.c.loadbalancer.server.port=5432",
        ],
    );
    for host in ["only.example", "bare.example", "db.example"] {
        await_certificate(nodes, host);
        await_line(nodes, "service hosts", &[host, "until 2"]);
    }
    await_line(nodes, "service hosts", &["HostRegexp", "tls.domains"]);
    for command in ["service hosts", "status", "doctor"] {
        await_line(nodes, command, &["*.wild.example", "requires a DNS provider"]);
    }
}

fn missing_settings(_: &Nodes) {
    let setup = Setup::new(2);
    let config = setup.path("daemon.json");
    write(&config, "{}");
    let nodes = &setup.flags(&["--config-file", &config.display().to_string()]).up();
    // The name must look public. It is never resolved.
    create_route(nodes, "shop", &["gantry.http.host=shop.gantry-test"]);
    for command in ["service hosts", "status", "doctor"] {
        await_line(nodes, command, &["shop.gantry-test", "ingress update --acme-email"]);
    }
    write(&config, r#"{"acme-dns-hook": "/bin/true"}"#);
    nodes.kill_daemon(2);
    nodes.start_daemon(2);
    await_line(nodes, "status", &["has a DNS provider", "but the leader has none"]);
}
