//! The rule that the modules of a crate do not depend on each other in a circle.

use crate::root;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The crates to which the rule applies, relative to `crates/`.
const CRATES: &[&str] = &["node/engine", "image/registry"];

/// For each module of a crate, the modules that it uses.
type ModuleGraph = BTreeMap<String, BTreeSet<String>>;

/// Reports the circles among the modules of these crates.
pub fn check(sources: &[(PathBuf, String)], broken: &mut Vec<String>) {
    for name in CRATES {
        let directory = root().join("crates").join(name).join("src");
        if !directory.is_dir() {
            broken.push(format!("crates/{name} does not exist (CRATES in xtask/src/cycles.rs)"));
        }
        let files = sources.iter().filter_map(|(path, text)| {
            let inside = path.strip_prefix(&directory).ok()?;
            let module = inside.iter().next()?.to_str()?;
            Some((module.trim_end_matches(".rs").to_owned(), text.as_str()))
        });
        let circle = find_cycle(module_graph(files));
        if !circle.is_empty() {
            let arrows: Vec<String> =
                circle.iter().map(|(from, to)| format!("{from} needs {}", join(to))).collect();
            broken.push(format!("crates/{name}: modules in a circle: {}", arrows.join("; ")));
        }
    }
}

fn module_graph<'a>(files: impl Iterator<Item = (String, &'a str)>) -> ModuleGraph {
    let mut needs = ModuleGraph::new();
    for (module, text) in files.filter(|(module, _)| module != "lib") {
        let named = needs.entry(module).or_default();
        for line in text.lines().take_while(|line| !line.starts_with("#[cfg(test)]")) {
            let code = line.split("//").next().unwrap_or_default();
            named.extend(code.split("crate::").skip(1).map(|rest| {
                rest.chars().take_while(|c| c.is_ascii_lowercase() || *c == '_').collect::<String>()
            }));
        }
    }
    let modules: BTreeSet<String> = needs.keys().cloned().collect();
    for (module, named) in &mut needs {
        named.retain(|other| other != module && modules.contains(other));
    }
    needs
}

/// Repeatedly removes modules that use no other module or that no other module uses. Only circles, and
/// modules between two circles, remain.
fn find_cycle(mut needs: ModuleGraph) -> ModuleGraph {
    loop {
        let needed: BTreeSet<String> = needs.values().flatten().cloned().collect();
        let before = needs.len();
        needs.retain(|module, named| !named.is_empty() && needed.contains(module));
        if needs.len() == before {
            return needs;
        }
        let left: BTreeSet<String> = needs.keys().cloned().collect();
        for named in needs.values_mut() {
            named.retain(|other| left.contains(other));
        }
    }
}

fn join(modules: &BTreeSet<String>) -> String {
    modules.iter().map(String::as_str).collect::<Vec<_>>().join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(files: &[(&str, &'static str)]) -> ModuleGraph {
        module_graph(files.iter().map(|(module, text)| ((*module).to_owned(), *text)))
    }

    #[test]
    fn a_circle_is_found_with_its_members_only() {
        let mut all = vec![
            ("engine", "use crate::containers::X;"),
            ("containers", "use crate::volumes::V;"),
            ("volumes", "crate::context::open()"),
            ("context", "// crate::engine\nuse crate::Error;\n#[cfg(test)]\nuse crate::engine::E;"),
        ];
        assert!(find_cycle(files(&all)).is_empty());
        all.push(("context", "use crate::containers::Y;"));
        let found: Vec<String> = find_cycle(files(&all)).into_keys().collect();
        assert_eq!(found, ["containers", "context", "volumes"]);
    }
}
