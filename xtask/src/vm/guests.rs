//! Guest definitions: each VM's configuration and test executables.

use crate::arch::{ARM64, Arch, HOST};
use std::time::Duration;

/// The root file system of a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Root {
    /// A tmpfs with busybox.
    Memory,
    /// A tmpfs with BusyBox and the full engine, tested by engine.sh.
    Engine,
    /// A disk with Debian's packages.
    Debian {
        /// The init process.
        first: Init,
    },
    /// A disk with Debian and systemd, on which package.sh installs the package for this architecture.
    Package(Arch),
}

/// The guest's PID 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Init {
    /// The test runner script.
    Script,
    /// systemd, which starts the test runner script as a unit.
    Systemd,
}

/// The security module that a guest's kernel uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecurityModule {
    /// AppArmor, with the profiles of [`super::PROFILES`].
    AppArmor,
    /// SELinux, with the policy of policy.cil.
    SeLinux,
    /// No security module.
    None,
}

/// One virtual machine.
#[derive(Debug, PartialEq, Eq)]
pub struct Guest {
    /// The name that selects this guest on the command line.
    pub name: &'static str,
    /// Test executables in /tests. `runtime` contains the runtime crate's integration tests.
    pub programs: &'static [&'static str],
    /// The root filesystem.
    pub root: Root,
    /// The active Linux security module.
    pub module: SecurityModule,
    /// Kernel modules that this guest does not load.
    pub without: &'static [&'static str],
    /// The timeout, several times the run time on an idle two-core machine.
    pub limit: Duration,
}

/// Name of the guest that runs a kubelet on the installed package, instead of package.sh.
pub const KUBERNETES: &str = "kubernetes";

/// All guests, in the order in which they are booted.
pub const GUESTS: &[Guest] = &[
    Guest {
        name: "runtime",
        programs: &["guest", "runtime"],
        root: Root::Memory,
        module: SecurityModule::AppArmor,
        // Without BFQ, the iocost controller handles I/O weights.
        without: &["block/bfq"],
        limit: Duration::from_secs(900),
    },
    Guest {
        name: "oci",
        programs: &["oci"],
        root: Root::Memory,
        module: SecurityModule::None,
        without: &[],
        limit: Duration::from_secs(1800),
    },
    Guest {
        name: "selinux",
        programs: &["selinux"],
        root: Root::Memory,
        module: SecurityModule::SeLinux,
        without: &[],
        limit: Duration::from_secs(120),
    },
    Guest {
        name: "engine",
        programs: &[],
        root: Root::Engine,
        module: SecurityModule::AppArmor,
        without: &[],
        limit: Duration::from_secs(600),
    },
    Guest {
        name: "engine-classes",
        programs: &[],
        root: Root::Engine,
        module: SecurityModule::None,
        without: &[],
        limit: Duration::from_secs(600),
    },
    Guest {
        name: "engine-selinux",
        programs: &[],
        root: Root::Engine,
        module: SecurityModule::SeLinux,
        without: &[],
        limit: Duration::from_secs(600),
    },
    Guest {
        name: "checkpoint",
        programs: &["checkpoint"],
        root: Root::Debian { first: Init::Script },
        module: SecurityModule::None,
        without: &[],
        limit: Duration::from_secs(300),
    },
    Guest {
        name: "systemd",
        programs: &["systemd"],
        root: Root::Debian { first: Init::Systemd },
        module: SecurityModule::None,
        without: &[],
        limit: Duration::from_secs(300),
    },
    Guest {
        name: KUBERNETES,
        programs: &[],
        root: Root::Package(HOST),
        module: SecurityModule::None,
        without: &[],
        limit: Duration::from_secs(3600),
    },
    Guest {
        name: "package",
        programs: &[],
        root: Root::Package(HOST),
        module: SecurityModule::None,
        without: &[],
        limit: Duration::from_secs(1200),
    },
    Guest {
        name: "package-arm64",
        programs: &[],
        root: Root::Package(ARM64),
        module: SecurityModule::None,
        without: &[],
        limit: Duration::from_secs(1200),
    },
];

impl Guest {
    /// Returns the architecture of the emulated machine.
    pub fn arch(&self) -> Arch {
        if let Root::Package(arch) = self.root { arch } else { HOST }
    }

    /// Returns the kernel command line.
    pub fn kernel_line(&self) -> String {
        let module = match self.module {
            SecurityModule::AppArmor => "apparmor=1 security=apparmor",
            SecurityModule::SeLinux => "security=selinux selinux=1",
            SecurityModule::None => "apparmor=0 lsm=",
        };
        // The kernel passes unknown parameters to init as environment variables.
        let root = match self.root {
            Root::Memory | Root::Engine => "guest_root=memory",
            Root::Debian { first: Init::Script } => "guest_root=disk guest_first=/sbin-init",
            Root::Debian { first: Init::Systemd } => {
                "guest_root=disk guest_first=/lib/systemd/systemd systemd.unit=gantry-vm.service systemd.firstboot=off \
                 systemd.show_status=0 systemd.log_target=console"
            }
            // A complete boot shows whether the package has enabled its units.
            Root::Package(_) => {
                "guest_root=disk guest_first=/lib/systemd/systemd systemd.unit=multi-user.target \
                 systemd.wants=gantry-vm.service systemd.mask=getty.target systemd.firstboot=off \
                 systemd.show_status=0"
            }
        };
        let console = self.arch().console;
        format!(
            "console={console} quiet panic=-1 cgroup_no_v1=all hugepages=8 mitigations=off {module} {root}"
        )
    }
}

/// Returns the guests named in `args` (all by default) and the test name filter, which may be empty.
pub fn choose(args: &[String]) -> Result<(Vec<&'static Guest>, String), String> {
    let is_guest = |word: &&String| GUESTS.iter().any(|guest| guest.name == *word);
    let (named, filters): (Vec<&String>, Vec<&String>) = args.iter().partition(is_guest);
    let chosen =
        GUESTS.iter().filter(|guest| named.is_empty() || named.iter().any(|name| *name == guest.name));
    match (named.as_slice(), filters.as_slice()) {
        (_, []) => Ok((chosen.collect(), String::new())),
        ([_], [filter]) => Ok((chosen.collect(), (*filter).clone())),
        _ => Err(format!("unknown guest {:?}; a test filter requires exactly one guest", filters[0])),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_select_guests_and_then_tests() {
        let chosen = |words: &[&str]| {
            let (guests, filter) = choose(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>())?;
            Ok::<_, String>((guests.iter().map(|guest| guest.name).collect::<Vec<_>>(), filter))
        };
        assert_eq!(chosen(&[]).unwrap().0.len(), GUESTS.len());
        assert_eq!(chosen(&["oci", "linux/resources"]), Ok((vec!["oci"], "linux/resources".to_owned())));
        assert!(chosen(&["ocii"]).unwrap_err().contains("unknown guest"));
    }
}
