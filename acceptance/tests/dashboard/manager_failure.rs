//! Dashboard failover when its manager dies.

use super::{Dashboard, Fixture, access, browser};
use acceptance::wait;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

/// Returns the mutual TLS flags. All daemons and clients share one certificate.
fn tls_flags(dir: &Path) -> [String; 4] {
    let flag = |name: &str, file: &str| format!("--{name}={}", dir.join(file).display());
    [
        "--tlsverify".to_owned(),
        flag("tlscacert", "ca.pem"),
        flag("tlscert", "api.pem"),
        flag("tlskey", "api.key"),
    ]
}

/// Generates certificates and returns the daemon flags for serving the API over TCP.
pub fn api_flags(dir: &Path) -> Vec<String> {
    let make = || -> Result<(), Box<dyn std::error::Error>> {
        let (mut authority, key) = (CertificateParams::new([])?, KeyPair::generate()?);
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        std::fs::write(dir.join("ca.pem"), authority.self_signed(&key)?.pem())?;
        // The playground has not chosen its subnet yet.
        let addresses =
            (0..=255).flat_map(|subnet| (11..=13).map(move |node| format!("10.223.{subnet}.{node}")));
        let (mut own, own_key) =
            (CertificateParams::new(addresses.collect::<Vec<_>>())?, KeyPair::generate()?);
        own.distinguished_name.push(DnType::CommonName, "api");
        std::fs::write(dir.join("api.pem"), own.signed_by(&own_key, &Issuer::new(authority, key))?.pem())?;
        Ok(std::fs::write(dir.join("api.key"), own_key.serialize_pem())?)
    };
    make().expect("make certificates");
    tls_flags(dir).into_iter().chain(["--host=tcp://0.0.0.0:2376".to_owned()]).collect()
}

/// `gantry dashboard` discovers other managers over Unix sockets or TLS, preferring those that the user
/// specified.
pub fn loss(bench: &Fixture) {
    let nodes = &bench.nodes;
    let tls = tls_flags(&nodes.path("panel"));
    let far = |flags: &[String]| {
        Dashboard::by(
            &nodes.cli(1),
            &format!("--host tcp://{}:2376 {} dashboard", nodes.address(1), flags.join(" ")),
        )
    };
    let dashboard = Dashboard::open(nodes, "");
    let others = [
        (far(&tls), Some(2)),
        (
            Dashboard::open(nodes, &format!("--fallback-host unix://{}", nodes.docker(3).socket().display())),
            Some(3),
        ),
        // Without certificate verification, discovered addresses cannot be trusted.
        (far(&[&["--tls".to_owned()], &tls[1..]].concat()), None),
    ];
    let sessions = others.each_ref().map(|(dashboard, _)| access::Visitor::enter(dashboard));
    let mut command = browser("loss", &dashboard.address);
    command.env("FAR", format!("https://{}:9321/", nodes.address(1)));
    let mut page = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("run node");
    let output = page.stdout.take().expect("its output");
    let mut line = String::new();
    BufReader::new(output).read_line(&mut line).expect("read its output");
    nodes.kill_daemon(1);
    let end = wait::finish(&mut page).expect("wait for node");
    let answering = sessions.map(|session| session.node());
    nodes.start_daemon(1);
    assert!(end.status.success(), "{line}{}", String::from_utf8_lossy(&end.stderr));
    assert_eq!(answering, others.each_ref().map(|(_, number)| number.map(|number| nodes.hostname(number))));
}
