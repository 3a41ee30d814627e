//! Guests that run the full engine, using the host's executables and libraries, and two disks with project
//! quotas.

use super::guests::Guest;
use super::initramfs::Archive;
use crate::{Outcome, build, run};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Kernel modules for quotas, bridges, nftables, fault injection and VLANs, in dependency order.
pub const MODULES: &[&str] = &[
    "fs/quota/quota_tree",
    "fs/quota/quota_v2",
    "fs/xfs/xfs",
    "net/llc/llc",
    "net/802/stp",
    "net/bridge/bridge",
    "net/netfilter/nft_ct",
    "net/netfilter/nf_nat",
    "net/netfilter/nft_chain_nat",
    "net/netfilter/nft_nat",
    "net/netfilter/nft_masq",
    "net/netfilter/nft_fib",
    "net/ipv6/netfilter/nft_fib_ipv6",
    "net/ipv4/netfilter/nft_fib_ipv4",
    "net/netfilter/nft_fib_inet",
    "net/ipv4/netfilter/nf_reject_ipv4",
    "net/ipv6/netfilter/nf_reject_ipv6",
    "net/netfilter/nft_reject",
    "net/netfilter/nft_reject_inet",
    "net/netfilter/nft_numgen",
    "net/netfilter/nft_redir",
    "net/netfilter/nft_hash",
    "net/netfilter/nfnetlink_queue",
    "net/netfilter/nft_queue",
    "net/sched/sch_netem",
    "net/802/garp",
    "net/802/mrp",
    "net/8021q/8021q",
    "drivers/net/macvlan",
];

/// External executables that the engine runs, with their Debian file modes.
const EXTERNAL_PROGRAMS: [(&str, u32); 4] = [
    ("/usr/sbin/apparmor_parser", 0o755),
    ("/usr/bin/pasta", 0o755),
    ("/usr/bin/newuidmap", 0o4755),
    ("/usr/bin/newgidmap", 0o4755),
];

/// The smallest size that mkfs.xfs accepts.
const DISK: u64 = 300 << 20;

/// Builds the engine, and strips copies of its executables.
pub fn build(directory: &Path) -> Outcome {
    let built = build::all(build::Profile::Dev)?;
    let strip =
        |name| run(Command::new("strip").arg("-o").arg(directory.join(name)).arg(built.directory.join(name)));
    strip("gantry").and(strip("gantry-runtime"))
}

/// Adds the engine and the guest's checks.
pub fn pack(archive: &mut Archive, guest: &Guest, directory: &Path) -> Outcome {
    archive.file(&format!("/tests/{}", guest.name), 0o755, include_bytes!("engine.sh"));
    let mut libraries = libraries(&directory.join("gantry"))?;
    for name in ["gantry", "gantry-runtime"] {
        archive.copy(&format!("/usr/bin/{name}"), &directory.join(name))?;
    }
    for (path, mode) in EXTERNAL_PROGRAMS {
        archive.file(path, mode, &std::fs::read(path).map_err(|e| format!("failed to read {path}: {e}"))?);
        libraries.extend(self::libraries(Path::new(path))?);
    }
    libraries.sort();
    libraries.dedup();
    libraries.iter().try_for_each(|path| archive.copy(path, Path::new(path)))
}

/// Returns the paths of an executable's shared libraries.
pub fn libraries(program: &Path) -> Result<Vec<String>, String> {
    let output = Command::new("ldd").arg(program).output().map_err(|e| format!("failed to run ldd: {e}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.split_whitespace().filter(|word| word.starts_with('/')).map(str::to_owned).collect())
}

/// Creates an ext4 and an XFS disk, in that order.
pub fn disks(directory: &Path) -> Result<Vec<PathBuf>, String> {
    let make = |kind: &str, flags: &[&str]| {
        let path = directory.join(format!("quota.{kind}"));
        let sized = std::fs::File::create(&path).and_then(|file| file.set_len(DISK));
        sized.map_err(|e| format!("failed to create {}: {e}", path.display()))?;
        run(Command::new(format!("/usr/sbin/mkfs.{kind}")).arg("-q").args(flags).arg(&path)).map(|()| path)
    };
    Ok(vec![make("ext4", &["-O", "quota,project"])?, make("xfs", &[])?])
}
