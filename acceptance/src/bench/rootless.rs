//! Compares end-to-end rootless `run --rm` latency with the latest Podman.

use super::{median_ms, table, timed};
use crate::machine::{Machine, Owner};
use crate::nodes::IMAGE;
use crate::sandbox::finish;
use crate::{fixtures, image};
use std::time::Duration;

const ROUNDS: usize = 20;
/// Bootstraps a separate Debian tree, because Podman may need a newer libc than the host has.
const BOOTSTRAP_COMMAND: &str = "mmdebstrap --quiet --variant=essential --dpkgopt=force-unsafe-io \
                    --aptopt=\"$(apt-config dump Acquire::Check-Valid-Until)\" --include=podman,crun,passt,uidmap \
                    forky \"$1\" http://deb.debian.org/debian";
/// Enters the Podman tree with the host's accounts and the user's home mounted. It switches the root mount
/// because chrooted processes cannot create user namespaces, and hides the unified hierarchy because crun
/// rejects hybrid cgroups.
const ENTER_SCRIPT: &str = r#"set -e; mount --bind "$1" /mnt; mkdir -p "/mnt$HOME"
for path in /proc /sys /dev /run /tmp /etc/passwd /etc/group /etc/subuid /etc/subgid; do mount --rbind $path /mnt$path; done
umount -l /mnt/sys/fs/cgroup/unified || true
cd /mnt; pivot_root . mnt; echo $$ > "$HOME/podman.pid"; exec sleep infinity"#;

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let tree = fixtures::built_by("forky-podman", |path| {
        let mut command = fixtures::with_private_mounts("sh");
        command.args(["-c", BOOTSTRAP_COMMAND, "sh"]).arg(path);
        command
    });
    let mut machine = Machine::up(Owner::User, "");
    let mut holder = machine.pen.daemon("unshare");
    machine.pen.start(holder.args(["--mount", "sh", "-c", ENTER_SCRIPT, "sh"]).arg(&tree), "podman.log");
    let pid = crate::wait::until("Podman's root", Duration::from_secs(20), || {
        Some(machine.pen.read("podman.pid"))
            .filter(|pid| !pid.is_empty())
            .ok_or_else(|| machine.pen.read("podman.log"))
    });
    let call = |program: &str, line: &str| {
        let target = if program == "podman" { pid.trim() } else { "1" };
        let answer = finish(machine.of_user_in(target).arg(program).args(line.split_whitespace()));
        if answer.code == 0 { Ok(answer.out) } else { Err(format!("{program} {line}: {}", answer.err)) }
    };
    let archive = machine.path("sample.tar");
    std::fs::write(&archive, image::sample_rootfs())
        .map_err(|e| format!("write {}: {e}", archive.display()))?;
    call("podman", &format!("import {} {IMAGE}", archive.display()))?;
    let mut times = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS + 2 {
        for (program, times) in ["gantry", "podman"].iter().zip(&mut times) {
            let taken = timed(|| call(program, &format!("run --rm {IMAGE} /bin/true")))?;
            times.extend((round >= 2).then_some(taken));
        }
    }
    let [own, other] = times.map(|mut times| median_ms(&mut times));
    println!("run --rm of /bin/true without root, each with its default network, {ROUNDS} rounds in turn");
    let row = |name: &str, ms: f64| vec![name.to_owned(), format!("{ms:.1}"), format!("1/{:.1}", ms / own)];
    let podman = call("podman", "--version")?;
    table(&["engine", "median ms", "gantry's part of it"], &[row("gantry", own), row(podman.trim(), other)]);
    Ok(())
}
