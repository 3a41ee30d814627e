//! Caches the exit status of auto-removed containers, since `docker wait` may arrive just after removal.

use crate::container::Container;
use crate::request::Exit;
use gantry_model::id::ContainerId;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

const RETENTION: Duration = Duration::from_secs(60);
const MAX_EXITS: usize = 10_000;

/// Recent exits, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Exits(VecDeque<ExitRecord>);

#[derive(Debug)]
struct ExitRecord {
    id: ContainerId,
    name: String,
    exit: Exit,
    at: Instant,
}

impl Exits {
    /// Records an exit and evicts expired entries.
    pub fn remember(&mut self, container: &Container, exit: Exit, now: Instant) {
        self.0.retain(|old| now.duration_since(old.at) < RETENTION);
        if self.0.len() >= MAX_EXITS {
            self.0.pop_front();
        }
        self.0.push_back(ExitRecord { id: container.id.clone(), name: container.name(), exit, at: now });
    }

    /// Discards the exit status of an explicitly removed container.
    pub fn forget(&mut self, id: &ContainerId) {
        self.0.retain(|old| old.id != *id);
    }

    /// Looks up the latest exit status by container name, ID or ID prefix.
    pub fn get(&self, reference: &str, now: Instant) -> Option<Exit> {
        let reference = reference.strip_prefix('/').unwrap_or(reference);
        let mut fresh = self.0.iter().rev().filter(|old| now.duration_since(old.at) < RETENTION);
        let fits = |old: &&ExitRecord| {
            old.name == reference || (!reference.is_empty() && old.id.as_str().starts_with(reference))
        };
        fresh.find(fits).map(|old| old.exit.clone())
    }
}
