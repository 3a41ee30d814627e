//! `cargo xtask release`: adds this version to a directory that can be served as static files. RELEASING.md
//! describes its layout.

use super::contents::given;
use super::tree::{self, Tree, rename};
use super::{Source, rpm};
use crate::arch::{AMD64, ARM64, Arch};
use crate::build::{self, Profile};
use crate::{Outcome, client, packages, printed};
use std::path::{Path, PathBuf};
use std::process::Command;

const USAGE: &str = "usage: cargo xtask release --key ID --url URL --output DIR [--arch NAME] [--debug]";
/// The version of RHEL 9. Ubuntu 22.04 has 2.35.
const MAX_GLIBC: [u32; 2] = [2, 34];

#[derive(Debug)]
struct Options {
    /// The signing key, in the keyring that `gpg` uses.
    key: String,
    /// Where the directory is served, without a trailing slash.
    url: String,
    output: PathBuf,
    arches: Vec<Arch>,
    profile: Profile,
}

impl Options {
    fn parse(args: &[String]) -> Result<Self, String> {
        let (mut key, mut url, mut output) = (None, None, None);
        let (mut arches, mut profile, mut args) = (vec![AMD64, ARM64], Profile::Release, args.iter());
        while let Some(flag) = args.next() {
            let mut value = || args.next().ok_or(format!("{flag} needs a value"));
            match flag.as_str() {
                "--key" => key = Some(value()?.clone()),
                "--url" => url = Some(value()?.trim_end_matches('/').to_owned()),
                "--output" => output = std::path::absolute(value()?).ok(),
                "--arch" => arches = vec![Arch::parse(value()?)?],
                "--debug" => profile = Profile::Dev,
                _ => return Err(USAGE.to_owned()),
            }
        }
        let ((key, url), output) = key.zip(url).zip(output).ok_or(USAGE)?;
        // The installer has the key, so its own transport must be secure. The URL becomes part of its code.
        let is_plain = url.chars().all(|it| it.is_ascii_alphanumeric() || "-._~:/".contains(it));
        if !is_plain || !(url.starts_with("https://") || url.starts_with("http://127.0.0.1:")) {
            return Err(format!(
                "invalid --url {url:?}: expected https://HOST[/PATH] or http://127.0.0.1:PORT"
            ));
        }
        Ok(Self { key, url, output, arches, profile })
    }

    fn sign(&self, mode: &str, file: &Path, signature: &Path) -> Outcome {
        let mut gpg = Command::new("gpg");
        gpg.args(["--batch", "--yes", "--armor", "--digest-algo", "SHA512", "--local-user", &self.key, mode]);
        printed(gpg.arg("--output").arg(signature).arg(file)).map(drop)
    }
}

/// Builds the release. If that fails, the output directory stays as it was.
pub fn run_all(args: &[String]) -> Outcome {
    let options = Options::parse(args)?;
    packages::install(&[packages::FOR_PACKAGES, packages::FOR_RELEASES].concat())?;
    let epoch = super::epoch()?;
    let version = match options.profile {
        Profile::Release => env!("CARGO_PKG_VERSION").to_owned(),
        Profile::Dev => super::snapshot_version(epoch)?,
    };
    let public_key = check(&options, &version)?;

    let output = &options.output;
    let site = Tree::fresh(output.with_added_extension("half"))?;
    if output.exists() {
        // The indexes are written in place, so hard links would change the published ones.
        printed(
            Command::new("cp").args(["--archive", "--reflink=auto"]).arg(output.join(".")).arg(site.path("")),
        )?;
    }
    for &arch in &options.arches {
        let built = build::for_arch(options.profile, arch)?;
        let source =
            Source { built: &built, arch, profile: options.profile, epoch, version: version.clone() };
        add_packages(&source, &options, &site)?;
    }
    let files = site.path(&version);
    let names = printed(Command::new("ls").env("LC_ALL", "C").arg(&files))?;
    let sums = printed(Command::new("sha256sum").args(names.lines()).current_dir(&files))?;
    site.write(&format!("{version}/SHA256SUMS"), sums)?;
    options.sign("--detach-sign", &files.join("SHA256SUMS"), &files.join("SHA256SUMS.asc"))?;
    index_apt(&options, &site)?;
    printed(Command::new("createrepo_c").arg(site.path("rpm")))?;
    let repomd = site.path("rpm/repodata/repomd.xml");
    options.sign("--detach-sign", &repomd, &repomd.with_added_extension("asc"))?;
    crate::docs::render(&site.directory("manual")?)?;
    let installer = given("install.sh")?.replace("@URL@", &options.url).replace("@KEY@", public_key.trim());
    site.write("install.sh", installer)?;
    site.write("gantry.asc", public_key)?;

    let old = output.with_added_extension("old");
    if output.exists() {
        rename(output, &old)?;
    }
    rename(&site.path(""), output)?;
    println!("Gantry {version} is in {}", output.display());
    tree::remove(&old)
}

/// Finds what would fail after the build, or would break installed systems. Returns the public key.
fn check(options: &Options, version: &str) -> Result<String, String> {
    let (output, old) = (&options.output, options.output.with_added_extension("old"));
    let shown = output.display();
    if old.exists() {
        return Err(format!(
            "a release was interrupted: if {shown} is missing, rename {} to it, or else remove that",
            old.display()
        ));
    } else if output.join(version).exists() {
        return Err(format!("{shown} already has version {version}: change the version in Cargo.toml"));
    }
    options.sign("--detach-sign", &crate::root().join("LICENSE"), Path::new("-"))?;
    let public_key = printed(Command::new("gpg").args(["--armor", "--export", &options.key]))?;
    let is_empty = output.read_dir().map_or(true, |mut entries| entries.next().is_none());
    if !is_empty && tree::read(&output.join("gantry.asc"))? != public_key {
        return Err(format!(
            "{shown} was signed with another key, and installed systems trust only that one"
        ));
    }
    Ok(public_key)
}

/// Adds the packages, the archives and the SBOM of one architecture.
fn add_packages(source: &Source<'_>, options: &Options, site: &Tree) -> Outcome {
    let Source { arch: Arch { name, cpu, .. }, version, profile, .. } = source;
    let work = Tree::fresh(site.path("work"))?;
    let shared = super::write_products(source, &work, &work)?;
    rpm::gantry(source, &shared, &work)?;
    let mut sign = Command::new("rpmsign");
    sign.args([
        "--addsign",
        "--define",
        "__gpg /usr/bin/gpg",
        "--define",
        &format!("_gpg_name {}", options.key),
    ]);
    printed(sign.args(["--define", "_gpg_digest_algo sha512"]).arg(work.path("gantry.rpm")))?;
    let mut clients = vec![("linux", client::for_linux(*profile, source.arch)?)];
    check_glibc(&shared.path("bin/gantry")).and(check_glibc(&clients[0].1))?;
    if source.arch == ARM64 {
        clients.push(("macos", client::for_macos(*profile)?));
    }
    for (system, executable) in clients {
        let tree = Tree::fresh(work.path("client/gantry"))?;
        let licenses =
            [crate::root().join("LICENSE"), shared.path("share/doc/gantry/third-party-licences.gz")];
        printed(Command::new("cp").arg(executable).args(licenses).arg(tree.path("")))?;
        super::pack(
            source,
            &tree,
            &site.place(&format!("{version}/gantry-client-{version}-{system}-{name}.tar.gz"))?,
        )?;
    }
    for (file, published) in [
        ("gantry.deb", format!("apt/pool/gantry_{version}_{name}.deb")),
        ("gantry-docker.deb", format!("apt/pool/gantry-docker_{version}_all.deb")),
        ("gantry.rpm", format!("rpm/gantry-{version}-1.{cpu}.rpm")),
        ("gantry.tar.gz", format!("{version}/gantry-{version}-linux-{name}.tar.gz")),
        ("shared/share/gantry/gantry.cdx.json", format!("{version}/gantry-{version}-linux-{name}.cdx.json")),
    ] {
        rename(&work.path(file), &site.place(&published)?)?;
    }
    tree::remove(&work.path(""))
}

/// Indexes and signs all versions in the pool. reprepro would keep only the latest one.
fn index_apt(options: &Options, site: &Tree) -> Outcome {
    let archive =
        |args: &[&str]| printed(Command::new("apt-ftparchive").args(args).current_dir(site.path("apt")));
    tree::remove(&site.path("apt/dists"))?;
    for Arch { name, .. } in [AMD64, ARM64] {
        let index = archive(&["--arch", name, "packages", "pool"])?;
        site.write(&format!("apt/dists/stable/main/binary-{name}/Packages"), index)?;
    }
    let fields = ["Origin=Gantry", "Suite=stable", "Components=main", "Architectures=amd64 arm64"];
    let fields = fields.map(|field| format!("--option=APT::FTPArchive::Release::{field}"));
    let args = Vec::from_iter(fields.iter().map(String::as_str).chain(["release", "dists/stable"]));
    site.write("apt/dists/stable/Release", archive(&args)?)?;
    options.sign(
        "--clearsign",
        &site.path("apt/dists/stable/Release"),
        &site.path("apt/dists/stable/InRelease"),
    )
}

fn check_glibc(executable: &Path) -> Outcome {
    match newer_glibc(&printed(Command::new("readelf").arg("--version-info").arg(executable))?) {
        Some(version) => Err(format!(
            "{} needs glibc {version}, which is too new for RHEL 9: build the release on Debian 12",
            executable.display()
        )),
        None => Ok(()),
    }
}

/// Returns a symbol version in readelf's output that is newer than [`MAX_GLIBC`].
fn newer_glibc(text: &str) -> Option<&str> {
    let mut versions = text.split_whitespace().filter_map(|word| word.strip_prefix("GLIBC_"));
    versions.find(|it| it.split('.').map(|part| part.parse().unwrap_or(u32::MAX)).gt(MAX_GLIBC))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn glibc_versions_are_compared_as_numbers() {
        assert_eq!(
            newer_glibc("Name: GLIBC_2.2.5  Name: GLIBC_2.9  Name: GLIBC_2.34  Name: GCC_4.2.0"),
            None
        );
        assert_eq!(newer_glibc("Name: GLIBC_2.34  Name: GLIBC_2.39"), Some("2.39"));
        assert_eq!(newer_glibc("Name: GLIBC_ABI_DT_RELR"), Some("ABI_DT_RELR"));
    }

    #[test]
    fn the_url_must_be_secure_and_plain() {
        let parse =
            |url: &str| Options::parse(&["--key", "k", "--output", "o", "--url", url].map(str::to_owned));
        assert_eq!(parse("https://example.com/gantry/").unwrap().url, "https://example.com/gantry");
        for url in ["http://example.com", "https://example.com/a b", "https://example.com/it's"] {
            assert!(parse(url).unwrap_err().starts_with("invalid --url"), "{url}");
        }
    }
}
