//! Settings of the built-in registry: listen address, storage, caching, replication and authentication.

use super::flags::{option, switch};
use super::{SettingsError, age, bad, flag, number};
use clap::Arg;
use gantry_registry::{Remote, Retention, Role};
use gantry_s3::Address;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Default retention period for images in a pull-through cache, measured from the time an image was last
/// pulled.
const DEFAULT_CACHE_TTL: Duration = Duration::from_secs(30 * 24 * 3600);

/// Registry settings, from the daemon's `--registry-…` flags or the flags of `gantry registry`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EmbeddedRegistrySettings {
    /// Listen address. If `None`, the daemon does not run a registry.
    pub listen: Option<SocketAddr>,
    /// Path of the TLS certificate, including any intermediates.
    pub tls_cert: Option<PathBuf>,
    /// Path of the TLS private key.
    pub tls_key: Option<PathBuf>,
    /// Path of an htpasswd file with bcrypt password hashes.
    pub htpasswd: Option<PathBuf>,
    /// Whether pulls are allowed without authentication.
    pub anonymous_pull: bool,
    /// Token authentication settings.
    pub token: TokenIssuer,
    /// Retention policy for untagged images, or `None` to keep them all.
    pub untagged: Option<Retention>,
    /// S3 location for images, or `None` to store them in the data directory.
    pub storage: Option<Address>,
    /// Whether to proxy blobs instead of redirecting clients to the bucket.
    pub no_redirect: bool,
    /// Whether the registry only serves pulls.
    pub read_only: bool,
    /// The upstream registry, if this registry is a pull-through cache.
    pub cache_of: Option<Remote>,
    /// How long the cache keeps an image after its last pull. `None` means 30 days.
    pub keep_unused: Option<Duration>,
    /// Registries to replicate to.
    pub replicas: Vec<Remote>,
    /// Path of a `config.json` with credentials for the upstream or replica registries.
    pub remote_auth: Option<PathBuf>,
}

/// The token server whose tokens the registry accepts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TokenIssuer {
    /// URL of the token server.
    pub realm: Option<String>,
    /// Name of this registry at the token server.
    pub service: Option<String>,
    /// Required issuer of the tokens.
    pub issuer: Option<String>,
    /// PEM file with the certificates or public keys used to verify token signatures.
    pub certificate: Option<PathBuf>,
}

impl EmbeddedRegistrySettings {
    /// Applies one setting. Returns `false` if `name` is not a setting of the built-in registry.
    pub(crate) fn apply(&mut self, name: &str, value: &str) -> Result<bool, SettingsError> {
        let text = || Some(value.to_owned());
        match name {
            "listen" => self.listen = Some(number("registry-listen", value, "address:port")?),
            "tls-cert" => self.tls_cert = Some(value.into()),
            "tls-key" => self.tls_key = Some(value.into()),
            "htpasswd" => self.htpasswd = Some(value.into()),
            "anonymous-pull" => self.anonymous_pull = flag("registry-anonymous-pull", value)?,
            "keep-untagged" => {
                self.untagged.get_or_insert_default().age = age("registry-keep-untagged", value)?;
            }
            "keep-last" => {
                self.untagged.get_or_insert_default().newest =
                    number("registry-keep-last", value, "a number")?;
            }
            "storage" => self.storage = Some(Address::parse(value).map_err(SettingsError::RegistryStorage)?),
            "no-redirect" => self.no_redirect = flag("registry-no-redirect", value)?,
            "read-only" => self.read_only = flag("registry-read-only", value)?,
            "cache-of" => self.cache_of = Some(remote("registry-cache-of", value)?),
            "keep-unused" => self.keep_unused = Some(age("registry-keep-unused", value)?),
            "replicate-to" => {
                let replica = remote("registry-replicate-to", value)?;
                self.replicas.retain(|known| *known != replica);
                self.replicas.push(replica);
            }
            "remote-auth" => self.remote_auth = Some(value.into()),
            "auth-token-realm" => self.token.realm = text(),
            "auth-token-service" => self.token.service = text(),
            "auth-token-issuer" => self.token.issuer = text(),
            "auth-token-certificate" => self.token.certificate = Some(value.into()),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Rejects incomplete or conflicting settings.
    pub(crate) fn check(&self) -> Result<(), SettingsError> {
        let token = &self.token;
        let given = [
            token.realm.is_some(),
            token.service.is_some(),
            token.issuer.is_some(),
            token.certificate.is_some(),
        ];
        let by_token = given.contains(&true);
        if self.tls_cert.is_some() != self.tls_key.is_some() {
            return Err(SettingsError::IncompleteRegistryTls);
        }
        if by_token && given.contains(&false) {
            return Err(SettingsError::IncompleteToken);
        }
        if by_token && self.htpasswd.is_some() {
            return Err(SettingsError::TwoWaysIn);
        }
        if [self.read_only, self.cache_of.is_some(), !self.replicas.is_empty()]
            .iter()
            .filter(|it| **it)
            .count()
            > 1
        {
            return Err(SettingsError::RegistryFlags(
                "--read-only, --cache-of and --replicate-to are mutually exclusive",
            ));
        }
        match (&self.cache_of, self.keep_unused, self.untagged) {
            (None, Some(_), _) => Err(SettingsError::RegistryFlags("--keep-unused needs --cache-of")),
            (Some(_), _, Some(_)) => Err(SettingsError::RegistryFlags(
                "--keep-untagged and --keep-last cannot be used with --cache-of. To control how long a \
                 pull-through cache keeps images, use --keep-unused instead",
            )),
            _ => Ok(()),
        }
    }

    /// Returns the registry's role: origin, read-only or pull-through cache.
    pub fn role(&self) -> Role {
        match self.cache_of.clone() {
            Some(upstream) => Role::Cache { upstream, keep: self.keep_unused.unwrap_or(DEFAULT_CACHE_TTL) },
            None if self.read_only => Role::ReadOnly,
            None => Role::Origin(self.replicas.clone()),
        }
    }
}

/// Returns the flags for these settings, with `prefix` prepended to each name.
pub(crate) fn flags(prefix: &str) -> Vec<Arg> {
    let option = |name, value, help| option(&format!("{prefix}{name}"), value, help);
    let switch = |name, help| switch(&format!("{prefix}{name}"), help);
    vec![
        option("listen", "ADDRESS", "Address on which to serve the registry"),
        option(
            "storage",
            "s3://BUCKET/PREFIX",
            "Store the registry's images in S3. Credentials are read from the standard AWS sources. To use \
             an S3-compatible server, append ?endpoint=URL&region=NAME&ca=FILE to the location",
        ),
        switch("no-redirect", "Serve blobs through the registry instead of redirecting to presigned S3 URLs"),
        switch(
            "read-only",
            "Make the registry read-only. An S3 bucket can be shared by one writable registry and any \
             number of read-only registries",
        ),
        option(
            "cache-of",
            "HOST[/PATH]",
            "Run the registry as a pull-through cache of this upstream registry",
        ),
        option(
            "keep-unused",
            "AGE",
            "How long a pull-through cache keeps an image after its last pull [default: 30d]",
        ),
        option(
            "replicate-to",
            "HOST[/PATH]",
            "Replicate all images to this remote registry, including later pushes and deletions. May be \
             repeated",
        ),
        option(
            "remote-auth",
            "FILE",
            "Path to a file of credentials for upstream and replica registries. The file uses the \
             config.json format that `docker login` writes",
        ),
        option("tls-cert", "FILE", "Path to the registry's TLS certificate chain, reloaded on change"),
        option("tls-key", "FILE", "Path to the registry's TLS key"),
        option(
            "htpasswd",
            "FILE",
            "Path to a file of registry users, created with `htpasswd -B`. The registry reloads the file \
             when the file changes",
        ),
        switch("anonymous-pull", "Allow pulls from the registry without authentication"),
        option(
            "keep-untagged",
            "AGE",
            "How long the registry keeps untagged images, such as 30d or 12h [default: forever]",
        ),
        option(
            "keep-last",
            "NUMBER",
            "Number of untagged images that the registry keeps per repository, regardless of age",
        ),
        option("auth-token-realm", "URL", "URL of the token server that authenticates registry clients"),
        option("auth-token-service", "NAME", "Service name that identifies the registry to the token server"),
        option("auth-token-issuer", "NAME", "Required issuer of registry tokens"),
        option(
            "auth-token-certificate",
            "FILE",
            "Path to the certificates or public keys used to verify registry tokens",
        ),
    ]
}

fn remote(name: &str, value: &str) -> Result<Remote, SettingsError> {
    let expected = "HOST[:PORT][/PATH], where HOST must contain a dot or be followed by a port. To connect over plain HTTP, use --insecure-registry. To supply credentials, use --remote-auth (--registry-remote-auth for the daemon)";
    // Strip any credentials so that they do not appear in the error.
    Remote::parse(value).ok_or_else(|| bad(name, value.rsplit('@').next().unwrap_or_default(), expected))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(settings: &[(&str, &str)]) -> Result<(), SettingsError> {
        let mut registry = EmbeddedRegistrySettings::default();
        for (name, value) in settings {
            assert!(registry.apply(name, value)?, "{name}");
        }
        registry.check()
    }

    #[test]
    fn halves_are_refused() {
        assert!(told(&[("listen", "127.0.0.1:5000"), ("anonymous-pull", "true")]).is_ok());
        assert!(told(&[("tls-cert", "/c"), ("tls-key", "/k"), ("htpasswd", "/h")]).is_ok());
        assert!(matches!(told(&[("tls-cert", "/c")]), Err(SettingsError::IncompleteRegistryTls)));
        assert!(matches!(told(&[("auth-token-realm", "https://a")]), Err(SettingsError::IncompleteToken)));
        let token = [
            ("auth-token-realm", "https://a"),
            ("auth-token-service", "s"),
            ("auth-token-issuer", "i"),
            ("auth-token-certificate", "/c"),
        ];
        assert!(told(&token).is_ok());
        let both: Vec<_> = token.into_iter().chain([("htpasswd", "/h")]).collect();
        assert!(matches!(told(&both), Err(SettingsError::TwoWaysIn)));
        assert!(told(&[("listen", "everywhere")]).is_err());
    }

    #[test]
    fn a_registry_has_one_role() {
        let (cache, replica) = (("cache-of", "docker.io"), ("replicate-to", "b.example"));
        assert!(told(&[cache, ("keep-unused", "7d"), ("storage", "s3://b/p?region=r")]).is_ok());
        for wrong in [[cache, replica], [replica, ("read-only", "true")], [replica, ("keep-unused", "7d")]] {
            assert!(matches!(told(&wrong), Err(SettingsError::RegistryFlags(_))), "{wrong:?}");
        }
        for wrong in [("storage", "s3://anna:geheim@b"), ("cache-of", "anna:geheim@b.example")] {
            assert!(!gantry_model::error::chain(&told(&[wrong]).unwrap_err()).contains("geheim"));
        }
    }
}
