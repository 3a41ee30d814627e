//! Downloads remote Compose files from a registry (`oci://NAME`) or a Git repository before loading them.
//!
//! Registry artifacts use the `docker compose publish` format, with one layer per Compose file, extended file
//! and env file.

use super::local_host::LocalHost;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::source::{self, Source};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_api::artifact::Document;
use gantry_compose::Cause;
use gantry_endpoints::images::PullArtifact;
use gantry_model::digest::Digest;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Media type of a Compose file layer.
pub const COMPOSE_FILE: &str = "application/vnd.docker.compose.file+yaml";
/// Media type of an env file layer.
pub const ENV_FILE: &str = "application/vnd.docker.compose.envfile";
/// Annotation holding a Compose file's name.
pub const FILE_NAME: &str = "com.docker.compose.file";
/// Annotation holding an env file's name.
pub const ENV_NAME: &str = "com.docker.compose.envfile";
/// Annotation marking files that are referenced only through `extends`.
const EXTENDED: &str = "com.docker.compose.extends";
/// File into which the artifact's top-level Compose files are concatenated.
const MERGED_FILE: &str = "compose.yaml";
/// Maximum number of remote files per project.
const MAX_REMOTE_FILES: usize = 50;

/// Loads a project, downloading remote files as they are referenced.
pub async fn with_copies<T>(
    read: impl Fn(&LocalHost) -> Result<T, gantry_compose::Error>,
    context: &Context,
) -> Result<T> {
    let mut here = LocalHost::default();
    loop {
        let error = match read(&here) {
            Ok(read) => return Ok(read),
            Err(error) => error,
        };
        match &error.cause {
            Cause::Remote(address) if here.copies.len() < MAX_REMOTE_FILES => {
                let copied = copy(address, context).await;
                let copied = copied.map_err(|error| error.about(&format!("failed to fetch {address}")))?;
                here.copies.insert(address.clone(), copied);
            }
            _ => {
                warn_unset(&error.unset, context);
                return Err(error.into());
            }
        }
    }
}

/// Warns about each unset variable. If a value such as a password contains a literal `$`, the text
/// after the `$` is read as a variable name and replaced by an empty string. The warning lets the user notice
/// this.
pub fn warn_unset(unset: &[String], context: &Context) {
    warn_unset_with(unset, "If you meant a literal dollar sign, write $$", context);
}

/// Like [`warn_unset`], with another remedy.
pub(crate) fn warn_unset_with(unset: &[String], remedy: &str, context: &Context) {
    for name in unset {
        context.warn(format!("the variable {name} is not set, defaulting to an empty string. {remedy}"));
    }
}

/// Downloads an OCI artifact or a Git repository, and returns the path of its Compose file.
pub async fn copy(address: &str, context: &Context) -> Result<String> {
    let Some(name) = address.strip_prefix("oci://") else {
        let name: String = Digest::from_content(address.as_bytes()).hex().chars().take(16).collect();
        let is_short = address.starts_with("github.com/");
        let address = if is_short { format!("https://{address}") } else { address.to_owned() };
        let source = Source::find(&address, Some(&name))?;
        let file = source::compose_file(&source.dir)
            .ok_or_else(|| Error::invalid("no compose.yaml found at that path in the repository"))?;
        return Ok(file.display().to_string());
    };
    let auth = context.config()?.header_for(name)?;
    let found = context.client.call_with_auth(PullArtifact { name: name.to_owned() }, auth).await?;
    let digest = Digest::parse(&found.digest).map_err(|error| Error::Stream(error.to_string()))?;
    let dir = source::sources().join(digest.hex());
    std::fs::create_dir_all(&dir).map_err(Error::io(format!("create {}", dir.display())))?;
    for (name, text) in files(found.documents)? {
        write(dir.join(name), &text)?;
    }
    Ok(dir.join(MERGED_FILE).display().to_string())
}

/// Extracts an artifact's files. Top-level Compose files are joined, in order, into one multi-document YAML
/// file.
fn files(documents: Vec<Document>) -> Result<BTreeMap<String, Vec<u8>>> {
    let mut files = BTreeMap::new();
    let mut whole: Vec<u8> = Vec::new();
    for Document { media_type, annotations, data } in documents {
        let text = STANDARD
            .decode(data)
            .map_err(|error| Error::Stream(format!("failed to decode a layer: {error}")))?;
        let name = match media_type.as_str() {
            COMPOSE_FILE if !annotations.contains_key(EXTENDED) => {
                if !whole.is_empty() {
                    whole.extend_from_slice(b"\n---\n");
                }
                whole.extend(text);
                continue;
            }
            COMPOSE_FILE => annotations.get(FILE_NAME),
            ENV_FILE => annotations.get(ENV_NAME),
            _ => continue,
        };
        // File names from a registry are untrusted.
        let is_plain =
            |name: &&String| !name.contains('/') && !matches!(name.as_str(), "" | "." | ".." | MERGED_FILE);
        let name = name
            .filter(is_plain)
            .ok_or_else(|| Error::invalid("the artifact contains a file with an invalid name"))?;
        files.insert(name.clone(), text);
    }
    if whole.is_empty() {
        return Err(Error::invalid("the artifact contains no Compose file"));
    }
    files.insert(MERGED_FILE.to_owned(), whole);
    Ok(files)
}

/// Writes a file atomically, since another command may be reading it. Does nothing if the contents are
/// unchanged.
fn write(path: PathBuf, text: &[u8]) -> Result<()> {
    if std::fs::read(&path).is_ok_and(|known| known == text) {
        return Ok(());
    }
    gantry_client::auth::replace(&path, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(media_type: &str, annotations: &[(&str, &str)], text: &str) -> Document {
        let annotations = annotations.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Document {
            media_type: media_type.to_owned(),
            annotations: annotations.collect(),
            data: STANDARD.encode(text),
        }
    }

    #[test]
    fn files_that_count_together_become_one() {
        let found = files(vec![
            document(COMPOSE_FILE, &[(FILE_NAME, "compose.yaml")], "a: 1"),
            document(COMPOSE_FILE, &[(FILE_NAME, "compose.override.yaml")], "a: 2"),
            document(COMPOSE_FILE, &[(FILE_NAME, "base.yaml"), (EXTENDED, "true")], "b: 1"),
            document(ENV_FILE, &[(ENV_NAME, "x.env")], "C=1"),
        ]);
        let found = found.expect("files");
        assert_eq!(found["compose.yaml"], b"a: 1\n---\na: 2");
        assert_eq!((found["base.yaml"].as_slice(), found["x.env"].as_slice()), (&b"b: 1"[..], &b"C=1"[..]));
    }

    #[test]
    fn no_file_can_leave_its_directory() {
        for name in ["../x.env", "/etc/passwd", "..", "compose.yaml"] {
            let found =
                files(vec![document(COMPOSE_FILE, &[], "a: 1"), document(ENV_FILE, &[(ENV_NAME, name)], "")]);
            assert!(found.is_err(), "{name}");
        }
        assert!(files(vec![document("application/json", &[], "{}")]).is_err());
    }
}
