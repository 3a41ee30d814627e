//! Guests that install the Debian package on a minimal Debian system with systemd, tested by package.sh.

use super::debian;
use super::guests::{Guest, KUBERNETES};
use super::kernel::Kernel;
use crate::apt::Apt;
use crate::build::{self, Profile};
use crate::package::{self, tree::Tree};
use crate::run;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The base system. It is unpacked rather than bootstrapped, which would run executables of the guest's
/// architecture on the host.
const PACKAGES: &[&str] = &["?essential", "busybox-static", "dbus", "kmod", "passwd", "systemd-sysv"];

const KUBELET: &str = "kubernetes-node=1.34.3";

/// Builds the package and returns a root disk that has it at /gantry.deb.
pub fn disk(directory: &Path, guest: &Guest, kernel: &Kernel) -> Result<PathBuf, String> {
    let arch = guest.arch();
    let deb = package::build(arch, Profile::Dev)?.join(package::PRODUCTS[0]);
    let tree = Tree::fresh(directory.join("package"))?;
    let mut packages = PACKAGES.to_vec();
    if guest.name == KUBERNETES {
        packages.extend(["curl", "iproute2", "runc"]);
        build::place(&kubelet(directory)?, &tree.directory("usr/bin")?.join("kubelet"))?;
    }
    Apt::new(debian::RELEASE, arch)?.unpack(&[], &packages, &tree)?;
    debian::finish(&tree.path(""))?;
    // As on a real machine, the kernel loads modules on demand.
    let modules = tree.directory("lib/modules")?;
    run(Command::new("cp").args(["--archive", "--link"]).arg(&kernel.modules).arg(modules))?;
    run(Command::new("/sbin/depmod").arg("--basedir").arg(tree.path("")).arg(&kernel.release))?;
    build::place(&deb, &tree.path("gantry.deb"))?;
    let disk = directory.join("package.ext4");
    debian::make_disk(&tree.path(""), &disk, "4G").map(|()| disk)
}

/// Returns conda-forge's kubelet, installing it if necessary.
fn kubelet(directory: &Path) -> Result<PathBuf, String> {
    let prefix = directory.join(KUBELET.replace('=', "-"));
    let kubelet = prefix.join("bin/kubelet");
    if !kubelet.exists() {
        let mut command = Command::new("micromamba");
        command.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
        run(command.arg(&prefix).arg(KUBELET))?;
    }
    Ok(kubelet)
}

/// Returns the BusyBox of the guest whose [`disk`] was built last.
pub fn busybox(directory: &Path) -> PathBuf {
    directory.join("package/bin/busybox")
}
