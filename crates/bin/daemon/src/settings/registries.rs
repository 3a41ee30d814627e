//! Registry client settings: insecure registries, certificates, mirrors, proxies and the signature policy.

use super::{SettingsError, bad};
use gantry_http_client::{Config, InsecureHosts, Proxies};
use gantry_images::signature::Policy;
use gantry_images::{Mirror, Registries};
use gantry_model::reference::registry_at;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Settings for connecting to remote registries.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RegistryAccess {
    /// Hosts or CIDR ranges of registries that may use plain HTTP or unverified certificates.
    pub insecure: Vec<String>,
    /// Directories of per-registry certificates. If empty, the defaults are used.
    pub certificates: Vec<PathBuf>,
    /// Mirrors of Docker Hub.
    pub mirrors: Vec<Mirror>,
    /// Executables of credential helpers by registry host.
    credential_helpers: BTreeMap<String, PathBuf>,
    /// Path of the policy that specifies the required image signatures.
    pub signature_policy: Option<PathBuf>,
    /// Proxies from flags or daemon.json.
    proxies: [Option<Secret>; 3],
}

/// A string that may contain a password and is redacted in `Debug` output.
#[derive(Clone, PartialEq, Eq)]
struct Secret(String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

/// Proxy flags and their corresponding environment variables.
const PROXIES: [(&str, &str); 3] =
    [("http-proxy", "HTTP_PROXY"), ("https-proxy", "HTTPS_PROXY"), ("no-proxy", "NO_PROXY")];

impl RegistryAccess {
    /// Applies one setting. Returns `false` if `name` is not a registry client setting.
    pub(crate) fn apply(&mut self, name: &str, value: &str) -> Result<bool, SettingsError> {
        match name {
            "insecure-registries" => self.insecure.push(value.to_owned()),
            "certs-dir" => self.certificates.push(value.into()),
            "signature-policy" => self.signature_policy = Some(value.into()),
            "credential-helpers" => {
                let parts =
                    value.split_once('=').filter(|(host, helper)| !host.is_empty() && !helper.is_empty());
                let (host, helper) = parts.ok_or_else(|| bad(name, value, "HOST=NAME or HOST=/PATH"))?;
                let program = if helper.starts_with('/') {
                    helper.to_owned()
                } else {
                    format!("docker-credential-{helper}")
                };
                self.credential_helpers.insert(registry_at(host).to_owned(), program.into());
            }
            "registry-mirrors" => {
                let mirror = Mirror::parse(value);
                self.mirrors
                    .push(mirror.map_err(|_| bad(name, value, "https://HOST[:PORT], without a path"))?);
            }
            _ => {
                let Some(place) = PROXIES.iter().position(|(flag, _)| *flag == name) else {
                    return Ok(false);
                };
                self.proxies[place] = Some(Secret(value.to_owned()));
            }
        }
        Ok(true)
    }

    /// Returns the proxy setting for `variable`, such as `HTTP_PROXY`. The daemon's flag takes precedence,
    /// followed by the uppercase and then the lowercase environment variable.
    fn proxy(&self, variable: &str) -> String {
        let place = PROXIES.iter().position(|(_, name)| *name == variable);
        match place.and_then(|place| self.proxies[place].as_ref()) {
            Some(value) => value.0.clone(),
            None => std::env::var(variable)
                .ok()
                .filter(|value| !value.is_empty())
                .or_else(|| std::env::var(variable.to_ascii_lowercase()).ok())
                .unwrap_or_default(),
        }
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
                insecure: InsecureHosts::new(&self.insecure),
                proxies: proxies.map_err(SettingsError::Proxy)?,
                ..Config::default()
            },
            mirrors: self.mirrors.clone(),
            credential_helpers: self.credential_helpers.clone(),
            signature_policy: self.signature_policy.clone(),
            ..Registries::default()
        };
        self.signature_policy.as_deref().map(Policy::read).transpose().map_err(SettingsError::Signatures)?;
        if !self.certificates.is_empty() {
            registries.http.cert_dirs.clone_from(&self.certificates);
        }
        Ok(registries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_name_mirrors_directories_and_proxies() {
        let mut reach = RegistryAccess::default();
        for (name, value) in [
            ("insecure-registries", "reg:5000"),
            ("certs-dir", "/certs"),
            ("registry-mirrors", "https://mirror.example/"),
            ("https-proxy", "http://user:geheim@proxy:3128"),
            ("no-proxy", "reg"),
        ] {
            assert!(reach.apply(name, value).unwrap(), "{name}");
        }
        assert!(!reach.apply("other", "x").unwrap());
        assert!(reach.apply("registry-mirrors", "mirror/path").is_err());
        assert_eq!(reach.shown_proxy("HTTPS_PROXY"), "http://xxxxx@proxy:3128");
        assert!(!format!("{reach:?}").contains("geheim"));
        let registries = reach.registries().unwrap();
        assert_eq!(registries.http.cert_dirs, [PathBuf::from("/certs")]);
        assert_eq!(registries.mirrors.len(), 1);
        reach.apply("http-proxy", "socks5://proxy").unwrap();
        assert!(matches!(reach.registries(), Err(SettingsError::Proxy(_))));
    }
}
