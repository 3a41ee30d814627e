//! Downloads Debian packages of any release and architecture, without changing the host's apt or dpkg state.

use crate::arch::Arch;
use crate::package::tree::Tree;
use crate::{Outcome, build, printed};
use std::process::Command;

/// apt with private package lists, on a system without any installed package.
pub struct Apt {
    state: Tree,
    arch: Arch,
}

impl Apt {
    /// Fetches the package lists of a release, such as `bookworm`.
    pub fn new(release: &str, arch: Arch) -> Result<Self, String> {
        let state = Tree::fresh(build::target().join(format!("apt/{release}-{}", arch.name)))?;
        state.directory("lists/partial")?;
        let site = "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org";
        let sources =
            format!("{site}/debian {release} main\n{site}/debian-security {release}-security main\n");
        state.write("sources.list", sources)?;
        let apt = Self { state, arch };
        printed(apt.command("apt-get").args(["update", "--error-on=any"]))?;
        Ok(apt)
    }

    /// Returns a command for `apt-get` or `apt-cache`.
    pub fn command(&self, program: &str) -> Command {
        let path = |name| self.state.path(name).display().to_string();
        let mut command = Command::new(program);
        command.arg("--quiet=2");
        for (option, value) in [
            ("APT::Architecture", self.arch.name),
            ("APT::Architectures", self.arch.name),
            ("APT::Install-Recommends", "false"),
            // apt's unprivileged user cannot write to our directories.
            ("APT::Sandbox::User", "root"),
            ("Dir::Etc::SourceParts", "-"),
            ("Dir::Etc::SourceList", &path("sources.list")),
            ("Dir::State::status", "/dev/null"),
            ("Dir::State::Lists", &path("lists")),
            ("Dir::Cache", &path("")),
        ] {
            command.arg(format!("-o{option}={value}"));
        }
        command
    }

    /// Unpacks the packages `alone`, and the packages `complete` with all their dependencies. No maintainer
    /// script runs, but dpkg's database in the tree lists the packages as installed.
    pub fn unpack(&self, alone: &[&str], complete: &[&str], into: &Tree) -> Outcome {
        let archives = Tree::fresh(self.state.path("archives"))?;
        printed(self.command("apt-get").args(["install", "--download-only"]).args(complete))?;
        if !alone.is_empty() {
            printed(self.command("apt-get").arg("download").args(alone).current_dir(archives.path("")))?;
        }
        let mut status = String::new();
        for file in archives.files()?.iter().filter(|file| file.ends_with(".deb")) {
            let archive = archives.path(file);
            printed(Command::new("dpkg-deb").arg("--extract").arg(&archive).arg(into.path("")))?;
            status += &printed(Command::new("dpkg-deb").arg("--field").arg(&archive))?;
            status += "Status: install ok installed\n\n";
            let name = file.split('_').next().unwrap_or_default();
            into.write(&format!("var/lib/dpkg/info/{name}.list"), "/.\n")?;
        }
        into.write("var/lib/dpkg/status", status)
    }
}
