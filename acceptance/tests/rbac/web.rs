//! A curl-based HTTP client for the dashboard, registry and identity providers.

use crate::rbac::Fixture;
use acceptance::http::Response;
use acceptance::wait;
use serde_json::{Value, json};
use std::process::{Command, Stdio};

/// The dashboard URL on each node.
pub const DASHBOARD: &str = "http://127.0.0.1:9321";

/// An HTTP client on a node. Failed logins are rate-limited by source address, so each test uses its own.
#[derive(Clone)]
pub struct WebClient<'s> {
    site: &'s Fixture,
    node: usize,
    /// The source IP address.
    pub from: &'static str,
    flags: Vec<String>,
}

impl<'s> WebClient<'s> {
    pub fn new(site: &'s Fixture, node: usize, from: &'static str) -> Self {
        Self { site, node, from, flags: Vec::new() }
    }

    /// Returns a copy with additional curl flags.
    pub fn with(&self, flags: &[&str]) -> Self {
        Self {
            flags: self.flags.iter().cloned().chain(flags.iter().map(|flag| (*flag).to_owned())).collect(),
            ..self.clone()
        }
    }

    /// Sends a request. The status is 0 if there was no response.
    pub fn send(&self, method: &str, url: &str, body: &Value) -> Response {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--interface", self.from, "--request", method, url]);
        curl.args(["--write-out", "%{redirect_url}\n%{http_code}"]).args(&self.flags);
        if !body.is_null() {
            curl.args(["--header", "Content-Type: application/json", "--data-binary", &body.to_string()]);
        }
        curl.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = wait::finish(&mut self.site.spawn_on(self.node, curl)).expect("run curl");
        let text = String::from_utf8_lossy(&output.stdout);
        let (body, status) = text.rsplit_once('\n').expect("a status");
        Response { status: status.parse().expect("a number"), head: String::new(), body: body.to_owned() }
    }

    /// Sends a request to the dashboard.
    pub fn dashboard(&self, method: &str, path: &str, body: &Value) -> Response {
        self.send(method, &format!("{DASHBOARD}{path}"), body)
    }

    /// Sends a GET request to the dashboard.
    pub fn get(&self, path: &str) -> Response {
        self.dashboard("GET", path, &Value::Null)
    }

    /// Logs in to the dashboard and returns the session token.
    #[track_caller]
    pub fn session(&self, key: &Value) -> String {
        let reply = self.dashboard("POST", "/session", key);
        assert_eq!(reply.status, 200, "{reply:?}");
        reply.json()["Session"].as_str().expect("a session").to_owned()
    }

    /// Returns a copy that sends `token` as a bearer token.
    pub fn bearing(&self, token: &str) -> Self {
        self.with(&["--header", &format!("Authorization: Bearer {token}")])
    }

    /// Returns a copy that is logged in to the dashboard as `name`.
    #[track_caller]
    pub fn as_user(&self, name: &str) -> Self {
        self.bearing(&self.session(&json!({"User": name, "Password": crate::rbac::PASSWORD})))
    }

    /// Returns the audit log entries for this client's address, as `USER VERB KIND NAME OUTCOME`.
    pub fn audit(&self) -> Vec<String> {
        let all = self.site.cli(1).ok("audit --tail 10000 --format json");
        let lines = all.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        let own = lines.filter(|line| {
            line["From"].as_str().is_some_and(|from| from.split(' ').next() == Some(self.from))
        });
        let words = |line: Value| {
            let words = ["User", "Verb", "Kind", "Name", "Outcome"]
                .map(|name| line[name].as_str().unwrap_or_default());
            words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
        };
        own.map(words).collect()
    }

    /// Checks that the audit log has these lines.
    #[track_caller]
    pub fn has_left(&self, lines: &[&str]) {
        let log = self.audit();
        assert!(
            lines.iter().all(|line| log.iter().any(|own| own == line)),
            "not all of {lines:#?} are in {log:#?}"
        );
    }
}

/// Asserts that a response has `status` and contains `part`.
#[track_caller]
pub fn answers(reply: &Response, status: u16, part: &str) {
    assert!(
        reply.status == status && reply.body.contains(part),
        "expected {status} with {part:?}: {reply:?}"
    );
}
