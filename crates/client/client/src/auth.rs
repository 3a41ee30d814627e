//! Registry credentials, stored in Docker's `config.json` or by credential helpers.

use crate::error::{Error, Result};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use gantry_api::auth::AuthConfig;
use gantry_model::reference::Reference;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The key for Docker Hub in `config.json`.
pub const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// Docker's client configuration file, `config.json`.
#[derive(Debug, Clone)]
pub struct ConfigFile {
    path: PathBuf,
    content: Map<String, Value>,
    /// The `auths` of `DOCKER_AUTH_CONFIG`. They take precedence, and are never saved.
    overrides: Map<String, Value>,
}

/// Credentials for one registry.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    /// Registry username.
    pub user: String,
    /// Password, or empty if an identity token is used.
    pub password: String,
    /// Identity token issued by the registry, or empty if a password is used.
    pub token: String,
}

impl ConfigFile {
    /// Reads `config.json` from `dir`. A missing file is treated as empty.
    pub fn read(dir: &Path) -> Result<ConfigFile> {
        let path = dir.join("config.json");
        let content = match std::fs::read(&path) {
            Ok(bytes) if bytes.trim_ascii().is_empty() => Map::new(),
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|e| Error::invalid(format!("{} is not a valid JSON object: {e}", path.display())))?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Map::new(),
            Err(source) => return Err(Error::Io { operation: format!("read {}", path.display()), source }),
        };
        Ok(ConfigFile { path, content, overrides: Map::new() })
    }

    /// Adds the credentials in `text`, the value of `DOCKER_AUTH_CONFIG`. An empty value has none.
    pub fn with_overrides(mut self, text: &str) -> Result<ConfigFile> {
        if !text.is_empty() {
            // The parser's message could quote a password.
            let parsed = serde_json::from_str::<Value>(text).unwrap_or_default();
            self.overrides = parsed["auths"].as_object().cloned().ok_or_else(|| {
                Error::invalid(
                    r#"invalid DOCKER_AUTH_CONFIG: expected {"auths": {"HOST": {"auth": "BASE64"}}}"#,
                )
            })?;
        }
        Ok(self)
    }

    /// Returns a non-empty string setting, such as `detachKeys` or `psFormat`.
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.content.get(name).and_then(Value::as_str).filter(|text| !text.is_empty())
    }

    /// Sets a string setting, or removes it if `value` is `None`, and saves the file.
    pub fn set(&mut self, name: &str, value: Option<&str>) -> Result<()> {
        if self.setting(name) == value {
            return Ok(());
        }
        match value {
            Some(value) => self.content.insert(name.to_owned(), value.into()),
            None => self.content.remove(name),
        };
        self.write()
    }

    /// Returns the values of a string array setting.
    pub fn list(&self, name: &str) -> Vec<&str> {
        self.content
            .get(name)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect()
    }

    /// Returns the registries for which credentials may be stored, either in `config.json` or in the default
    /// credential store.
    pub fn servers(&self) -> BTreeSet<String> {
        let keys = |name: &str| self.content.get(name).and_then(Value::as_object).map(|object| object.keys());
        // Not every helper supports `list`.
        let listed = self.setting("credsStore").and_then(|helper| run_helper(helper, "list", "").ok());
        let listed: Option<Map<String, Value>> = listed.and_then(|text| serde_json::from_slice(&text).ok());
        let lists = [keys("auths"), keys("credHelpers"), listed.as_ref().map(Map::keys)];
        lists.into_iter().flatten().flatten().chain(self.overrides.keys()).cloned().collect()
    }

    /// Returns the proxy environment variables to set in containers that run on `daemon`. Each variable is
    /// returned in both uppercase and lowercase.
    pub fn proxies(&self, daemon: &str) -> BTreeMap<String, String> {
        const PROXY_VARIABLES: [(&str, &str); 5] = [
            ("httpProxy", "HTTP_PROXY"),
            ("httpsProxy", "HTTPS_PROXY"),
            ("noProxy", "NO_PROXY"),
            ("ftpProxy", "FTP_PROXY"),
            ("allProxy", "ALL_PROXY"),
        ];
        let proxies = self.content.get("proxies");
        let proxies = proxies.and_then(|proxies| proxies.get(daemon).or_else(|| proxies.get("default")));
        let value = |name: &str| proxies?.get(name)?.as_str().filter(|value| !value.is_empty());
        let set =
            PROXY_VARIABLES.iter().filter_map(|(name, variable)| Some((variable, value(name)?.to_owned())));
        set.flat_map(|(name, value)| [((*name).to_owned(), value.clone()), (name.to_lowercase(), value)])
            .collect()
    }

    /// Returns the name of the credential helper configured for a registry.
    pub fn helper(&self, server: &str) -> Option<String> {
        let own = self.content.get("credHelpers").and_then(|h| h.get(server)).and_then(Value::as_str);
        // An empty helper name overrides `credsStore` and selects file storage for this registry.
        own.or_else(|| self.setting("credsStore")).filter(|name| !name.is_empty()).map(str::to_owned)
    }

    /// Returns the stored credentials for a registry.
    pub fn credentials(&self, server: &str) -> Result<Option<Credentials>> {
        if let Some(credentials) = find_entry(&self.overrides, server) {
            return Ok(Some(credentials));
        }
        if let Some(helper) = self.helper(server) {
            return ask_helper(&helper, server);
        }
        Ok(self.content.get("auths").and_then(Value::as_object).and_then(|auths| find_entry(auths, server)))
    }

    /// Returns the `X-Registry-Auth` header value for an image's registry.
    pub fn header_for(&self, image: &str) -> Result<Option<String>> {
        let Ok(reference) = Reference::parse(image) else { return Ok(None) };
        let server = server_key(reference.domain());
        Ok(self.credentials(&server)?.map(|credentials| header(&credentials, &server)))
    }

    /// Returns a self-contained `config.json` document that includes all credentials, so that it works
    /// without credential helpers.
    pub fn whole(&self) -> Result<Value> {
        let mut auths = Map::new();
        for server in self.servers() {
            if let Some(credentials) = self.credentials(&server)? {
                auths.insert(server, entry(&credentials));
            }
        }
        Ok(json!({"auths": auths}))
    }

    /// Stores the credentials for `server`. If a credential helper is configured, the helper stores them.
    /// Otherwise, they are written to `config.json`, which has mode 0600.
    pub fn store(&mut self, server: &str, credentials: &Credentials) -> Result<CredentialLocation> {
        let (entry, kept) = if let Some(helper) = self.helper(server) {
            let secret =
                if credentials.token.is_empty() { &credentials.password } else { &credentials.token };
            let user = if credentials.token.is_empty() { credentials.user.as_str() } else { "<token>" };
            let input = json!({"ServerURL": server, "Username": user, "Secret": secret}).to_string();
            run_helper(&helper, "store", &input)?;
            // As in Docker, an empty entry records the registry and overwrites any previously stored
            // password.
            (json!({}), CredentialLocation::Helper)
        } else {
            (entry(credentials), CredentialLocation::File(self.path.clone()))
        };
        let auths = self.content.entry("auths").or_insert_with(|| Value::Object(Map::new()));
        if let Value::Object(auths) = auths {
            auths.insert(server.to_owned(), entry);
        }
        self.write()?;
        Ok(kept)
    }

    /// Removes a registry's credentials and returns whether any were stored.
    pub fn forget(&mut self, server: &str) -> Result<bool> {
        let erased = match self.helper(server).map(|helper| run_helper(&helper, "erase", server)) {
            Some(Err(error)) if !is_unknown_to_helper(&error) => return Err(error),
            outcome => matches!(outcome, Some(Ok(_))),
        };
        let Some(Value::Object(auths)) = self.content.get_mut("auths") else { return Ok(erased) };
        let keys: Vec<String> =
            auths.keys().filter(|key| bare_server(key) == bare_server(server)).cloned().collect();
        for key in &keys {
            auths.remove(key);
        }
        if !keys.is_empty() {
            self.write()?;
        }
        Ok(erased || !keys.is_empty())
    }

    fn write(&self) -> Result<()> {
        replace(&self.path, serde_json::to_string_pretty(&self.content).unwrap_or_default().as_bytes())
    }
}

/// Atomically replaces a configuration file, with mode 0600. If `path` is a symlink, its target is replaced.
pub fn replace(path: &Path, content: &[u8]) -> Result<()> {
    let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let dir = real.parent().unwrap_or(Path::new("."));
    let write = || {
        std::fs::create_dir_all(dir)?;
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        file.write_all(content)?;
        file.as_file().sync_all()?;
        file.persist(&real).map(drop).map_err(|refused| refused.error)
    };
    write().map_err(Error::io(format!("write {}", path.display())))
}

/// Encodes credentials as an `auths` entry of `config.json`.
fn entry(credentials: &Credentials) -> Value {
    let pair = format!("{}:{}", credentials.user, credentials.password);
    let mut entry = Map::from_iter([("auth".to_owned(), Value::String(STANDARD.encode(pair)))]);
    if !credentials.token.is_empty() {
        entry.insert("identitytoken".into(), Value::String(credentials.token.clone()));
    }
    Value::Object(entry)
}

/// The location in which credentials were stored.
#[derive(Debug, PartialEq, Eq)]
pub enum CredentialLocation {
    /// An external credential helper.
    Helper,
    /// The given file, unencrypted.
    File(PathBuf),
}

/// Returns the `config.json` key for a registry domain.
pub fn server_key(domain: &str) -> String {
    match domain {
        "docker.io" | "index.docker.io" | "" => DOCKER_HUB.to_owned(),
        other => other.to_owned(),
    }
}

/// Encodes credentials as an `X-Registry-Auth` header value.
pub fn header(credentials: &Credentials, server: &str) -> String {
    URL_SAFE.encode(json!(auth_config(credentials, server)).to_string())
}

/// Converts credentials to the API's `AuthConfig` object.
pub fn auth_config(credentials: &Credentials, server: &str) -> AuthConfig {
    let Credentials { user: username, password, token: identitytoken } = credentials.clone();
    AuthConfig {
        username,
        password,
        identitytoken,
        serveraddress: server.to_owned(),
        ..AuthConfig::default()
    }
}

fn bare_server(key: &str) -> &str {
    let key = key.trim_start_matches("https://").trim_start_matches("http://");
    key.split('/').next().unwrap_or(key)
}

fn find_entry(auths: &Map<String, Value>, server: &str) -> Option<Credentials> {
    // Older files use URLs such as https://host/v1/ as keys.
    let similar = || auths.iter().find(|(key, _)| bare_server(key) == bare_server(server)).map(|it| it.1);
    auths.get(server).or_else(similar).and_then(decode_entry)
}

fn decode_entry(entry: &Value) -> Option<Credentials> {
    let text = |name: &str| entry.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    let mut credentials =
        Credentials { user: text("username"), password: text("password"), token: text("identitytoken") };
    if let Ok(decoded) = STANDARD.decode(text("auth"))
        && let Ok(pair) = String::from_utf8(decoded)
        && let Some((user, password)) = pair.split_once(':')
    {
        credentials.user = user.to_owned();
        credentials.password = password.trim_end_matches('\0').to_owned();
    }
    (credentials != Credentials::default()).then_some(credentials)
}

/// Returns whether `error` means that a credential helper has no credentials for the server. The check
/// matches the message text, because the helper protocol has no error codes.
fn is_unknown_to_helper(error: &Error) -> bool {
    matches!(error, Error::Stream(text) if text.contains("credentials not found"))
}

fn ask_helper(helper: &str, server: &str) -> Result<Option<Credentials>> {
    let output = match run_helper(helper, "get", server) {
        Ok(output) => output,
        Err(error) if is_unknown_to_helper(&error) => return Ok(None),
        Err(error) => return Err(error),
    };
    let answer: Value = serde_json::from_slice(&output)
        .map_err(|source| Error::Answer { operation: format!("query docker-credential-{helper}"), source })?;
    let text = |name: &str| answer.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    let (user, secret) = (text("Username"), text("Secret"));
    Ok(Some(if user == "<token>" {
        Credentials { token: secret, ..Credentials::default() }
    } else {
        Credentials { user, password: secret, token: String::new() }
    }))
}

fn run_helper(helper: &str, verb: &str, input: &str) -> Result<Vec<u8>> {
    if helper.contains('/') {
        return Err(Error::invalid(format!(
            "invalid credential helper {helper:?}: the name must not contain slashes"
        )));
    }
    let program = format!("docker-credential-{helper}");
    let run = || -> std::io::Result<std::process::Output> {
        let mut child = Command::new(&program)
            .arg(verb)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(input.as_bytes())?;
        }
        child.wait_with_output()
    };
    let output = run().map_err(Error::io(format!("run {program} {verb}")))?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        return Err(Error::Stream(format!("{program} {verb}: {text}")));
    }
    Ok(output.stdout)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn credentials_from_the_environment_take_precedence_and_are_not_saved() {
        let (dir, text) = (tempfile::tempdir().unwrap(), r#"{"auths": {"a.test": {"auth": "ZW52OnB3"}}}"#);
        let mut file = ConfigFile::read(dir.path()).unwrap().with_overrides(text).unwrap();
        let stored = Credentials { user: "file".into(), password: "pw".into(), token: String::new() };
        for server in ["a.test", "b.test"] {
            file.store(server, &stored).unwrap();
        }
        let user = |file: &ConfigFile, server| file.credentials(server).unwrap().unwrap().user;
        assert_eq!([user(&file, "a.test"), user(&file, "b.test")], ["env", "file"]);
        assert_eq!(user(&ConfigFile::read(dir.path()).unwrap(), "a.test"), "file");
        assert!(file.with_overrides("user:hunter2").is_err_and(|it| !it.sentence().contains("hunter2")));
    }

    #[test]
    fn credentials_are_kept_for_their_owner_only_and_found_again() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = ConfigFile::read(dir.path()).unwrap();
        let given = Credentials { user: "u".into(), password: "p:w".into(), token: String::new() };
        file.store("localhost:5000", &given).unwrap();
        let mode = std::fs::metadata(dir.path().join("config.json")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let mut again = ConfigFile::read(dir.path()).unwrap();
        assert!(again.credentials("localhost:5000").unwrap() == Some(given));
        assert!(again.header_for("localhost:5000/app:1").unwrap().is_some());
        assert!(again.header_for("other/app").unwrap().is_none());
        assert!(again.forget("localhost:5000").unwrap());
        assert!(again.credentials("localhost:5000").unwrap().is_none());
    }

    #[test]
    fn docker_hub_is_found_under_its_old_names() {
        assert_eq!(server_key("docker.io"), DOCKER_HUB);
        assert_eq!(bare_server("https://index.docker.io/v1/"), "index.docker.io");
    }

    #[test]
    fn other_settings_survive() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("config.json"), r#"{"psFormat":"x","auths":null}"#).unwrap();
        let file = ConfigFile::read(dir.path()).unwrap();
        assert_eq!(file.setting("psFormat"), Some("x"));
        let proxies =
            r#"{"proxies":{"default":{"httpProxy":"a"},"unix:///x":{"noProxy":"b","ftpProxy":""}}}"#;
        std::fs::write(dir.path().join("config.json"), proxies).unwrap();
        let file = ConfigFile::read(dir.path()).unwrap();
        let names = |daemon: &str| file.proxies(daemon).into_keys().collect::<Vec<_>>();
        assert_eq!(names("unix:///y"), ["HTTP_PROXY", "http_proxy"]);
        assert_eq!(names("unix:///x"), ["NO_PROXY", "no_proxy"]);
        std::fs::write(dir.path().join("config.json"), "[").unwrap();
        assert!(ConfigFile::read(dir.path()).is_err());
    }
}
