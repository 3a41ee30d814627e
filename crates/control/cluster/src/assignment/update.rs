//! An update of a node's assignment, as the leader sends it and the agent puts it together again.
//!
//! An update is split into small messages. A stream keeps a buffer as large as its largest message, which
//! would add up to gigabytes on a leader with thousands of sessions.

use super::{OwnChange, shared_log};
use crate::proto::SessionMessage;
use bytes::Bytes;
use gantry_planner::Assignment;
use std::collections::VecDeque;
use std::io;

/// The most bytes of an update in one message, which then fits into one HTTP/2 frame and one TLS record.
const MAX_PIECE_BYTES: usize = 15 << 10;

/// The encoded changes that bring a node's assignment to one state of the store.
#[derive(Debug, Default)]
pub struct Update {
    /// What [`shared_log::SharedLog::read`] has returned.
    pub shared: VecDeque<Bytes>,
    /// An [`OwnChange`] as compressed JSON, or nothing. It stays in memory until a slow node has taken it.
    pub own: Bytes,
}

impl Update {
    /// Returns whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        self.shared.is_empty() && self.own.is_empty()
    }

    /// Returns the messages to send. `last` gets the last piece. `sequence` counts the pieces of a session.
    pub fn into_messages(
        mut self,
        last: SessionMessage,
        sequence: &mut u64,
    ) -> impl Iterator<Item = SessionMessage> {
        let mut last = Some(last);
        std::iter::from_fn(move || {
            if self.is_empty() {
                return last.take();
            }
            let shared = take(&mut self.shared, MAX_PIECE_BYTES);
            let changes = self.own.split_to(self.own.len().min(MAX_PIECE_BYTES - shared.len())).to_vec();
            let rest = if self.is_empty() { last.take()? } else { SessionMessage::default() };
            *sequence += 1;
            Some(SessionMessage {
                shared,
                changes,
                sequence: *sequence,
                is_continued: !self.is_empty(),
                ..rest
            })
        })
    }
}

/// Takes up to `limit` bytes from the front of `parts`.
fn take(parts: &mut VecDeque<Bytes>, limit: usize) -> Vec<u8> {
    let mut piece = Vec::new();
    while piece.len() < limit
        && let Some(mut part) = parts.pop_front()
    {
        piece.extend_from_slice(&part.split_to(part.len().min(limit - piece.len())));
        if !part.is_empty() {
            parts.push_front(part);
        }
    }
    piece
}

/// An update that the agent cannot use. It has to open a new session, which begins with the whole state.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    #[error("expected piece {expected} of the leader's updates, but got piece {received}")]
    OutOfOrder { expected: u64, received: u64 },
    #[error("an update from the leader does not decode")]
    Invalid(#[from] io::Error),
}

/// Builds a node's assignment from the messages of one session.
#[derive(Default)]
pub struct Receiver {
    assignment: Assignment,
    sequence: u64,
    shared: Vec<u8>,
    own: Vec<u8>,
}

impl Receiver {
    /// Takes a message, and returns the new assignment if it completes an update.
    ///
    /// # Errors
    ///
    /// Fails if a piece is missing, repeated or invalid. The receiver must then be dropped.
    pub fn receive(&mut self, message: &SessionMessage) -> Result<Option<Assignment>, UpdateError> {
        if message.sequence == 0 {
            return Ok(None);
        }
        self.sequence += 1;
        if message.sequence != self.sequence {
            return Err(UpdateError::OutOfOrder { expected: self.sequence, received: message.sequence });
        }
        self.shared.extend_from_slice(&message.shared);
        self.own.extend_from_slice(&message.changes);
        if message.is_continued {
            return Ok(None);
        }
        shared_log::apply(&std::mem::take(&mut self.shared), &mut self.assignment.shared)?;
        let own = std::mem::take(&mut self.own);
        if !own.is_empty() {
            let own = zstd::decode_all(&*own)?;
            crate::json::from_slice::<OwnChange>(&own).map_err(io::Error::from)?.apply(&mut self.assignment);
        }
        Ok(Some(self.assignment.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::id::TaskId;
    use gantry_model::task::Task;

    fn sent() -> (Assignment, Vec<SessionMessage>) {
        // The names keep the update from being compressed into one piece.
        let name = |it: u32| gantry_model::digest::Digest::from_content(&it.to_le_bytes()).hex();
        let task = |it| {
            Task {
                id: TaskId::parse(&format!("t{it:04}")).unwrap(),
                service_name: name(it),
                ..Task::default()
            }
            .into()
        };
        let mut assignment = Assignment { tasks: (0..1600).map(task).collect(), ..Assignment::default() };
        assignment.shared.mesh.vni = 4096;
        let own = shared_log::encode(&OwnChange::between(&Assignment::default(), &assignment)).unwrap();
        let shared = shared_log::SharedLog::default().read(&assignment.shared, None).unwrap().1.into();
        let last = SessionMessage { index: 7, ..SessionMessage::default() };
        let messages = Update { shared, own }.into_messages(last, &mut 0).collect();
        (assignment, messages)
    }

    #[test]
    fn an_update_takes_effect_with_its_last_piece() {
        let ((assignment, mut messages), mut receiver) = (sent(), Receiver::default());
        assert!(
            messages.len() > 2
                && messages.iter().all(|it| it.shared.len() + it.changes.len() <= MAX_PIECE_BYTES)
        );
        let last = messages.pop().unwrap();
        // Other tasks send their messages on the same stream.
        messages.insert(1, SessionMessage { has_image_request: true, ..SessionMessage::default() });
        assert!(messages.iter().all(|it| receiver.receive(it).unwrap().is_none()));
        assert_eq!((last.index, receiver.receive(&last).unwrap()), (7, Some(assignment)));
    }

    #[test]
    fn a_missing_repeated_swapped_or_damaged_piece_yields_no_assignment() {
        let faults: [fn(&mut Vec<SessionMessage>); 5] = [
            |all| drop(all.remove(1)),
            |all| all.insert(1, all[1].clone()),
            |all| all.swap(0, 1),
            |all| all[0].shared.truncate(5),
            |all| all[0].changes.clear(),
        ];
        for (number, fault) in faults.iter().enumerate() {
            let (mut messages, mut receiver) = (sent().1, Receiver::default());
            fault(&mut messages);
            let first = messages.iter().find_map(|it| receiver.receive(it).transpose());
            assert!(matches!(first, Some(Err(_))), "fault {number}");
        }
    }
}
