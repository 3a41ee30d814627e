//! Tracks the containers whose log delivery is failing. An event is emitted only when delivery first fails,
//! so this module keeps the current failures available for later queries.

use crate::origin::Origin;
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of delivery warnings to report. Without a limit, there could be one per container.
const MAX_REASONS: usize = 10;

struct Stall {
    name: String,
    since: Timestamp,
    reason: String,
}

/// Stalled deliveries by container ID. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Stalls(Arc<Mutex<BTreeMap<String, Stall>>>);

impl Stalls {
    /// Records a failed delivery attempt.
    pub fn record(&self, origin: &Origin, reason: String) {
        let mut all = self.by_id();
        let since = all.get(&origin.id).map_or_else(Timestamp::now, |stall| stall.since);
        all.insert(origin.id.clone(), Stall { name: origin.plain_name().to_owned(), since, reason });
    }

    /// Clears a stall after the lines were delivered or dropped.
    pub fn end(&self, origin: &Origin) {
        self.by_id().remove(&origin.id);
    }

    /// Returns one warning per failure reason, naming the container that has been stalled longest.
    pub fn warnings(&self) -> Vec<String> {
        let (all, mut by_reason) = (self.by_id(), BTreeMap::<&str, Vec<&Stall>>::new());
        all.values().for_each(|stall| by_reason.entry(&stall.reason).or_default().push(stall));
        let sentence = |stalls: &Vec<&Stall>| {
            let Stall { name, since, reason } = stalls.iter().min_by_key(|stall| stall.since)?;
            let others =
                if stalls.len() > 1 { format!(" and {} more", stalls.len() - 1) } else { String::new() };
            Some(format!(
                "Log delivery has been stalled since {since:.0} (container {name}{others}): {reason}"
            ))
        };
        by_reason.values().filter_map(sentence).take(MAX_REASONS).collect()
    }

    fn by_id(&self) -> MutexGuard<'_, BTreeMap<String, Stall>> {
        self.0.lock()
    }
}
