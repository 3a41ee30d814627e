//! `gantry compose watch`: applies source file changes to running containers according to `develop.watch`.
//!
//! Changes are detected by polling, which works on every filesystem and takes a few milliseconds for
//! thousands of files. Large directories are polled less often.

mod rule;
mod sync;

use super::{Files, images, up};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::terminal::interrupted;
use clap::{ArgAction, Args};
use gantry_compose::model::Action;
use gantry_deploy::images::ImageOptions;
use gantry_deploy::up::Options;
use gantry_endpoints::docker::{InspectImage, RemoveImage};
use rule::{Changes, Rule};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Minimum delay between scans.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After each scan, the watcher waits at least this many times as long as the scan took. This limits the
/// fraction of time spent scanning.
const SCAN_TIME_DIVISOR: u32 = 10;

/// Arguments of `gantry compose watch`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Do not build and start services before watching
    #[arg(long)]
    no_up: bool,
    /// Remove the previously rebuilt image after each rebuild
    #[arg(long, action = ArgAction::Set, default_value = "true", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    prune: bool,
    /// Hide the initial build output (rebuilds are always quiet)
    #[arg(long)]
    quiet: bool,
    /// Services to watch [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Arguments {
    /// Returns the arguments for watching services that `up` has just started.
    pub fn after_up(services: Vec<String>) -> Arguments {
        Arguments { no_up: true, prune: true, quiet: false, services }
    }
}

/// Watches for file changes until interrupted.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    tokio::select! {
        ended = watch(arguments, files, context) => ended,
        error = interrupted() => Err(error),
    }
}

async fn watch(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let project = files.clone().load(arguments.services.clone(), context).await?;
    let mut rules = rule::rules(&project)?;
    if rules.is_empty() {
        return Err(Error::invalid(
            "no service is configured for watch. In the Compose file, give a service a develop.watch rule \
             with a path and an action",
        ));
    }
    if !arguments.no_up {
        let images = ImageOptions { build: true, quiet_build: arguments.quiet, ..ImageOptions::default() };
        let options = Options { services: arguments.services, images, ..Options::default() };
        match up::deploy(project.clone(), options, context).await {
            Err(Error::Exit(code)) => return Err(Error::Exit(code)),
            // Keep watching, since the next edit may fix the error.
            Err(error) => message!("{}", error.sentence()),
            Ok(()) => {}
        }
    }
    for rule in &mut rules {
        let all = rule.begin();
        if rule.initial_sync {
            sync::sync_changes(&project.name, rule, &all, context).await?;
        }
    }
    let paths: BTreeSet<&str> = rules.iter().map(|rule| rule.path.as_str()).collect();
    message!("watching {}", paths.into_iter().collect::<Vec<_>>().join(", "));
    let mut built = BuiltImages(arguments.prune.then(BTreeMap::new));
    loop {
        let begun = Instant::now();
        let changed: Vec<(usize, Changes)> = rules
            .iter_mut()
            .enumerate()
            .map(|(number, rule)| (number, rule.poll()))
            .filter(|(_, changes)| !changes.is_empty())
            .collect();
        let looked = begun.elapsed();
        let mut rebuilt = BTreeSet::new();
        for (number, changes) in changed {
            let rule = &rules[number];
            if rebuilt.contains(&rule.service) {
                continue;
            }
            message!("{}: {changes}, running {}", rule.service, rule.action);
            if rule.action == Action::Rebuild {
                rebuilt.insert(rule.service.clone());
            }
            // Keep watching, since the next edit may fix the error.
            if let Err(error) = apply_rule(rule, &changes, &project.name, &files, context).await {
                message!("{}: {}", rule.service, error.sentence());
            } else if rule.action == Action::Rebuild {
                built.replace(&rule.service, &images::name(&project, &rule.service), context).await;
            }
        }
        tokio::time::sleep(POLL_INTERVAL.max(looked * SCAN_TIME_DIVISOR)).await;
    }
}

/// ID of each service's most recently rebuilt image, or `None` if pruning is disabled.
struct BuiltImages(Option<BTreeMap<String, String>>);

impl BuiltImages {
    /// Records the image that was just rebuilt for `service`, and removes the image from the previous
    /// rebuild. The image that `gantry up` originally built is never removed, because a release may refer to
    /// that image.
    async fn replace(&mut self, service: &str, image: &str, context: &Context) {
        let Some(built) = &mut self.0 else { return };
        let known = context.client.call(InspectImage { name: image.into(), indexes: false }).await;
        let id = known.unwrap_or_default().id;
        let Some(old) = built.insert(service.to_owned(), id.clone()).filter(|old| *old != id) else { return };
        // Best effort: the image may still be tagged or in use.
        let _removed = context.client.call(RemoveImage { name: old, ..Default::default() }).await;
    }
}

async fn apply_rule(
    rule: &Rule,
    changes: &Changes,
    project: &str,
    files: &Files,
    context: &Context,
) -> Result<()> {
    match rule.action {
        Action::Rebuild => {
            let (services, images) =
                (vec![rule.service.clone()], ImageOptions { build: true, ..ImageOptions::default() });
            let project = files.clone().load(services.clone(), context).await?;
            up::deploy(
                project,
                Options { services, images, no_deps: true, ..Options::default() },
                &context.quiet(true),
            )
            .await
        }
        Action::Restart => sync::restart(project, rule, context).await,
        Action::Sync => sync::sync_changes(project, rule, changes, context).await,
        Action::SyncRestart => {
            sync::sync_changes(project, rule, changes, context).await?;
            sync::restart(project, rule, context).await
        }
        Action::SyncExec => {
            sync::sync_changes(project, rule, changes, context).await?;
            sync::execute(project, rule, context).await
        }
    }
}
