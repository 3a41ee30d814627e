//! Decides which environments a repository has, and which one to deploy or remove next. Free of I/O.

use gantry_model::digest::Digest;
use gantry_resources::git_repository::{Environment, EnvironmentState as State, GitRepository, GitStatus};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::time::Duration;

/// The prefix of a branch's reference. All other references are pull requests from forks.
pub const BRANCH: &str = "refs/heads/";
/// The maximum number of references in a status.
const MAX_REFERENCES: usize = 500;
/// The maximum length of a reference with a preview, in bytes.
const MAX_REFERENCE_LEN: usize = 200;
/// The number of characters of a branch's name in the name of its preview.
const MAX_SLUG_LEN: usize = 14;

/// The commit of each branch and of each open pull request from a fork, by reference.
pub type Heads = BTreeMap<String, String>;

/// A change to an application.
#[derive(Debug, PartialEq)]
pub enum Action {
    Deploy(Environment),
    Remove(String),
}

/// Returns the environments other than that of the deployed branch.
pub fn previews<'s>(name: &'s str, status: &'s GitStatus) -> impl Iterator<Item = &'s Environment> {
    status.environments.iter().filter(move |it| it.application != name)
}

/// Returns when a preview's application is removed, or `None` if it has none.
pub fn expiry(spec: &GitRepository, preview: &Environment) -> Option<Timestamp> {
    Some(preview.updated_at?.after(Duration::from_secs(spec.previews.ttl_seconds.into())).timestamp())
}

/// Returns the name of a preview's application. Removing a preview deletes its volumes, so the hash keeps a
/// branch such as `db` from naming the unrelated application `shop-db`.
fn preview_name(name: &str, reference: &str) -> String {
    let words = match reference.strip_prefix(BRANCH) {
        Some(branch) => branch.rsplit('/').next().unwrap_or(branch).to_lowercase(),
        None => format!("pr-{}", reference.split('/').nth(2).unwrap_or_default()),
    };
    let slug: String = words
        .chars()
        .map(|it| if it.is_ascii_alphanumeric() { it } else { '-' })
        .take(MAX_SLUG_LEN)
        .collect();
    let hash: String =
        Digest::from_content(format!("{name} {reference}").as_bytes()).hex().chars().take(8).collect();
    [name, slug.trim_matches('-'), &hash]
        .into_iter()
        .filter(|it| !it.is_empty())
        .collect::<Vec<_>>()
        .join("-")
}

fn has_preview(spec: &GitRepository, reference: &str) -> bool {
    let Some(branch) = reference.strip_prefix(BRANCH) else { return spec.previews.forks };
    let pattern = &spec.previews.branches;
    let matches = pattern.strip_suffix('*').map_or(branch == pattern, |prefix| branch.starts_with(prefix));
    matches && branch != spec.branch && reference.len() <= MAX_REFERENCE_LEN
}

/// Compares the status with the spec. After a change, the branch and the failed previews are deployed again.
pub fn observe_spec(name: &str, spec: &GitRepository, status: &mut GitStatus) {
    let digest = spec.digest();
    if status.observed_spec == digest {
        return;
    }
    (status.observed_spec, status.error) = (digest, String::new());
    if status.environments.iter().all(|it| it.application != name) {
        status.environments.insert(0, Environment { application: name.to_owned(), ..Environment::default() });
    }
    for environment in &mut status.environments {
        if environment.application == name {
            (environment.reference, environment.state) = (format!("{BRANCH}{}", spec.branch), State::Pending);
        } else if !has_preview(spec, &environment.reference) {
            deactivate(environment);
        } else if environment.state == State::Failed {
            environment.state = State::Pending;
        }
    }
}

/// Marks a preview whose reference no longer exists or no longer gets one.
fn deactivate(preview: &mut Environment) {
    (preview.state, preview.commit) = (State::Inactive, String::new());
}

/// Compares the status with the repository's references.
pub fn observe_heads(name: &str, spec: &GitRepository, status: &mut GitStatus, heads: &Heads) {
    for environment in &mut status.environments {
        let is_preview = environment.application != name;
        match heads.get(&environment.reference) {
            Some(commit) if !is_preview || has_preview(spec, &environment.reference) => {
                let is_new = environment.commit != *commit;
                environment.state = if is_new { State::Pending } else { environment.state };
                environment.commit.clone_from(commit);
            }
            _ if is_preview => deactivate(environment),
            _ => {}
        }
    }
    status
        .environments
        .retain(|it| it.application == name || !it.commit.is_empty() || it.updated_at.is_some());
    // Old branches would otherwise take the places of those that people are working on.
    let is_first = status.observed_branches != spec.previews.branches;
    status.observed_branches.clone_from(&spec.previews.branches);
    for (reference, commit) in heads.iter().filter(|(reference, _)| has_preview(spec, reference)) {
        let is_new = previews(name, status).all(|it| it.reference != *reference);
        if is_new && status.environments.len() < MAX_REFERENCES {
            status.environments.push(Environment {
                application: preview_name(name, reference),
                reference: reference.clone(),
                commit: commit.clone(),
                state: if is_first && reference.starts_with(BRANCH) {
                    State::Inactive
                } else {
                    State::Pending
                },
                ..Environment::default()
            });
        }
    }
}

/// Returns the actions that are due, most urgent first. Only references in `heads` are deployed.
pub fn actions(
    name: &str,
    spec: &GitRepository,
    status: &GitStatus,
    heads: &Heads,
    now: Timestamp,
) -> Vec<Action> {
    // `Deploying` was left by a leader that did not finish.
    let is_due = |it: &&Environment| {
        matches!(it.state, State::Pending | State::Deploying) && heads.contains_key(&it.reference)
    };
    let is_over = |it: &&Environment| {
        !is_due(it) && expiry(spec, it).is_some_and(|at| at <= now || it.state == State::Inactive)
    };
    let has_room = previews(name, status).filter(|it| it.updated_at.is_some()).count() < spec.previews.max;
    let branch = status.environments.iter().filter(|it| it.application == name).filter(is_due);
    let removed = previews(name, status).filter(is_over).map(|it| Action::Remove(it.application.clone()));
    let deployed = previews(name, status).filter(is_due).filter(|it| has_room || it.updated_at.is_some());
    let deploy = |it: &Environment| Action::Deploy(it.clone());
    // A preview that has never worked makes room for one that waits.
    let is_waiting = !has_room && previews(name, status).filter(is_due).any(|it| it.updated_at.is_none());
    let failed =
        previews(name, status).filter(|it| it.state == State::Failed && it.deployed_commit.is_empty());
    let evicted = failed.filter(|_| is_waiting).min_by_key(|it| it.updated_at);
    let evicted = evicted.map(|it| Action::Remove(it.application.clone()));
    branch.map(deploy).chain(removed).chain(evicted).chain(deployed.map(deploy)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Repository {
        spec: GitRepository,
        status: GitStatus,
    }

    impl Repository {
        fn new() -> Self {
            let mut spec = GitRepository::default();
            (spec.previews.branches, spec.previews.ttl_seconds, spec.previews.max) =
                ("f/*".to_owned(), 100, 1);
            Self { spec, status: GitStatus::default() }
        }

        /// Carries out all actions for branches written as `NAME=COMMIT`, and returns them.
        fn sync(&mut self, second: i64, branches: &str) -> Vec<String> {
            let pairs = branches.split(' ').filter_map(|it| it.split_once('='));
            let heads =
                pairs.map(|(branch, commit)| (format!("{BRANCH}{branch}"), commit.to_owned())).collect();
            let (now, mut done) = (Timestamp::from_second(second).unwrap(), Vec::new());
            loop {
                observe_spec("shop", &self.spec, &mut self.status);
                observe_heads("shop", &self.spec, &mut self.status, &heads);
                let (verb, name, state, at) =
                    match actions("shop", &self.spec, &self.status, &heads, now).first() {
                        None => return done,
                        Some(Action::Deploy(it)) => {
                            ("deploy", it.application.clone(), State::Deployed, Some(now.into()))
                        }
                        Some(Action::Remove(name)) => ("remove", name.clone(), State::Inactive, None),
                    };
                let it = self.status.environments.iter_mut().find(|it| it.application == name).unwrap();
                (it.state, it.updated_at) = (state, at);
                done.push(format!("{verb} {}", &it.reference[BRANCH.len()..]));
            }
        }
    }

    #[test]
    fn a_commit_is_deployed_once_unless_it_is_forced_or_interrupted() {
        let mut it = Repository::new();
        assert_eq!(it.sync(0, "main=1 other=1"), ["deploy main"]);
        assert!(it.sync(1000, "main=1 other=2").is_empty());
        assert!(it.sync(1000, "").is_empty(), "a deleted branch stays deployed");
        it.spec.force_update += 1;
        assert_eq!(it.sync(1000, "main=1"), ["deploy main"]);
        it.status.environments[0].state = State::Deploying;
        assert_eq!(it.sync(1000, "main=1"), ["deploy main"]);
    }

    #[test]
    fn previews_start_with_a_push_wait_for_room_and_expire() {
        let mut it = Repository::new();
        assert_eq!(it.sync(0, "main=1 f/old=1"), ["deploy main"]);
        assert_eq!(it.sync(0, "main=1 f/old=1 f/a=1 f/b=1"), ["deploy f/a"]);
        assert_eq!(it.sync(50, "main=2 f/old=1 f/a=2 f/b=1"), ["deploy main", "deploy f/a"]);
        assert!(it.sync(149, "main=2 f/old=1 f/a=2 f/b=1").is_empty());
        assert_eq!(it.sync(150, "main=2 f/old=1 f/a=2 f/b=1"), ["remove f/a", "deploy f/b"]);
        assert_eq!(it.sync(151, "main=2 f/old=2 f/a=2"), ["remove f/b", "deploy f/old"]);
        it.spec.previews.branches.clear();
        assert_eq!(it.sync(152, "main=2 f/old=2 f/a=2"), ["deploy main", "remove f/old"]);
        assert_eq!(it.status.environments.len(), 1);
    }

    #[test]
    fn a_preview_that_has_never_worked_makes_room() {
        let mut it = Repository::new();
        it.sync(0, "main=1");
        assert_eq!(it.sync(0, "main=1 f/a=1"), ["deploy f/a"]);
        it.status.environments[1].state = State::Failed;
        assert!(it.sync(1, "main=1 f/a=1").is_empty());
        assert_eq!(it.sync(2, "main=1 f/a=1 f/b=1"), ["remove f/a", "deploy f/b"]);
    }

    #[test]
    fn preview_names_are_distinct_dns_labels() {
        let name = |reference| preview_name("shop", reference);
        assert!(name("refs/heads/feature/Add_Cart").starts_with("shop-add-cart-"));
        assert!(name("refs/merge-requests/12/head").starts_with("shop-pr-12-"));
        assert_eq!(name("refs/heads/日本").len(), "shop-".len() + 8);
        assert_ne!(name("refs/heads/pr-12"), name("refs/pull/12/head"));
    }
}
