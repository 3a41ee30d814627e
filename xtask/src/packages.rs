//! The Debian packages that tests and benchmarks need. Missing ones are installed.

use crate::{Outcome, is_root, run};
use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::process::Command;

/// A package, and a file whose presence shows that it is installed.
#[derive(Clone, Copy)]
pub struct Package<'a> {
    /// The name of the package.
    pub name: &'a str,
    /// The package counts as installed if any of these files exists.
    pub shown_by: &'a [&'a str],
}

/// Packages that `cargo xtask test --full` needs in addition to [`FOR_TESTS`]. VM tests install [`FOR_VM`]
/// themselves.
pub const FOR_FULL_TESTS: &[Package] = &[
    Package { name: "podman", shown_by: &["/usr/bin/podman"] },
    Package { name: "catatonit", shown_by: &["/usr/bin/catatonit"] },
    Package { name: "libfaketime", shown_by: &["/usr/share/doc/libfaketime"] },
    Package { name: "python3-dbus", shown_by: &["/usr/lib/python3/dist-packages/dbus"] },
    Package { name: "python3-gi", shown_by: &["/usr/lib/python3/dist-packages/gi"] },
    Package { name: "python3-nftables", shown_by: &["/usr/lib/python3/dist-packages/nftables"] },
    Package { name: "runsc", shown_by: &["/usr/bin/runsc"] },
    Package { name: "dbus", shown_by: &["/lib/systemd/system/dbus.service"] },
    Package { name: "patch", shown_by: &["/usr/bin/patch"] },
    Package { name: "glusterfs-server", shown_by: &["/usr/sbin/glusterd"] },
];

/// The installer for PyPI.
pub const PIP: Package = Package { name: "python3-pip", shown_by: &["/usr/bin/pip3"] };

/// Packages needed by `cargo xtask test`.
pub const FOR_TESTS: &[Package] = &[
    Package { name: "busybox-static", shown_by: &["/bin/busybox", "/usr/bin/busybox"] },
    Package { name: "runc", shown_by: &["/usr/sbin/runc", "/usr/bin/runc", "/usr/local/bin/runc"] },
    Package { name: "crun", shown_by: &["/usr/bin/crun"] },
    Package { name: "iproute2", shown_by: &["/usr/bin/ip", "/bin/ip", "/usr/sbin/ip", "/sbin/ip"] },
    Package { name: "nftables", shown_by: &["/usr/sbin/nft"] },
    Package { name: "iptables", shown_by: &["/usr/sbin/iptables-nft"] },
    Package { name: "containernetworking-plugins", shown_by: &["/usr/lib/cni/bridge"] },
    Package { name: "tcpdump", shown_by: &["/usr/bin/tcpdump"] },
    Package { name: "wireguard-go", shown_by: &["/usr/bin/wireguard-go"] },
    Package { name: "restic", shown_by: &["/usr/bin/restic"] },
    Package { name: "btrfs-progs", shown_by: &["/usr/bin/btrfs", "/bin/btrfs"] },
    Package { name: "rclone", shown_by: &["/usr/bin/rclone"] },
    Package { name: "fuse3", shown_by: &["/usr/bin/fusermount3"] },
    Package { name: "bindfs", shown_by: &["/usr/bin/bindfs"] },
    Package { name: "zsh", shown_by: &["/usr/bin/zsh", "/bin/zsh"] },
    Package { name: "fish", shown_by: &["/usr/bin/fish"] },
    Package { name: "python3-seccomp", shown_by: &["/usr/share/doc/python3-seccomp"] },
    Package { name: "python3-grpcio", shown_by: &["/usr/lib/python3/dist-packages/grpc"] },
    Package { name: "git", shown_by: &["/usr/bin/git", "/usr/local/bin/git"] },
    Package { name: "curl", shown_by: &["/usr/bin/curl"] },
    Package { name: "openssl", shown_by: &["/usr/bin/openssl"] },
    Package { name: "procps", shown_by: &["/usr/bin/ps"] },
    Package { name: "iputils-ping", shown_by: &["/usr/bin/ping"] },
    Package { name: "libcap2-bin", shown_by: &["/usr/sbin/capsh"] },
    Package { name: "zstd", shown_by: &["/usr/bin/zstd"] },
    Package { name: "bzip2", shown_by: &["/usr/bin/bzip2", "/bin/bzip2"] },
    Package { name: "xz-utils", shown_by: &["/usr/bin/xz"] },
    Package { name: "openssh-client", shown_by: &["/usr/bin/ssh-agent"] },
    Package { name: "docker.io", shown_by: &["/usr/sbin/dockerd"] },
    Package { name: "containerd", shown_by: &["/usr/bin/ctr"] },
    Package { name: "dbus-daemon", shown_by: &["/usr/bin/dbus-daemon"] },
    Package { name: "uidmap", shown_by: &["/usr/bin/newuidmap"] },
    Package { name: "passt", shown_by: &["/usr/bin/pasta"] },
    PIP,
    Package { name: "mmdebstrap", shown_by: &["/usr/bin/mmdebstrap"] },
    Package { name: "chromium", shown_by: &["/usr/bin/chromium"] },
    Package { name: "systemd", shown_by: &["/usr/bin/systemd-analyze"] },
    Package { name: "postgresql", shown_by: &["/usr/lib/postgresql/15/bin/postgres"] },
    Package { name: "rsyslog-gnutls", shown_by: &["/usr/share/doc/rsyslog-gnutls"] },
    Package { name: "e2fsprogs", shown_by: &["/usr/sbin/mkfs.ext4"] },
];

/// Packages needed by `cargo xtask mutants`.
pub const FOR_MUTANTS: &[Package] = &[Package { name: "eatmydata", shown_by: &["/usr/bin/eatmydata"] }];

/// Packages needed by the cluster store tests and benchmark.
pub const ETCD: &[Package] = &[
    Package { name: "etcd-server", shown_by: &["/usr/bin/etcd"] },
    Package { name: "etcd-client", shown_by: &["/usr/bin/etcdctl"] },
];

/// Packages needed by `cargo xtask package`.
pub const FOR_PACKAGES: &[Package] = &[
    Package { name: "binutils", shown_by: &["/usr/bin/strip"] },
    Package { name: "dpkg-dev", shown_by: &["/usr/bin/dpkg-shlibdeps"] },
];

/// What `cargo xtask release` needs in addition.
pub const FOR_RELEASES: &[Package] = &[
    Package { name: "apt-utils", shown_by: &["/usr/bin/apt-ftparchive"] },
    Package { name: "createrepo-c", shown_by: &["/usr/bin/createrepo_c"] },
    Package { name: "gnupg", shown_by: &["/usr/bin/gpg-agent"] },
    Package { name: "rpm", shown_by: &["/usr/bin/rpmsign"] },
];

/// Packages needed by `cargo xtask vm`. QEMU and the kernel depend on the guest.
pub const FOR_VM: &[Package] = &[
    Package { name: "busybox-static", shown_by: &["/bin/busybox", "/usr/bin/busybox"] },
    Package { name: "kmod", shown_by: &["/sbin/depmod"] },
    Package { name: "apparmor", shown_by: &["/usr/sbin/apparmor_parser"] },
    Package { name: "passt", shown_by: &["/usr/bin/pasta"] },
    Package { name: "uidmap", shown_by: &["/usr/bin/newuidmap"] },
    Package { name: "xfsprogs", shown_by: &["/usr/sbin/mkfs.xfs"] },
    Package { name: "secilc", shown_by: &["/usr/bin/secilc"] },
    Package { name: "e2fsprogs", shown_by: &["/usr/sbin/mkfs.ext4"] },
    Package { name: "binutils", shown_by: &["/usr/bin/strip"] },
];

/// Packages needed by `cargo xtask bench`.
pub const FOR_BENCHMARKS: &[Package] = &[
    Package { name: "wireguard-go", shown_by: &["/usr/bin/wireguard-go"] },
    Package { name: "wireguard-tools", shown_by: &["/usr/bin/wg"] },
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
    Package { name: "rsync", shown_by: &["/usr/bin/rsync"] },
    Package { name: "nghttp2-client", shown_by: &["/usr/bin/h2load"] },
    Package { name: "wrk", shown_by: &["/usr/bin/wrk"] },
    Package { name: "containernetworking-plugins", shown_by: &["/usr/lib/cni/bridge"] },
];

/// Installs missing packages after printing a notice and, on a terminal, asking for confirmation.
pub fn install(packages: &[Package]) -> Outcome {
    let missing: BTreeSet<&str> = packages
        .iter()
        .filter(|p| !p.shown_by.iter().any(|file| std::path::Path::new(file).exists()))
        .map(|p| p.name)
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    let missing = Vec::from_iter(missing);
    let advice = format!("install these Debian packages and try again: {}", missing.join(" "));
    if !is_root() {
        return Err(advice);
    }
    eprintln!("xtask: installing Debian packages on this machine with apt-get: {}", missing.join(" "));
    eprintln!("xtask: these packages will remain installed, and some of them start system services");
    if std::io::stdin().is_terminal() {
        eprint!("Continue? [Y/n] ");
        let answer = std::io::stdin().lines().next().and_then(Result::ok);
        if !answer.is_some_and(|answer| matches!(answer.trim(), "" | "y" | "Y" | "yes")) {
            return Err(advice);
        }
    }
    let hint = |e: String| format!("{e}\n{advice}");
    let apt = || {
        let mut command = Command::new("apt-get");
        command.env("DEBIAN_FRONTEND", "noninteractive");
        command
    };
    run(apt().args(["update", "-q"])).map_err(hint)?;
    // With -y alone, apt would remove the user's packages that conflict with ours.
    let flags = ["-q", "-y", "--no-remove", "--no-install-recommends"];
    run(apt().arg("install").args(flags).args(&missing)).map_err(hint)
}
