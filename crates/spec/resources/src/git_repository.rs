//! Git repositories that Gantry deploys from (docs/guides/deploy-from-git.md).

mod status;
mod url;

pub use status::{Environment, EnvironmentState, GitDeployment, GitLog, GitStatus, OwnAddon};
pub use url::GitUrl;

use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::digest::Digest;
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// Leaves room for the suffixes of a preview and of a service in a DNS label.
const MAX_NAME_LEN: usize = 24;
/// The highest value of [`Previews::max`], which bounds the size of the status.
const MAX_PREVIEWS: usize = 20;
/// The maximum size of all names and values of a set of variables, in bytes.
const MAX_VARIABLES_SIZE: usize = 64 << 10;
/// The least memory limit of a container.
const MIN_BUILD_MEMORY: i64 = 6 << 20;
/// The maximum number of add-ons that each preview gets.
const MAX_PREVIEW_ADDONS: usize = 8;

/// A repository whose commits are deployed as the application with the resource's name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct GitRepository {
    /// Clone URL without credentials. The scheme is `https`, `http`, `git` or `ssh`, or it has the form
    /// `USER@HOST:PATH`.
    #[serde(rename = "URL")]
    pub url: String,
    /// The branch to deploy, unless `Tag` or `Commit` is set.
    pub branch: String,
    /// The tag to deploy. `*` matches digits and dots, and the highest version is deployed.
    pub tag: String,
    /// The commit to deploy, as 40 hexadecimal digits.
    pub commit: String,
    /// The application's directory in the repository. Empty for the root.
    pub directory: String,
    /// Seconds between two checks for new commits. 0 turns polling off.
    pub poll_seconds: u32,
    /// The hosting service, for commit statuses and pull requests.
    pub provider: Option<Provider>,
    /// Base URL of the provider's REST API, such as `https://example.org/gitlab/api/v4`. If empty, it is
    /// derived from `URL`.
    #[serde(rename = "APIURL")]
    pub api_url: String,
    /// Name of the secret with an access token for the repository.
    pub token_secret: String,
    /// Name of the secret that authenticates webhooks. If empty, all webhooks are rejected.
    pub webhook_secret: String,
    /// Name of a secret with registry credentials, in the format of Docker's `config.json`. Pull requests
    /// from forks do not get them.
    pub registry_secret: String,
    /// The public key of the SSH server, such as `ssh-ed25519 AAAA…`. If it is empty, the key of the first
    /// connection is pinned.
    pub host_key: String,
    /// The public key with which Gantry logs in to an SSH server. Set by the daemon.
    pub deploy_key: String,
    /// Its private key. Set by the daemon, and omitted from responses.
    pub private_key: String,
    /// Variables of production, for interpolation and as the file `.env`. Without a Compose file, they are
    /// the container's environment.
    pub variables: BTreeMap<String, String>,
    /// Variables of production that reach containers only as secrets. Responses have empty values, and an
    /// empty value in a request keeps the stored one.
    pub secret_variables: BTreeMap<String, String>,
    /// The number of changes to `SecretVariables`. Set by the daemon.
    pub secret_version: u64,
    /// The maximum size of a checkout in bytes, with its submodules and LFS objects.
    pub max_size: u64,
    /// The memory limit of each build step in bytes. 0 means half of the leader's memory, and -1 no limit.
    pub build_memory: i64,
    /// Settings of preview environments.
    pub previews: Previews,
    /// Change this number to deploy the latest commit again, even after a rollback, and to retry failed
    /// previews.
    pub force_update: u64,
    /// The user with whose permissions deployments run. Leave it empty to become that user.
    pub user: String,
    /// When that user was created, so that a later user with the same name does not count. Set by the daemon.
    pub user_created_at: Option<Time>,
}

impl Default for GitRepository {
    fn default() -> Self {
        Self {
            url: String::new(),
            branch: "main".to_owned(),
            tag: String::new(),
            commit: String::new(),
            directory: String::new(),
            poll_seconds: 60,
            provider: None,
            api_url: String::new(),
            token_secret: String::new(),
            webhook_secret: String::new(),
            registry_secret: String::new(),
            host_key: String::new(),
            deploy_key: String::new(),
            private_key: String::new(),
            variables: BTreeMap::new(),
            secret_variables: BTreeMap::new(),
            secret_version: 0,
            max_size: 2 << 30,
            build_memory: 0,
            previews: Previews::default(),
            force_update: 0,
            user: String::new(),
            user_created_at: None,
        }
    }
}

/// A Git hosting service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "GitProvider")]
pub enum Provider {
    /// GitHub or GitHub Enterprise Server.
    Github,
    /// GitLab.
    Gitlab,
    /// Gitea or Forgejo.
    Gitea,
}

/// Settings of preview environments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct Previews {
    /// The branches that get previews: a name, or a prefix followed by `*`. Empty for none.
    pub branches: String,
    /// Whether open pull requests from forks get previews.
    pub forks: bool,
    /// The domain under which previews get hostnames. If empty, previews have no HTTP routes.
    pub domain: String,
    /// Seconds after its last deployment at which a preview is removed.
    #[serde(rename = "TTLSeconds")]
    pub ttl_seconds: u32,
    /// Maximum number of previews at a time.
    pub max: usize,
    /// Variables for the previews of branches, which do not get those of production.
    pub variables: BTreeMap<String, String>,
    /// Their secret variables, in the same form as those of production.
    pub secret_variables: BTreeMap<String, String>,
    /// The number of changes to those. Set by the daemon.
    pub secret_version: u64,
    /// The add-ons in whose place each preview gets one of its own, by name.
    pub addons: BTreeMap<String, PreviewData>,
    /// Names of the external secrets, external configs and add-ons that the previews of branches may use.
    pub allow: Vec<String>,
}

impl Default for Previews {
    fn default() -> Self {
        let (branches, domain, variables, secret_variables, secret_version, addons, allow) =
            Default::default();
        let (forks, ttl_seconds, max) = (false, 3 * 24 * 60 * 60, 5);
        Self {
            branches,
            forks,
            domain,
            ttl_seconds,
            max,
            variables,
            secret_variables,
            secret_version,
            addons,
            allow,
        }
    }
}

/// The data with which a preview's own add-on starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "GitPreviewData")]
pub enum PreviewData {
    /// No data.
    Empty,
    /// The data in the add-on's latest backup or archive. A pull request from a fork gets none.
    Copy,
}

/// Replaces the values of secret variables in a log.
pub fn redact_values<'v>(log: String, values: impl Iterator<Item = &'v String>) -> String {
    // Redacting a shorter value would garble the log, and so reveal it.
    let mut lines = Vec::from_iter(values.flat_map(|it| it.lines()).filter(|it| it.len() >= 4));
    // One value may contain another.
    lines.sort_by_key(|it| std::cmp::Reverse(it.len()));
    lines.into_iter().fold(log, |log, line| log.replace(line, "REDACTED"))
}

impl GitRepository {
    /// Returns the value that [`GitStatus::observed_spec`] has once the controller has seen this spec. It
    /// does not allow guessing the secrets, whose changes show in `secret_version`.
    pub fn digest(&self) -> String {
        let mut spec = serde_json::json!(self);
        Self::redact(&mut spec);
        Digest::from_content(spec.to_string().as_bytes()).hex()
    }

    /// Returns the value of [`GitStatus::observed_production`] for this spec.
    pub fn production_digest(&self) -> String {
        let Self { previews, poll_seconds, provider, api_url, webhook_secret, .. } = Self::default();
        Self { previews, poll_seconds, provider, api_url, webhook_secret, ..self.clone() }.digest()
    }

    /// Returns the value of [`GitStatus::observed_previews`] for this spec.
    pub fn previews_digest(&self) -> String {
        let Previews { branches, forks, ttl_seconds, max, .. } = Previews::default();
        let previews = Previews { branches, forks, ttl_seconds, max, ..self.previews.clone() };
        Self { previews, directory: self.directory.clone(), ..Self::default() }.digest()
    }

    /// Returns the branch that production follows, unless it follows a tag or has a fixed commit.
    pub fn production_branch(&self) -> Option<&str> {
        (self.tag.is_empty() && self.commit.is_empty()).then_some(&self.branch)
    }

    /// Returns the repository's URL over HTTP, from which the address of the provider's API is derived.
    pub fn web_url(&self) -> String {
        let Some(url) = GitUrl::parse(&self.url).filter(|it| it.scheme == "ssh") else {
            return self.url.clone();
        };
        match self.api_url.rsplit_once("/api/").filter(|(base, _)| base.contains("://")) {
            Some((base, _)) => format!("{base}/{}", url.path),
            None => format!("https://{}/{}", url.host, url.path),
        }
    }

    /// Returns the names of the secrets that the repository uses.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        [&self.token_secret, &self.webhook_secret, &self.registry_secret]
            .into_iter()
            .filter(|it| !it.is_empty())
    }
}

/// Splits a URL into `SCHEME://HOST[:PORT]` and its path, without outer slashes and without `.git`.
pub fn origin_and_path(url: &str) -> (&str, &str) {
    let host = url.find("://").map_or(0, |at| at + "://".len());
    let (origin, path) = url.split_at(url[host..].find('/').map_or(url.len(), |at| host + at));
    let path = path.trim_matches('/');
    (origin, path.strip_suffix(".git").unwrap_or(path))
}

fn is_http(url: &str) -> bool {
    url.starts_with("https://") || url.starts_with("http://")
}

/// Returns whether a URL has no credentials, query, escapes or parent directories.
fn is_plain(url: &str) -> bool {
    consists_of(url, b"-._~:/[]+") && !url.contains("..")
}

fn check_variables(
    field: &'static str,
    plain: &BTreeMap<String, String>,
    secret: &BTreeMap<String, String>,
) -> Result<(), FieldError> {
    let all = || plain.iter().chain(secret);
    if all().any(|(name, _)| name.is_empty() || !consists_of(name, b"_")) {
        return Err(FieldError::new(field, "a name must consist of letters, digits and underscores"));
    }
    if let Some(name) = plain.keys().find(|name| secret.contains_key(*name)) {
        return Err(FieldError::new(field, format!("{name} is also a secret variable")));
    }
    if all().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MAX_VARIABLES_SIZE {
        return Err(FieldError::new(field, "must not exceed 64 KiB. Use a config for large values"));
    }
    Ok(())
}

/// Returns whether `text` has only ASCII letters, digits and bytes of `others`.
fn consists_of(text: &str, others: &[u8]) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || others.contains(&byte))
}

impl Resource for GitRepository {
    const KIND: &'static str = "git-repository";
    const NOUN: &'static str = "Git repository";
    const DESCRIPTION: &'static str = "Git repositories whose commits are deployed";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Service;
    type Spec = Self;
    type Status = GitStatus;

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        let require =
            |holds: bool, field, reason: &str| holds.then_some(()).ok_or(FieldError::new(field, reason));
        let name = &metadata.name;
        let is_name = name.starts_with(|first: char| first.is_ascii_lowercase())
            && consists_of(name, b"-")
            && *name == name.to_lowercase()
            && name.len() <= MAX_NAME_LEN;
        let reason =
            format!("use up to {MAX_NAME_LEN} lowercase letters, digits and -, starting with a letter");
        require(is_name, "name", &reason)?;
        let it: Self = from_value(spec)?;
        let has_memory = matches!(it.build_memory, -1 | 0 | MIN_BUILD_MEMORY..);
        require(has_memory, "BuildMemory", "must be at least 6 MiB, 0 for the default, or -1 for no limit")?;
        // The messages do not quote the URL, because it may contain a password.
        let reason = match it.url.contains('@') && is_http(&it.url) {
            true => "must not contain credentials. Store the token in a secret",
            false => {
                "expected a URL such as https://git.example.org/team/shop.git or git@git.example.org:team/shop.git"
            }
        };
        let url = GitUrl::parse(&it.url).ok_or(FieldError::new("URL", reason))?;
        require(it.production_branch() != Some(""), "Branch", "must not be empty")?;
        require(it.tag.is_empty() || it.commit.is_empty(), "Tag", "cannot be combined with Commit")?;
        let is_tag = consists_of(&it.tag, b"-._/+@*") && it.tag.matches('*').count() <= 4;
        require(is_tag, "Tag", "expected a tag such as v1.2.0, or a pattern such as v*")?;
        let is_commit =
            it.commit.len() == 40 && it.commit.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'));
        require(it.commit.is_empty() || is_commit, "Commit", "expected all 40 digits of a commit")?;
        let is_key = it.host_key.split(' ').count() == 2 && consists_of(&it.host_key, b" -@.+/=");
        require(
            it.host_key.is_empty() || is_key,
            "HostKey",
            "expected a type and a key, as in ssh-ed25519 AAAA…",
        )?;
        require(it.max_size > 0, "MaxSize", "must be positive")?;
        let is_inside = !it.directory.starts_with('/') && it.directory.split('/').all(|part| part != "..");
        require(is_inside, "Directory", "expected a relative path inside the repository")?;
        require(
            url.scheme != "git" || it.provider.is_none(),
            "Provider",
            "requires an HTTP, HTTPS or SSH URL",
        )?;
        let is_api = it.api_url.is_empty() || is_http(&it.api_url) && is_plain(&it.api_url);
        require(is_api, "APIURL", "expected a URL such as https://example.org/gitlab/api/v4")?;
        check_variables("Variables", &it.variables, &it.secret_variables)?;
        check_variables("Previews.Variables", &it.previews.variables, &it.previews.secret_variables)?;
        let addons = &it.previews.addons;
        let are_addons = addons.keys().all(|name| !name.is_empty() && consists_of(name, b"-"));
        let reason = format!("expected the names of up to {MAX_PREVIEW_ADDONS} add-ons");
        require(are_addons && addons.len() <= MAX_PREVIEW_ADDONS, "Previews.Addons", &reason)?;
        let are_names = it.previews.allow.iter().all(|name| consists_of(name, b"-_."));
        require(are_names, "Previews.Allow", "expected names of secrets, configs or add-ons")?;
        // Polling would exceed GitHub's limit of 60 anonymous requests an hour.
        let is_anonymous = it.provider == Some(Provider::Github) && it.token_secret.is_empty();
        require(!(is_anonymous && it.previews.forks), "Previews.Forks", "requires a token on GitHub")?;
        require(it.provider.is_some() || !it.previews.forks, "Previews.Forks", "requires a provider")?;
        require(consists_of(&it.previews.domain, b"-."), "Previews.Domain", "expected a domain name")?;
        let is_pattern = !it.previews.branches.trim_end_matches('*').contains('*');
        require(is_pattern, "Previews.Branches", "* is allowed only at the end")?;
        require(it.previews.ttl_seconds > 0, "Previews.TTLSeconds", "must be positive")?;
        require(it.previews.max <= MAX_PREVIEWS, "Previews.Max", &format!("must not exceed {MAX_PREVIEWS}"))?;
        Ok(it)
    }

    fn redact(spec: &mut Value) {
        spec.as_object_mut().map(|it| it.remove("PrivateKey"));
        for path in ["/SecretVariables", "/Previews/SecretVariables"] {
            let variables = spec.pointer_mut(path).and_then(Value::as_object_mut);
            variables.into_iter().flatten().for_each(|(_, value)| *value = "".into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_git_repository_cannot_name_local_files_programs_or_credentials() {
        let metadata = Metadata { name: "shop".to_owned(), ..Metadata::default() };
        let parse = |spec| GitRepository::parse(&metadata, &spec);
        let valid = parse(json!({"URL": "https://example.org:3000/a/b.git"})).unwrap();
        assert_eq!(origin_and_path(&valid.url), ("https://example.org:3000", "a/b"));
        for url in
            ["/srv/a", "file:///a", "ext::sh", "--upload-pack=x", "https://u:hunter2@h/a", "http://h/a?b"]
        {
            let error = parse(json!({"URL": url})).unwrap_err();
            assert!(error.field == "URL" && !error.reason.contains("hunter2"), "{url}");
        }
        assert_eq!(
            parse(json!({"URL": "git://h/a", "Directory": "a/../.."})).unwrap_err().field,
            "Directory"
        );
    }
}
