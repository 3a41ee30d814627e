//! Stalls: the containers whose lines can't be delivered now. An event tells that once, and this tells whoever looks later.

use crate::origin::Origin;
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most reasons that are told. Each container may have a receiver of its own.
const MAX_REASONS: usize = 10;

struct Stall {
    name: String,
    since: Timestamp,
    reason: String,
}

/// See the module's text. Cloning is cheap.
#[derive(Clone, Default)]
pub(crate) struct Stalls(Arc<Mutex<BTreeMap<String, Stall>>>);

impl Stalls {
    /// A try has failed for this reason.
    pub fn record(&self, origin: &Origin, reason: String) {
        let mut all = self.by_id();
        let since = all.get(&origin.id).map_or_else(Timestamp::now, |stall| stall.since);
        all.insert(origin.id.clone(), Stall { name: origin.plain_name().to_owned(), since, reason });
    }

    /// The lines are delivered, or given up.
    pub fn end(&self, origin: &Origin) {
        self.by_id().remove(&origin.id);
    }

    /// One sentence for each reason. It names the container that has waited longest.
    pub fn warnings(&self) -> Vec<String> {
        let (all, mut by_reason) = (self.by_id(), BTreeMap::<&str, Vec<&Stall>>::new());
        all.values().for_each(|stall| by_reason.entry(&stall.reason).or_default().push(stall));
        let sentence = |stalls: &Vec<&Stall>| {
            let Stall { name, since, reason } = stalls.iter().min_by_key(|stall| stall.since)?;
            let others =
                if stalls.len() > 1 { format!(" and {} more", stalls.len() - 1) } else { String::new() };
            Some(format!(
                "Log lines wait for their receiver since {since:.0} (container {name}{others}): {reason}"
            ))
        };
        by_reason.values().filter_map(sentence).take(MAX_REASONS).collect()
    }

    fn by_id(&self) -> MutexGuard<'_, BTreeMap<String, Stall>> {
        self.0.lock()
    }
}
