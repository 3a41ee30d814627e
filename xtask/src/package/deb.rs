//! Builds the Debian packages `gantry` and `gantry-docker`, which provides the `docker` command.

use super::contents::{self, given};
use super::tree::Tree;
use super::{Source, date};
use crate::arch::{Arch, HOST};
use crate::{Outcome, printed, run};
use std::path::Path;
use std::process::Command;

const MAINTAINER: &str = "The Gantry authors <maintainers@gantry.invalid>";
const SCRIPTS: [&str; 4] = ["preinst", "postinst", "prerm", "postrm"];
/// Files in `gantry-docker` that conflict with Docker's packages and need diversions.
const DIVERTED: [&str; 5] = [
    "/usr/bin/docker",
    "/usr/share/man/man1/docker.1.gz",
    "/usr/share/bash-completion/completions/docker",
    "/usr/share/zsh/vendor-completions/_docker",
    "/usr/share/fish/vendor_completions.d/docker.fish",
];

/// Builds the `gantry` package.
pub fn gantry(source: &Source<'_>, shared: &Tree, work: &Tree, product: &Path) -> Outcome {
    let tree = Tree::fresh(work.path("gantry"))?;
    tree.link_all(shared, "usr")?;
    contents::units(&tree, "usr/", "/usr/bin")?;
    contents::completions(source.arch, &shared.path("bin/gantry"), &tree, "usr/share", "vendor-completions")?;
    tree.directory("etc/gantry")?;
    tree.write("etc/needrestart/conf.d/gantry.conf", given("needrestart.conf")?)?;
    tree.write("usr/share/lintian/overrides/gantry", given("deb/gantry/lintian-overrides")?)?;
    finish(source, "gantry", &tree, ("@LIBRARIES@", &libraries(source, shared, work)?), product)
}

/// Builds the `gantry-docker` package.
pub fn gantry_docker(source: &Source<'_>, work: &Tree, product: &Path) -> Outcome {
    let tree = Tree::fresh(work.path("gantry-docker"))?;
    tree.link("usr/bin/docker", "gantry")?;
    tree.link("usr/share/man/man1/docker.1.gz", "gantry.1.gz")?;
    tree.write("usr/lib/tmpfiles.d/gantry-docker.conf", given("docker-socket.conf")?)?;
    work.link("docker", "shared/bin/gantry")?;
    contents::completions(source.arch, &work.path("docker"), &tree, "usr/share", "vendor-completions")?;
    finish(source, "gantry-docker", &tree, ("@DIVERTED@", &DIVERTED.join(" ")), product)
}

/// Returns the shared library packages that `gantry` depends on, with minimum versions.
fn libraries(source: &Source<'_>, shared: &Tree, work: &Tree) -> Result<String, String> {
    // The tool works only in a directory that looks like a source package.
    work.write("debian/control", "")?;
    let mut command = Command::new("dpkg-shlibdeps");
    let Arch { name, cpu, .. } = source.arch;
    command.env("DEB_HOST_ARCH", name).current_dir(work.path(""));
    if source.arch != HOST {
        command.arg(format!("-l/usr/{cpu}-linux-gnu/lib"));
    }
    let told = printed(command.arg("-O").arg(shared.path("bin/gantry")))?;
    let list = told.lines().find_map(|line| line.strip_prefix("shlibs:Depends="));
    // The cross libraries' packages have other names than those on the target machine.
    let list = list.map(|list| list.replace(&format!("-{name}-cross"), "").replace(&format!(":{name}"), ""));
    list.ok_or(format!("dpkg-shlibdeps reported no libraries: {told}"))
}

/// Adds the common files and builds the package. `own` is a package-specific placeholder and its value for
/// the control files.
fn finish(source: &Source<'_>, name: &str, tree: &Tree, own: (&str, &str), product: &Path) -> Outcome {
    let (version, day) = (&source.version, date(source.epoch, "--rfc-email")?);
    let changelog = format!(
        "gantry ({version}) unstable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- {MAINTAINER}  {day}\n"
    );
    tree.write(&format!("usr/share/doc/{name}/copyright"), given("deb/copyright")?)?;
    tree.write(&format!("usr/share/doc/{name}/changelog"), changelog)?;
    tree.compress(&format!("usr/share/doc/{name}/changelog"))?;
    let files = tree.files()?;
    let size = |file: &String| tree.path(file).metadata().map_or(0, |file| file.len().div_ceil(1024));
    let size = files.iter().map(size).sum::<u64>().to_string();
    let sums = printed(
        Command::new("md5sum")
            .args(files.iter().filter(|file| file.starts_with("usr/")))
            .current_dir(tree.path("")),
    )?;
    tree.write("DEBIAN/md5sums", sums)?;
    let values = [
        ("@VERSION@", version.as_str()),
        ("@MAINTAINER@", MAINTAINER),
        ("@SIZE@", &size),
        ("@ARCHITECTURE@", source.arch.name),
        own,
    ];
    for file in ["control", "conffiles"].into_iter().chain(SCRIPTS) {
        let template = format!("deb/{name}/{file}");
        if !contents::is_given(&template) {
            continue;
        }
        let text = values
            .iter()
            .fold(given(&template)?, |text, (placeholder, value)| text.replace(placeholder, value));
        tree.write(&format!("DEBIAN/{file}"), text)?;
        if SCRIPTS.contains(&file) {
            printed(Command::new("chmod").arg("755").arg(tree.path("DEBIAN").join(file)))?;
        }
    }
    tree.settle(source.epoch)?;
    // xz would add a second to each installation, and Debian's own tools refuse zstd.
    let level = format!("-z{}", source.profile.gzip_level());
    let mut pack = Command::new("dpkg-deb");
    pack.args(["--root-owner-group", "-Zgzip", &level, "--build"]).arg(tree.path("")).arg(product);
    run(pack.env("SOURCE_DATE_EPOCH", source.epoch.to_string()))
}
