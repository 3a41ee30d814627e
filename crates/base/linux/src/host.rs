//! Facts about this machine: kernel, memory, disks and addresses.

use crate::netlink::Socket;
use std::net::IpAddr;
use std::path::Path;

/// Facts that do not change while the daemon runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// Host name.
    pub hostname: String,
    /// Version of the kernel.
    pub kernel: String,
    /// Architecture, such as `x86_64`.
    pub machine: String,
    /// Name of the distribution.
    pub distribution: String,
    /// Version of the distribution.
    pub distribution_version: String,
    /// Number of processors.
    pub cpus: usize,
    /// Memory in bytes.
    pub memory: u64,
    /// Version of the control groups: 1 or 2.
    pub cgroup_version: u8,
}

impl Host {
    /// Reads the facts from the system.
    pub fn observe() -> Self {
        let uname = rustix::system::uname();
        let text = |part: &std::ffi::CStr| part.to_string_lossy().into_owned();
        let release = std::fs::read_to_string("/etc/os-release").unwrap_or_default();
        let field = |name: &str| os_release(&release, name);
        Self {
            hostname: text(uname.nodename()),
            kernel: text(uname.release()),
            machine: text(uname.machine()),
            distribution: field("PRETTY_NAME").unwrap_or_else(|| "Linux".to_owned()),
            distribution_version: field("VERSION_ID").unwrap_or_default(),
            cpus: std::thread::available_parallelism().map_or(1, usize::from),
            memory: memory(&std::fs::read_to_string("/proc/meminfo").unwrap_or_default()),
            // The root of the hierarchy has a list of controllers only on a pure v2 host.
            cgroup_version: if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() { 2 } else { 1 },
        }
    }

    /// The architecture in Go's words: `amd64`, `arm64`.
    pub fn go_arch(&self) -> &str {
        match self.machine.as_str() {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            "armv7l" | "armv6l" => "arm",
            "i686" | "i386" => "386",
            other => other,
        }
    }
}

/// The value of a field in os-release(5).
fn os_release(text: &str, name: &str) -> Option<String> {
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='))?;
    Some(line.trim().trim_matches(['"', '\'']).to_owned())
}

/// `MemTotal` of /proc/meminfo in bytes.
fn memory(text: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0).saturating_mul(1024)
}

/// A file system, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disk {
    /// Its size.
    pub size: u64,
    /// What the daemon can still use of it.
    pub free: u64,
}

impl Disk {
    /// The one with this path; `None` if the kernel doesn't tell.
    pub fn for_path(path: &Path) -> Option<Disk> {
        let disk = rustix::fs::statvfs(path).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        Some(Disk { size: bytes(disk.f_blocks), free: bytes(disk.f_bavail) })
    }

    /// The same as df(1) counts it, without blocks that are reserved. A disk that runs out of inodes first is as full as
    /// these are.
    pub fn usable(path: &Path) -> Option<Disk> {
        let disk = rustix::fs::statvfs(path).ok()?;
        let size = (disk.f_blocks.saturating_sub(disk.f_bfree) + disk.f_bavail).saturating_mul(disk.f_frsize);
        // btrfs counts no inodes.
        let by_inodes = (u128::from(size) * u128::from(disk.f_favail)).checked_div(disk.f_files.into());
        let by_inodes = by_inodes.and_then(|free| u64::try_from(free).ok()).unwrap_or(size);
        Some(Disk { size, free: disk.f_bavail.saturating_mul(disk.f_frsize).min(by_inodes) })
    }

    /// What is not free.
    pub fn used(&self) -> u64 {
        self.size.saturating_sub(self.free)
    }

    /// So many percent of its size.
    pub fn share(&self, percent: u64) -> u64 {
        self.size / 100 * percent
    }

    /// Free space in percent.
    pub fn free_percent(&self) -> u64 {
        self.free.saturating_mul(100) / self.size.max(1)
    }
}

/// Number of open descriptors and threads of this process.
pub fn own_use() -> (i64, i64) {
    let count = |path: &str| {
        std::fs::read_dir(path).map_or(-1, |entries| i64::try_from(entries.count()).unwrap_or(-1))
    };
    (count("/proc/self/fd"), count("/proc/self/task"))
}

/// Whether packets are forwarded between interfaces.
pub fn forwarding() -> bool {
    std::fs::read_to_string("/proc/sys/net/ipv4/ip_forward").is_ok_and(|text| text.trim() == "1")
}

/// Whether a controller exists, in v1 or v2.
pub fn has_controller(name: &str) -> bool {
    let v1 = std::fs::read_to_string("/proc/cgroups").unwrap_or_default();
    let in_v1 = v1.lines().any(|line| {
        let mut words = line.split_whitespace();
        words.next() == Some(name) && words.next_back() == Some("1")
    });
    let v2 = std::fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").unwrap_or_default();
    in_v1 || v2.split_whitespace().any(|word| word == name)
}

/// The first IPv4 address of an interface of this node. If it has none, the first address of any family.
pub fn interface_address(name: &str) -> Option<IpAddr> {
    let mut socket = Socket::route().ok()?;
    let link = socket.links().ok()?.into_iter().find(|link| link.name == name)?;
    let addresses = socket.addresses().ok()?;
    let own: Vec<IpAddr> =
        addresses.iter().filter(|address| address.link == link.index).map(|address| address.ip).collect();
    own.iter().find(|ip| ip.is_ipv4()).or_else(|| own.first()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_are_read_from_their_files() {
        let release = "PRETTY_NAME=\"Debian GNU/Linux 12 (bookworm)\"\nVERSION_ID='12'\nID=debian\n";
        assert_eq!(os_release(release, "PRETTY_NAME").as_deref(), Some("Debian GNU/Linux 12 (bookworm)"));
        assert_eq!(os_release(release, "VERSION_ID").as_deref(), Some("12"));
        assert_eq!(os_release(release, "VERSION"), None);
        assert_eq!(memory("MemTotal:       1024 kB\nMemFree: 1 kB\n"), 1 << 20);
        let host = Host::observe();
        assert!(host.cpus > 0 && host.memory > 0 && !host.kernel.is_empty());
    }
}
