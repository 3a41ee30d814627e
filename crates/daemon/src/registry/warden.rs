//! The warden of the daemon's registry: the cluster's users and their rights for repositories.

use crate::daemon::Daemon;
use crate::http::ApiError;
use crate::rights::actor::unknown;
use crate::rights::{self, Actor, Source, Visit, credentials};
use futures_util::future::BoxFuture;
use gantry_registry::access::warden::{self, Client, Deed, Knock};
use gantry_registry::problem::Problem;
use gantry_rights::api::TOKEN_PREFIX;
use gantry_rights::record::Password;
use gantry_rights::{Act, Identity, Kind, Verb};
use http::StatusCode;
use std::collections::HashMap;
use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// How long a request waits for a daemon that starts.
const START: Duration = Duration::from_secs(20);
/// So many right passwords are remembered.
const PROVEN: usize = 10_000;

/// For a user at a place: a digest of the password that was right, and of the stored hash.
type Proven = HashMap<(String, Source), String>;

/// Decides for the registry. That is served before the rest of the daemon is open.
pub struct Warden {
    had_users: bool,
    daemon: watch::Sender<Option<Arc<Daemon>>>,
    /// Clients send their password with each request, and its hash is slow on purpose.
    proven: Mutex<Proven>,
    /// The layers of a push come at once. They must count as one guess, so they take turns.
    turn: tokio::sync::Mutex<()>,
}

impl fmt::Debug for Warden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Warden")
    }
}

impl Warden {
    /// Until it has a daemon, it knows only whether this node has had users.
    pub fn new(data_root: &Path) -> Self {
        Self {
            had_users: rights::has_had_users(data_root),
            daemon: watch::Sender::new(None),
            proven: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// Gives it the daemon, which is open now.
    pub fn serve(&self, daemon: Arc<Daemon>) {
        self.daemon.send_replace(Some(daemon));
    }

    async fn daemon(&self) -> Result<Arc<Daemon>, Problem> {
        let mut daemon = self.daemon.subscribe();
        let open = tokio::time::timeout(START, daemon.wait_for(Option::is_some)).await;
        let open = open.ok().and_then(|open| open.ok()?.clone());
        open.ok_or_else(|| {
            Problem::Waiting("the registry waits for its daemon, which knows the users".to_owned())
        })
    }

    async fn decide(&self, knock: Knock<'_>) -> Result<Pass, Problem> {
        let daemon = self.daemon().await?;
        let visit = Visit::new(&daemon.rights.audit, Source::Address(knock.peer), &knock.request);
        let act = act(knock.deed);
        match act {
            Some(act) => visit.is_about(act.verb.as_str(), act.kind.as_str(), act.name),
            None if knock.deed == Deed::LogIn => visit.is_about("login", "registry", ""),
            None => visit.is_about(Verb::Read.as_str(), Kind::Repository.as_str(), ""),
        }
        let actor = match self.identify(&daemon, &visit, knock.client, knock.deed).await {
            Ok(actor) => actor,
            Err(problem) => {
                visit.end(problem.status());
                return Err(problem);
            }
        };
        if let (Some(actor), Some(act)) = (&actor, act)
            && let Err(refusal) = actor.demand(&act)
        {
            visit.end(refusal.status);
            return Err(problem(refusal));
        }
        if matches!(knock.deed, Deed::LogIn | Deed::Push(_) | Deed::Delete(_)) {
            let may_go_on = actor.as_ref().is_none_or(Actor::is_unlimited) || knock.deed == Deed::LogIn;
            visit.begin().or_else(|error| if may_go_on { Ok(()) } else { Err(problem(error)) })?;
        }
        Ok(Pass { visit, actor })
    }

    /// The actor; `None` for a client that the registry's own settings have let in.
    async fn identify(
        &self,
        daemon: &Daemon,
        visit: &Visit,
        client: Client,
        deed: Deed<'_>,
    ) -> Result<Option<Actor>, Problem> {
        let known = match client {
            Client::Own { user, by, refusal } => {
                visit.is_of(&user, by);
                refusal.map_or(Ok(None), Err)
            }
            Client::Anonymous => {
                let refusal = problem(unknown(
                    "the cluster of this registry has users: log in with `docker login`. --registry-anonymous-pull lets everybody pull",
                ));
                // Every client begins so, to learn how to log in.
                if deed == Deed::LogIn {
                    visit.keep_quiet();
                    return Err(refusal);
                }
                Err(refusal)
            }
            // Each wrong password is written: the brake keeps them few.
            Client::Password { user, password } if !password.starts_with(TOKEN_PREFIX) => {
                return self.log_in(daemon, visit, user, &password).await.map(Some).map_err(problem);
            }
            Client::Password { user, password } => {
                self.log_in(daemon, visit, user, &password).await.map(Some).map_err(problem)
            }
        };
        known.inspect_err(|_| credentials::count_stranger(daemon, visit))
    }

    async fn log_in(
        &self,
        daemon: &Daemon,
        visit: &Visit,
        user: String,
        password: &str,
    ) -> Result<Actor, ApiError> {
        if password.starts_with(TOKEN_PREFIX) {
            visit.is_of("", "token");
            let (identity, by) = credentials::bearer(daemon, password).await?;
            return Actor::new(daemon, identity, &by, visit.clone());
        }
        let key = (user, visit.source);
        if !self.is_proven(&key, mark(daemon, &key.0, password)?) {
            let _turn = self.turn.lock().await;
            let mark = mark(daemon, &key.0, password)?;
            if !self.is_proven(&key, mark.clone()) {
                credentials::check_password(daemon, visit, &key.0, password).await?;
                let mut proven = self.proven();
                if proven.len() >= PROVEN {
                    proven.clear();
                }
                proven.extend(mark.map(|mark| (key.clone(), mark)));
            }
        }
        Actor::new(daemon, Identity::User(key.0), "password", visit.clone())
    }

    /// Another password takes the right one out. Otherwise a guesser who has to wait would get fast answers here.
    fn is_proven(&self, key: &(String, Source), mark: Option<String>) -> bool {
        let mut proven = self.proven();
        let is_same = mark.is_some() && proven.get(key) == mark.as_ref();
        if !is_same {
            proven.remove(key);
        }
        is_same
    }

    fn proven(&self) -> MutexGuard<'_, Proven> {
        self.proven.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// It changes with the user's password.
fn mark(daemon: &Daemon, user: &str, password: &str) -> Result<Option<String>, ApiError> {
    let policy = rights::policy(daemon)?;
    Ok(policy.get::<Password>(user).map(|stored| credentials::digest(&format!("{} {password}", stored.hash))))
}

fn act(deed: Deed<'_>) -> Option<Act<'_>> {
    let (verb, name) = match deed {
        Deed::LogIn | Deed::List => return None,
        Deed::Pull(name) => (Verb::Read, name),
        Deed::Upload(name) | Deed::Push(name) => (Verb::Create, name),
        Deed::Delete(name) => (Verb::Delete, name),
    };
    Some(Act::named(verb, Kind::Repository, name))
}

fn problem(error: ApiError) -> Problem {
    match error.status {
        StatusCode::UNAUTHORIZED => Problem::Stranger(error.message),
        StatusCode::FORBIDDEN => Problem::Denied(error.message),
        StatusCode::TOO_MANY_REQUESTS => Problem::TooMany(error.message),
        _ => Problem::Waiting(error.message),
    }
}

impl warden::Warden for Warden {
    fn has_users(&self) -> bool {
        self.daemon.borrow().as_deref().map_or(self.had_users, rights::has_users)
    }

    fn admit<'a>(&'a self, knock: Knock<'a>) -> BoxFuture<'a, Result<Box<dyn warden::Pass>, Problem>> {
        Box::pin(async move { Ok(Box::new(self.decide(knock).await?) as Box<dyn warden::Pass>) })
    }
}

struct Pass {
    visit: Visit,
    actor: Option<Actor>,
}

impl warden::Pass for Pass {
    fn sees(&self, repository: &str) -> bool {
        self.actor
            .as_ref()
            .is_none_or(|actor| actor.may(&Act::named(Verb::Read, Kind::Repository, repository)))
    }

    fn end(&self, status: StatusCode) {
        self.visit.end(status);
    }
}
