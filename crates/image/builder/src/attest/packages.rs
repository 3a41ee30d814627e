//! Package discovery for SBOMs, based on dpkg, apk, pip and npm metadata. The rpm database is not supported.

use gantry_images::pack::{PackError, walk};
use gantry_linux::root::Root;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::Path;

/// Maximum number of bytes read from a package database.
const MAX_DATABASE_SIZE: u64 = 64 << 20;
/// Maximum number of bytes read from a single package's metadata file.
const MAX_METADATA_SIZE: u64 = 1 << 20;
const DPKG: &str = "var/lib/dpkg/status";
const APK: [&str; 2] = ["lib/apk/db/installed", "usr/lib/apk/db/installed"];

/// Maximum length of a package name or version, in bytes. Packages that exceed it are skipped.
const MAX_FIELD_LEN: usize = 300;
/// Number of packages after which scanning stops.
const MAX_PACKAGES: usize = 100_000;

/// A package installed in an image.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Package {
    pub name: String,
    pub version: String,
    /// Package URL (purl).
    pub url: String,
}

/// Returns the packages installed under `root`, sorted by name.
pub fn find(root: &Root) -> Result<Vec<Package>, PackError> {
    let system = text(root, Path::new("etc/os-release"), MAX_METADATA_SIZE).unwrap_or_default();
    let system =
        system.lines().find_map(|line| line.strip_prefix("ID=")).unwrap_or("linux").trim_matches('"');
    let mut found = BTreeSet::new();
    for entry in walk(root)? {
        let path = entry.path.as_path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let above = |end: &str| {
            path.parent().is_some_and(|dir| dir.as_os_str().as_encoded_bytes().ends_with(end.as_bytes()))
        };
        let packages: Vec<Package> = if path == Path::new(DPKG) || above("var/lib/dpkg/status.d") {
            of_dpkg(&text(root, path, MAX_DATABASE_SIZE).unwrap_or_default(), system)
        } else if APK.iter().any(|known| path == Path::new(known)) {
            of_apk(&text(root, path, MAX_DATABASE_SIZE).unwrap_or_default(), system)
        } else if name == "METADATA" && above(".dist-info") {
            text(root, path, MAX_METADATA_SIZE).and_then(|text| of_pip(&text)).into_iter().collect()
        } else if name == "package.json" && is_npm(path) {
            text(root, path, MAX_METADATA_SIZE).and_then(|text| of_npm(&text)).into_iter().collect()
        } else {
            continue;
        };
        let short =
            |package: &Package| package.name.len() <= MAX_FIELD_LEN && package.version.len() <= MAX_FIELD_LEN;
        found.extend(packages.into_iter().filter(short));
        if found.len() > MAX_PACKAGES {
            break;
        }
    }
    Ok(found.into_iter().collect())
}

fn text(root: &Root, path: &Path, most: u64) -> Option<String> {
    let mut text = Vec::new();
    root.open_file(path).ok()?.take(most).read_to_end(&mut text).ok()?;
    Some(String::from_utf8_lossy(&text).into_owned())
}

/// Parses the `Name: value` fields of a paragraph.
fn fields(paragraph: &str) -> BTreeMap<&str, &str> {
    paragraph
        .lines()
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name, value.trim()))
        .collect()
}

fn of_dpkg(text: &str, system: &str) -> Vec<Package> {
    let package = |paragraph: &str| {
        let fields = fields(paragraph);
        // dpkg still lists removed packages whose configuration files remain.
        if fields.get("Status").is_some_and(|status| !status.ends_with(" installed")) {
            return None;
        }
        let (name, version) = (*fields.get("Package")?, *fields.get("Version")?);
        let arch = fields.get("Architecture").unwrap_or(&"all");
        Some(package(name, version, &format!("pkg:deb/{system}"), &format!("?arch={arch}")))
    };
    text.split("\n\n").filter_map(package).collect()
}

fn of_apk(text: &str, system: &str) -> Vec<Package> {
    let package = |paragraph: &str| {
        let fields = fields(paragraph);
        let (name, version) = (*fields.get("P")?, *fields.get("V")?);
        let arch = fields.get("A").unwrap_or(&"noarch");
        Some(package(name, version, &format!("pkg:apk/{system}"), &format!("?arch={arch}")))
    };
    text.split("\n\n").filter_map(package).collect()
}

fn of_pip(text: &str) -> Option<Package> {
    // The headers end at the first blank line; the rest is the description.
    let fields = fields(text.split("\n\n").next()?);
    let name = fields.get("Name")?.to_lowercase().replace('_', "-");
    Some(package(&name, fields.get("Version")?, "pkg:pypi", ""))
}

/// Returns whether `path` is a direct child of an npm package directory, such as `node_modules/a` or
/// `node_modules/@b/a`.
fn is_npm(path: &Path) -> bool {
    let parts: Vec<&str> = path.iter().rev().filter_map(|part| part.to_str()).collect();
    match parts.as_slice() {
        [_, _, "node_modules", ..] => true,
        [_, _, scope, "node_modules", ..] => scope.starts_with('@'),
        _ => false,
    }
}

fn of_npm(text: &str) -> Option<Package> {
    let record: Value = serde_json::from_str(text).ok()?;
    Some(package(record["name"].as_str()?, record["version"].as_str()?, "pkg:npm", ""))
}

fn package(name: &str, version: &str, kind: &str, qualifiers: &str) -> Package {
    let escape =
        |text: &str| text.replace('%', "%25").replace('@', "%40").replace('+', "%2B").replace('?', "%3F");
    let url = format!("{kind}/{}@{}{qualifiers}", escape(name), escape(version));
    Package { name: name.to_owned(), version: version.to_owned(), url }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_records_of_package_managers_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = dir.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("etc/os-release", "NAME=x\nID=debian\n");
        let gone = "Package: gone\nStatus: deinstall ok config-files\nVersion: 1\n";
        let libc =
            "Package: libc6\nStatus: install ok installed\nArchitecture: amd64\nVersion: 2.36-9+deb12u10\n";
        write(DPKG, &format!("{libc}\n{gone}"));
        write(APK[0], "C:Q1\nP:musl\nV:1.2.5-r0\nA:x86_64\n\nP:broken\n");
        write(
            "usr/lib/python3/Flask_Login-1.0.dist-info/METADATA",
            "Name: Flask_Login\nVersion: 1.0\n\nName: no\n",
        );
        write("app/node_modules/@a/b/package.json", r#"{"name":"@a/b","version":"3.0.0"}"#);
        write("app/node_modules/c/lib/package.json", r#"{"name":"part","version":"1"}"#);
        write("app/package.json", r#"{"name":"app","version":"1"}"#);
        let urls: Vec<String> =
            find(&Root::open(dir.path()).unwrap()).unwrap().into_iter().map(|package| package.url).collect();
        assert_eq!(
            urls,
            [
                "pkg:npm/%40a/b@3.0.0",
                "pkg:pypi/flask-login@1.0",
                "pkg:deb/debian/libc6@2.36-9%2Bdeb12u10?arch=amd64",
                "pkg:apk/debian/musl@1.2.5-r0?arch=x86_64",
            ]
        );
    }
}
