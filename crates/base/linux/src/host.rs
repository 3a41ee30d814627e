//! Host information: kernel, memory, disks and addresses.

use crate::netlink::Socket;
use std::net::IpAddr;
use std::path::Path;

/// The file with a random ID that the kernel generates on each boot (random(4)).
pub const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// Host properties that do not change while the daemon runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// The hostname, as in `uname -n`.
    pub hostname: String,
    /// The kernel release, as in `uname -r`.
    pub kernel: String,
    /// Architecture, such as `x86_64`.
    pub machine: String,
    /// The distribution's `PRETTY_NAME` from os-release(5), or `Linux` if unknown.
    pub distribution: String,
    /// The distribution's `VERSION_ID`, or empty if unknown.
    pub distribution_version: String,
    /// Number of CPUs available to this process.
    pub cpus: usize,
    /// Total memory in bytes.
    pub memory: u64,
    /// The cgroup version: 2 on a pure v2 host, otherwise 1.
    pub cgroup_version: u8,
}

impl Host {
    /// Reads the properties of the current host.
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
            // `cgroup.controllers` exists at the root only on a pure cgroup v2 host.
            cgroup_version: if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() { 2 } else { 1 },
        }
    }

    /// Returns the architecture as a `GOARCH` value, such as `amd64` or `arm64`.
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

/// Returns the value of an os-release(5) field.
fn os_release(text: &str, name: &str) -> Option<String> {
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='))?;
    Some(line.trim().trim_matches(['"', '\'']).to_owned())
}

/// Parses `MemTotal` from `/proc/meminfo` and returns it in bytes.
fn memory(text: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0).saturating_mul(1024)
}

/// The capacity and free space of a filesystem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disk {
    /// Total size in bytes.
    pub size: u64,
    /// Available space in bytes, excluding reserved blocks.
    pub free: u64,
}

impl Disk {
    /// Returns the size and free space of the filesystem that contains `path`, or `None` if statvfs(3) fails.
    pub fn for_path(path: &Path) -> Option<Disk> {
        let disk = rustix::fs::statvfs(path).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        Some(Disk { size: bytes(disk.f_blocks), free: bytes(disk.f_bavail) })
    }

    /// Returns the filesystem's size and free space as df(1) computes them, excluding reserved blocks.
    ///
    /// If the filesystem is short of inodes, the reported free space is reduced to match. For example, if
    /// only 5% of the inodes are free, `free` is at most 5% of the size.
    pub fn usable(path: &Path) -> Option<Disk> {
        let disk = rustix::fs::statvfs(path).ok()?;
        let size = (disk.f_blocks.saturating_sub(disk.f_bfree) + disk.f_bavail).saturating_mul(disk.f_frsize);
        // btrfs reports zero total inodes.
        let by_inodes = (u128::from(size) * u128::from(disk.f_favail)).checked_div(disk.f_files.into());
        let by_inodes = by_inodes.and_then(|free| u64::try_from(free).ok()).unwrap_or(size);
        Some(Disk { size, free: disk.f_bavail.saturating_mul(disk.f_frsize).min(by_inodes) })
    }

    /// Returns the used space in bytes.
    pub fn used(&self) -> u64 {
        self.size.saturating_sub(self.free)
    }

    /// Returns the given percentage of the total size, in bytes.
    pub fn share(&self, percent: u64) -> u64 {
        self.size / 100 * percent
    }

    /// Returns the free space as a percentage of the total size.
    pub fn free_percent(&self) -> u64 {
        self.free.saturating_mul(100) / self.size.max(1)
    }
}

/// Returns the number of open file descriptors and the number of threads in this process. A count is -1 if it
/// cannot be read.
pub fn own_use() -> (i64, i64) {
    let count = |path: &str| {
        std::fs::read_dir(path).map_or(-1, |entries| i64::try_from(entries.count()).unwrap_or(-1))
    };
    (count("/proc/self/fd"), count("/proc/self/task"))
}

/// Returns whether IPv4 forwarding is enabled.
pub fn forwarding() -> bool {
    std::fs::read_to_string("/proc/sys/net/ipv4/ip_forward").is_ok_and(|text| text.trim() == "1")
}

/// Returns whether a cgroup controller is available, on either v1 or v2.
pub fn has_controller(name: &str) -> bool {
    let v1 = std::fs::read_to_string("/proc/cgroups").unwrap_or_default();
    let in_v1 = v1.lines().any(|line| {
        let mut words = line.split_whitespace();
        words.next() == Some(name) && words.next_back() == Some("1")
    });
    let v2 = std::fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").unwrap_or_default();
    in_v1 || v2.split_whitespace().any(|word| word == name)
}

/// Returns the first IPv4 address of the interface `name`. If the interface has no IPv4 address, returns its
/// first IPv6 address.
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
