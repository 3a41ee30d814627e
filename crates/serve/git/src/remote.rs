//! Reaches a remote repository with the host's `git`.
//!
//! The repository is untrusted, so `git` runs without the host's configuration, credentials and hooks. The
//! URLs that a repository contains get its credentials only on its own server, and must otherwise be public.

use super::environments::{BRANCH, Heads, TAG};
use super::process::{self, Exit};
use super::ssh::Ssh;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_resources::git_repository::{GitRepository, GitUrl, Provider, origin_and_path};
use std::time::Duration;
use tokio::process::Command;

pub const LIST_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum size of the list of references, in bytes.
const MAX_REFERENCES_SIZE: u64 = 4 << 20;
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

/// A failure to read a repository.
#[derive(Debug, thiserror::Error)]
pub enum GitError {
    #[error("failed to run git, which must be installed on every manager")]
    Run(#[source] std::io::Error),
    #[error("failed to read {url}: {message}")]
    Failed { url: String, message: String },
    #[error("failed to read {0}: it has too many references or files")]
    TooMany(String),
    #[error("its URL is not that of a remote repository, or contains credentials")]
    InvalidUrl,
    #[error("{0} is neither the repository's own server nor a public one")]
    NotPublic(String),
}

/// A repository, and what gives access to it.
#[derive(Clone)]
pub struct Remote<'a> {
    pub spec: &'a GitRepository,
    pub url: String,
    /// The token, if this repository's server may get it.
    pub token: Option<String>,
    /// Set if the URL is that of an SSH server.
    pub ssh: Option<&'a Ssh>,
    /// Whether the server may get the deploy key and the token.
    has_credentials: bool,
    /// The checked addresses of a server that the user has not named, in the format of curl's `--resolve`.
    public_addresses: Option<String>,
}

impl<'a> Remote<'a> {
    pub fn new(spec: &'a GitRepository, token: Option<String>, ssh: Option<&'a Ssh>) -> Self {
        let url = match spec.provider {
            // GitLab redirects a project's URL that lacks `.git`.
            Some(Provider::Gitlab) if ssh.is_none() => {
                let (origin, path) = origin_and_path(&spec.url);
                format!("{origin}/{path}.git")
            }
            _ => spec.url.clone(),
        };
        Self { spec, url, token, ssh, has_credentials: true, public_addresses: None }
    }

    /// Returns whether `host` is the server that the user has named, and this repository is on it.
    pub fn is_own_host(&self, host: &str) -> bool {
        let web_url = self.spec.web_url();
        let mut own = [&self.spec.url, &web_url].into_iter().filter_map(|it| GitUrl::parse(it));
        self.public_addresses.is_none() && own.any(|it| it.host.eq_ignore_ascii_case(host))
    }

    /// Returns whether `url` has the scheme, host and port of that server's Git or web interface.
    pub fn is_own_origin(&self, url: &GitUrl<'_>) -> bool {
        let is_same = |own: &String| GitUrl::parse(own).is_some_and(|own| own.has_origin_of(url));
        self.public_addresses.is_none() && [&self.spec.url, &self.spec.web_url()].into_iter().any(is_same)
    }

    /// Returns the remote at a URL that this repository contains. Without `is_trusted` it gets no
    /// credentials, with which a fork could read other private repositories.
    pub async fn other(&self, url: &str, is_trusted: bool) -> Result<Self, GitError> {
        let joined = GitUrl::parse(&self.url).ok_or(GitError::InvalidUrl)?.join(url);
        let (own, url) =
            GitUrl::parse(&self.spec.url).zip(GitUrl::parse(&joined)).ok_or(GitError::InvalidUrl)?;
        let has_credentials = self.has_credentials && is_trusted;
        let same_server = |url| Self {
            url,
            token: self.token.clone().filter(|_| is_trusted),
            has_credentials,
            ..self.clone()
        };
        let has_only_key = self.ssh.is_some() && self.token.is_none() && url.scheme != "ssh";
        if self.is_own_origin(&url) && !(has_only_key && has_credentials) {
            return Ok(same_server(joined.clone()));
        } else if self.is_own_host(url.host) && (url.scheme == "ssh") != (own.scheme == "ssh") {
            // People clone over SSH, and deploy over HTTPS, or the other way around.
            return Ok(same_server(format!("{}{}", own.prefix, url.path.trim_start_matches('/'))));
        }
        // Only curl can be told which addresses to use.
        let (rewritten, port) = match url.scheme {
            "http" | "https" => (joined.clone(), url.port),
            _ => (format!("https://{}/{}", url.host, url.path.trim_start_matches('/')), 443),
        };
        let refused = || GitError::NotPublic(format!("{}:{port}", url.host));
        let found = match tokio::net::lookup_host(format!("{}:{port}", url.host)).await {
            Ok(found) => Vec::from_iter(found.map(|it| it.ip())),
            // Behind a proxy, external names often resolve only on the proxy.
            Err(_) if std::env::var_os("https_proxy").is_some() && rewritten.starts_with("https") => {
                Vec::new()
            }
            Err(error) => return Err(GitError::Failed { url: rewritten, message: error.to_string() }),
        };
        if !found.iter().copied().all(gantry_http_client::is_public) {
            return Err(refused());
        }
        let addresses = Vec::from_iter(
            found.iter().map(|it| if it.is_ipv6() { format!("[{it}]") } else { it.to_string() }),
        );
        let pinned = if found.is_empty() {
            String::new()
        } else {
            format!("{}:{port}:{}", url.host, addresses.join(","))
        };
        Ok(Self {
            url: rewritten,
            token: None,
            ssh: None,
            has_credentials: false,
            public_addresses: Some(pinned),
            ..*self
        })
    }

    /// Returns the commits of all branches, of the `others` references, and of the tags if production follows
    /// one.
    pub async fn heads(&self, others: &[String]) -> Result<Heads, GitError> {
        let (mut command, has_tags) = (self.command()?, !self.spec.tag.is_empty());
        command.arg("ls-remote");
        if others.is_empty() {
            command.arg("--heads").args(has_tags.then_some("--tags"));
        }
        command.args(["--", &self.url, "refs/heads/*"]).args(others).args(has_tags.then_some("refs/tags/*"));
        let listed = self.run(&mut command, LIST_TIMEOUT, MAX_REFERENCES_SIZE).await?;
        let listed = String::from_utf8_lossy(&listed);
        let lines = listed.lines().filter_map(|line| line.split_once('\t'));
        // Patterns match the end of a reference.
        let is_wanted = |name: &str| {
            name.starts_with(BRANCH) || name.starts_with(TAG) || others.iter().any(|it| it == name)
        };
        // The commit of an annotated tag comes after the tag's own ID, and replaces it.
        let wanted = lines.filter(|(_, name)| is_wanted(name));
        Ok(wanted
            .map(|(commit, name)| (name.trim_end_matches("^{}").to_owned(), commit.to_owned()))
            .collect())
    }

    /// Returns the value of the `Authorization` header.
    pub fn authorization(&self) -> Option<String> {
        let user = if self.spec.provider == Some(Provider::Gitlab) { "oauth2" } else { "x-access-token" };
        Some(format!("Basic {}", STANDARD.encode(format!("{user}:{}", self.token.as_ref()?))))
    }

    fn program(name: &str) -> Command {
        let mut command = Command::new(name);
        command.env_clear().current_dir("/");
        command.envs(VARIABLES.iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
        command
    }

    fn ssh_arguments(&self) -> Result<Option<Vec<String>>, GitError> {
        self.ssh.map(|ssh| ssh.arguments(self.has_credentials)).transpose().map_err(GitError::Run)
    }

    /// Returns the `ssh` command that reaches the server, if the URL is an SSH URL.
    pub fn ssh_command(&self) -> Result<Option<Command>, GitError> {
        let url = GitUrl::parse(&self.url).filter(|it| it.scheme == "ssh");
        let Some((url, arguments)) = url.zip(self.ssh_arguments()?) else { return Ok(None) };
        let mut command = Self::program("ssh");
        command.args(arguments).arg(format!("-p{}", url.port));
        command.args((!url.user.is_empty()).then(|| format!("-l{}", url.user)));
        command.args(["--", url.host.trim_matches(['[', ']'])]);
        Ok(Some(command))
    }

    pub fn command(&self) -> Result<Command, GitError> {
        let mut command = Self::program("git");
        command.envs([
            ("GIT_ALLOW_PROTOCOL", if self.ssh.is_some() { "https:http:ssh" } else { "https:http:git" }),
            // Without it, Git derives an address for its reflog from a DNS lookup, which may time out.
            ("GIT_COMMITTER_EMAIL", "gantry@localhost"),
            ("GIT_CONFIG_NOSYSTEM", "1"),
            ("GIT_SSH_VARIANT", "ssh"),
            ("GIT_TERMINAL_PROMPT", "0"),
        ]);
        command.envs(self.ssh_arguments()?.map(|it| ("GIT_SSH_COMMAND", format!("ssh {}", it.join(" ")))));
        // A redirect would take the token to another server.
        command.args(["-c", "http.followRedirects=false", "-c", "maintenance.auto=false"]);
        if let Some(addresses) = &self.public_addresses {
            command.arg("-c").arg(format!("http.curloptResolve={addresses}"));
        }
        // Other users can read a command line, but not the environment.
        if let Some(value) = self.authorization() {
            command.envs([("GIT_CONFIG_COUNT", "1"), ("GIT_CONFIG_KEY_0", "http.extraHeader")]);
            command.env("GIT_CONFIG_VALUE_0", format!("Authorization: {value}"));
        }
        Ok(command)
    }

    /// Runs a command, and returns its output of at most `limit` bytes.
    pub async fn run(
        &self,
        command: &mut Command,
        timeout: Duration,
        limit: u64,
    ) -> Result<Vec<u8>, GitError> {
        match process::run(command, timeout, limit).await.map_err(GitError::Run)? {
            Exit::Success(output) => Ok(output),
            Exit::TooLong => Err(GitError::TooMany(self.url.clone())),
            Exit::Failure(errors) => {
                Err(GitError::Failed { url: self.url.clone(), message: self.explain(errors) })
            }
        }
    }

    /// Adds a remedy to the errors of `git` or `ssh`, which are only text.
    fn explain(&self, errors: String) -> String {
        let has = |text: &str| errors.contains(text);
        if has("returned error: 30") {
            "the server responded with a redirect. Use the clone URL that it shows, usually with .git"
                .to_owned()
        } else if has("could not read Username") {
            "the server requires a valid access token. Check the URL and the token's secret".to_owned()
        } else if has("Permission denied (publickey") && self.has_credentials {
            format!(
                "the server has rejected the deploy key. Add this key to the repository: {}",
                self.spec.deploy_key
            )
        } else if has("Host key verification failed") {
            "the server does not have the pinned host key. If its key was changed on purpose, set the new one with \
             `gantry git update --host-key`"
                .to_owned()
        } else if self.ssh.is_some()
            && self.has_credentials
            && let Some((cause, _)) = errors.split_once("fatal: Could not read from remote")
        {
            let lines = cause
                .lines()
                .map(|line| line.trim_start_matches("error:").trim())
                .filter(|line| !line.is_empty());
            let cause = self.printable(&Vec::from_iter(lines).join(" "));
            format!(
                "{}. Check the URL, and that the repository has this deploy key: {}",
                cause.trim_end_matches('.'),
                self.spec.deploy_key
            )
        } else {
            self.printable(&errors)
        }
    }

    /// Shortens a server's message. It may repeat the request's headers.
    pub fn printable(&self, message: &str) -> String {
        let login = self.authorization().map(|it| it.replace("Basic ", ""));
        let text = [login, self.token.clone()]
            .iter()
            .flatten()
            .fold(message.to_owned(), |text, it| text.replace(it, "REDACTED"));
        text.trim().chars().map(|it| if it.is_control() { ' ' } else { it }).take(MAX_ERROR_LEN).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_deploy_key_alone_reads_an_https_submodule_over_ssh() {
        let spec = GitRepository {
            url: "git@10.0.0.1:team/shop.git".into(),
            deploy_key: "KEY".into(),
            ..GitRepository::default()
        };
        let ssh = Ssh::new(&spec, &Default::default()).unwrap();
        let theme = Remote::new(&spec, None, Some(&ssh))
            .other("https://10.0.0.1/team/theme.git", true)
            .await
            .unwrap();
        assert_eq!(theme.url, "git@10.0.0.1:team/theme.git");
        let errors =
            "error:\nerror: Not authorized.\nerror:\nfatal: Could not read from remote repository.\n";
        assert_eq!(
            theme.explain(errors.into()),
            "Not authorized. Check the URL, and that the repository has this deploy key: KEY"
        );
    }

    #[tokio::test]
    async fn only_the_own_server_gets_the_token_or_may_be_private() {
        let spec =
            GitRepository { url: "https://10.0.0.1/team/shop.git".to_owned(), ..GitRepository::default() };
        let remote = Remote::new(&spec, Some("token".to_owned()), None);
        let reach = async |from: &Remote<'_>, url, is_trusted| {
            from.other(url, is_trusted)
                .await
                .map_or("refused".to_owned(), |it| format!("{} {}", it.url, it.token.is_some()))
        };
        for (url, expected) in [
            ("../theme.git", "https://10.0.0.1/team/theme.git true"),
            ("git@10.0.0.1:team/theme.git", "https://10.0.0.1/team/theme.git true"),
            ("git@198.51.100.1:a/b", "https://198.51.100.1/a/b false"),
            ("https://10.0.0.1:8443/a", "refused"),
            ("http://10.0.0.1/a", "refused"),
            ("https://10.0.0.2/a", "refused"),
            ("http://localhost/a", "refused"),
            ("/srv/a", "refused"),
            ("file:///srv/a", "refused"),
        ] {
            assert_eq!(reach(&remote, url, true).await, expected, "{url}");
        }
        assert_eq!(reach(&remote, "../theme.git", false).await, "https://10.0.0.1/team/theme.git false");
        let public = remote.other("https://198.51.100.1/a/b", true).await.unwrap();
        assert_eq!(reach(&public, "https://10.0.0.1/team/theme.git", true).await, "refused");
    }
}
