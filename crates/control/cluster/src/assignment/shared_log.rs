//! The recent changes to a shared state, each encoded once for all nodes.

use super::SharedChange;
use bytes::Bytes;
use gantry_model::shared::Shared;
use gantry_planner::assignment::SharedState;
use std::collections::VecDeque;
use std::io;

/// The log keeps at least this many bytes of deltas. A node that is further behind gets the snapshot.
const MIN_RETAINED_BYTES: usize = 256 << 10;
/// It also keeps this many times the size of its last snapshot. If the state is growing, the next snapshot
/// has that size plus most of the deltas, so it is cheaper than they are only for a node that is far behind.
const RETAINED_SNAPSHOTS: usize = 4;
/// zstd's fastest regular level. JSON with many similar objects shrinks to a fifth even so.
const COMPRESSION_LEVEL: i32 = 1;

/// A snapshot of a shared state and the deltas around it. Its versions count the deltas.
#[derive(Default)]
pub struct SharedLog {
    state: Shared<SharedState>,
    version: u64,
    /// The deltas that lead to `version`, oldest first.
    deltas: VecDeque<Bytes>,
    delta_bytes: usize,
    snapshot: Option<(u64, Bytes)>,
}

impl SharedLog {
    /// Returns the version of `state`, and what brings a node from the version `known` to it.
    ///
    /// # Errors
    ///
    /// Fails if the state cannot be encoded.
    pub fn read(&mut self, state: &Shared<SharedState>, known: Option<u64>) -> io::Result<(u64, Vec<Bytes>)> {
        if !self.state.is_same(state) {
            // Before the first snapshot, no node has a version that a delta could start from.
            if self.snapshot.is_some() {
                self.push(encode(&SharedChange::between(&self.state, state))?);
            }
            self.state = state.clone();
        }
        let parts = match known.and_then(|version| self.since(version)) {
            Some(deltas) => deltas,
            None => self.whole()?,
        };
        Ok((self.version, parts))
    }

    fn push(&mut self, delta: Bytes) {
        let snapshot_bytes = self.snapshot.as_ref().map_or(0, |(_, bytes)| bytes.len());
        let retained = (snapshot_bytes * RETAINED_SNAPSHOTS).max(MIN_RETAINED_BYTES);
        while self.delta_bytes > retained
            && let Some(oldest) = self.deltas.pop_front()
        {
            self.delta_bytes -= oldest.len();
        }
        self.version += 1;
        self.delta_bytes += delta.len();
        self.deltas.push_back(delta);
    }

    fn since(&self, version: u64) -> Option<Vec<Bytes>> {
        let count = usize::try_from(self.version.checked_sub(version)?).ok()?;
        Some(self.deltas.range(self.deltas.len().checked_sub(count)?..).cloned().collect())
    }

    /// Returns the snapshot and the later deltas. It is encoded again only when they have outgrown it, so
    /// that many joining nodes do not cause as many snapshots.
    fn whole(&mut self) -> io::Result<Vec<Bytes>> {
        if let Some((version, snapshot)) = &self.snapshot
            && let Some(deltas) = self.since(*version)
            && deltas.iter().map(Bytes::len).sum::<usize>() <= snapshot.len()
        {
            return Ok([snapshot.clone()].into_iter().chain(deltas).collect());
        }
        let snapshot = encode(&SharedChange::whole(&self.state))?;
        self.snapshot = Some((self.version, snapshot.clone()));
        Ok(vec![snapshot])
    }
}

/// Encodes a delta as one zstd frame. Several frames in a row are a valid stream (RFC 8878, section 3.1).
pub fn encode(change: &impl serde::Serialize) -> io::Result<Bytes> {
    let mut frame = zstd::bulk::compress(&serde_json::to_vec(change)?, COMPRESSION_LEVEL)?;
    frame.shrink_to_fit();
    Ok(frame.into())
}

/// Applies the concatenated parts that [`SharedLog::read`] has returned.
///
/// # Errors
///
/// Fails if they do not decode. `state` may then have got only some of them.
pub fn apply(parts: &[u8], state: &mut Shared<SharedState>) -> io::Result<()> {
    if parts.is_empty() {
        return Ok(());
    }
    for change in serde_json::Deserializer::from_slice(&zstd::decode_all(parts)?).into_iter::<SharedChange>()
    {
        change?.apply(state);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::digest::Digest;
    use gantry_model::id::SecretId;
    use gantry_model::secret::Secret;

    /// Replaces the certificate `number` with about 4 KiB that do not compress further.
    fn renew(state: &mut Shared<SharedState>, number: usize, round: usize) {
        let mut secret =
            Secret { id: SecretId::parse(&format!("c{number:03}")).unwrap(), ..Secret::default() };
        secret.spec.data = (0..128)
            .map(|it| Digest::from_content(format!("{number} {round} {it}").as_bytes()).hex())
            .collect();
        let id = secret.id.clone();
        gantry_model::list::update_sorted(&mut state.certificates, |it| it.id.cmp(&id), Some(secret.into()));
    }

    #[derive(Default)]
    struct Node(Option<u64>, Shared<SharedState>);

    impl Node {
        fn catch_up(&mut self, log: &mut SharedLog, state: &Shared<SharedState>) -> Vec<Bytes> {
            let (version, parts) = log.read(state, self.0).unwrap();
            apply(&parts.concat(), &mut self.1).unwrap();
            self.0 = Some(version);
            assert_eq!(self.1, *state);
            parts
        }
    }

    #[test]
    fn a_change_is_encoded_once_for_all_nodes_and_for_those_that_join_later() {
        let (mut log, mut state, mut nodes) =
            (SharedLog::default(), Shared::default(), <[Node; 3]>::default());
        (0..10).for_each(|number| renew(&mut state, number, 0));
        let snapshot = nodes[0].catch_up(&mut log, &state)[0].clone();
        nodes[1].catch_up(&mut log, &state);
        renew(&mut state, 3, 1);
        let delta = nodes[0].catch_up(&mut log, &state)[0].clone();
        assert!(delta.len() * 5 < snapshot.len());
        let addresses = |parts: Vec<Bytes>| Vec::from_iter(parts.iter().map(|it| it.as_ptr()));
        assert_eq!(addresses(nodes[1].catch_up(&mut log, &state)), [delta.as_ptr()]);
        assert_eq!(addresses(nodes[2].catch_up(&mut log, &state)), [snapshot.as_ptr(), delta.as_ptr()]);
        assert!(nodes[0].catch_up(&mut log, &state).is_empty());
    }

    #[test]
    fn a_node_that_falls_far_behind_gets_the_whole_state_and_does_not_hold_the_log() {
        let (mut log, mut state, [mut fast, mut slow]) =
            (SharedLog::default(), Shared::default(), <[Node; 2]>::default());
        renew(&mut state, 1, 0);
        slow.catch_up(&mut log, &state);
        state.certificates.clear();
        for round in 0..200 {
            renew(&mut state, 0, round);
            fast.catch_up(&mut log, &state);
        }
        assert!(log.deltas.iter().map(Bytes::len).sum::<usize>() < MIN_RETAINED_BYTES + (16 << 10));
        assert_eq!(slow.catch_up(&mut log, &state).len(), 1);
    }
}
