//! The REST APIs of GitHub, GitLab and Gitea: commit statuses and pull requests.

use super::environments::{BRANCH, is_fork};
use bytes::Bytes;
use gantry_http_client::Config;
use gantry_resources::git_repository::{
    Environment, EnvironmentState, GitRepository, Provider, origin_and_path,
};
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum size of a response, in bytes. GitHub sends about 20 KiB for each pull request.
const MAX_RESPONSE: usize = 8 << 20;
/// The maximum number of pages of open pull requests.
const MAX_PAGES: u32 = 10;

/// A failed request. It never contains the response's body, which may repeat the token.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error("the token is not valid in an HTTP header")]
    Request(#[from] http::Error),
    #[error(transparent)]
    Send(#[from] gantry_http_client::Error),
    #[error("the server responded with {0}. Check the URL, the provider and the token's permissions")]
    Status(StatusCode),
    #[error("the server's response is incomplete or not the expected JSON")]
    Response,
    #[error("the server did not respond in time")]
    Timeout,
    #[error("the repository has more than {MAX_PAGES} pages of open pull requests")]
    TooMany,
}

/// The API of one repository.
pub struct Api<'a> {
    pub provider: Provider,
    pub spec: &'a GitRepository,
    pub token: Option<&'a str>,
    pub http: &'a Config,
}

/// A response's body, and whether its `Link` header (RFC 8288) names a next page.
struct Page {
    body: Bytes,
    has_next: bool,
}

impl Api<'_> {
    fn url(&self, rest: &str) -> String {
        let url = self.spec.web_url();
        let (origin, path) = origin_and_path(&url);
        let host = origin.split("://").last().unwrap_or_default();
        let given = self.spec.api_url.trim_end_matches('/');
        // The path under which the server is served. Only GitLab has more segments after it than OWNER/NAME.
        let prefix = match self.provider {
            Provider::Gitlab => origin_and_path(given).1.strip_suffix("api/v4").unwrap_or_default(),
            _ => &path[..path.rmatch_indices('/').nth(1).map_or(0, |(at, _)| at + 1)],
        };
        let base = match self.provider {
            _ if !given.is_empty() => given.to_owned(),
            Provider::Github if host == "github.com" || host.ends_with(".ghe.com") => {
                format!("https://api.{host}")
            }
            Provider::Github => format!("{origin}/{prefix}api/v3"),
            Provider::Gitlab => format!("{origin}/api/v4"),
            Provider::Gitea => format!("{origin}/{prefix}api/v1"),
        };
        let path = path.strip_prefix(prefix).unwrap_or(path);
        match self.provider {
            Provider::Gitlab => format!("{base}/projects/{}/{rest}", path.replace('/', "%2F")),
            _ => format!("{base}/repos/{path}/{rest}"),
        }
    }

    /// Sets the status of an environment's commit, which links to `link`.
    pub async fn report(&self, environment: &Environment, link: Option<String>) -> Result<(), ProviderError> {
        // GitLab rejects a status for a commit that is on none of the project's branches.
        if self.provider == Provider::Gitlab && is_fork(&environment.reference) {
            return Ok(());
        }
        let url = self.url(&format!("statuses/{}", environment.commit));
        self.send(Method::POST, url, status(self.provider, environment, link).to_string().into())
            .await
            .map(drop)
    }

    /// Returns the references of all open pull requests from forks. Fails instead of returning some of them,
    /// because the previews of the others would be removed.
    pub async fn forks(&self) -> Result<Vec<String>, ProviderError> {
        let url = self.url(match self.provider {
            Provider::Github => "pulls?state=open&per_page=100",
            Provider::Gitlab => "merge_requests?state=opened&per_page=100",
            Provider::Gitea => "pulls?state=open&limit=50",
        });
        let mut references = Vec::new();
        for number in 1..=MAX_PAGES {
            // The link itself is not followed, because it could take the token to another server.
            let page = self.send(Method::GET, format!("{url}&page={number}"), Bytes::new()).await?;
            let requests: Vec<Value> =
                serde_json::from_slice(&page.body).map_err(|_| ProviderError::Response)?;
            references.extend(requests.iter().filter_map(|request| fork_reference(self.provider, request)));
            if !page.has_next {
                return Ok(references);
            }
        }
        Err(ProviderError::TooMany)
    }

    async fn send(&self, method: Method, url: String, body: Bytes) -> Result<Page, ProviderError> {
        let mut request = Request::builder().method(method).uri(url);
        // GitHub rejects requests without a user agent.
        request =
            request.header(header::CONTENT_TYPE, "application/json").header(header::USER_AGENT, "gantry");
        if let Some(token) = self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(body)?;
        let exchange = async {
            let response = gantry_http_client::send(request, self.http).await?;
            if !response.status().is_success() {
                return Err(ProviderError::Status(response.status()));
            }
            let mut links = response.headers().get_all(header::LINK).iter().flat_map(|it| it.to_str());
            let has_next = links.any(|link| link.contains(r#"rel="next""#));
            let body = Limited::new(response.into_body(), MAX_RESPONSE).collect().await;
            Ok(Page { body: body.map_err(|_| ProviderError::Response)?.to_bytes(), has_next })
        };
        tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or(Err(ProviderError::Timeout))
    }
}

/// Returns the body that sets a commit status.
fn status(provider: Provider, environment: &Environment, link: Option<String>) -> Value {
    let name = &environment.application;
    let (state, description) = match (environment.state, provider) {
        (EnvironmentState::Deployed | EnvironmentState::Replaced, _) => {
            ("success", format!("Deployed as {name}"))
        }
        // The commit is not at fault, and no provider has a neutral state.
        (EnvironmentState::RolledBack, _) => ("success", format!("Not deployed: {name} stays rolled back")),
        (EnvironmentState::Unchanged, _) => ("success", format!("Nothing to change in {name}")),
        (EnvironmentState::Failed, Provider::Gitlab) => ("failed", format!("Run: gantry git logs {name}")),
        (EnvironmentState::Failed, _) => ("failure", format!("Run: gantry git logs {name}")),
        (_, Provider::Gitlab) => ("running", format!("Deploying as {name}")),
        _ => ("pending", format!("Deploying as {name}")),
    };
    let mut body = json!({"state": state, "context": format!("gantry/{name}"), "description": description});
    if let Some(link) = link {
        body["target_url"] = link.into();
    }
    // Otherwise GitLab picks any branch that contains the commit.
    if let Some(branch) = environment.reference.strip_prefix(BRANCH).filter(|_| provider == Provider::Gitlab)
    {
        body["ref"] = branch.into();
    }
    body
}

/// Returns the reference of a pull request in the target repository, unless it comes from that repository.
fn fork_reference(provider: Provider, request: &Value) -> Option<String> {
    let (source, target, namespace, number) = match provider {
        Provider::Gitlab => {
            (&request["source_project_id"], &request["target_project_id"], "merge-requests", &request["iid"])
        }
        _ => (&request["head"]["repo"]["id"], &request["base"]["repo"]["id"], "pull", &request["number"]),
    };
    let number = number.as_u64().filter(|_| source != target)?;
    Some(format!("refs/{namespace}/{number}/head"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_provider_has_its_api_url() {
        for (provider, url, expected) in [
            (Provider::Github, "https://github.com/a/b.git", "https://api.github.com/repos/a/b/x"),
            (Provider::Github, "https://example.org/a/b", "https://example.org/api/v3/repos/a/b/x"),
            (
                Provider::Gitlab,
                "https://gitlab.com/a/b/c.git",
                "https://gitlab.com/api/v4/projects/a%2Fb%2Fc/x",
            ),
            (Provider::Github, "https://corp.ghe.com/a/b", "https://api.corp.ghe.com/repos/a/b/x"),
            (Provider::Gitea, "http://h:3000/a/b.git", "http://h:3000/api/v1/repos/a/b/x"),
            (Provider::Gitea, "https://h/git/a/b/", "https://h/git/api/v1/repos/a/b/x"),
        ] {
            let spec = &GitRepository { url: url.to_owned(), ..GitRepository::default() };
            assert_eq!(Api { provider, spec, token: None, http: &Config::default() }.url("x"), expected);
        }
        let (url, api_url) = ("https://h/gitlab/a/b.git".into(), "https://h/gitlab/api/v4/".into());
        let spec = &GitRepository { url, api_url, ..GitRepository::default() };
        let api = Api { provider: Provider::Gitlab, spec, token: None, http: &Config::default() };
        assert_eq!(api.url("x"), "https://h/gitlab/api/v4/projects/a%2Fb/x");
    }

    #[test]
    fn only_pull_requests_from_forks_are_listed() {
        let github = |head| json!({"number": 7, "head": {"repo": head}, "base": {"repo": {"id": 1}}});
        assert_eq!(fork_reference(Provider::Github, &github(json!({"id": 1}))), None);
        // The repository is null after the fork was deleted.
        for fork in [json!({"id": 2}), Value::Null] {
            assert_eq!(fork_reference(Provider::Github, &github(fork)).unwrap(), "refs/pull/7/head");
        }
        let gitlab =
            |source| json!({"id": 99, "iid": 7, "source_project_id": source, "target_project_id": 1});
        assert_eq!(fork_reference(Provider::Gitlab, &gitlab(1)), None);
        assert_eq!(fork_reference(Provider::Gitlab, &gitlab(2)).unwrap(), "refs/merge-requests/7/head");
    }
}
