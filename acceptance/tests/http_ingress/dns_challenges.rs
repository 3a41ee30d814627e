//! Certificates by DNS-01, with Pebble and two Knot DNS servers.
//!
//! Gantry updates the primary server. Pebble asks the secondary, which polls the primary, so validation
//! succeeds only if Gantry waits for the record to propagate.

use super::certificates::{
    PEBBLE, VALIDITY_SECS, await_certificate, await_line, create_route, issuer, pebble_with_dns, with_acme,
    write,
};
use acceptance::children::ChildGuard;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::{Nodes, Setup};
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, wait};
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

pub const CASES: &[Case<Nodes>] = &[
    case("a wildcard certificate is issued by DNS-01 with RFC 2136", wildcard),
    full("DNS-01 follows delegations, and falls back to HTTP-01 in other zones", other_zones),
    full("DNS-01 failures are reported and leave no records", failures),
    full("a DNS-01 hook is called to clean up after a failure and after a crash", hook),
    full("a certificate is replaced when the ACME server changes", changed_server),
];

const PRIMARY: &str = "127.0.0.61";
const SECONDARY: &str = "127.0.0.62";
const SECRET: &str = "b25seSBmb3IgdGhlIHRlc3RzIG9mIEdhbnRyeSAwMTI=";
/// Each zone's name, its records, and what the key may do in it.
const ZONES: &[(&str, &str, &str)] = &[
    (
        "shop.test",
        "_acme-challenge TXT unrelated\n*.cdn CNAME fixed.test.\n_acme-challenge.app CNAME alias",
        "update",
    ),
    ("fixed.test", "@ A 127.0.0.1\n_acme-challenge.app CNAME delegated.shop.test.", "transfer"),
];

/// Starts one node that uses RFC 2136.
pub fn up() -> Nodes {
    let setup = Setup::new(1);
    let config = setup.path("daemon.json");
    write(&setup.path("tsig.key"), &format!("hmac-sha256:gantry:{SECRET}\n"));
    configure(&config, &json!({}));
    let nodes = setup.flags(&["--config-file", &config.display().to_string()]).up();
    nodes.docker(1).ok(&format!("swarm init --advertise-addr {}", nodes.address(1)));
    with_acme(nodes)
}

fn configure(file: &Path, overrides: &Value) {
    let mut settings = json!({
        "acme-dns-resolvers": [PRIMARY],
        "acme-dns-server": PRIMARY, "acme-dns-key-file": file.with_file_name("tsig.key"),
    });
    for (key, value) in overrides.as_object().expect("an object") {
        settings[key] = value.clone();
    }
    write(file, &settings.to_string());
}

fn restart(nodes: &Nodes, overrides: &Value) {
    configure(&nodes.path("daemon.json"), overrides);
    nodes.kill_daemon(1);
    nodes.start_daemon(1);
    wait::until("the manager is ready", WAIT_TIMEOUT, || nodes.docker(1).get("services"));
}

/// Returns a command for one of Knot's programs, which runs with the libraries that were unpacked with it.
fn knot(program: &str) -> Command {
    let root = fixtures::built_by("knot", |root| {
        let mut command = fixtures::with_private_mounts("mmdebstrap");
        command.args(["--quiet", "--variant=extract", "--include=knot,knot-dnsutils", "bookworm"]);
        command.arg(root).arg(acceptance::forky::mirror());
        command
    });
    let libraries = ["lib", "usr/lib"].map(|dir| root.join(dir).join("x86_64-linux-gnu"));
    let mut command = Command::new(libraries[0].join("ld-linux-x86-64.so.2"));
    command.arg("--library-path").arg(std::env::join_paths(libraries).expect("a search path"));
    command.arg(root.join("usr").join(program));
    command
}

fn dig(nodes: &Nodes, server: &str, query: &str) -> String {
    let mut command = knot("bin/kdig");
    command.args([format!("@{server}").as_str(), "+tcp", "+noall", "+answer"]).args(query.split(' '));
    command.stdout(Stdio::piped());
    let output = nodes.spawn_on(1, command).wait_with_output().expect("run kdig");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Starts the DNS servers. The secondary polls every `refresh` seconds.
fn dns_servers(nodes: &Nodes, refresh: u32) -> ChildGuard {
    let mut servers = ChildGuard(Vec::new());
    for address in [PRIMARY, SECONDARY] {
        let dir = nodes.path(address);
        let mut config = format!(
            "server:\n  listen: {address}\n  rundir: {dir}\ndatabase:\n  storage: {dir}\n\
             key:\n  - id: gantry\n    algorithm: hmac-sha256\n    secret: {SECRET}\n\
             remote:\n  - id: primary\n    address: {PRIMARY}\n\
             acl:\n  - id: update\n    key: gantry\n    action: update\n  \
             - id: transfer\n    key: gantry\n    action: transfer\n  - id: public\n    action: transfer\n\
             template:\n  - id: default\n    storage: {dir}\nzone:\n",
            dir = dir.display()
        );
        for (zone, records, acl) in ZONES {
            config += &format!("  - domain: {zone}\n    acl: [{acl}, public]\n");
            if address == SECONDARY {
                config += "    master: primary\n";
                continue;
            }
            let text = format!(
                "@ SOA a admin 1 {refresh} 1 86400 1\n@ NS a\n@ NS b\n\
                 a A {PRIMARY}\nb A {SECONDARY}\n{records}\n"
            );
            write(&dir.join(format!("{zone}.zone")), &text);
        }
        write(&dir.join("knot.conf"), &config);
        let mut command = knot("sbin/knotd");
        command.arg("--config").arg(dir.join("knot.conf")).stdout(Stdio::null());
        servers.0.push(nodes.spawn_on(1, command));
        wait::until("Knot serves the zones", WAIT_TIMEOUT, || {
            let answers = dig(nodes, address, "shop.test SOA fixed.test SOA");
            wait::that(answers.matches("admin.").count() == ZONES.len(), answers)
        });
    }
    servers
}

fn pebble(nodes: &Nodes) -> ChildGuard {
    pebble_with_dns(nodes, VALIDITY_SECS, &format!("{SECONDARY}:53"))
}

/// Waits until the zone has `count` challenge records. The unrelated TXT record must survive.
fn await_records(nodes: &Nodes, count: usize) {
    wait::until(&format!("the zone has {count} challenge records"), WAIT_TIMEOUT, || {
        let zone = dig(nodes, PRIMARY, "shop.test AXFR");
        wait::that(zone.contains("unrelated") && zone.matches("\tTXT\t").count() == count + 1, zone)
    });
}

fn wildcard(nodes: &Nodes) {
    let _servers = (dns_servers(nodes, 2), pebble(nodes));
    create_route(nodes, "shop", &["gantry.http.host=www.shop.test,*.shop.test"]);
    await_certificate(nodes, "anything.shop.test");
    await_records(nodes, 0);
    let status = |host: &str| -> Result<Value, String> {
        Ok(nodes.docker(1).get(&format!("gantry/resources/certificate/{host}"))?["Status"].clone())
    };
    wait::until("both hosts use the wildcard certificate", WAIT_TIMEOUT, || {
        let (exact, wildcard) = (status("www.shop.test")?, status("*.shop.test")?);
        wait::that(exact == wildcard && exact["Secret"] != "", format!("{exact} {wildcard}"))
    });
    let visible = nodes.daemon_log(1) + &nodes.docker(1).get("info").expect("info").to_string();
    assert!(!visible.contains(SECRET) && !visible.contains("failed to obtain"), "{visible}");
}

fn other_zones(nodes: &Nodes) {
    let _servers = (dns_servers(nodes, 3), pebble(nodes));
    create_route(nodes, "shop", &["gantry.http.host=*.app.shop.test,*.cdn.shop.test,fixed.test,shop.test"]);
    // A CNAME delegation, a wildcard CNAME, a read-only zone, and a host without an address.
    for host in ["x.app.shop.test", "x.cdn.shop.test", "fixed.test", "shop.test"] {
        await_certificate(nodes, host);
    }
    await_records(nodes, 0);
    assert!(!nodes.daemon_log(1).contains("failed to obtain"));
}

fn failures(nodes: &Nodes) {
    let _servers = (dns_servers(nodes, 3600), pebble(nodes));
    restart(nodes, &json!({"acme-dns-propagation-timeout": "1s"}));
    create_route(nodes, "slow", &["gantry.http.host=*.shop.test,*.app.fixed.test"]);
    // The delegation to another zone is tested here, because neither Knot nor Pebble follows it.
    for record in ["_acme-challenge.shop.test.", "delegated.shop.test."] {
        await_line(nodes, "service hosts", &["name server b.shop.test. does not serve", record]);
    }
    await_records(nodes, 0);

    restart(nodes, &json!({"acme-dns-propagation-timeout": "0s"}));
    nodes.cli(1).ok("resource rm certificate *.shop.test");
    await_line(nodes, "doctor", &["*.shop.test", "challenge validation"]);
    await_records(nodes, 0);

    write(&nodes.path("tsig.key"), "hmac-sha256:gantry:AAAA");
    nodes.cli(1).ok("resource rm certificate *.shop.test");
    await_line(nodes, "service hosts", &["acme-dns-key-file does not match"]);

    let config = nodes.path("invalid.json");
    for (overrides, expected) in [
        (json!({"acme-dns-key-file": SECRET}), "failed to read acme-dns-key-file"),
        (json!({"acme-dns-hook": "/bin/true"}), "set either"),
    ] {
        configure(&config, &overrides);
        let mut command = Command::new(acceptance::nodes::gantry());
        let output = wait::output(command.args(["daemon", "--validate", "--config-file"]).arg(&config));
        let error = String::from_utf8(output.expect("run the daemon").stderr).expect("text");
        assert!(error.contains(expected) && !error.contains(SECRET), "{error}");
    }
}

fn hook(nodes: &Nodes) {
    let _servers = (dns_servers(nodes, 2), pebble(nodes));
    let (program, hold, fail) = (nodes.path("hook"), nodes.path("hold"), nodes.path("fail"));
    let script = format!(
        r#"#!/bin/sh -e
        cd "$(dirname "$0")"
        case $1 in present) change="add $2 1";; cleanup) change="del $2";; esac
        printf '%s\n' "server {PRIMARY}" "zone shop.test." "$change TXT $3" send | {update:?} -k tsig.key
        [ "$1" = present ] || exit 0
        while [ -e hold ]; do sleep 0.1; done
        if [ -e fail ]; then echo "private detail" >&2; exit 7; fi"#,
        update = knot("bin/knsupdate")
    );
    write(&program, &script);
    fs::set_permissions(&program, Permissions::from_mode(0o700)).expect("make the hook executable");
    restart(nodes, &json!({"acme-dns-hook": program, "acme-dns-server": null, "acme-dns-key-file": null}));

    write(&fail, "");
    create_route(nodes, "shop", &["gantry.http.host=*.shop.test"]);
    await_line(nodes, "service hosts", &["present _acme-challenge.shop.test.", "exit status: 7"]);
    await_records(nodes, 0);
    assert!(nodes.daemon_log(1).contains("private detail"));
    assert!(!nodes.cli(1).ok("service hosts").contains("private detail"));

    fs::rename(fail, &hold).expect("make the hook wait");
    nodes.cli(1).ok("resource rm certificate *.shop.test");
    await_records(nodes, 1);
    await_line(nodes, "service hosts", &["the order is pending"]);
    nodes.kill_daemon(1);
    fs::remove_file(hold).expect("release the hook");
    nodes.start_daemon(1);
    await_certificate(nodes, "x.shop.test");
    await_records(nodes, 0);
}

fn changed_server(nodes: &Nodes) {
    let (_dns, staging) = (dns_servers(nodes, 2), pebble(nodes));
    create_route(nodes, "shop", &["gantry.http.host=shop.test"]);
    let old = await_certificate(nodes, "shop.test");
    drop(staging);
    // Pebble creates a new CA when it starts. The new certificate must win although it expires first.
    let _production = pebble_with_dns(nodes, VALIDITY_SECS / 2, &format!("{SECONDARY}:53"));
    nodes.cli(1).ok(&format!("ingress update --acme-server {PEBBLE}?production"));
    wait::until("the certificate is from the new server", WAIT_TIMEOUT, || {
        let new = issuer(nodes, 1, "shop.test")?;
        assert!(new.contains("Pebble"), "{new}");
        wait::that(new != old, new)
    });
}
