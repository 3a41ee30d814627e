//! Decides which environments a repository has, and which one to deploy or remove next. Free of I/O.

use gantry_endpoints::worker::Deployed;
use gantry_model::digest::Digest;
use gantry_planner::application::operations::IMAGE_UPDATE;
use gantry_resources::git_repository::{Environment, EnvironmentState as State, GitRepository, GitStatus};
use gantry_resources::release::{Release, ReleaseState};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::time::Duration;

/// The prefix of a branch's reference.
pub const BRANCH: &str = "refs/heads/";
/// The prefix of a tag's reference.
pub const TAG: &str = "refs/tags/";
/// The maximum number of references in a status.
const MAX_REFERENCES: usize = 500;
/// The maximum length of a reference with a preview, in bytes.
const MAX_REFERENCE_LEN: usize = 200;
/// The maximum number of characters that a star in a tag pattern matches.
const MAX_VERSION_LEN: usize = 24;
/// The number of characters of a branch's name in the name of its preview.
const MAX_SLUG_LEN: usize = 14;

/// The commit of each branch, tag and open pull request from a fork, by reference.
pub type Heads = BTreeMap<String, String>;

/// A change to an application.
#[derive(Debug, PartialEq)]
pub enum Action {
    Deploy(Box<Environment>),
    Remove(String),
}

/// Returns whether a reference is that of a pull request from a fork.
pub fn is_fork(reference: &str) -> bool {
    reference.starts_with("refs/") && !reference.starts_with(BRANCH) && !reference.starts_with(TAG)
}

/// Returns the numbers that the stars of `pattern` match in `name`, or `None` if it does not match.
fn version(pattern: &str, name: &str) -> Option<Vec<u64>> {
    let Some((literal, pattern)) = pattern.split_once('*') else { return (pattern == name).then(Vec::new) };
    let rest = name.strip_prefix(literal)?;
    let longest = rest.find(|it: char| it != '.' && !it.is_ascii_digit()).unwrap_or(rest.len());
    (1..=longest.min(MAX_VERSION_LEN)).rev().find_map(|end| {
        let own: Option<Vec<u64>> = rest[..end].split('.').map(|it| it.parse().ok()).collect();
        Some([own?, version(pattern, &rest[end..])?].concat())
    })
}

/// Returns the reference that production follows, and its commit.
pub fn production(spec: &GitRepository, heads: &Heads) -> Option<(String, String)> {
    let found = match spec.production_branch() {
        Some(branch) => heads.get_key_value(&format!("{BRANCH}{branch}")),
        None if spec.tag.is_empty() => (!heads.is_empty()).then_some((&spec.commit, &spec.commit)),
        None => {
            let tags = heads.iter().filter_map(|it| Some((version(&spec.tag, it.0.strip_prefix(TAG)?)?, it)));
            tags.max().map(|(_, tag)| tag)
        }
    };
    found.map(|(reference, commit)| (reference.clone(), commit.clone()))
}

/// Returns the environments other than production.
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
    let Some(branch) = reference.strip_prefix(BRANCH) else {
        return spec.previews.forks && is_fork(reference);
    };
    let pattern = &spec.previews.branches;
    let matches = pattern.strip_suffix('*').map_or(branch == pattern, |prefix| branch.starts_with(prefix));
    matches && Some(branch) != spec.production_branch() && reference.len() <= MAX_REFERENCE_LEN
}

/// Compares the status with the spec. After a change, the failed environments are deployed again, and so are
/// those that the change affects.
pub fn observe_spec(name: &str, spec: &GitRepository, status: &mut GitStatus) {
    let digest = spec.digest();
    if status.observed_spec == digest {
        return;
    }
    (status.observed_spec, status.error) = (digest, String::new());
    let is_forced =
        std::mem::replace(&mut status.observed_force_update, spec.force_update) != spec.force_update;
    let affects_production = std::mem::replace(&mut status.observed_production, spec.production_digest())
        != status.observed_production;
    let affects_previews =
        std::mem::replace(&mut status.observed_previews, spec.previews_digest()) != status.observed_previews;
    if status.environments.iter().all(|it| it.application != name) {
        status.environments.insert(0, Environment { application: name.to_owned(), ..Environment::default() });
    }
    for environment in &mut status.environments {
        let is_production = environment.application == name;
        if is_production && is_forced {
            environment.rolled_back_from.clear();
        }
        let is_affected = if is_production {
            affects_production
        } else {
            affects_previews && environment.state.is_result()
        };
        if is_affected {
            environment.inputs.clear();
        }
        if !is_production && !has_preview(spec, &environment.reference) {
            deactivate(environment);
        } else if environment.state == State::Failed || is_affected {
            environment.state = State::Pending;
        }
    }
}

/// Compares an environment with the releases of its application, which are sorted by their numbers.
pub fn observe_releases(environment: &mut Environment, releases: &[(&Release, ReleaseState)]) {
    let runs = |(release, state): &&(&Release, _)| {
        *state == ReleaseState::Succeeded || release.is_rollback && *state == ReleaseState::Running
    };
    environment.deployed_commit =
        releases.iter().rfind(runs).map(|(it, _)| it.commit.clone()).unwrap_or_default();
    let is_current = matches!(environment.state, State::Deployed | State::Unchanged);
    if is_current && releases.last().is_none_or(|(it, _)| it.commit.is_empty()) {
        environment.state = State::Replaced;
    }
    let Some(((last, state), earlier)) = releases.split_last() else {
        (environment.observed_rollback, environment.inputs) = Default::default();
        return;
    };
    let is_image_update = |release: &Release| release.source.starts_with(IMAGE_UPDATE);
    // Any other release, even a failed one, may have changed what runs.
    let mut later = releases.iter().filter(|(it, _)| it.number > environment.inputs_release);
    if environment.inputs_release == 0 {
        environment.inputs_release = last.number;
    } else if later.any(|(it, _)| !is_image_update(it)) || last.number < environment.inputs_release {
        environment.inputs.clear();
    }
    if (last.is_rollback || *state == ReleaseState::Aborted) && environment.observed_rollback != last.number {
        environment.observed_rollback = last.number;
        let undone = if last.is_rollback { earlier.last().map(|it| it.0) } else { Some(*last) };
        if !undone.is_some_and(|it| is_image_update(it) && it.commit == last.commit) {
            environment.rolled_back_from.clone_from(&environment.commit);
            if environment.state.is_result() {
                environment.state = State::RolledBack;
            }
        }
    }
    // The earlier release is not from Git, so there is no commit to apply the settings to.
    if environment.state == State::Pending && environment.is_rolled_back() && environment.target().is_empty()
    {
        environment.state = State::RolledBack;
    }
}

/// Records the result of a deployment, which is `None` for a failure. `before` is the environment at its
/// start.
pub fn finish(environment: &mut Environment, before: &Environment, result: Option<&Deployed>) {
    let own = match result {
        None | Some(Deployed { error: Some(_), .. }) => State::Failed,
        Some(it) if it.is_unchanged => State::Unchanged,
        Some(_) => State::Deployed,
    };
    environment.history.last_mut().into_iter().for_each(|it| it.state = own);
    let is_rolled_back_meanwhile = environment.observed_rollback != before.observed_rollback;
    match own {
        // A commit that adds nothing to the one that was rolled back must not bring that back.
        State::Unchanged if !environment.rolled_back_from.is_empty() => {
            environment.rolled_back_from.clone_from(&environment.commit);
        }
        State::Deployed
            if !before.is_rolled_back()
                && (!is_rolled_back_meanwhile || environment.deployed_commit == environment.commit) =>
        {
            environment.rolled_back_from.clear();
        }
        _ => {}
    }
    // A rollback cancels a running deployment.
    let has_failed = own == State::Failed && !is_rolled_back_meanwhile;
    environment.state = if environment.is_rolled_back() && !has_failed { State::RolledBack } else { own };
    environment.is_reported |= own == State::Failed && is_rolled_back_meanwhile;
    if let Some(result) = result.filter(|_| !before.is_rolled_back()) {
        if result.error.is_none() {
            (environment.inputs, environment.inputs_release) = (result.inputs.clone(), 0);
        }
        if !result.sources.is_empty() {
            environment.sources.clone_from(&result.sources);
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
        let head = match is_preview {
            true => heads.get_key_value(&environment.reference).map(|(key, it)| (key.clone(), it.clone())),
            false => production(spec, heads),
        };
        match head {
            Some((reference, commit)) if !is_preview || has_preview(spec, &reference) => {
                environment.state =
                    if environment.commit == commit { environment.state } else { State::Pending };
                (environment.reference, environment.commit) = (reference, commit);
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
        matches!(it.state, State::Pending | State::Deploying)
            && (heads.contains_key(&it.reference) || it.reference == spec.commit && !heads.is_empty())
    };
    let is_over = |it: &&Environment| {
        !is_due(it) && expiry(spec, it).is_some_and(|at| at <= now || it.state == State::Inactive)
    };
    let has_room = previews(name, status).filter(|it| it.updated_at.is_some()).count() < spec.previews.max;
    let branch = status.environments.iter().filter(|it| it.application == name).filter(is_due);
    let removed = previews(name, status).filter(is_over).map(|it| Action::Remove(it.application.clone()));
    let deployed = previews(name, status).filter(is_due).filter(|it| has_room || it.updated_at.is_some());
    let deploy = |it: &Environment| Action::Deploy(it.clone().into());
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
    fn a_tag_pattern_selects_the_highest_version_without_a_suffix() {
        let tags = ["v1.9.0", "v1.10.0", "v2.0.0-rc1", "v2.0.0-rc2", "other"];
        let heads = tags.map(|it| (format!("{TAG}{it}"), it.to_owned())).into();
        let select = |tag: &str| {
            production(&GitRepository { tag: tag.into(), ..Default::default() }, &heads).map(|it| it.1)
        };
        for (pattern, tag) in
            [("v*", "v1.10.0"), ("v1.9.*", "v1.9.0"), ("v*-rc*", "v2.0.0-rc2"), ("other", "other")]
        {
            assert_eq!(select(pattern).as_deref(), Some(tag));
        }
        assert_eq!(select("v3*"), None);
    }

    #[test]
    fn a_rollback_holds_until_a_new_commit_or_a_request() {
        let rolled_back = || {
            let mut it = Repository::new();
            it.sync(0, "main=bad");
            let release =
                Release { number: 3, commit: "good".into(), is_rollback: true, ..Release::default() };
            observe_releases(&mut it.status.environments[0], &[(&release, ReleaseState::Succeeded)]);
            it
        };
        let deployed = |mut it: Repository, heads| {
            (it.sync(1, heads).len(), it.status.environments[0].target().to_owned())
        };
        let mut it = rolled_back();
        it.spec.previews.max = 2;
        assert_eq!(deployed(it, "main=bad"), (0, "good".into()));
        let mut it = rolled_back();
        it.spec.variables.insert("A".into(), "b".into());
        assert_eq!(deployed(it, "main=bad"), (1, "good".into()));
        let mut it = rolled_back();
        it.spec.force_update += 1;
        assert_eq!(deployed(it, "main=bad"), (1, "bad".into()));
        assert_eq!(deployed(rolled_back(), "main=fix"), (1, "fix".into()));
    }

    #[test]
    fn only_an_image_update_leaves_the_inputs_valid_and_its_rollback_holds_no_commit() {
        let release = |number, commit: &str, source: &str| {
            let is_rollback = source == "rollback";
            Release {
                number,
                commit: commit.into(),
                source: source.into(),
                is_rollback,
                ..Release::default()
            }
        };
        let after = |later: &[Release]| {
            let mut it =
                Environment { commit: "a".into(), inputs: vec!["1".into()], ..Environment::default() };
            let all = [&[release(1, "a", "git")], later].concat();
            for count in 1..=all.len() {
                observe_releases(
                    &mut it,
                    &Vec::from_iter(all[..count].iter().map(|it| (it, ReleaseState::Succeeded))),
                );
            }
            (!it.inputs.is_empty(), it.is_rolled_back())
        };
        assert_eq!(after(&[release(2, "a", IMAGE_UPDATE)]), (true, false));
        assert_eq!(after(&[release(2, "", "/laptop")]), (false, false));
        assert_eq!(after(&[release(2, "a", IMAGE_UPDATE), release(3, "a", "rollback")]), (false, false));
        assert_eq!(after(&[release(2, "a", IMAGE_UPDATE), release(3, "old", "rollback")]), (false, true));
    }

    #[test]
    fn a_failed_deployment_records_its_sources_but_not_its_inputs() {
        let mut it = Environment { commit: "bad".into(), ..Environment::default() };
        let (digests, before) = (vec!["1".to_owned()], it.clone());
        let failed = Deployed {
            inputs: digests.clone(),
            sources: digests.clone(),
            error: Some("crash".into()),
            is_unchanged: false,
        };
        finish(&mut it, &before, Some(&failed));
        assert_eq!((it.state, it.inputs, it.sources), (State::Failed, Vec::new(), digests));
    }

    #[test]
    fn changed_settings_of_previews_apply_to_those_that_run() {
        let mut it = Repository::new();
        it.sync(0, "main=1 f/old=1");
        assert_eq!(it.sync(0, "main=1 f/old=1 f/a=1"), ["deploy f/a"]);
        it.spec.previews.max = 3;
        assert!(it.sync(1, "main=1 f/old=1 f/a=1").is_empty());
        it.spec.previews.secret_version += 1;
        assert_eq!(it.sync(1, "main=1 f/old=1 f/a=1"), ["deploy f/a"]);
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
        assert_eq!(it.sync(152, "main=2 f/old=2 f/a=2"), ["remove f/old"]);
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
