//! Compose files that are elsewhere: `oci://NAME` in a registry, or a git repository. They are copied to this machine before
//! they are read.
//!
//! In a registry, an application is an artifact as `docker compose publish` makes it: a layer for each Compose file, and one for
//! each file that they extend or read variables from.

use super::local_host::LocalHost;
use crate::command::deploy::{self, Source};
use crate::context::Context;
use crate::error::{Error, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_api::artifact::Document;
use gantry_compose::Cause;
use gantry_endpoints::images::PullArtifact;
use gantry_model::digest::Digest;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The type of a layer with a Compose file.
pub const COMPOSE_FILE: &str = "application/vnd.docker.compose.file+yaml";
/// That of a file with variables.
pub const ENV_FILE: &str = "application/vnd.docker.compose.envfile";
/// The annotation with the name of a Compose file.
pub const FILE_NAME: &str = "com.docker.compose.file";
/// That with the name of a file with variables.
pub const ENV_NAME: &str = "com.docker.compose.envfile";
/// The annotation of files that are only extended.
const EXTENDED: &str = "com.docker.compose.extends";
/// The file into which all others are written that count together.
const MERGED_FILE: &str = "compose.yaml";
/// So many files of a project may be elsewhere.
const MAX_REMOTE_FILES: usize = 50;

/// Reads a project. Files that are elsewhere are copied when the project names them.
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
                let copied = copied.map_err(|error| error.about(&format!("get {address}")))?;
                here.copies.insert(address.clone(), copied);
            }
            _ => {
                super::warn(&error.unset);
                return Err(error.into());
            }
        }
    }
}

async fn copy(address: &str, context: &Context) -> Result<String> {
    let Some(name) = address.strip_prefix("oci://") else {
        let name: String = Digest::from_content(address.as_bytes()).hex().chars().take(16).collect();
        let is_short = address.starts_with("github.com/");
        let address = if is_short { format!("https://{address}") } else { address.to_owned() };
        let source = Source::find(&address, Some(&name))?;
        let file = deploy::compose_file(&source.dir)
            .ok_or_else(|| Error::invalid("the repository has no compose.yaml there"))?;
        return Ok(file.display().to_string());
    };
    let auth = context.config()?.header_for(name)?;
    let found = context.client.call_with_auth(PullArtifact { name: name.to_owned() }, auth).await?;
    let digest = Digest::parse(&found.digest).map_err(|error| Error::Stream(error.to_string()))?;
    let dir = deploy::sources().join(digest.hex());
    std::fs::create_dir_all(&dir).map_err(Error::io(format!("make {}", dir.display())))?;
    for (name, text) in files(found.documents)? {
        write(dir.join(name), &text)?;
    }
    Ok(dir.join(MERGED_FILE).display().to_string())
}

/// The files of an artifact. Those that count together become the documents of one, in their order.
fn files(documents: Vec<Document>) -> Result<BTreeMap<String, Vec<u8>>> {
    let mut files = BTreeMap::new();
    let mut whole: Vec<u8> = Vec::new();
    for Document { media_type, annotations, data } in documents {
        let text = STANDARD.decode(data).map_err(|error| Error::Stream(format!("read a layer: {error}")))?;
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
        // A registry can say anything.
        let is_plain =
            |name: &&String| !name.contains('/') && !matches!(name.as_str(), "" | "." | ".." | MERGED_FILE);
        let name = name.filter(is_plain).ok_or_else(|| Error::invalid("a file in it has no proper name"))?;
        files.insert(name.clone(), text);
    }
    if whole.is_empty() {
        return Err(Error::invalid("there is no Compose file in it"));
    }
    files.insert(MERGED_FILE.to_owned(), whole);
    Ok(files)
}

/// Writes a file, unless it is there with this content. Another command may be reading it.
fn write(path: PathBuf, text: &[u8]) -> Result<()> {
    if std::fs::read(&path).is_ok_and(|known| known == text) {
        return Ok(());
    }
    let operation = || format!("write {}", path.display());
    let dir = path.parent().unwrap_or(&path);
    let mut file = tempfile::NamedTempFile::new_in(dir).map_err(Error::io(operation()))?;
    std::io::Write::write_all(&mut file, text).map_err(Error::io(operation()))?;
    file.persist(&path).map_err(|error| Error::io(operation())(error.error)).map(drop)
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
