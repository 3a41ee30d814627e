//! Rejects retired terms in identifiers and prose, and names the standard term to use instead.
//!
//! Only terms that have no legitimate use in this project are listed. String literals are not checked, except
//! for the stored names in `#[serde(…)]` attributes.

use proc_macro2::{TokenStream, TokenTree};
use std::collections::BTreeSet;

/// Words that may not be part of an identifier, in the singular, with their replacements.
const RETIRED_WORDS: &[(&str, &str)] = &[
    ("berth", "shared_sandbox"),
    ("carrier", "resource"),
    ("complaint", "warning"),
    ("conductor", "controller"),
    ("cord", "abort_handle"),
    ("crew", "pool"),
    ("debt", "pending_cleanup"),
    ("desk", "worker_load"),
    ("doorkeeper", "forward_auth"),
    ("figures", "metrics"),
    ("folder", "dir"),
    ("heir", "successor"),
    ("novice", "rejoin_guard"),
    ("panel", "dashboard"),
    ("patience", "timeout"),
    ("pulse", "heartbeat"),
    ("rehearsal", "dry_run"),
    ("settler", "flusher"),
    ("shelf", "store_dir"),
    ("surroundings", "environment"),
    ("untold", "unnotified"),
    ("warden", "authorizer"),
    ("wishes", "options"),
];

/// Whole identifiers that are retired, with their replacements.
const RETIRED_IDENTIFIERS: &[(&str, &str)] = &[
    ("AT_ONCE", "*_CONCURRENCY"),
    ("LONGEST", "MAX_*"),
    ("LOOK", "POLL_INTERVAL"),
    ("MOST", "MAX_*"),
    ("Place", "a more specific name"),
    ("Thing", "Resource"),
    ("why", "reason"),
];

/// Names that may not be stored or sent, although code may use them, with their replacements.
const RETIRED_STORED_NAMES: &[(&str, &str)] =
    &[("front", "http_ingress"), ("rights", "rbac"), ("why", "reason")];

/// Terms that may not appear in comments or documentation, with their replacements.
const RETIRED_PROSE: &[(&str, &str)] = &[
    ("carrier", "resource"),
    ("figures", "metrics"),
    ("folder", "directory"),
    ("front door", "HTTP ingress"),
    ("hand-over", "handover"),
    ("log-in", "login"),
    ("panel", "dashboard"),
    ("plug-in", "plugin"),
    ("rehearsal", "dry run"),
    ("web hook", "webhook"),
];

/// Returns one message for each retired term in English text.
pub fn check_prose(text: &str) -> impl Iterator<Item = String> {
    let text = format!(" {} ", text.to_lowercase().replace(|c: char| !c.is_alphanumeric() && c != '-', " "));
    RETIRED_PROSE
        .iter()
        .filter(move |(term, _)| ["", "s"].iter().any(|plural| text.contains(&format!(" {term}{plural} "))))
        .map(|(term, standard)| format!("{term:?} is a retired term; use {standard:?}"))
}

/// Returns one message for each distinct retired identifier in a Rust source file.
pub fn check(source: &str) -> BTreeSet<String> {
    let mut messages = BTreeSet::new();
    match source.parse() {
        Ok(tokens) => visit(tokens, &mut messages),
        Err(error) => messages.extend([format!("is not valid Rust: {error}")]),
    }
    messages
}

fn visit(tokens: TokenStream, messages: &mut BTreeSet<String>) {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    for (at, token) in tokens.iter().enumerate() {
        let TokenTree::Ident(name) = token else { continue };
        match (name.to_string().as_str(), &tokens[at + 1..]) {
            ("serde", [TokenTree::Group(arguments), ..]) => visit_stored_names(arguments.stream(), messages),
            ("feature_version", rest) if is_compared_with_zero(rest) => {
                messages.insert("no cluster has feature version 0; remove the check".to_owned());
            }
            _ => {}
        }
    }
    let mut follows_fn = false;
    for token in tokens {
        let mut name = String::new();
        match token {
            TokenTree::Group(group) => visit(group.stream(), messages),
            TokenTree::Ident(identifier) => name = identifier.to_string(),
            TokenTree::Punct(_) | TokenTree::Literal(_) => {}
        }
        // Libraries have functions named `of`, so only definitions are rejected.
        let advice =
            if follows_fn && name == "of" { Some("new, from_* or parse") } else { replacement(&name) };
        messages.extend(advice.map(|advice| format!("`{name}` uses a retired term; use {advice}")));
        follows_fn = name == "fn";
    }
}

/// Checks the string literals in the arguments of a `serde` attribute.
fn visit_stored_names(arguments: TokenStream, messages: &mut BTreeSet<String>) {
    for token in arguments {
        match token {
            TokenTree::Group(group) => visit_stored_names(group.stream(), messages),
            TokenTree::Literal(literal) => {
                let name = literal.to_string().replace('"', "");
                let stored =
                    RETIRED_STORED_NAMES.iter().find(|(retired, _)| name.eq_ignore_ascii_case(retired));
                let advice = stored.map(|(_, advice)| *advice).or_else(|| replacement(&name));
                messages.extend(
                    advice.map(|advice| format!("the stored name {name:?} is retired; use {advice}")),
                );
            }
            TokenTree::Ident(_) | TokenTree::Punct(_) => {}
        }
    }
}

/// Returns whether the tokens after a field or method name compare its value with 0.
fn is_compared_with_zero(rest: &[TokenTree]) -> bool {
    let text: String = rest.iter().take(4).map(ToString::to_string).collect();
    ["==0", "!=0", ">0"].iter().any(|comparison| text.trim_start_matches("()").starts_with(comparison))
}

fn replacement(identifier: &str) -> Option<&'static str> {
    let lookup = |table: &[(&str, &'static str)], key: &str| {
        table.iter().find(|(retired, _)| *retired == key).map(|(_, replacement)| *replacement)
    };
    if identifier.is_empty() {
        return None;
    }
    lookup(RETIRED_IDENTIFIERS, identifier).or_else(|| {
        to_snake_case(identifier).split('_').find_map(|word| {
            lookup(RETIRED_WORDS, word).or_else(|| lookup(RETIRED_WORDS, word.strip_suffix('s')?))
        })
    })
}

fn to_snake_case(identifier: &str) -> String {
    let mut snake = String::new();
    let mut follows_lowercase = false;
    for character in identifier.chars() {
        if follows_lowercase && character.is_ascii_uppercase() {
            snake.push('_');
        }
        follows_lowercase = character.is_ascii_lowercase() || character.is_ascii_digit();
        snake.push(character.to_ascii_lowercase());
    }
    snake
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retired_terms_are_found_in_every_naming_style() {
        for source in [
            "const READ_PATIENCE: u8 = 1;",
            "struct HostFolder;",
            "fn a() { m!(own_folders); }",
            "mod panel;",
            "impl A { pub fn of() {} }",
            "enum Place {}",
            "struct Carrier;",
            r#"struct A(#[serde(rename = "GantryInheritedBerth")] u8);"#,
            r#"struct A(#[serde(default, alias = "Why")] u8);"#,
            r#"struct A(#[serde(rename(serialize = "front"))] u8);"#,
            "fn a() { state.feature_version() == 0 && b }",
            "fn a() { cluster.feature_version > 0 }",
        ] {
            assert_eq!(check(source).len(), 1, "{source}");
        }
        assert_eq!(
            check("let folder;"),
            BTreeSet::from(["`folder` uses a retired term; use dir".to_owned()])
        );
    }

    #[test]
    fn comments_literals_and_longer_words_are_accepted() {
        let source = r#"
            /// A `folder`.
            #[serde(rename = "dir")] // A folder.
            struct Record(Placement, Theirs);
            fn size_of() { option::of(1); configures("{panel}"); state.feature_version() > 2 }
        "#;
        assert_eq!(check(source), BTreeSet::new());
    }
}
