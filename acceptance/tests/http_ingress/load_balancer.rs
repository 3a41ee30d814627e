//! HTTP ingress behind HAProxy, with forwarded headers and with the PROXY protocol.

use crate::http_ingress::python;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, full};
use acceptance::{certificates, wait};
use std::fs;
use std::process::Command;

pub const CASES: &[Case<Nodes>] = &[full("routes see the client behind a trusted HAProxy", behind_haproxy)];

/// Starts HAProxy on the first node, in front of the second.
fn start_haproxy(nodes: &Nodes) {
    let (dir, to) = (nodes.path("haproxy"), nodes.address(2));
    fs::create_dir_all(&dir).expect("a directory");
    certificates::write(&dir, &["lb"]).expect("a certificate");
    fs::rename(dir.join("lb.key"), dir.join("lb.crt.key")).expect("the key");
    let config = format!(
        "global\n maxconn 100\ndefaults\n timeout connect 5s\n timeout client 30s\n timeout server 30s\n\
         listen headers\n mode http\n bind :9000 ssl crt /lb/lb.crt\n option forwardfor\n \
         http-request set-header X-Forwarded-Proto https\n server s {to}:80\n\
         listen v1\n bind :9001\n server s {to}:443 send-proxy\n\
         listen v2\n bind :9002\n server s {to}:443 send-proxy-v2 proxy-v2-options crc32c\n\
         listen plain\n bind :9003\n server s {to}:80 send-proxy-v2\n"
    );
    fs::write(dir.join("haproxy.cfg"), config).expect("the configuration");
    let (dir, image) = (dir.display(), python::image(nodes));
    nodes.docker(1).ok(&format!(
        "run -d --name lb --network host -v {dir}:/lb {image} /usr/sbin/haproxy -db -f /lb/haproxy.cfg"
    ));
}

fn behind_haproxy(nodes: &Nodes) {
    let (cli, balancer) = (nodes.cli(1), nodes.address(1));
    let labels = format!("-l gantry.http.host=web -l gantry.http.allow={}", nodes.outside_address());
    let _web = nodes.service("web").flags(&labels).create();
    cli.ok("ingress update --https-redirect permanent");
    start_haproxy(nodes);
    let status = |(scheme, port): (&str, u16)| {
        let mut curl = Command::new("curl");
        curl.args(["-sk", "-m5", "--noproxy", "*", "-o/dev/null", "-w%{http_code}"]);
        curl.args(["-H", "X-Forwarded-For: 192.0.2.7", "--resolve", &format!("web:{port}:{balancer}")]);
        let output = wait::output(curl.arg(format!("{scheme}://web:{port}/"))).expect("run curl");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let expect = |expected: &str| {
        wait::until(&format!("the statuses are {expected}"), WAIT_TIMEOUT, || {
            let seen =
                [("https", 9000), ("https", 9001), ("https", 9002), ("http", 9003)].map(status).join(" ");
            wait::that(seen == expected, seen)
        });
    };
    expect("308 000 000 400");
    cli.ok(&format!("ingress update --trusted-proxy {balancer} --proxy-protocol {balancer}"));
    expect("200 200 200 308");
    // Neither the load balancer's address nor the forged one counts as the client's.
    cli.ok(&format!("service update -d --label-add gantry.http.allow=192.0.2.7,{balancer} web"));
    expect("403 403 403 308");
    nodes.docker(1).ok("rm -f lb");
}
