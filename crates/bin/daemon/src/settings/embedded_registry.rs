//! Settings of the built-in registry: listen address, storage, caching, replication and authentication.

use super::error::{Conflict, require};
use super::value::{self, Expected, Redacted};
use gantry_registry::{Remote, Retention, Role};
use gantry_s3::Address;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The heading of these settings in the daemon's help. The daemon prefixes their names with `registry-`.
pub(super) const HEADING: &str = "Built-in registry";
/// How long a pull-through cache keeps an image after its last pull, by default.
const DEFAULT_CACHE_TTL: Duration = Duration::from_hours(30 * 24);

/// Registry settings, from the daemon's `--registry-…` flags or the flags of `gantry registry`.
#[derive(Debug, Clone, clap::Args)]
pub struct EmbeddedRegistrySettings {
    /// Address and port on which to serve the registry
    #[arg(long, value_name = "ADDRESS", help_heading = HEADING)]
    pub listen: Option<SocketAddr>,
    /// Store the registry's images in S3. Credentials are read from the standard AWS sources. To use an
    /// S3-compatible server, append ?endpoint=URL&region=NAME&ca=FILE to the location
    #[arg(long, value_name = "s3://BUCKET/PREFIX", value_parser = Redacted(Address::parse))]
    pub storage: Option<Address>,
    /// Serve blobs through the registry instead of redirecting to presigned S3 URLs
    #[arg(long)]
    pub no_redirect: bool,
    /// Make the registry read-only. An S3 bucket can be shared by one writable registry and any number of
    /// read-only registries
    #[arg(long)]
    read_only: bool,
    /// Run the registry as a pull-through cache of this upstream registry
    #[arg(long, value_name = "HOST[/PATH]", value_parser = Redacted(remote))]
    cache_of: Option<Remote>,
    /// How long a pull-through cache keeps an image after its last pull [default: 30d]
    #[arg(long, value_name = "AGE", value_parser = value::duration)]
    keep_unused: Option<Duration>,
    /// Replicate all images to this remote registry, including later pushes and deletions
    #[arg(long, value_name = "HOST[/PATH]", value_parser = Redacted(remote))]
    replicate_to: Vec<Remote>,
    /// Path to a file of credentials for upstream and replica registries. The file uses the config.json
    /// format that `docker login` writes
    #[arg(long, value_name = "FILE")]
    pub remote_auth: Option<PathBuf>,
    /// Path to the registry's TLS certificate chain, reloaded on change
    #[arg(long, value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// Path to the registry's TLS key
    #[arg(long, value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
    /// Path to a file of registry users, created with `htpasswd -B` and reloaded on change
    #[arg(long, value_name = "FILE")]
    pub htpasswd: Option<PathBuf>,
    /// Allow pulls from the registry without authentication
    #[arg(long)]
    pub anonymous_pull: bool,
    /// How long the registry keeps untagged images, such as 30d or 12h [default: forever]
    #[arg(long, value_name = "AGE", value_parser = value::duration)]
    keep_untagged: Option<Duration>,
    /// Number of untagged images that the registry keeps per repository, regardless of age
    #[arg(long, value_name = "NUMBER")]
    keep_last: Option<usize>,
    /// URL of the token server that authenticates registry clients
    #[arg(long, value_name = "URL")]
    pub auth_token_realm: Option<String>,
    /// Service name that identifies the registry to the token server
    #[arg(long, value_name = "NAME")]
    pub auth_token_service: Option<String>,
    /// Required issuer of registry tokens
    #[arg(long, value_name = "NAME")]
    pub auth_token_issuer: Option<String>,
    /// Path to the certificates or public keys used to verify registry tokens
    #[arg(long, value_name = "FILE")]
    pub auth_token_certificate: Option<PathBuf>,
}

impl EmbeddedRegistrySettings {
    /// Rejects incomplete or conflicting settings.
    pub(crate) fn check(&self) -> Result<(), Conflict> {
        require(self.tls_cert.is_some() == self.tls_key.is_some(), "set --tls-cert and --tls-key together")?;
        let uses_tokens = self.auth_token_certificate.is_some();
        let token = [&self.auth_token_realm, &self.auth_token_service, &self.auth_token_issuer];
        require(
            token.iter().all(|it| it.is_some() == uses_tokens),
            "token authentication requires all of --auth-token-realm, --auth-token-service, \
             --auth-token-issuer and --auth-token-certificate",
        )?;
        require(
            !uses_tokens || self.htpasswd.is_none(),
            "set either --htpasswd or --auth-token-*, not both",
        )?;
        let is_cache = self.cache_of.is_some();
        let roles = u8::from(self.read_only) + u8::from(is_cache) + u8::from(!self.replicate_to.is_empty());
        require(roles <= 1, "--read-only, --cache-of and --replicate-to are mutually exclusive")?;
        require(is_cache || self.keep_unused.is_none(), "--keep-unused needs --cache-of")?;
        require(
            !is_cache || self.retention().is_none(),
            "--keep-untagged and --keep-last cannot be used with --cache-of. To control how long a \
             pull-through cache keeps images, use --keep-unused instead",
        )
    }

    /// Returns the retention policy for untagged images, or `None` to keep them all.
    pub fn retention(&self) -> Option<Retention> {
        Retention::new(self.keep_untagged, self.keep_last)
    }

    /// Returns the registry's role: origin, read-only or pull-through cache.
    pub fn role(&self) -> Role {
        // Both the file and the command line may name a replica.
        let all = &self.replicate_to;
        let distinct = all.iter().enumerate().filter(|(index, it)| !all[..*index].contains(it));
        match self.cache_of.clone() {
            Some(upstream) => Role::Cache { upstream, keep: self.keep_unused.unwrap_or(DEFAULT_CACHE_TTL) },
            None if self.read_only => Role::ReadOnly,
            None => Role::Origin(distinct.map(|(_, it)| it.clone()).collect()),
        }
    }
}

fn remote(value: &str) -> Result<Remote, Expected> {
    Remote::parse(value).ok_or(Expected(
        "HOST[:PORT][/PATH], where HOST must contain a dot or be followed by a port. To connect over plain \
         HTTP, use --insecure-registry. To supply credentials, use --remote-auth (--registry-remote-auth for \
         the daemon)",
    ))
}
