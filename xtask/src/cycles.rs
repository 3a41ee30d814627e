//! The rule that the top-level modules of a crate do not import each other in a cycle.
//!
//! A module imports another if it names it in a path that starts with `crate::` or with enough `super::`. A
//! name that the crate root re-exports counts as the module that it comes from. Test code is exempt.
//!
//! A module that only declares submodules, which the crate root re-exports, groups them by subject. Each of
//! them counts as a top-level module.

use crate::root;
use proc_macro2::{Delimiter, TokenStream, TokenTree};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// For each top-level module, the modules that it imports.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// Reports the import cycles of all crates in `crates/`.
pub fn check(sources: &[(PathBuf, String)], broken: &mut Vec<String>) {
    let crates = root().join("crates");
    let roots = sources.iter().map(|(path, _)| path).filter(|path| path.ends_with("src/lib.rs"));
    for directory in roots.filter_map(|path| path.parent()).filter(|path| path.starts_with(&crates)) {
        let files =
            sources.iter().filter_map(|(path, text)| Some((path.strip_prefix(directory).ok()?, &**text)));
        report(directory, &import_graph(&files.collect()), broken);
    }
    // The CLI's commands are most of their crate, so they are checked as if they were one.
    let commands = crates.join("bin/cli/src/command");
    let as_crate = sources.iter().filter_map(|(path, text)| {
        let is_root = *path == commands.with_extension("rs");
        let path = if is_root { Path::new("lib.rs") } else { path.strip_prefix(&commands).ok()? };
        Some((path, text.replace("crate::", "outside::").replace("outside::command::", "crate::")))
    });
    let files = Vec::from_iter(as_crate);
    report(&commands, &import_graph(&files.iter().map(|(path, text)| (*path, &**text)).collect()), broken);
}

fn report(directory: &Path, graph: &Graph, broken: &mut Vec<String>) {
    for cycle in cycles(graph) {
        let edges = cycle.iter().map(|module| {
            let targets: Vec<&str> = graph[module].intersection(&cycle).map(String::as_str).collect();
            format!("{module} -> {}", targets.join(", "))
        });
        let shown = directory.strip_prefix(root()).unwrap_or(directory).display();
        broken.push(format!("{shown}: import cycle: {}", edges.collect::<Vec<_>>().join("; ")));
    }
}

/// Builds the graph of one crate. The keys of `files` are relative to its `src` directory.
fn import_graph(files: &BTreeMap<&Path, &str>) -> Graph {
    let root = files.get(Path::new("lib.rs")).map(|text| product_tokens(text.parse().unwrap_or_default()));
    let root = root.unwrap_or_default();
    // Each module's name, and the path of its file without the extension.
    let mut modules: BTreeMap<String, PathBuf> = BTreeMap::new();
    for name in keyword_operands(&root, "mod").map(|rest| rest[0].to_string()) {
        let members = group_members(files, &name);
        modules.extend(members.iter().map(|member| (member.clone(), Path::new(&name).join(member))));
        modules.extend(members.is_empty().then(|| (name.clone(), name.into())));
    }
    let mut origins: BTreeMap<String, &String> =
        modules.keys().map(|module| (module.clone(), module)).collect();
    for rest in keyword_operands(&root, "use") {
        let names = identifiers(rest.iter().take_while(|token| !is_punct(token, ';')).cloned());
        let mut names = names.into_iter().skip_while(|name| name == "crate" || name == "self");
        if let Some((module, _)) = names.next().and_then(|first| modules.get_key_value(&first)) {
            origins.extend(names.filter(|name| !modules.contains_key(name)).map(|name| (name, module)));
        }
    }
    let imports = |(module, path): (&String, &PathBuf)| {
        let mut names = BTreeSet::new();
        visit_file(files, path, &mut names);
        // A path through a group counts as an import of all of its members.
        let grouped = modules.iter().filter(|(_, path)| names.iter().any(|name| path.starts_with(name)));
        let targets =
            names.iter().filter_map(|name| origins.get(name).copied()).chain(grouped.map(|it| it.0));
        (module.clone(), targets.filter(|target| *target != module).cloned().collect())
    };
    modules.iter().map(imports).collect()
}

/// Returns the submodules of a top-level module that has nothing else, if the crate root re-exports from it.
fn group_members(files: &BTreeMap<&Path, &str>, name: &str) -> Vec<String> {
    let is_exported =
        files.get(Path::new("lib.rs")).is_some_and(|it| it.contains(&format!("pub use {name}::")));
    let text = files.get(Path::new(&format!("{name}.rs"))).filter(|_| is_exported).unwrap_or(&"");
    let items = text.lines().filter(|line| !line.is_empty() && !line.starts_with("//"));
    let member = |line: &str| {
        let rest = line.strip_prefix("pub mod ").or(line.strip_prefix("pub(crate) mod "))?;
        Some(rest.strip_suffix(';')?.to_owned())
    };
    items.map(member).collect::<Option<_>>().unwrap_or_default()
}

fn visit_file(files: &BTreeMap<&Path, &str>, module: &Path, names: &mut BTreeSet<String>) {
    let text =
        [module.with_extension("rs"), module.join("mod.rs")].iter().find_map(|file| files.get(&**file));
    // Parse errors are reported by the `names` check.
    visit(files, module, text.and_then(|text| text.parse().ok()).unwrap_or_default(), names);
}

/// Collects the names that `module` and its submodules take from the crate root.
fn visit(files: &BTreeMap<&Path, &str>, module: &Path, tokens: TokenStream, names: &mut BTreeSet<String>) {
    let tokens = product_tokens(tokens);
    let mut rest = tokens.as_slice();
    while let [first, tail @ ..] = rest {
        rest = match (first, tail) {
            (TokenTree::Ident(keyword), [TokenTree::Ident(name), body, tail @ ..]) if keyword == "mod" => {
                let inner = module.join(name.to_string());
                match body {
                    TokenTree::Group(body) => visit(files, &inner, body.stream(), names),
                    _ => visit_file(files, &inner, names),
                }
                tail
            }
            (TokenTree::Group(group), _) => {
                visit(files, module, group.stream(), names);
                tail
            }
            _ => {
                names.extend(after_root(rest, module.iter().count()).map(first_segments).unwrap_or_default());
                // In a group, one `super` fewer reaches the other members.
                let top = module.iter().next().and_then(|name| name.to_str()).unwrap_or_default();
                if matches!(first, TokenTree::Ident(name) if name == "super")
                    && !group_members(files, top).is_empty()
                {
                    names.extend(
                        after_root(rest, module.iter().count() - 1).map(first_segments).unwrap_or_default(),
                    );
                }
                tail
            }
        };
    }
}

/// If `path` starts at the crate root, returns the token after that prefix. `depth` is 1 in a top-level
/// module.
fn after_root(mut path: &[TokenTree], mut depth: usize) -> Option<&TokenTree> {
    while depth > 0 {
        let [TokenTree::Ident(segment), colon, _, rest @ ..] = path else { return None };
        depth = match segment.to_string().as_str() {
            "crate" if is_punct(colon, ':') => 0,
            "super" if is_punct(colon, ':') => depth - 1,
            _ => return None,
        };
        path = rest;
    }
    path.first()
}

/// Returns `a` for `a`, and `a` and `c` for `{a::b, c}`.
fn first_segments(token: &TokenTree) -> Vec<String> {
    let TokenTree::Group(group) = token else { return vec![token.to_string()] };
    let tokens: Vec<TokenTree> = group.stream().into_iter().collect();
    tokens.split(|token| is_punct(token, ',')).filter_map(<[_]>::first).flat_map(first_segments).collect()
}

/// Returns the tokens without the items that have `#[cfg(test)]`.
pub fn product_tokens(tokens: TokenStream) -> Vec<TokenTree> {
    let (mut kept, mut is_test_item) = (Vec::new(), false);
    for token in tokens {
        let delimiter = if let TokenTree::Group(group) = &token { Some(group.delimiter()) } else { None };
        if is_test_item {
            is_test_item = !is_punct(&token, ';') && delimiter != Some(Delimiter::Brace);
        } else if delimiter == Some(Delimiter::Bracket) && identifiers([token.clone()]) == ["cfg", "test"] {
            is_test_item = true;
        } else {
            kept.push(token);
        }
    }
    kept
}

/// Returns the tokens that follow each occurrence of a keyword.
fn keyword_operands<'t>(tokens: &'t [TokenTree], keyword: &'t str) -> impl Iterator<Item = &'t [TokenTree]> {
    let is_keyword = move |token: &TokenTree| matches!(token, TokenTree::Ident(name) if name == keyword);
    (1..tokens.len()).filter(move |at| is_keyword(&tokens[at - 1])).map(|at| &tokens[at..])
}

fn identifiers(tokens: impl IntoIterator<Item = TokenTree>) -> Vec<String> {
    let flatten = |token| match token {
        TokenTree::Ident(name) => vec![name.to_string()],
        TokenTree::Group(group) => identifiers(group.stream()),
        TokenTree::Punct(_) | TokenTree::Literal(_) => Vec::new(),
    };
    tokens.into_iter().flat_map(flatten).collect()
}

/// Returns whether `token` is the given punctuation character.
pub fn is_punct(token: &TokenTree, character: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == character)
}

/// Returns the strongly connected components that have more than one module.
fn cycles(graph: &Graph) -> BTreeSet<BTreeSet<String>> {
    let closure: BTreeMap<&String, BTreeSet<&String>> =
        graph.keys().map(|key| (key, reachable(graph, key))).collect();
    let component = |(module, targets): (&&String, &BTreeSet<&String>)| -> BTreeSet<String> {
        targets
            .iter()
            .filter(|target| closure[**target].contains(module))
            .map(|name| (*name).clone())
            .collect()
    };
    closure.iter().map(component).filter(|component| !component.is_empty()).collect()
}

fn reachable<'g>(graph: &'g Graph, start: &'g String) -> BTreeSet<&'g String> {
    let (mut seen, mut queue) = (BTreeSet::new(), vec![start]);
    while let Some(module) = queue.pop() {
        queue.extend(graph[module].iter().filter(|next| seen.insert(*next)));
    }
    seen
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the cycles in a crate where `a` imports `b`, and `b` consists of `files`.
    fn cycles_with(files: &[(&'static str, &'static str)]) -> Vec<Vec<String>> {
        let base = [
            ("lib.rs", "mod a; pub mod b; mod c; pub use a::{Exported, inner::Other as Renamed};"),
            ("a.rs", "use crate::b::B;"),
            ("c.rs", "use crate::a::A;"),
        ];
        let files = base.iter().chain(files).map(|(path, text)| (Path::new(*path), *text));
        cycles(&import_graph(&files.collect())).into_iter().map(Vec::from_iter).collect()
    }

    #[test]
    fn every_form_of_import_closes_a_cycle() {
        for text in [
            "use crate::a::A;",
            "use super::a::A;",
            "use crate::{Unknown, a::{A, B}};",
            "use crate::Exported;",
            "fn f() { g(crate::Renamed::new()) }",
            "mod inline { use super::super::a::A; }",
            "#[cfg(test)] use x::Y; use crate::a::A;",
        ] {
            assert_eq!(cycles_with(&[("b.rs", text)]), [["a", "b"]], "{text}");
        }
        assert_eq!(
            cycles_with(&[("b.rs", "mod sub;"), ("b/sub.rs", "use super::super::c::C;")]),
            [["a", "b", "c"]]
        );
    }

    #[test]
    fn the_members_of_a_group_count_separately() {
        let group = |x, y| {
            let files =
                [("b.rs", "//! Subject.\npub mod x;\npub(crate) mod y;"), ("b/x.rs", x), ("b/y.rs", y)];
            cycles_with(
                &[&files[..], &[("a.rs", "use crate::x::X;"), ("lib.rs", "mod a; mod b; pub use b::x;")]]
                    .concat(),
            )
        };
        assert!(group("", "use crate::a::A;").is_empty());
        assert_eq!(group("use crate::y::Y;", "use crate::a::A;"), [["a", "x", "y"]]);
        assert_eq!(group("use crate::b::y::Y;", "use super::super::a::A;"), [["a", "x", "y"]]);
        assert_eq!(group("use super::y::Y;", "use crate::x::X;"), [["x", "y"]]);
    }

    #[test]
    fn comments_tests_and_sibling_submodules_are_not_imports() {
        for text in [
            "/// [`crate::a`]\nconst S: &str = \"crate::a\"; // crate::a",
            "#[cfg(test)] mod tests { use crate::a::A; }",
            "#[cfg(test)] mod sub;",
            "mod inline { use super::a::A; }",
            "use crate::{Unknown::a};",
        ] {
            assert!(cycles_with(&[("b.rs", text), ("b/sub.rs", "use crate::a::A;")]).is_empty(), "{text}");
        }
    }
}
