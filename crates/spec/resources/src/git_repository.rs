//! Git repositories that Gantry deploys from (docs/guides/deploy-from-git.md).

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

/// A repository whose branch is deployed as the application with the resource's name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct GitRepository {
    /// Clone URL without credentials. The scheme is `https`, `http` or `git`.
    #[serde(rename = "URL")]
    pub url: String,
    /// The branch to deploy.
    pub branch: String,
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
    /// Variables for the Compose file of the deployed branch. Without a Compose file, they are the
    /// container's environment.
    pub variables: BTreeMap<String, String>,
    /// The memory limit of each build step in bytes. 0 means half of the leader's memory, and -1 no limit.
    pub build_memory: i64,
    /// Settings of preview environments.
    pub previews: Previews,
    /// Change this number to deploy the branch again, and to retry failed previews.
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
            directory: String::new(),
            poll_seconds: 60,
            provider: None,
            api_url: String::new(),
            token_secret: String::new(),
            webhook_secret: String::new(),
            registry_secret: String::new(),
            variables: BTreeMap::new(),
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
    /// Variables for the previews of branches, which do not get those of the deployed branch.
    pub variables: BTreeMap<String, String>,
    /// Names of the external secrets, external configs and add-ons that the previews of branches may use.
    pub allow: Vec<String>,
}

impl Default for Previews {
    fn default() -> Self {
        let (branches, domain, variables, allow) = Default::default();
        Self { branches, forks: false, domain, ttl_seconds: 3 * 24 * 60 * 60, max: 5, variables, allow }
    }
}

/// The deployments of a repository.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct GitStatus {
    /// The deployed branch and the previews.
    pub environments: Vec<Environment>,
    /// Why the last check failed. Empty if it succeeded.
    pub error: String,
    /// Number of accepted webhooks.
    pub webhooks: u64,
    /// Digest of the spec that the environments were last compared with.
    pub observed_spec: String,
    /// The value of `Previews.Branches` at that time.
    pub observed_branches: String,
}

/// An application that follows a branch or a pull request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
#[schemars(rename = "GitEnvironment")]
pub struct Environment {
    /// Name of the application.
    pub application: String,
    /// The Git reference, such as `refs/heads/main`.
    #[serde(rename = "Ref")]
    pub reference: String,
    /// The latest commit.
    pub commit: String,
    /// The state of that commit's deployment.
    pub state: EnvironmentState,
    /// The commit of the last successful deployment.
    pub deployed_commit: String,
    /// When the last deployment started or ended. `null` if there is no application to remove.
    pub updated_at: Option<Time>,
    /// Whether the provider has been told the result.
    pub is_reported: bool,
    /// The end of the output of the running or last deployment.
    pub log: String,
}

impl Environment {
    /// Returns the first twelve digits of the latest commit.
    pub fn short_commit(&self) -> &str {
        self.commit.get(..12).unwrap_or(&self.commit)
    }
}

/// The state of an environment's latest commit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "GitEnvironmentState")]
pub enum EnvironmentState {
    /// The commit waits to be deployed.
    #[default]
    Pending,
    /// The commit is being tested, built or deployed.
    Deploying,
    /// The commit was deployed.
    Deployed,
    /// A test, a build or the deployment failed.
    Failed,
    /// The preview has expired, or its branch has not changed since previews were turned on.
    Inactive,
}

impl GitRepository {
    /// Returns the value that [`GitStatus::observed_spec`] has once the controller has seen this spec.
    pub fn digest(&self) -> String {
        Digest::from_content(serde_json::json!(self).to_string().as_bytes()).hex()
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

fn check_variables(field: &'static str, variables: &BTreeMap<String, String>) -> Result<(), FieldError> {
    if variables.keys().any(|name| name.is_empty() || !consists_of(name, b"_")) {
        return Err(FieldError::new(field, "a name must consist of letters, digits and underscores"));
    }
    if variables.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MAX_VARIABLES_SIZE {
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
        require(!it.url.contains('@'), "URL", "must not contain credentials. Store the token in a secret")?;
        let is_url = (is_http(&it.url) || it.url.starts_with("git://"))
            && is_plain(&it.url)
            && !origin_and_path(&it.url).1.is_empty();
        require(is_url, "URL", "expected a URL such as https://git.example.org/team/shop.git")?;
        require(!it.branch.is_empty(), "Branch", "must not be empty")?;
        let is_inside = !it.directory.starts_with('/') && it.directory.split('/').all(|part| part != "..");
        require(is_inside, "Directory", "expected a relative path inside the repository")?;
        require(is_http(&it.url) || it.provider.is_none(), "Provider", "requires an HTTP or HTTPS URL")?;
        let is_api = it.api_url.is_empty() || is_http(&it.api_url) && is_plain(&it.api_url);
        require(is_api, "APIURL", "expected a URL such as https://example.org/gitlab/api/v4")?;
        check_variables("Variables", &it.variables)?;
        check_variables("Previews.Variables", &it.previews.variables)?;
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
