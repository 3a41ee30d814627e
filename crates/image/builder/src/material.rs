//! Materials: the external inputs of a build, as recorded in its provenance.

/// An external input of a build, such as a base image, a downloaded file or a Git commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Material {
    /// Source URI, without credentials.
    pub uri: String,
    /// Digest algorithm: `sha256`, or `sha1` for Git commits.
    pub algorithm: &'static str,
    /// Hex-encoded digest.
    pub digest: String,
}

/// Strips the credentials, query and fragment from a URL, because they may contain secrets.
pub(crate) fn bare(address: &str) -> String {
    let address = address.split(['?', '#']).next().unwrap_or_default();
    match address.split_once("://") {
        Some((scheme, rest)) => {
            let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
            let host = host.rsplit('@').next().unwrap_or_default();
            format!("{scheme}://{host}/{path}")
        }
        None => address.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_tell_no_secrets() {
        assert_eq!(bare("https://me:secret@x.io/a/b.git?token=1#main"), "https://x.io/a/b.git");
        assert_eq!(bare("git@x.io:a/b.git"), "git@x.io:a/b.git");
    }
}
