//! Reads a remote repository with the host's `git`.
//!
//! The repository is untrusted, so `git` runs without the host's configuration, credentials and hooks.

use super::environments::{BRANCH, Heads};
use super::process::{self, Tail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_resources::git_repository::{GitRepository, Provider, origin_and_path};
use std::path::Path;
use std::time::Duration;
use tokio::process::Command;

const LIST_TIMEOUT: Duration = Duration::from_secs(60);
const FETCH_TIMEOUT: Duration = Duration::from_mins(10);
/// The maximum size of the list of references, in bytes.
const MAX_OUTPUT: usize = 4 << 20;
/// The number of characters of an error message that are kept. The server chooses part of it.
const MAX_ERROR_LEN: usize = 500;
/// The daemon's variables that `git` needs to reach a server.
const VARIABLES: [&str; 9] = [
    "PATH",
    "http_proxy",
    "https_proxy",
    "HTTPS_PROXY",
    "no_proxy",
    "NO_PROXY",
    "ALL_PROXY",
    "SSL_CERT_FILE",
    "GIT_SSL_CAINFO",
];

/// A failure of `git`.
#[derive(Debug, thiserror::Error)]
pub enum GitError {
    #[error("failed to run git, which must be installed on every manager")]
    Run(#[from] std::io::Error),
    #[error("failed to read {url}: {message}")]
    Failed { url: String, message: String },
}

/// A repository, and the token that gives access to it.
pub struct Remote<'a> {
    pub spec: &'a GitRepository,
    pub token: Option<String>,
}

impl Remote<'_> {
    /// Returns the commits of all branches, and of the `others` references.
    pub async fn heads(&self, others: &[String]) -> Result<Heads, GitError> {
        let mut command = self.command();
        command.arg("ls-remote").args(others.is_empty().then_some("--heads"));
        command.args(["--", &self.url(), "refs/heads/*"]).args(others);
        let listed = self.run(&mut command, LIST_TIMEOUT).await?;
        let lines = listed.lines().filter_map(|line| line.split_once('\t'));
        // Patterns match the end of a reference.
        let wanted = lines.filter(|(_, name)| name.starts_with(BRANCH) || others.iter().any(|it| it == name));
        Ok(wanted.map(|(commit, name)| (name.to_owned(), commit.to_owned())).collect())
    }

    /// Writes the files of the latest commit of `reference` to `tree`, and returns the commit. Git's own
    /// files go to the empty directory `git_dir`.
    pub async fn check_out(&self, reference: &str, git_dir: &Path, tree: &Path) -> Result<String, GitError> {
        let git = async |words: &[&str]| {
            let mut command = self.command();
            command.env("GIT_DIR", git_dir).env("GIT_WORK_TREE", tree).current_dir(tree).args(words);
            self.run(&mut command, FETCH_TIMEOUT).await
        };
        git(&["init", "--quiet", "--template="]).await?;
        git(&["fetch", "--quiet", "--depth=1", "--no-tags", "--", &self.url(), reference]).await?;
        git(&["checkout", "--quiet", "--force", "--detach", "FETCH_HEAD"]).await?;
        Ok(git(&["rev-parse", "HEAD"]).await?.trim().to_owned())
    }

    /// Returns the URL to fetch from. GitLab redirects a project's URL that lacks `.git`.
    fn url(&self) -> String {
        let (origin, path) = origin_and_path(&self.spec.url);
        match self.spec.provider {
            Some(Provider::Gitlab) => format!("{origin}/{path}.git"),
            _ => self.spec.url.clone(),
        }
    }

    /// Returns the credentials for HTTP basic authentication.
    fn login(&self) -> Option<String> {
        let user = if self.spec.provider == Some(Provider::Gitlab) { "oauth2" } else { "x-access-token" };
        Some(STANDARD.encode(format!("{user}:{}", self.token.as_ref()?)))
    }

    fn command(&self) -> Command {
        let mut command = Command::new("git");
        command.env_clear().current_dir("/").stdin(std::process::Stdio::null());
        command.envs(VARIABLES.iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
        command.envs([
            ("GIT_ALLOW_PROTOCOL", "https:http:git"),
            // Without it, Git derives an address for its reflog from a DNS lookup, which may time out.
            ("GIT_COMMITTER_EMAIL", "gantry@localhost"),
            ("GIT_CONFIG_NOSYSTEM", "1"),
            ("GIT_TERMINAL_PROMPT", "0"),
        ]);
        // A redirect would take the token to another server.
        command.args(["-c", "http.followRedirects=false", "-c", "maintenance.auto=false"]);
        // Other users can read a command line, but not the environment.
        if let Some(login) = self.login() {
            command.envs([("GIT_CONFIG_COUNT", "1"), ("GIT_CONFIG_KEY_0", "http.extraHeader")]);
            command.env("GIT_CONFIG_VALUE_0", format!("Authorization: Basic {login}"));
        }
        command
    }

    async fn run(&self, command: &mut Command, timeout: Duration) -> Result<String, GitError> {
        let (stdout, stderr) = (Tail::new(MAX_OUTPUT), Tail::new(MAX_OUTPUT));
        let is_success = process::run(command, timeout, &stdout, &stderr).await?;
        let (stdout, stderr) = (stdout.text(), stderr.text());
        let message = match is_success {
            true if stdout.len() < MAX_OUTPUT => return Ok(stdout),
            true => "the repository has too many references".to_owned(),
            false if stderr.contains("returned error: 30") => {
                "the server responded with a redirect. Use the clone URL that it shows, usually with .git"
                    .to_owned()
            }
            false if stderr.contains("could not read Username") => {
                "the server requires a valid access token. Check the URL and the token's secret".to_owned()
            }
            // Git prints the server's error page, which may repeat the request's headers.
            false => [self.login(), self.token.clone()]
                .iter()
                .flatten()
                .fold(stderr, |text, secret| text.replace(secret, "REDACTED")),
        };
        let printable = message.trim().chars().map(|it| if it.is_control() { ' ' } else { it });
        Err(GitError::Failed { url: self.spec.url.clone(), message: printable.take(MAX_ERROR_LEN).collect() })
    }
}
