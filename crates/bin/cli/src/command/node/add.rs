//! `gantry node add`

use crate::command::each::each;
use crate::command::node::update::change;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::host::Ssh;
use clap::Args;
use gantry_endpoints::docker::{GetInfo, InspectNode};
use gantry_model::node::{Availability, Node, NodeRole, NodeState, Reachability};
use gantry_resources::node_rollout::INSTALL_PACKAGE;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// Prints the node ID if the machine is in a cluster, `-` if it is not, and nothing without Gantry.
const INSPECT: &str = "! command -v gantry >/dev/null || gantry info --format '{{or .Swarm.NodeID \"-\"}}'";
/// Follows [`INSTALL_PACKAGE`], and installs the package on standard input.
const INSTALL: &str = r#"package=$(mktemp); trap 'rm -f "$package"' EXIT
cat >"$package"
install_package "$package"
systemctl enable --now gantry"#;
/// Replaces daemon.json with standard input, if it is valid.
const CONFIGURE: &str = r#"mkdir -p /etc/gantry; cd /etc/gantry; umask 077; trap 'rm -f daemon.json.new' EXIT
cat >daemon.json.new
gantry daemon --validate --config-file daemon.json.new
mv daemon.json.new daemon.json
systemctl restart gantry"#;

/// Arguments of `gantry node add`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Address or interface that the new nodes advertise (default: the one that reaches the manager)
    #[arg(long, value_name = "ADDRESS", default_value_t, hide_default_value = true)]
    advertise_addr: String,
    /// Install this file as /etc/gantry/daemon.json
    #[arg(long, value_name = "FILE")]
    daemon_config: Option<PathBuf>,
    /// Add a node label (key=value)
    #[arg(long, value_name = "LABEL")]
    label: Vec<String>,
    /// gantry.deb or gantry.tar.gz, for machines that do not have Gantry
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// Role of the new nodes ("worker", "manager")
    #[arg(long, default_value = "worker")]
    role: NodeRole,
    /// Machines on which you are root, or can use sudo without a password
    #[arg(required = true, value_name = "ssh://[USER@]HOST[:PORT]")]
    hosts: Vec<String>,
}

/// Installs Gantry on each machine and joins it to the cluster. A machine that has joined already is skipped.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let read = |path: &Path| std::fs::read(path).map_err(Error::io(format!("read {}", path.display())));
    let package = arguments.package.as_deref().map(read).transpose()?;
    let config = arguments.daemon_config.as_deref().map(read).transpose()?;
    arguments.hosts.iter().try_for_each(|host| parse(host).map(drop))?;
    let info = context.client.call(GetInfo {}).await?;
    if info.swarm.is_inactive() {
        return Err(Error::invalid(
            "cannot add nodes: this node is not in a cluster. Run `gantry swarm init` first",
        ));
    }
    let token = crate::command::swarm::join_token::token(arguments.role, context).await?;
    if token.is_empty() {
        return Err(Error::invalid("cannot add nodes: you may not read the cluster's join tokens"));
    }
    let own = context.client.call(InspectNode { id: info.swarm.node_id }).await?;
    let manager = own.manager_status.map(|status| status.addr).unwrap_or_default();
    let add = async |host: &str| {
        let ssh = parse(host)?;
        let mut id = remote(&ssh, "inspect the machine", INSPECT, &[]).await?;
        if id.is_empty() {
            let missing = || Error::invalid("Gantry is not installed there. Add --package gantry.deb");
            let package = package.as_ref().ok_or_else(missing)?;
            eprintln!("{host}: installing Gantry");
            remote(&ssh, "install Gantry", &[INSTALL_PACKAGE, INSTALL].concat(), package).await?;
            id = remote(&ssh, "start Gantry", INSPECT, &[]).await?;
        }
        let is_new = id == "-";
        if is_new {
            if let Some(config) = &config {
                remote(&ssh, "configure the daemon", CONFIGURE, config).await?;
            }
            // The node is paused until it has its labels. The token stays out of the process list.
            let (address, manager) = (quote(&arguments.advertise_addr), quote(&manager));
            let join = format!(
                "gantry swarm join --availability pause --advertise-addr {address} --token - {manager}"
            );
            eprintln!("{host}: joining the cluster");
            remote(&ssh, "join the cluster", &join, token.as_bytes()).await?;
            id = remote(&ssh, "inspect the machine", INSPECT, &[]).await?;
        }
        let joined = activate(&id, &arguments.label, context).await?;
        let (name, role) = (joined.description.hostname, joined.spec.role);
        Ok(format!("Node {name} {} a {role}.", if is_new { "joined the cluster as" } else { "is already" }))
    };
    each(&arguments.hosts, async |host| add(host).await.map(Some).map_err(|error: Error| error.about(host)))
        .await
}

fn parse(host: &str) -> Result<Ssh> {
    let invalid = |reason: String| Error::invalid(format!("invalid address {host:?}: {reason}"));
    let rest =
        host.strip_prefix("ssh://").ok_or_else(|| invalid("expected ssh://[USER@]HOST[:PORT]".to_owned()))?;
    Ssh::parse(rest).map_err(|error| invalid(error.to_string()))
}

/// Waits until a node is ready, and finishes its setup unless an earlier run or an operator has changed it.
async fn activate(id: &str, labels: &[String], context: &Context) -> Result<Node> {
    let mut watch = context.client.watch(InspectNode { id: id.into() });
    let ready = watch.find(|node: Node| {
        let reachability = node.manager_status.as_ref().and_then(|status| status.reachability);
        let has_role = node.spec.role == NodeRole::Worker || reachability == Some(Reachability::Reachable);
        (node.status.state == NodeState::Ready && has_role).then_some(node)
    });
    let found = match tokio::time::timeout(READY_TIMEOUT, ready).await {
        Ok(Err(error)) if error.is_not_found() => {
            Err(Error::invalid("the machine is in another cluster. Run `gantry swarm leave` there first"))
        }
        Ok(found) => found,
        Err(_) => Err(Error::Stream(format!(
            "node {id} has joined but is not ready. Check that the nodes can reach each other on TCP port 2377"
        ))),
    }?;
    if found.previous_spec.is_none() && found.spec.availability == Availability::Pause {
        let labels = labels.iter().map(|label| label.split_once('=').unwrap_or((label, "")));
        change(id, context, |spec| {
            spec.labels.extend(labels.clone().map(|(key, value)| (key.to_owned(), value.to_owned())));
            spec.availability = Availability::Active;
            Ok(())
        })
        .await?;
    }
    Ok(found)
}

fn quote(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Runs a script as root with `input` as its standard input, and returns the last line of its output. A
/// login script may print other lines.
async fn remote(ssh: &Ssh, operation: &str, script: &str, input: &[u8]) -> Result<String> {
    let script = quote(&format!("PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin; echo output:; {script}"));
    let as_root = format!(r#"sudo=; [ "$(id -u)" = 0 ] || sudo="sudo -n"; exec $sudo sh -ec {script}"#);
    let mut command = tokio::process::Command::new("ssh");
    command.args(["-o", "ServerAliveInterval=15"]).args(ssh.login_arguments()).arg(as_root);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().map_err(Error::io("run ssh"))?;
    let stdin = child.stdin.take();
    let feed = async move {
        // If the script ends early, its exit status tells why.
        let _closed = stdin?.write_all(input).await;
        Some(())
    };
    let output = tokio::join!(feed, child.wait_with_output()).1.map_err(Error::io("run ssh"))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let lines = Vec::from_iter(errors.lines());
        let last = lines[lines.len().saturating_sub(10)..].join("\n");
        let is_sudo = lines.last().is_some_and(|line| line.contains("sudo: "));
        let hint =
            if is_sudo { ". Log in as root, or as a user who can run sudo without a password" } else { "" };
        return Err(Error::Stream(format!("failed to {operation} ({}): {last}{hint}", output.status)));
    }
    let printed = String::from_utf8_lossy(&output.stdout);
    Ok(printed.rsplit_once("output:\n").map_or("", |(_, own)| own.trim()).to_owned())
}
