//! Ends a CA rotation once every node has a certificate from the new CA.

use crate::controller::{Controller, Step, Term, Watched};
use crate::error::{Error, Result};
use crate::identity::rotation;
use crate::manager::writes::commit;
use gantry_planner::{Change, ClusterRecord, Object, State};
use jiff::Timestamp;

pub struct CaRotation;

/// Returns the cluster record if its rotation can be finished.
fn completed(state: &State) -> Option<&ClusterRecord> {
    let record = state.cluster().filter(|record| record.cluster.root_rotation_in_progress)?;
    rotation::pending_nodes(state).next().is_none().then_some(record)
}

impl Controller for CaRotation {
    const NAME: &'static str = "ca-rotation";
    type Observation = ();
    /// Finishing is an effect, because new join tokens need random numbers.
    type Effect = ();

    async fn observe(&mut self, _: &Term) -> Result<()> {
        Ok(())
    }

    fn plan(&mut self, state: &State, (): (), _: Timestamp) -> Step<()> {
        Step { changes: Vec::new(), effects: completed(state).map(drop).into_iter().collect(), wake_at: None }
    }

    async fn apply(&mut self, term: &Term, effects: Vec<()>) -> Result<()> {
        if effects.is_empty() {
            return Ok(());
        }
        commit(&term.manager, |state| {
            let Some(mut record) = completed(state).cloned() else { return Ok((Vec::new(), ())) };
            rotation::finish(&mut record).map_err(|e| Error::from_cause("finish the CA rotation", &e))?;
            Ok((vec![Change::replace(Object::Cluster(Box::new(record)))], ()))
        })
        .await
    }

    fn watches(&self) -> &'static [Watched] {
        &[Watched::Cluster, Watched::Nodes]
    }
}
