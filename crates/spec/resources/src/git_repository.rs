//! Git repositories that Gantry deploys from (docs/guides/deploy-from-git.md).

use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::digest::Digest;
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Leaves room for the suffixes of a preview and of a service in a DNS label.
const MAX_NAME_LEN: usize = 24;
/// The highest value of [`Previews::max`], which bounds the size of the status.
const MAX_PREVIEWS: usize = 20;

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
    /// Name of the secret with an access token for the repository.
    pub token_secret: String,
    /// Name of the secret that authenticates webhooks. If empty, all webhooks are rejected.
    pub webhook_secret: String,
    /// Settings of preview environments.
    pub previews: Previews,
    /// Change this number to deploy the branch again, and to retry failed previews.
    pub force_update: u64,
    /// The user with whose permissions deployments run. Set by the daemon.
    pub user: String,
}

impl Default for GitRepository {
    fn default() -> Self {
        Self {
            url: String::new(),
            branch: "main".to_owned(),
            directory: String::new(),
            poll_seconds: 60,
            provider: None,
            token_secret: String::new(),
            webhook_secret: String::new(),
            previews: Previews::default(),
            force_update: 0,
            user: String::new(),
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
}

impl Default for Previews {
    fn default() -> Self {
        let (branches, domain) = Default::default();
        Self { branches, forks: false, domain, ttl_seconds: 3 * 24 * 60 * 60, max: 5 }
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
    /// The end of the last deployment's output.
    pub log: String,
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

    /// Splits the URL into `SCHEME://HOST[:PORT]` and the repository's path without `.git`.
    pub fn origin_and_path(&self) -> (&str, &str) {
        let host = self.url.find("://").map_or(0, |at| at + "://".len());
        let (origin, path) =
            self.url.split_at(self.url[host..].find('/').map_or(self.url.len(), |at| host + at));
        let path = path.trim_matches('/');
        (origin, path.strip_suffix(".git").unwrap_or(path))
    }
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
        let is_http = it.url.starts_with("https://") || it.url.starts_with("http://");
        // The messages do not quote the URL, because it may contain a password.
        require(!it.url.contains('@'), "URL", "must not contain credentials. Store the token in a secret")?;
        let is_url = (is_http || it.url.starts_with("git://"))
            && consists_of(&it.url, b"-._~:/[]+")
            && !it.url.contains("..")
            && !it.origin_and_path().1.is_empty();
        require(is_url, "URL", "expected a URL such as https://git.example.org/team/shop.git")?;
        require(!it.branch.is_empty(), "Branch", "must not be empty")?;
        let is_inside = !it.directory.starts_with('/') && it.directory.split('/').all(|part| part != "..");
        require(is_inside, "Directory", "expected a relative path inside the repository")?;
        require(is_http || it.provider.is_none(), "Provider", "requires an HTTP or HTTPS URL")?;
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
        assert_eq!(valid.origin_and_path(), ("https://example.org:3000", "a/b"));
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
