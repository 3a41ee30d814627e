//! Rejects `String` and `&str` as error types in product crates. Test code is exempt.

use crate::cycles::{is_punct, product_tokens};
use crate::root;
use proc_macro2::{TokenStream, TokenTree};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Reports the string errors of all crates in `crates/`.
pub fn check(sources: &[(PathBuf, String)], broken: &mut Vec<String>) {
    let root = root();
    let files = sources.iter().filter_map(|(path, text)| Some((path.strip_prefix(&root).ok()?, &**text)));
    broken.extend(violations(&files.collect()));
}

/// Finds string errors in `files`, keyed by workspace-relative path. Follows `mod` items, because a module's
/// `#[cfg(test)]` is in its parent's file.
fn violations(files: &BTreeMap<&Path, &str>) -> Vec<String> {
    let mut search = Search { files, found: Vec::new() };
    for file in files.keys().copied().filter(|file| file.starts_with("crates")) {
        let Some(directory) = file.parent() else { continue };
        if file.ends_with("src/lib.rs") || file.ends_with("src/main.rs") || directory.ends_with("src/bin") {
            search.visit_file(file, directory);
        }
    }
    search.found
}

struct Search<'a> {
    files: &'a BTreeMap<&'a Path, &'a str>,
    found: Vec<String>,
}

impl Search<'_> {
    /// Checks `file`, whose submodules are in `directory`.
    fn visit_file(&mut self, file: &Path, directory: &Path) {
        // Parse errors are reported by the `names` check.
        let tokens = self.files.get(file).and_then(|text| text.parse::<TokenStream>().ok());
        self.visit(file, directory, tokens.unwrap_or_default());
    }

    fn visit(&mut self, file: &Path, directory: &Path, tokens: TokenStream) {
        let tokens = product_tokens(tokens);
        let mut rest = tokens.as_slice();
        while let [first, tail @ ..] = rest {
            if let Some(form) = string_error(rest) {
                self.found.push(format!("{}: `{form}`: use an error type, not a string", file.display()));
            }
            rest = match (first, tail) {
                (TokenTree::Ident(keyword), [TokenTree::Ident(name), body, tail @ ..])
                    if keyword == "mod" =>
                {
                    let inner = directory.join(name.to_string());
                    if let TokenTree::Group(body) = body {
                        self.visit(file, &inner, body.stream());
                    } else {
                        self.visit_file(&inner.with_extension("rs"), &inner);
                        self.visit_file(&inner.join("mod.rs"), &inner);
                    }
                    tail
                }
                (TokenTree::Group(group), _) => {
                    self.visit(file, directory, group.stream());
                    tail
                }
                _ => tail,
            };
        }
    }
}

/// Returns a description of the string error type at the start of `tokens`, if any.
fn string_error(tokens: &[TokenTree]) -> Option<&'static str> {
    match tokens {
        [TokenTree::Ident(keyword), TokenTree::Ident(name), equals, rest @ ..]
            if keyword == "type" && (name == "Err" || name == "Error") && is_punct(equals, '=') =>
        {
            is_string(rest.split(|token| is_punct(token, ';')).next()?).then_some("type Err/Error = String")
        }
        // `Ok::<_, String>` names the error type of a closure or an async block.
        [TokenTree::Ident(name), rest @ ..] if name == "Result" || name == "Ok" || name == "Err" => {
            let open = rest.iter().position(|token| !is_punct(token, ':'))?;
            is_string(second_type_argument(&rest[open..])?).then_some("Result<_, String>")
        }
        _ => None,
    }
}

/// Returns `B` for tokens that begin with `<A, B>`.
fn second_type_argument(tokens: &[TokenTree]) -> Option<&[TokenTree]> {
    if !is_punct(tokens.first()?, '<') {
        return None;
    }
    let (mut depth, mut start) = (1, None);
    for (index, token) in tokens.iter().enumerate().skip(1) {
        let is_arrow = is_punct(&tokens[index - 1], '-');
        depth += i32::from(is_punct(token, '<')) - i32::from(is_punct(token, '>') && !is_arrow);
        if depth == 0 || (depth == 1 && is_punct(token, ',')) {
            match start {
                Some(start) => return Some(&tokens[start..index]),
                None if depth == 0 => return None,
                None => start = Some(index + 1),
            }
        }
    }
    None
}

/// Returns whether a type is `String` or `&str`, with any path or lifetime.
fn is_string(tokens: &[TokenTree]) -> bool {
    matches!(tokens.last(), Some(TokenTree::Ident(name)) if name == "String" || name == "str")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(files: &[(&str, &str)]) -> Vec<String> {
        violations(&files.iter().map(|(path, text)| (Path::new(*path), *text)).collect())
    }

    fn count(source: &str) -> usize {
        found(&[("crates/base/a/src/lib.rs", source)]).len()
    }

    #[test]
    fn strings_are_rejected_as_error_types() {
        for source in [
            "fn a() -> Result<(), String> {}",
            "fn a() -> std::result::Result<\nVec<Map<A, B>>,\nstd::string::String,\n> {}",
            "struct A { b: Sender<Option<Result<Box<dyn Fn() -> u8>, String>>> }",
            "type Result<T, E = String> = std::result::Result<T, E>;",
            "fn a() -> Result<u8, &'static str> {}",
            "fn a() { let b = async { Ok::<_, String>(1) }; }",
            "impl FromStr for A { type Err = String; }",
            "mod a { impl TryFrom<B> for A { type Error = &'static str; } }",
        ] {
            assert_eq!(count(source), 1, "{source}");
        }
    }

    #[test]
    fn strings_are_accepted_as_values() {
        for source in [
            "fn a() -> Result<String, Error> {}",
            "fn a() -> Result<BTreeMap<String, String>> {}",
            "fn a() -> Result<(String, String)> {}",
            "struct A(Map<Result<u8>, String>);",
            "impl Iterator for A { type Item = String; }",
            "/// Result<(), String>\nconst A: &str = \"Result<(), String>\";",
        ] {
            assert_eq!(count(source), 0, "{source}");
        }
    }

    #[test]
    fn only_product_code_is_checked() {
        let bad = "fn a() -> Result<(), String> {}";
        let files = [
            ("crates/base/a/src/lib.rs", "#[cfg(test)] mod fixtures; mod b;"),
            ("crates/base/a/src/fixtures.rs", bad),
            ("crates/base/a/src/b.rs", "#[cfg(test)] mod tests { type Err = String; } mod c;"),
            ("crates/base/a/src/b/c.rs", bad),
            ("crates/base/a/tests/main.rs", bad),
            ("xtask/src/main.rs", bad),
        ];
        assert_eq!(
            found(&files),
            ["crates/base/a/src/b/c.rs: `Result<_, String>`: use an error type, not a string"]
        );
    }
}
