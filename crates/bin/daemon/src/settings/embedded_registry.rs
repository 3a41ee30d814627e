//! The settings of Gantry's own registry: its address, its storage, other registries, and who may use it.

use super::flags::{option, switch};
use super::{SettingsError, age, bad, flag, number};
use clap::Arg;
use gantry_registry::{Remote, Retention, Role};
use gantry_s3::Address;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// How long a cache keeps an image after its last pull, unless a setting says it.
const DEFAULT_CACHE_TTL: Duration = Duration::from_secs(30 * 24 * 3600);

/// The settings from the daemon's flags `--registry-…`, or from the flags of `gantry registry`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EmbeddedRegistrySettings {
    /// The address to listen at; `None`: there is no registry.
    pub listen: Option<SocketAddr>,
    /// Its certificate, with the intermediate certificates.
    pub tls_cert: Option<PathBuf>,
    /// The certificate's key.
    pub tls_key: Option<PathBuf>,
    /// File with users and bcrypt hashes of their passwords.
    pub htpasswd: Option<PathBuf>,
    /// Whether everybody may pull without a password.
    pub anonymous_pull: bool,
    /// The token server.
    pub token: TokenIssuer,
    /// Which images without a tag are kept; `None`: all.
    pub untagged: Option<Retention>,
    /// The bucket that has its images; `None`: its folder has them.
    pub storage: Option<Address>,
    /// Whether blobs pass through the registry, although clients could fetch them from the bucket.
    pub no_redirect: bool,
    /// Whether it only serves pulls.
    pub read_only: bool,
    /// The registry that it is a cache of.
    pub cache_of: Option<Remote>,
    /// How long that cache keeps an image after its last pull.
    pub keep_unused: Option<Duration>,
    /// The registries that it copies to.
    pub replicas: Vec<Remote>,
    /// The file with its credentials for other registries.
    pub remote_auth: Option<PathBuf>,
}

/// The token server whose tokens the registry accepts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TokenIssuer {
    /// Address of the token server.
    pub realm: Option<String>,
    /// Name of this registry at the token server.
    pub service: Option<String>,
    /// The issuer that the tokens must name.
    pub issuer: Option<String>,
    /// PEM file with the certificates (or public keys) of the signer.
    pub certificate: Option<PathBuf>,
}

impl EmbeddedRegistrySettings {
    /// Stores one setting. Returns false if the name is unknown here.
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

    /// Refuses incomplete settings.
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
                "--read-only, --cache-of and --replicate-to exclude each other",
            ));
        }
        match (&self.cache_of, self.keep_unused, self.untagged) {
            (None, Some(_), _) => Err(SettingsError::RegistryFlags("--keep-unused needs --cache-of")),
            (Some(_), _, Some(_)) => Err(SettingsError::RegistryFlags(
                "a cache takes --keep-unused, not --keep-untagged or --keep-last",
            )),
            _ => Ok(()),
        }
    }

    /// What the registry is for.
    pub fn role(&self) -> Role {
        match self.cache_of.clone() {
            Some(upstream) => Role::Cache { upstream, keep: self.keep_unused.unwrap_or(DEFAULT_CACHE_TTL) },
            None if self.read_only => Role::ReadOnly,
            None => Role::Origin(self.replicas.clone()),
        }
    }
}

/// Returns the flags for these settings, each with a prefix.
pub(crate) fn flags(prefix: &str) -> Vec<Arg> {
    let option = |name, value, help| option(&format!("{prefix}{name}"), value, help);
    let switch = |name, help| switch(&format!("{prefix}{name}"), help);
    vec![
        option("listen", "ADDRESS", "Serve the registry at this address"),
        option(
            "storage",
            "s3://BUCKET/PREFIX",
            "Store images in S3. Credentials are found as by the AWS tools; ?endpoint=URL&region=NAME&ca=FILE names another server",
        ),
        switch("no-redirect", "Serve blobs through the registry, instead of redirecting to signed S3 URLs"),
        switch(
            "read-only",
            "Serve only pulls. Any number of such registries can share a bucket with one that writes",
        ),
        option("cache-of", "HOST[/PATH]", "Act as a pull-through cache of that registry"),
        option("keep-unused", "AGE", "How long the cache keeps an image after its last pull [default: 30d]"),
        option(
            "replicate-to",
            "HOST[/PATH]",
            "Replicate all images, pushes and deletions to that registry, repeatable",
        ),
        option(
            "remote-auth",
            "FILE",
            "Credentials for those registries: a config.json as `docker login` writes it",
        ),
        option("tls-cert", "FILE", "TLS certificate with its intermediates, reloaded on change"),
        option("tls-key", "FILE", "TLS key"),
        option("htpasswd", "FILE", "Users in the format of htpasswd -B, reloaded on change"),
        switch("anonymous-pull", "Allow pulls without authentication"),
        option(
            "keep-untagged",
            "AGE",
            "Remove an untagged image after this time, such as 30d or 12h [default: never]",
        ),
        option("keep-last", "NUMBER", "Keep this many untagged images per repository, whatever their age"),
        option("auth-token-realm", "URL", "Token server that clients are sent to"),
        option("auth-token-service", "NAME", "Name of this registry at the token server"),
        option("auth-token-issuer", "NAME", "Issuer of the tokens"),
        option("auth-token-certificate", "FILE", "Certificates or public keys of the issuer"),
    ]
}

fn remote(name: &str, value: &str) -> Result<Remote, SettingsError> {
    let expected = "HOST[:PORT][/PATH], with a dot or a port; --insecure-registry allows http, --remote-auth has credentials";
    // A password is not for messages.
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
