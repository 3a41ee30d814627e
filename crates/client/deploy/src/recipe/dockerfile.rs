//! Instructions that the generated Dockerfiles share.

use super::{PORT, Unsupported};
use serde_json::Value;
use std::collections::BTreeSet;

/// Start of the `COPY` instruction for files that are served publicly, which excludes every `.env*` file.
pub const COPY_PUBLIC: &str = "COPY --exclude=**/.git --exclude=**/.env*";

/// Start of the `COPY` instruction for other files, which excludes the `.env*` files that by convention hold
/// secrets. Builds need committed ones such as `.env.production`.
pub const COPY_PRIVATE: &str =
    "COPY --exclude=**/.git --exclude=**/.env --exclude=**/.env.local --exclude=**/.env.*.local";

/// Names of the directories from which compiled programs usually read files at run time.
const DATA_DIRS: [&str; 8] =
    ["assets", "dist", "locales", "migrations", "public", "static", "templates", "views"];

/// Copies the source without secrets and without `generated` paths, which may be stale or built for another
/// platform.
pub fn copy_source(generated: &[&str]) -> String {
    let excluded: String = generated.iter().map(|path| format!(" --exclude={path}")).collect();
    format!("{COPY_PRIVATE} --exclude=**/node_modules{excluded} . .\n")
}

/// Copies a compiled project into the final stage: its build `outputs`, the [`DATA_DIRS`] and the paths that
/// the start `command` names. This is an allowlist, because a file with credentials can have any name.
pub fn copy_built(outputs: impl IntoIterator<Item = String>, command: &str) -> String {
    let named = command
        .split(|c: char| !c.is_alphanumeric() && !"._-/*".contains(c))
        .filter(|word| word.contains(['/', '.']) && !word.contains(".."))
        .map(|path| path.trim_start_matches("/app/").trim_start_matches("./"))
        .filter(|path| path.starts_with(char::is_alphanumeric));
    let data = DATA_DIRS.map(|name| format!("**/{name}"));
    let kept: BTreeSet<String> = named.map(str::to_owned).chain(outputs).chain(data).collect();
    let exceptions: String = kept.iter().map(|path| format!("    --exclude=!{path} \\\n")).collect();
    format!(
        "COPY --from=build --exclude=* \\\n{exceptions}    --exclude=**/.env* --exclude=**/node_modules /app .\n"
    )
}

/// Installs Debian packages.
pub fn apt_install(packages: &[&str]) -> String {
    format!(
        "RUN apt-get update && apt-get install -y --no-install-recommends {} && rm -rf /var/lib/apt/lists/*\n",
        packages.join(" ")
    )
}

/// Ends a Dockerfile with a start command. Procfiles are written for Bash, which also replaces itself with
/// the last program, so that the program receives the stop signal.
pub fn start(command: &str) -> String {
    format!("{}CMD [\"bash\", \"-c\", {}]\n", expose(PORT), Value::from(command))
}

/// Declares the port that the application listens on.
pub fn expose(port: u16) -> String {
    format!("ENV PORT={port}\nEXPOSE {port}\n")
}

/// Checks that a name or relative path from the project has no special meaning in a Dockerfile or a shell.
pub(super) fn word(text: &str) -> Result<&str, Unsupported> {
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || "._-/".contains(c));
    if !is_plain || text.is_empty() || text.starts_with(['-', '/']) || text.contains("..") {
        return Err(Unsupported::Feature(format!("the name {text:?}")));
    }
    Ok(text)
}
