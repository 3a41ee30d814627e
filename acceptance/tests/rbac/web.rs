//! curl on a node, for the panel, the registry and providers.

use crate::rbac::Fixture;
use acceptance::http::Response;
use acceptance::wait;
use serde_json::{Value, json};
use std::process::{Command, Stdio};

/// Where each node serves its panel.
pub const DASHBOARD: &str = "http://127.0.0.1:9321";

/// A client on a node. Guesses are counted by address, so each case has one of its own.
#[derive(Clone)]
pub struct WebClient<'s> {
    site: &'s Fixture,
    node: usize,
    /// Its address.
    pub from: &'static str,
    flags: Vec<String>,
}

impl<'s> WebClient<'s> {
    pub fn new(site: &'s Fixture, node: usize, from: &'static str) -> Self {
        Self { site, node, from, flags: Vec::new() }
    }

    /// The same client with more flags of curl.
    pub fn with(&self, flags: &[&str]) -> Self {
        Self {
            flags: self.flags.iter().cloned().chain(flags.iter().map(|flag| (*flag).to_owned())).collect(),
            ..self.clone()
        }
    }

    /// The status is 0 if no answer came.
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

    /// Sends a request to the panel.
    pub fn dashboard(&self, method: &str, path: &str, body: &Value) -> Response {
        self.send(method, &format!("{DASHBOARD}{path}"), body)
    }

    /// Gets a path of the panel.
    pub fn get(&self, path: &str) -> Response {
        self.dashboard("GET", path, &Value::Null)
    }

    /// Logs in at the panel, and returns the session.
    #[track_caller]
    pub fn session(&self, key: &Value) -> String {
        let reply = self.dashboard("POST", "/session", key);
        assert_eq!(reply.status, 200, "{reply:?}");
        reply.json()["Session"].as_str().expect("a session").to_owned()
    }

    /// The same client with a session or a token.
    pub fn bearing(&self, token: &str) -> Self {
        self.with(&["--header", &format!("Authorization: Bearer {token}")])
    }

    /// The same client, logged in at the panel as a user.
    #[track_caller]
    pub fn as_user(&self, name: &str) -> Self {
        self.bearing(&self.session(&json!({"User": name, "Password": crate::rbac::PASSWORD})))
    }

    /// The lines of the audit log that are about this address: `USER VERB KIND NAME OUTCOME`.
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

/// Checks the status of a reply, and a part of its text.
#[track_caller]
pub fn answers(reply: &Response, status: u16, part: &str) {
    assert!(
        reply.status == status && reply.body.contains(part),
        "expected {status} with {part:?}: {reply:?}"
    );
}
