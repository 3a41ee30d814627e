//! Changes the team of volumes whose application was transferred.

use super::Volumes;
use crate::error::Result;
use crate::record::{Table, VolumeRecord};
use gantry_model::task_volume::original_name;
use gantry_model::team::{APPLICATION_LABELS, Transfer, set_team, team_of};
use std::collections::BTreeMap;

impl Volumes {
    /// Fails if the volume exists, and the team in `labels` may not use it.
    pub(crate) fn check_team(&self, name: &str, labels: &BTreeMap<String, String>) -> Result<()> {
        self.known(name)
            .map_or(Ok(()), |it| self.inner.context.teams.check(labels, "volume", name, &it.labels))
    }

    /// Returns whether one of `transfers` has taken the volume from the team in `labels`.
    pub(crate) fn is_transferred(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
        transfers: &[Transfer],
    ) -> bool {
        let is_taken =
            |volume| transfers.iter().any(|it| it.from == team_of(labels) && is_part_of(&volume, it));
        self.check_team(name, labels).is_err() && self.known(name).is_some_and(is_taken)
    }

    /// Applies `transfers`, which must be in order, to the volumes that existed at their time.
    ///
    /// # Errors
    ///
    /// Fails if a record cannot be written. The call can be repeated.
    pub async fn change_teams(&self, transfers: &[Transfer]) -> Result<()> {
        let names = Vec::from_iter(self.inner.known.lock().keys().cloned());
        for name in names {
            let team = |record: &VolumeRecord| {
                let covers = |it: &Transfer| record.created <= it.time && is_part_of(record, it);
                let team = Transfer::final_team(transfers, team_of(&record.labels), covers);
                (team != team_of(&record.labels)).then(|| team.to_owned())
            };
            // Another volume's lock may be held for as long as a copy takes.
            let Some(team) = self.known(&name).as_ref().and_then(team) else { continue };
            let _alone = self.inner.locks.acquire(&name).await;
            let Some(mut record) = self.known(&name) else { continue };
            set_team(&mut record.labels, &team);
            self.inner.context.records.put(Table::Volumes, &name, &record).await?;
            self.know(record);
        }
        Ok(())
    }
}

fn has_application(labels: &BTreeMap<String, String>) -> bool {
    APPLICATION_LABELS.iter().any(|key| labels.contains_key(*key))
}

fn is_part_of(volume: &VolumeRecord, transfer: &Transfer) -> bool {
    // The name of a service's anonymous volume is SERVICE_HASH_SLOT.
    let name = original_name(&volume.name).or(volume.anonymous.then_some(&volume.name));
    let service =
        name.and_then(|name| name.rsplitn(3, '_').nth(2)).filter(|_| !has_application(&volume.labels));
    transfer.has(&volume.labels) || service.is_some_and(|name| transfer.services.contains(name))
}
