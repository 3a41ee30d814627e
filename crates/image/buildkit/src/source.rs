//! A source is files behind a URL. Clients name one by a small build graph, and then read its files or build from them.
//!
//! buildx looks for a policy beside a remote Dockerfile in this way, and `bake` reads a remote definition.

use crate::failure::Failure;
use crate::proto::pb::{FileActionCopy, SourceOp};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

/// Options of a git source, each with its name in the query of a URL.
const GIT_OPTIONS: [(&str, &str); 3] =
    [("git.checksum", "checksum"), ("git.keepgitdir", "keep-git-dir"), ("git.mtime", "mtime")];

/// Files behind a URL. The URL may have a password in it, so this can't be printed.
#[derive(Clone, PartialEq, Eq)]
pub enum Source {
    /// What `docker build URL` takes as its context: a git repository, or an archive that is unpacked.
    Context(String),
    /// One file as the server has it.
    File {
        /// Where it is.
        url: String,
        /// What the client calls it.
        name: String,
    },
}

impl Source {
    /// Reads the source of a graph, and the copies that follow it.
    pub(crate) fn read(source: &SourceOp, copies: &[FileActionCopy]) -> Result<Source, Failure> {
        if source.identifier.starts_with("git://") {
            return Ok(Source::Context(repository(source, copies)));
        }
        let url = source.identifier.clone();
        let name = source.attrs.get("http.filename").filter(|_| url.starts_with("http"));
        match (name, copies) {
            (Some(name), []) => Ok(Source::File { url, name: name.clone() }),
            (Some(_), [copy]) if copy.unpacks => Ok(Source::Context(url)),
            (Some(_), _) => Err(Failure::unsupported("a folder within a remote archive can't be a context")),
            (None, _) => Err(Failure::unsupported("a source must be a git repository or a file behind HTTP")),
        }
    }
}

/// The URL of a git source. Each copy enters a folder.
fn repository(source: &SourceOp, copies: &[FileActionCopy]) -> String {
    let (bare, fragment) = source.identifier.split_once('#').unwrap_or((&source.identifier, ""));
    let remote = source.attrs.get("git.fullurl").map_or(bare, String::as_str);
    // Over HTTP, only this end tells a repository from an archive. Repositories of GitHub may be named without it.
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
