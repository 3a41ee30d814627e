//! Changes the team of volumes whose application was transferred.

use super::Volumes;
use crate::error::Result;
use crate::record::{Table, VolumeRecord};
use gantry_model::task_volume::original_name;
use gantry_model::team::{Transfer, set_team, team_of};

impl Volumes {
    /// Applies `transfers`, which must be in order, to the volumes that existed at their time.
    ///
    /// # Errors
    ///
    /// Fails if a record cannot be written. The call can be repeated.
    pub async fn change_teams(&self, transfers: &[Transfer]) -> Result<()> {
        let names = Vec::from_iter(self.inner.known.lock().keys().cloned());
        for name in names {
            // Snapshots and data that was set aside have no labels of their application.
            let original = self.known(original_name(&name).unwrap_or(&name));
            let team = |record: &VolumeRecord| {
                let covers = |it: &Transfer| {
                    record.created <= it.time && original.as_ref().is_some_and(|own| is_part_of(own, it))
                };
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

fn is_part_of(volume: &VolumeRecord, transfer: &Transfer) -> bool {
    // The name of a service's anonymous volume is SERVICE_HASH_SLOT.
    let service = volume.name.rsplitn(3, '_').nth(2).filter(|_| volume.anonymous);
    transfer.has(&volume.labels) || service.is_some_and(|name| transfer.services.contains(name))
}
