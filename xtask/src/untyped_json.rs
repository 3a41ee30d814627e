//! Keeps the client typed: only the listed files may use `serde_json::Value`, in which a mistyped key reads
//! as null. Test code is exempt.

use crate::cycles::product_tokens;
use crate::root;
use proc_macro2::TokenStream;
use std::path::PathBuf;

/// The directories of the client's product code.
const CLIENT: [&str; 3] = ["crates/bin/cli/src/", "crates/client/client/src/", "crates/client/deploy/src/"];

/// Files that decode or update any object, or print JSON for `inspect` and `--format`.
const OUTPUT: &str = "client/decode.rs client/update.rs table.rs command/inspect.rs command/buildx.rs command/compose/config.rs \
    command/compose/ps.rs command/context/list.rs command/system/events.rs command/system/info.rs \
    command/system/version.rs build_progress/status.rs catalog.rs";

/// Files that read or write other programs' documents, such as `package.json`, and never the API's.
const DOCUMENTS: &str = "auth.rs build/cache.rs build/layout.rs plugin.rs endpoint/store.rs command/settings.rs \
    command/container/settings.rs command/ingress/traefik.rs command/ingress/traefik_files.rs catalog/source.rs \
    checkout/variables.rs from_source.rs recipe/ routes.rs template.rs template/dokploy/variables.rs";

/// Reports the other files of the client that use untyped JSON.
pub fn check(sources: &[(PathBuf, String)], broken: &mut Vec<String>) {
    for (path, text) in sources {
        let shown = path.strip_prefix(root()).unwrap_or(path).display().to_string();
        if is_violation(&shown, text) {
            broken.push(format!("{shown}: use the types of `gantry_endpoints`, not `serde_json::Value`"));
        }
    }
}

fn is_violation(path: &str, text: &str) -> bool {
    let Some(file) = CLIENT.iter().find_map(|dir| path.strip_prefix(dir)) else { return false };
    if OUTPUT.split(' ').chain(DOCUMENTS.split(' ')).any(|allowed| file.starts_with(allowed)) {
        return false;
    }
    // Parse errors are reported by the `names` check.
    let code = TokenStream::from_iter(product_tokens(text.parse().unwrap_or_default())).to_string();
    // The spec and status of a `RawResource` are untyped without the name of the type.
    ["spec [\"", "status [\""].iter().any(|index| code.contains(index))
        || code.split("serde_json ::").skip(1).any(|rest| {
            let end = if rest.trim_start().starts_with('{') { '}' } else { ' ' };
            let names = rest.trim_start().split(end).next().unwrap_or_default();
            names.split(['{', ',', ' ', ';']).any(|name| ["Value", "value", "Map", "*"].contains(&name))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_files_and_tests_may_use_untyped_json() {
        let file = "crates/bin/cli/src/command/node.rs";
        for text in [
            "use serde_json::{json, Value};",
            "fn f() { let _: serde_json::Value = g(); }",
            "fn f() { raw.spec[\"Name\"] }",
        ] {
            assert!(is_violation(file, text), "{text}");
            assert!(!is_violation("crates/bin/cli/src/command/inspect.rs", text));
            assert!(!is_violation(file, &format!("#[cfg(test)] mod tests {{ {text} }}")));
        }
        assert!(!is_violation(file, "use serde_json::json; fn f() { serde_json::from_value(a) }"));
    }
}
