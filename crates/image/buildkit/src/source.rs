//! Remote sources. A client describes a remote source as a small LLB graph. The client then either reads
//! files from the source or builds from the source.
//!
//! buildx uses a remote source to look for a policy file next to a remote Dockerfile. Bake uses a remote
//! source to read a remote Bake file.

use crate::failure::Failure;
use crate::proto::pb::{FileActionCopy, SourceOp};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

/// Maps LLB Git attributes to URL query parameters.
const GIT_OPTIONS: [(&str, &str); 3] =
    [("git.checksum", "checksum"), ("git.keepgitdir", "keep-git-dir"), ("git.mtime", "mtime")];

/// A remote source. Must not be logged, because its URL may contain credentials.
#[derive(Clone, PartialEq, Eq)]
pub enum Source {
    /// A context URL as in `docker build URL`: a Git repository or an archive to unpack.
    Context(String),
    /// A single file, downloaded without unpacking.
    File {
        /// Download URL.
        url: String,
        /// File name chosen by the client.
        name: String,
    },
}

impl Source {
    /// Interprets a graph's source operation and the copies that follow it.
    pub(crate) fn read(source: &SourceOp, copies: &[FileActionCopy]) -> Result<Source, Failure> {
        if source.identifier.starts_with("git://") {
            return Ok(Source::Context(repository(source, copies)));
        }
        let url = source.identifier.clone();
        let name = source.attrs.get("http.filename").filter(|_| url.starts_with("http"));
        match (name, copies) {
            (Some(name), []) => Ok(Source::File { url, name: name.clone() }),
            (Some(_), [copy]) if copy.unpacks => Ok(Source::Context(url)),
            (Some(_), _) => {
                Err(Failure::unsupported("a subdirectory of a remote archive cannot be used as a context"))
            }
            (None, _) => Err(Failure::unsupported(
                "unsupported build source: expected a git repository or an HTTP URL",
            )),
        }
    }
}

/// Converts an LLB Git source into a build context URL. Each operation in `copies` narrows the context to a
/// subdirectory.
fn repository(source: &SourceOp, copies: &[FileActionCopy]) -> String {
    let (bare, fragment) = source.identifier.split_once('#').unwrap_or((&source.identifier, ""));
    let remote = source.attrs.get("git.fullurl").map_or(bare, String::as_str);
    // Over HTTP, only the `.git` suffix distinguishes a repository from an archive, but GitHub URLs may omit
    // it.
    let end = if remote.starts_with("http") && !remote.ends_with(".git") { ".git" } else { "" };
    let options = GIT_OPTIONS.iter().filter_map(|(attribute, name)| {
        Some(format!("{name}={}", utf8_percent_encode(source.attrs.get(*attribute)?, NON_ALPHANUMERIC)))
    });
    let submodules = source.attrs.contains_key("git.skipsubmodules").then(|| "submodules=false".to_owned());
    let query = options.chain(submodules).collect::<Vec<_>>().join("&");
    let (reference, dir) = fragment.split_once(':').unwrap_or((fragment, ""));
    let dirs: Vec<&str> = [dir].into_iter().chain(copies.iter().map(|copy| copy.from.as_str())).collect();
    format!("{remote}{end}{}{query}#{reference}:{}", if query.is_empty() { "" } else { "?" }, dirs.join("/"))
}
