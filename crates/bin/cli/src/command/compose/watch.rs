//! `gantry compose watch`: carries changes of source files into the running containers, as `develop.watch` says.
//!
//! The folders are looked through again and again. That works on every file system, and a look takes a few
//! milliseconds for thousands of files. Large folders are looked at less often.

mod rule;
mod sync;

use super::{Files, images, project, up};
use crate::client::{Call, image_path};
use crate::command::parse;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::terminal::interrupted;
use clap::{ArgAction, Args};
use gantry_compose::model::Action;
use rule::{Changes, Rule};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The time between two looks.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A look may take this part of the time.
const SCAN_TIME_DIVISOR: u32 = 10;

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Do not run the application first
    #[arg(long)]
    no_up: bool,
    /// Remove images that were built after a change when the next one replaces them
    #[arg(long, action = ArgAction::Set, default_value = "true", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    prune: bool,
    /// Show no progress of the first build. Those after changes show none anyway
    #[arg(long)]
    quiet: bool,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Arguments {
    /// For services that `up` has just started.
    pub fn after_up(services: Vec<String>) -> Arguments {
        Arguments { no_up: true, prune: true, quiet: false, services }
    }
}

/// Watches until it is interrupted.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    tokio::select! {
        ended = watch(arguments, files, context) => ended,
        error = interrupted() => Err(error),
    }
}

async fn watch(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let project = project::read(files.clone(), arguments.services.clone(), context).await?;
    let mut rules = rule::rules(&project)?;
    if rules.is_empty() {
        return Err(Error::invalid(
            "no service says what to watch: add develop.watch with a path and an action",
        ));
    }
    if !arguments.no_up {
        let quiet = arguments.quiet.then(|| "--quiet-build".to_owned());
        let words = std::iter::once("--build".to_owned()).chain(quiet).chain(arguments.services).collect();
        match up::run(parse(words)?, files.clone(), context).await {
            Err(Error::Exit(code)) => return Err(Error::Exit(code)),
            // The change that mends it may come soon.
            Err(error) => eprintln!("{}", error.sentence()),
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
    eprintln!("watching {}", paths.into_iter().collect::<Vec<_>>().join(", "));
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
            eprintln!("{}: {changes}, so {}", rule.service, rule.action);
            if rule.action == Action::Rebuild {
                rebuilt.insert(rule.service.clone());
            }
            // A file that can't be built is saved again soon.
            if let Err(error) = apply_rule(rule, &changes, &project.name, &files, context).await {
                eprintln!("{}: {}", rule.service, error.sentence());
            } else if rule.action == Action::Rebuild {
                built.replace(&rule.service, &images::name(&project, &rule.service), context).await;
            }
        }
        tokio::time::sleep(POLL_INTERVAL.max(looked * SCAN_TIME_DIVISOR)).await;
    }
}

/// The image that this command has built last for each service, unless old ones are kept.
struct BuiltImages(Option<BTreeMap<String, String>>);

impl BuiltImages {
    /// Removes the image before this one. What `up` has built stays, because it may belong to a release.
    async fn replace(&mut self, service: &str, image: &str, context: &Context) {
        let Some(built) = &mut self.0 else { return };
        let known = context.client.get::<Value>(format!("/images/{}/json", image_path(image))).await;
        let id = known.unwrap_or_default().text("Id").to_owned();
        let Some(old) = built.insert(service.to_owned(), id.clone()).filter(|old| *old != id) else { return };
        // Another name or a container may still need it. It is only a matter of space.
        let _removed = context.client.execute(Call::delete(format!("/images/{}", image_path(&old)))).await;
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
            let words = ["--build", "--no-deps", "--quiet", &rule.service].map(str::to_owned).to_vec();
            up::run(parse(words)?, files.clone(), context).await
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
