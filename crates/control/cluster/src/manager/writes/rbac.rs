//! Write handlers for users, groups, roles, tokens and sockets. Edits run one at a time, which prevents two
//! administrators from removing each other simultaneously.

use super::commit;
use crate::error::{Error, Result};
use crate::manager::Manager;
use crate::request::Reply;
use gantry_planner::{Change, Object, ObjectRef};
use gantry_rbac::Policy;
use gantry_rbac::edit::{self, EditError, Step};
use gantry_rbac::record::{RecordType, Team};

/// Validates and atomically applies `steps`.
pub async fn edit(manager: &Manager, steps: &[Step]) -> Result<Reply> {
    // A new leader may not have applied the previous leader's last edits.
    manager.store.confirm().await?;
    commit(manager, |state| {
        let outcome = edit::apply(&Policy::new(state.rbac().iter().cloned()), steps, manager.store.now())?;
        for team in outcome.remove.iter().filter_map(|key| key.strip_prefix(&Team::key(""))) {
            gantry_planner::team::check_removal(state, team)?;
        }
        let gone = outcome.remove.into_iter().map(|key| Change::delete(ObjectRef::Rbac(key)));
        let put = outcome.put.into_iter().map(|entry| Change::force(Object::Rbac(Box::new(entry))));
        Ok((gone.chain(put).collect(), Reply::Done))
    })
    .await
}

impl From<EditError> for Error {
    fn from(refused: EditError) -> Self {
        let message = refused.to_string();
        match refused {
            EditError::Invalid(_) => Self::invalid(message),
            EditError::Missing(_) => Self::not_found(message),
            EditError::Exists(_) | EditError::Changed(_) => Self::exists(message),
        }
    }
}
