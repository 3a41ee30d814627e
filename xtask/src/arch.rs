//! The supported CPU architectures, and the tools that build and run executables for them.

use crate::apt::Apt;
use crate::package::tree::Tree;
use crate::packages::{self, Package};
use crate::{Outcome, build, printed, run};
use std::path::{Path, PathBuf};
use std::process::Command;

/// A CPU architecture.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arch {
    /// Debian's name, which `--arch` takes.
    pub name: &'static str,
    /// The name that Rust, GNU tools and QEMU use.
    pub cpu: &'static str,
    /// The Debian package with the system emulator.
    pub qemu_package: &'static str,
    /// QEMU's options for the machine and the CPU.
    pub qemu_machine: &'static [&'static str],
    /// The serial console of that machine.
    pub console: &'static str,
}

/// x86-64.
pub const AMD64: Arch = Arch {
    name: "amd64",
    cpu: "x86_64",
    qemu_package: "qemu-system-x86",
    qemu_machine: &["-cpu", "max"],
    console: "ttyS0",
};

/// 64-bit ARM.
pub const ARM64: Arch = Arch {
    name: "arm64",
    cpu: "aarch64",
    qemu_package: "qemu-system-arm",
    // `max` has pointer authentication, which is very slow to emulate.
    qemu_machine: &["-machine", "virt", "-cpu", "neoverse-n1"],
    console: "ttyAMA0",
};

/// The architecture of this machine.
pub const HOST: Arch = if cfg!(target_arch = "aarch64") { ARM64 } else { AMD64 };

impl Arch {
    /// Looks up an architecture by Debian's name.
    pub fn parse(name: &str) -> Result<Self, String> {
        let all = [AMD64, ARM64];
        let unknown = || format!("unknown architecture {name:?}: use {}", all.map(|a| a.name).join(" or "));
        all.into_iter().find(|arch| arch.name == name).ok_or_else(unknown)
    }

    /// Returns Rust's target triple.
    pub fn triple(self) -> String {
        format!("{}-unknown-linux-gnu", self.cpu)
    }

    /// Returns the name of a GNU tool, such as `gcc` or `strip`, for this architecture.
    pub fn tool(self, name: &str) -> String {
        format!("{}-linux-gnu-{name}", self.cpu)
    }

    /// Returns the installed Debian package that provides the static C library.
    pub fn libc_package(self) -> String {
        format!(
            "libc6-dev{}",
            if self == HOST { format!(":{}", self.name) } else { format!("-{}-cross", self.name) }
        )
    }

    /// Returns a command that runs an executable of this architecture, in an emulator if necessary.
    pub fn command(self, executable: &Path) -> Command {
        if self == HOST {
            return Command::new(executable);
        }
        let mut qemu = Command::new(format!("qemu-{}", self.cpu));
        qemu.args(["-L", &format!("/usr/{}-linux-gnu", self.cpu)]).arg(executable);
        qemu
    }

    /// Makes a cargo command compile and link for this architecture, and installs the tools for that.
    pub fn use_cross_tools(self, command: &mut Command) -> Outcome {
        add_rust_target(&self.triple())?;
        self.install_cross_tools()?;
        let linker = format!("CARGO_TARGET_{}_LINKER", self.triple().to_uppercase().replace('-', "_"));
        command.env(linker, self.tool("gcc"));
        Ok(())
    }

    /// Installs the C cross compiler, the C library and the emulator for [`Self::command`].
    pub fn install_cross_tools(self) -> Outcome {
        let cpu = self.cpu;
        packages::install(&[
            Package {
                name: &format!("gcc-{}-linux-gnu", cpu.replace('_', "-")),
                shown_by: &[&format!("/usr/bin/{}", self.tool("gcc"))],
            },
            Package { name: &self.libc_package(), shown_by: &[&format!("/usr/{cpu}-linux-gnu/lib/libc.a")] },
            Package { name: "qemu-user", shown_by: &[&format!("/usr/bin/qemu-{cpu}")] },
        ])
    }

    /// Returns QEMU's emulator of a whole machine, which is unpacked into `target/tools` on first use.
    /// Installing it would conflict with a host's `qemu-utils` from backports.
    pub fn system_emulator(self) -> Result<PathBuf, String> {
        let directory = build::target().join("tools").join(format!("qemu-{}", self.name));
        let qemu = directory.join("qemu");
        if qemu.exists() {
            return Ok(qemu);
        }
        let tree = Tree::fresh(directory)?;
        Apt::new("bookworm", HOST)?.unpack(&[], &[self.qemu_package], &tree)?;
        let script = format!(
            "#!/bin/sh\nusr=${{0%/*}}/usr\nlib=lib/{}-linux-gnu\nexport QEMU_MODULE_DIR=\"$usr/$lib/qemu\"\n\
             exec \"$usr/../$lib\"/ld-linux-*.so.? --library-path \"$usr/../$lib:$usr/$lib\" \
             \"$usr/bin/qemu-system-{}\" -L \"$usr/share/qemu\" -L \"$usr/share/seabios\" \"$@\"\n",
            HOST.cpu, self.cpu
        );
        // The script appears last, so it also marks the tree as complete.
        tree.write("wrapper", script)?;
        printed(Command::new("chmod").arg("755").arg(tree.path("wrapper")))?;
        build::place(&tree.path("wrapper"), &qemu).map(|()| qemu)
    }
}

/// Installs Rust's standard library for a target with rustup, unless the compiler has it.
pub fn add_rust_target(triple: &str) -> Outcome {
    let libraries = printed(Command::new("rustc").args(["--print", "target-libdir", "--target", triple]))?;
    if Path::new(libraries.trim()).exists() {
        return Ok(());
    }
    run(Command::new("rustup").args(["target", "add", triple]))
}
