//! Debian's cloud kernel for the guests, unpacked in the target directory rather than installed.

use crate::apt::Apt;
use crate::arch::Arch;
use crate::{Outcome, printed, run};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Kernel modules for virtio disks, overlayfs, I/O weights and CRIU's network namespace support, in
/// dependency order.
const MODULES: &[&str] = &[
    "drivers/virtio/virtio_ring",
    "drivers/virtio/virtio",
    "drivers/virtio/virtio_pci_legacy_dev",
    "drivers/virtio/virtio_pci_modern_dev",
    "drivers/virtio/virtio_pci",
    "drivers/block/virtio_blk",
    "fs/overlayfs/overlay",
    "block/bfq",
    "fs/autofs/autofs4",
    "lib/libcrc32c",
    "net/netfilter/nfnetlink",
    "net/netfilter/nf_tables",
    "net/ipv4/netfilter/nf_defrag_ipv4",
    "net/ipv6/netfilter/nf_defrag_ipv6",
    "net/netfilter/nf_conntrack",
    "net/netfilter/nf_conntrack_netlink",
    "net/ipv4/inet_diag",
    "net/ipv4/tcp_diag",
    "net/ipv4/udp_diag",
    "net/ipv4/raw_diag",
    "net/netlink/netlink_diag",
    "net/packet/af_packet_diag",
    "net/unix/unix_diag",
    "drivers/net/tun",
    "drivers/net/veth",
];

/// An unpacked kernel.
pub struct Kernel {
    /// The kernel release, as printed by `uname -r`.
    pub release: String,
    /// The image that qemu boots.
    pub image: PathBuf,
    /// The directory `lib/modules/RELEASE`.
    pub modules: PathBuf,
}

/// Unpacks the kernel into the directory, unless an earlier run has done so.
pub fn get(directory: &Path, arch: Arch) -> Result<Kernel, String> {
    let unpacked = directory.join(format!("kernel-{}", arch.name));
    if let Some(kernel) = find(&unpacked) {
        return Ok(kernel);
    }
    let half = directory.join("kernel.part");
    // An interrupted run may have left an incomplete directory.
    let _ = std::fs::remove_dir_all(&half);
    crate::create_directory(&half)?;
    let apt = Apt::new(super::debian::RELEASE, arch)?;
    let package = newest(&apt, arch)?;
    run(apt.command("apt-get").args(["download", &package]).current_dir(&half))?;
    let archives = list(&half)?;
    let archive = archives.iter().find(|path| path.extension().is_some_and(|e| e == "deb"));
    let archive =
        archive.ok_or_else(|| format!("apt-get download {package} left no .deb in {}", half.display()))?;
    unpack(archive, &half)?;
    let _ = std::fs::remove_dir_all(&unpacked);
    crate::package::tree::rename(&half, &unpacked)?;
    find(&unpacked).ok_or_else(|| format!("{package} has no kernel with modules in {}", unpacked.display()))
}

/// Unpacks a Debian package into a directory, without its scripts.
pub fn unpack(archive: &Path, into: &Path) -> Outcome {
    run(Command::new("dpkg-deb").arg("-x").arg(archive).arg(into))
}

/// Returns the versioned name of the latest kernel package.
fn newest(apt: &Apt, arch: Arch) -> Result<String, String> {
    let package = format!("linux-image-cloud-{}", arch.name);
    let text = printed(apt.command("apt-cache").args(["depends", &package]))?;
    let named = text.lines().find_map(|line| line.trim().strip_prefix("Depends: "));
    named.map(str::to_owned).ok_or_else(|| format!("package {package} depends on no kernel"))
}

fn find(unpacked: &Path) -> Option<Kernel> {
    let release = std::fs::read_dir(unpacked.join("lib/modules")).ok()?.flatten().next()?;
    let release = release.file_name().to_string_lossy().into_owned();
    let image = unpacked.join("boot").join(format!("vmlinuz-{release}"));
    let modules = unpacked.join("lib/modules").join(&release);
    image.exists().then_some(Kernel { release, image, modules })
}

/// Lists a directory.
pub fn list(directory: &Path) -> Result<Vec<PathBuf>, String> {
    let fail = |e| format!("failed to list {}: {e}", directory.display());
    let entries = std::fs::read_dir(directory).map_err(fail)?;
    entries.map(|entry| entry.map(|e| e.path()).map_err(fail)).collect()
}

impl Kernel {
    /// Returns the module files in load order, appending `more` and excluding `without`.
    pub fn modules(&self, without: &[&str], more: &[&str]) -> Result<Vec<PathBuf>, String> {
        let path = |name: &&str| {
            let path = self.modules.join(format!("kernel/{name}.ko"));
            if path.exists() { Ok(path) } else { Err(format!("{} has no module {name}", self.release)) }
        };
        MODULES.iter().chain(more).filter(|name| !without.contains(name)).map(path).collect()
    }
}
