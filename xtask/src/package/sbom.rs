//! Generates the software bill of materials: crates, the dashboard's npm packages, and the Rust and C
//! standard libraries. Build-only tools are excluded.

use super::tree::read;
use crate::arch::Arch;
use crate::{cargo, dependencies, printed, root};
use base64::Engine as _;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;

/// The packages of the workspace that are shipped.
const SHIPPED: [&str; 2] = ["gantry", "gantry-runtime"];
const DASHBOARD: &str = concat!("pkg:cargo/gantry-dashboard@", env!("CARGO_PKG_VERSION"));

/// Dependencies of each component, keyed by package URL.
type Graph = BTreeMap<String, BTreeSet<String>>;

#[derive(Default)]
struct Component {
    name: String,
    version: String,
    /// An SPDX expression.
    licence: String,
    /// The algorithm name and digest of the downloaded archive.
    digest: Option<(&'static str, String)>,
    /// The source directory of a third-party component.
    directory: Option<PathBuf>,
}

/// All components and their dependency graph.
pub struct Sbom {
    parts: BTreeMap<String, Component>,
    graph: Graph,
}

impl Sbom {
    /// Collects the components from Cargo and the lock files.
    pub fn find(arch: Arch) -> Result<Self, String> {
        // With the workspace selected, crates have the features of the release build.
        let mut tree = cargo();
        tree.args(["tree", "--locked", "--workspace", "--edges=normal,no-proc-macro", "--prefix=depth"]);
        let mut graph = graph_of(&printed(tree.args(["--target", &arch.triple()]))?);
        keep_reachable(&mut graph, shipped().collect());
        let mut materials = Self { parts: BTreeMap::new(), graph };
        materials.describe_crates(arch)?;
        materials.add_npm()?;
        materials.add_standard_libraries(arch)?;
        Ok(materials)
    }

    fn describe_crates(&mut self, arch: Arch) -> Result<(), String> {
        let lock = read(&root().join("Cargo.lock"))?;
        for package in dependencies::metadata(arch)?["packages"].as_array().into_iter().flatten() {
            let text = |key: &str| package[key].as_str().unwrap_or_default().to_owned();
            let (name, version) = (text("name"), text("version"));
            let url = crate_url(&name, &version);
            let locked = lock
                .split("\n\n")
                .find(|entry| entry.contains(&format!("name = {name:?}\nversion = {version:?}\n")));
            let checksum = locked.and_then(|entry| entry.split_once("checksum = \"")?.1.get(..64));
            let digest = checksum.map(|hex| ("SHA-256", hex.to_owned()));
            let directory = checksum.map(|_| PathBuf::from(text("manifest_path")).with_file_name(""));
            if self.graph.contains_key(&url) {
                self.parts.insert(
                    url,
                    Component {
                        name,
                        version,
                        licence: text("license").replace('/', " OR "),
                        digest,
                        directory,
                    },
                );
            }
        }
        Ok(())
    }

    fn add_npm(&mut self) -> Result<(), String> {
        let web = root().join("crates/serve/dashboard/web");
        let lock: Value = serde_json::from_str(&read(&web.join("package-lock.json"))?)
            .map_err(|e| format!("failed to read the dashboard's package-lock.json: {e}"))?;
        for (path, package) in lock["packages"].as_object().into_iter().flatten() {
            let Some((_, name)) = path.rsplit_once("node_modules/").filter(|_| package["dev"] != true) else {
                continue;
            };
            let text = |key: &str| package[key].as_str().unwrap_or_default().to_owned();
            let encoded = text("integrity").replace("sha512-", "");
            let bytes = base64::engine::general_purpose::STANDARD
                .decode(encoded)
                .ok()
                .filter(|bytes| bytes.len() == 64);
            let digest =
                bytes.map(|bytes| ("SHA-512", bytes.iter().map(|byte| format!("{byte:02x}")).collect()));
            let (version, licence, directory) = (text("version"), text("license"), Some(web.join(path)));
            let url = format!("pkg:npm/{}@{version}", name.replace('@', "%40"));
            self.add(
                [DASHBOARD.to_owned()],
                url,
                Component { name: name.to_owned(), version, licence, digest, directory },
            );
        }
        Ok(())
    }

    /// Adds Rust's standard library to both executables, and libc to the static one.
    fn add_standard_libraries(&mut self, arch: Arch) -> Result<(), String> {
        let part = |name: &str, version: &str, licence: &str| Component {
            name: name.to_owned(),
            version: version.to_owned(),
            licence: licence.to_owned(),
            ..Component::default()
        };
        let rustc = printed(Command::new("rustc").arg("--version"))?;
        let rust = rustc.split(' ').nth(1).unwrap_or_default();
        self.add(
            shipped(),
            format!("pkg:generic/rust-std@{rust}"),
            part("rust-std", rust, "MIT OR Apache-2.0"),
        );
        let glibc = printed(Command::new("dpkg-query").args([
            "--show",
            "--showformat=${Version}",
            &arch.libc_package(),
        ]))?;
        let url = format!("pkg:deb/debian/libc6-dev@{}?arch={}", glibc.replace('+', "%2B"), arch.name);
        self.add(shipped().skip(1), url, part("libc6-dev", &glibc, "LGPL-2.1-or-later"));
        Ok(())
    }

    fn add(&mut self, users: impl IntoIterator<Item = String>, url: String, part: Component) {
        for user in users {
            self.graph.entry(user).or_default().insert(url.clone());
        }
        self.graph.entry(url.clone()).or_default();
        self.parts.insert(url, part);
    }

    /// Serializes the SBOM as CycloneDX 1.6, omitting the serial number to keep builds reproducible.
    pub fn cyclonedx(&self, version: &str, time: &str) -> String {
        let component = |(url, part): (&String, &Component)| {
            json!({
                "type": if SHIPPED.contains(&part.name.as_str()) { "application" } else { "library" },
                "bom-ref": url,
                "purl": url,
                "name": part.name,
                "version": part.version,
                "licenses": [{"expression": part.licence}],
                "hashes": part.digest.iter().map(|(alg, hex)| json!({"alg": alg, "content": hex})).collect::<Vec<_>>(),
            })
        };
        let whole = json!({"ref": "gantry", "dependsOn": shipped().collect::<Vec<_>>()});
        let edges = self.graph.iter().map(|(url, used)| json!({"ref": url, "dependsOn": used}));
        let document = json!({
            "bomFormat": "CycloneDX",
            "specVersion": "1.6",
            "version": 1,
            "metadata": {
                "timestamp": time,
                "component": {"type": "application", "bom-ref": "gantry", "name": "gantry", "version": version},
            },
            "components": self.parts.iter().map(component).collect::<Vec<_>>(),
            "dependencies": std::iter::once(whole).chain(edges).collect::<Vec<_>>(),
        });
        format!("{document:#}\n")
    }

    /// Collects third-party licenses and notices, most of which must be redistributed.
    pub fn licences(&self) -> Result<String, String> {
        let mut all = String::new();
        for Component { name, version, licence, directory, .. } in self.parts.values() {
            all += &format!("======== {name} {version}: {licence}\n\n");
            let files =
                directory.iter().filter_map(|directory| directory.read_dir().ok()).flatten().flatten();
            let is_notice =
                |name: String| ["LICEN", "COPY", "NOTICE"].iter().any(|start| name.starts_with(start));
            let notices = files.filter(|file| is_notice(file.file_name().to_string_lossy().to_uppercase()));
            for file in notices.map(|file| file.path()).filter(|path| path.is_file()).collect::<BTreeSet<_>>()
            {
                all += &(read(&file)? + "\n");
            }
        }
        Ok(all)
    }
}

fn shipped() -> impl Iterator<Item = String> {
    SHIPPED.into_iter().map(|name| crate_url(name, env!("CARGO_PKG_VERSION")))
}

fn crate_url(name: &str, version: &str) -> String {
    format!("pkg:cargo/{name}@{}", version.replace('+', "%2B"))
}

/// Reads the output of `cargo tree --prefix=depth`, whose lines are like `2serde v1.0.0 (*)`.
fn graph_of(tree: &str) -> Graph {
    let (mut graph, mut above) = (Graph::new(), Vec::<String>::new());
    for line in tree.lines() {
        let (depth, rest) = line.split_at(line.find(|c: char| !c.is_ascii_digit()).unwrap_or(0));
        let (Ok(depth), Some((name, rest))) = (depth.parse(), rest.split_once(" v")) else { continue };
        let url = crate_url(name, rest.split(' ').next().unwrap_or(rest));
        above.truncate(depth);
        if let Some(user) = above.last() {
            graph.entry(user.clone()).or_default().insert(url.clone());
        }
        graph.entry(url.clone()).or_default();
        above.push(url);
    }
    graph
}

fn keep_reachable(graph: &mut Graph, mut next: Vec<String>) {
    let mut reached = BTreeSet::new();
    while let Some(url) = next.pop() {
        if reached.insert(url.clone()) {
            next.extend(graph.get(&url).into_iter().flatten().cloned());
        }
    }
    graph.retain(|url, _| reached.contains(url));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_counts_if_a_shipped_one_uses_it_wherever_cargo_has_spelled_it_out() {
        let mut graph =
            graph_of("0tests v1 (/x)\n1a v1\n2b v2+c\n1helper v1\n\n0shipped v1 (/y)\n1a v1 (*)\n");
        keep_reachable(&mut graph, vec![crate_url("shipped", "1")]);
        assert!(graph.keys().eq(["pkg:cargo/a@1", "pkg:cargo/b@2%2Bc", "pkg:cargo/shipped@1"]), "{graph:?}");
    }
}
