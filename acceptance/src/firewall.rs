//! Runs the real ufw, firewalld and dockerd in the network namespace of a node.
//!
//! The firewall packages are only unpacked, because installing them would start firewalld on the host.

use crate::docker::CommandOutput;
use crate::nodes::Nodes;
use crate::sandbox::finish;
use crate::{fixtures, wait};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Overlays the packages on /usr and /etc, and does what their installation scripts would do. ufw must not
/// load modules or change sysctls on the host.
const SETUP: &str = r#"set -e; mount -t proc proc /proc
for dir in /run /var/log "$2/layers"; do mount -t tmpfs tmpfs "$dir"; done
mkdir /run/dbus; mount --bind "$2/bus" /run/dbus
for dir in usr etc; do
    mkdir "$2/layers/$dir" "$2/layers/$dir.work"
    mount -t overlay overlay -o "lowerdir=$1/$dir:/$dir,upperdir=$2/layers/$dir,workdir=$2/layers/$dir.work" /$dir
done
cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw
sed -i 's/^IPT_MODULES=.*/IPT_MODULES=""/; s/^IPT_SYSCTL=.*/IPT_SYSCTL=""/' /etc/default/ufw
cd /usr/share/polkit-1/actions; ln -sf org.fedoraproject.FirewallD1.server.policy.choice org.fedoraproject.FirewallD1.policy
dbus-daemon --system; touch "$2/ready"; exec sleep infinity"#;

/// Returns a root directory with Debian 12's ufw and firewalld.
pub fn packages() -> PathBuf {
    fixtures::built_by("firewalls", |root| {
        let script = "mkdir \"$1\"; cd \"$1\"; apt-get download -qq -o APT::Sandbox::User=root ufw firewalld \
                      python3-firewall; for package in *.deb; do dpkg -x $package .; done; cp -a lib usr";
        let mut command = Command::new("sh");
        command.args(["-ec", script, "sh"]).arg(root);
        command
    })
}

/// A shell environment with the firewall programs. Dropping it kills them, but keeps their rules.
pub struct Firewalls {
    holder: Child,
    init: u32,
}

impl Firewalls {
    /// Prepares the programs in `root`, which is usually [`packages`], for node `number`.
    pub fn new(nodes: &Nodes, number: usize, root: &Path) -> Self {
        let dir = nodes.path(&format!("firewalls{number}"));
        let shown = dir.display();
        nodes.sh(
            number,
            &format!("mkdir -p {shown}/bus {shown}/layers /run/dbus; mount --bind {shown}/bus /run/dbus"),
        );
        let mut command = Command::new("unshare");
        command.args(["--mount", "--pid", "--fork", "--kill-child", "sh", "-c", SETUP, "sh"]);
        command.arg(root).arg(&dir).stdin(Stdio::null());
        let mut firewalls = Self { holder: nodes.spawn_on(number, command), init: 0 };
        let is_ready = || wait::that(dir.join("ready").exists(), "the setup script has not finished");
        wait::until("the firewall programs are ready", Duration::from_secs(30), is_ready);
        firewalls.init = crate::bench::dockerd::children(firewalls.holder.id())[0];
        firewalls
    }

    /// Runs a script.
    pub fn try_sh(&self, script: &str) -> CommandOutput {
        finish(Command::new("nsenter").args([
            "-t",
            &self.init.to_string(),
            "-m",
            "-n",
            "-p",
            "sh",
            "-ec",
            script,
        ]))
    }

    /// Like [`Self::try_sh`], but returns stdout and panics on failure.
    pub fn sh(&self, script: &str) -> String {
        let answer = self.try_sh(script);
        assert_eq!(answer.code, 0, "{script}: {}{}", answer.out, answer.err);
        answer.out
    }

    /// Starts a daemon in the background, and waits until the script `is_ready` succeeds.
    pub fn start(&self, daemon: &str, is_ready: &str) {
        self.sh(&format!("{daemon} > /var/log/daemon 2>&1 &"));
        wait::until(daemon, Duration::from_secs(60), || {
            let answer = self.try_sh(&format!("{is_ready} || {{ cat /var/log/daemon; false; }}"));
            wait::that(answer.code == 0, answer.out + &answer.err)
        });
    }
}

impl Drop for Firewalls {
    fn drop(&mut self) {
        // Killing unshare kills PID 1, and the kernel then kills the rest of the PID namespace.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
