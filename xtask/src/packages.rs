//! The Debian packages that tests and benchmarks need. Missing ones are installed.

use crate::{Outcome, run};
use std::process::Command;

/// A package, and a file whose presence shows that it is installed.
pub struct Package {
    name: &'static str,
    shown_by: &'static [&'static str],
}

/// For `cargo xtask test`.
pub const FOR_TESTS: &[Package] = &[
    Package { name: "busybox-static", shown_by: &["/bin/busybox", "/usr/bin/busybox"] },
    Package { name: "runc", shown_by: &["/usr/sbin/runc", "/usr/bin/runc", "/usr/local/bin/runc"] },
    Package { name: "crun", shown_by: &["/usr/bin/crun"] },
    Package { name: "iproute2", shown_by: &["/usr/bin/ip", "/bin/ip", "/usr/sbin/ip", "/sbin/ip"] },
    Package { name: "nftables", shown_by: &["/usr/sbin/nft"] },
    Package { name: "rclone", shown_by: &["/usr/bin/rclone"] },
    Package { name: "fuse3", shown_by: &["/usr/bin/fusermount3"] },
    Package { name: "bindfs", shown_by: &["/usr/bin/bindfs"] },
    Package { name: "zsh", shown_by: &["/usr/bin/zsh", "/bin/zsh"] },
    Package { name: "fish", shown_by: &["/usr/bin/fish"] },
    Package {
        name: "python3-seccomp",
        shown_by: &["/usr/lib/python3/dist-packages/seccomp.cpython-311-x86_64-linux-gnu.so"],
    },
    Package { name: "git", shown_by: &["/usr/bin/git", "/usr/local/bin/git"] },
    Package { name: "bzip2", shown_by: &["/usr/bin/bzip2", "/bin/bzip2"] },
    Package { name: "xz-utils", shown_by: &["/usr/bin/xz"] },
    Package { name: "openssh-client", shown_by: &["/usr/bin/ssh-agent"] },
    Package { name: "docker.io", shown_by: &["/usr/sbin/dockerd"] },
    Package { name: "containerd", shown_by: &["/usr/bin/ctr"] },
    Package { name: "podman", shown_by: &["/usr/bin/podman"] },
    Package { name: "catatonit", shown_by: &["/usr/bin/catatonit"] },
    Package { name: "dbus-daemon", shown_by: &["/usr/bin/dbus-daemon"] },
    Package { name: "uidmap", shown_by: &["/usr/bin/newuidmap"] },
    Package { name: "passt", shown_by: &["/usr/bin/pasta"] },
    Package { name: "python3-pip", shown_by: &["/usr/bin/pip3"] },
    Package { name: "npm", shown_by: &["/usr/bin/npm"] },
    Package { name: "mmdebstrap", shown_by: &["/usr/bin/mmdebstrap"] },
    Package { name: "chromium", shown_by: &["/usr/bin/chromium"] },
    Package { name: "systemd", shown_by: &["/usr/bin/systemd-analyze"] },
    Package { name: "postgresql", shown_by: &["/usr/lib/postgresql/15/bin/postgres"] },
    Package { name: "rsyslog-gnutls", shown_by: &["/usr/lib/x86_64-linux-gnu/rsyslog/lmnsd_gtls.so"] },
    Package { name: "libfaketime", shown_by: &["/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1"] },
];

/// For the tests and the benchmark of the stores.
pub const ETCD: &[Package] = &[
    Package { name: "etcd-server", shown_by: &["/usr/bin/etcd"] },
    Package { name: "etcd-client", shown_by: &["/usr/bin/etcdctl"] },
];

/// For `cargo xtask package`.
pub const FOR_PACKAGES: &[Package] = &[
    Package { name: "binutils", shown_by: &["/usr/bin/strip"] },
    Package { name: "dpkg-dev", shown_by: &["/usr/bin/dpkg-shlibdeps"] },
];

/// For `cargo xtask vm`. The kernel is only downloaded, not installed.
pub const FOR_VM: &[Package] = &[
    Package { name: "busybox-static", shown_by: &["/bin/busybox", "/usr/bin/busybox"] },
    Package { name: "qemu-system-x86", shown_by: &["/usr/bin/qemu-system-x86_64"] },
    Package { name: "apparmor", shown_by: &["/usr/sbin/apparmor_parser"] },
    Package { name: "passt", shown_by: &["/usr/bin/pasta"] },
    Package { name: "uidmap", shown_by: &["/usr/bin/newuidmap"] },
    Package { name: "xfsprogs", shown_by: &["/usr/sbin/mkfs.xfs"] },
    Package { name: "secilc", shown_by: &["/usr/bin/secilc"] },
    Package { name: "e2fsprogs", shown_by: &["/usr/sbin/mkfs.ext4"] },
    Package { name: "binutils", shown_by: &["/usr/bin/strip"] },
];

/// For `cargo xtask bench`.
pub const FOR_BENCHMARKS: &[Package] = &[
    Package { name: "busybox-static", shown_by: &["/bin/busybox", "/usr/bin/busybox"] },
    Package { name: "runc", shown_by: &["/usr/sbin/runc"] },
    Package { name: "crun", shown_by: &["/usr/bin/crun"] },
    Package { name: "git", shown_by: &["/usr/bin/git", "/usr/local/bin/git"] },
    Package { name: "docker.io", shown_by: &["/usr/sbin/dockerd"] },
    Package { name: "passt", shown_by: &["/usr/bin/pasta"] },
    Package { name: "uidmap", shown_by: &["/usr/bin/newuidmap"] },
    Package { name: "mmdebstrap", shown_by: &["/usr/bin/mmdebstrap"] },
    Package { name: "iperf3", shown_by: &["/usr/bin/iperf3"] },
    Package { name: "nginx-light", shown_by: &["/usr/sbin/nginx"] },
    Package { name: "wrk", shown_by: &["/usr/bin/wrk"] },
];

/// Installs the packages whose file is missing.
pub fn install(packages: &[Package]) -> Outcome {
    let missing: Vec<&str> = packages
        .iter()
        .filter(|p| !p.shown_by.iter().any(|file| std::path::Path::new(file).exists()))
        .map(|p| p.name)
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    let hint = |e: String| format!("{e}\ninstall these Debian packages by hand: {}", missing.join(" "));
    let apt = || {
        let mut command = Command::new("apt-get");
        command.env("DEBIAN_FRONTEND", "noninteractive");
        command
    };
    run(apt().args(["update", "-q"])).map_err(hint)?;
    run(apt().args(["install", "-q", "-y", "--no-install-recommends"]).args(&missing)).map_err(hint)
}
