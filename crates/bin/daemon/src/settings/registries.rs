//! Registry client settings: insecure registries, certificates, mirrors, proxies and the signature policy.

use super::SettingsError;
use super::value::{self, Expected, Redacted};
use gantry_http_client::{Config, InsecureHosts, Proxies};
use gantry_images::signature::Policy;
use gantry_images::{Mirror, Registries};
use gantry_model::reference::registry_at;
use std::path::PathBuf;

/// Settings for connecting to remote registries.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct RegistryAccess {
    /// Allow connections to this registry over plain HTTP or without certificate verification
    #[arg(long = "insecure-registry", value_name = "HOST|CIDR", help_heading = "Registries")]
    pub insecure_registries: Vec<String>,
    /// URL of a Docker Hub mirror
    #[arg(long = "registry-mirror", value_name = "URL", value_parser = Redacted(mirror))]
    pub registry_mirrors: Vec<Mirror>,
    /// Get the credentials for tasks' pulls from a registry from the program docker-credential-NAME
    #[arg(long = "credential-helper", value_name = "HOST=NAME", value_parser = credential_helper)]
    credential_helpers: Vec<(String, PathBuf)>,
    /// Path to the image signature policy, reloaded on every pull (docs/guides/image-signatures.md)
    #[arg(long, value_name = "FILE")]
    pub signature_policy: Option<PathBuf>,
    /// Directory of registry certificates, with one subdirectory named `HOST[:PORT]` per registry. A
    /// subdirectory holds CA certificates (*.crt) and client certificates (NAME.cert, NAME.key) [default:
    /// /etc/gantry/certs.d, /etc/docker/certs.d]
    #[arg(long, value_name = "DIR")]
    pub certs_dir: Vec<PathBuf>,
    /// Proxy URL for outgoing HTTP traffic (overrides HTTP_PROXY)
    #[arg(long, value_name = "URL", value_parser = secret)]
    http_proxy: Option<Secret>,
    /// Proxy URL for outgoing HTTPS traffic (overrides HTTPS_PROXY)
    #[arg(long, value_name = "URL", value_parser = secret)]
    https_proxy: Option<Secret>,
    /// Comma-separated list of hosts or IP addresses for which the proxy is skipped (overrides NO_PROXY)
    #[arg(long, value_name = "LIST", value_parser = secret)]
    no_proxy: Option<Secret>,
}

/// A string that may contain a password and is redacted in `Debug` output.
#[derive(Clone, PartialEq, Eq)]
struct Secret(String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

fn secret(value: &str) -> Result<Secret, Expected> {
    Ok(Secret(value.to_owned()))
}

fn mirror(value: &str) -> Result<Mirror, Expected> {
    Mirror::parse(value).map_err(|_| Expected("https://HOST[:PORT], without a path"))
}

/// Returns a registry's host and the executable of its credential helper.
fn credential_helper(value: &str) -> Result<(String, PathBuf), Expected> {
    let pair = value::pair(value).ok().filter(|(_, helper)| !helper.is_empty());
    let (host, helper) = pair.ok_or(Expected("HOST=NAME or HOST=/PATH"))?;
    let program = if helper.starts_with('/') { helper } else { format!("docker-credential-{helper}") };
    Ok((registry_at(&host).to_owned(), program.into()))
}

impl RegistryAccess {
    /// Creates the settings of a standalone registry, which takes its proxies from the environment.
    pub(crate) fn new(insecure_registries: Vec<String>, certs_dir: Vec<PathBuf>) -> Self {
        Self { insecure_registries, certs_dir, ..Self::default() }
    }

    /// Returns the proxy setting for `variable`, such as `HTTP_PROXY`. The daemon's flag takes precedence,
    /// followed by the uppercase and then the lowercase environment variable.
    fn proxy(&self, variable: &str) -> String {
        let flag = match variable {
            "HTTP_PROXY" => &self.http_proxy,
            "HTTPS_PROXY" => &self.https_proxy,
            _ => &self.no_proxy,
        };
        let env = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let value = flag.as_ref().map(|it| it.0.clone()).or_else(|| env(variable));
        value.or_else(|| env(&variable.to_ascii_lowercase())).unwrap_or_default()
    }

    /// Returns the proxy setting for `variable`, such as `HTTP_PROXY`, with credentials masked.
    pub fn shown_proxy(&self, variable: &str) -> String {
        let value = self.proxy(variable);
        match (value.find("://"), value.rfind('@')) {
            (Some(scheme), Some(at)) if at > scheme => {
                format!("{}xxxxx{}", &value[..scheme + 3], &value[at..])
            }
            (None, Some(at)) => format!("xxxxx{}", &value[at..]),
            _ => value,
        }
    }

    /// Builds the registry client configuration.
    ///
    /// # Errors
    ///
    /// Fails if a proxy setting is invalid or the signature policy cannot be read or parsed.
    pub fn registries(&self) -> Result<Registries, SettingsError> {
        let proxy = |variable| self.proxy(variable);
        let proxies = Proxies::new(&proxy("HTTP_PROXY"), &proxy("HTTPS_PROXY"), &proxy("NO_PROXY"));
        let mut registries = Registries {
            http: Config {
                insecure: InsecureHosts::new(&self.insecure_registries),
                proxies: proxies.map_err(SettingsError::Proxy)?,
                ..Config::default()
            },
            mirrors: self.registry_mirrors.clone(),
            credential_helpers: self.credential_helpers.iter().cloned().collect(),
            signature_policy: self.signature_policy.clone(),
            ..Registries::default()
        };
        self.signature_policy.as_deref().map(Policy::read).transpose().map_err(SettingsError::Signatures)?;
        if !self.certs_dir.is_empty() {
            registries.http.cert_dirs.clone_from(&self.certs_dir);
        }
        Ok(registries)
    }
}
