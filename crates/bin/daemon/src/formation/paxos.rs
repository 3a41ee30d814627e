//! Single-decree Paxos (Lamport, "Paxos Made Simple", 2001), which chooses the first managers of a cluster.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Identifies a machine before it has a node ID.
pub type MachineId = String;
/// The IDs of the first managers. The first of them creates the cluster.
pub type Managers = Vec<MachineId>;
/// A proposal number, made unique by the proposer's ID.
pub type Ballot = (u64, MachineId);

/// What a machine has promised and accepted. It must be on disk before it is sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    pub promised: Ballot,
    pub accepted: Option<(Ballot, Managers)>,
}

impl Vote {
    /// Handles a prepare request, or an accept request if it has a value.
    pub fn cast(&mut self, ballot: &Ballot, value: Option<&Managers>) {
        if *ballot >= self.promised {
            self.promised = ballot.clone();
            self.accepted = value.map(|value| (ballot.clone(), value.clone())).or(self.accepted.take());
        }
    }
}

/// The answers that a ballot needs. Any two quorums have a machine in common.
#[derive(Debug, Clone, Copy)]
pub enum Quorum {
    /// More than half of this many machines. For peers that are the same everywhere.
    Majority(usize),
    /// An answer from each of this many addresses. DNS may give two machines different lists, whose
    /// majorities need not overlap.
    All(usize),
}

impl Quorum {
    fn is_met_by<'v>(self, voters: impl Iterator<Item = &'v MachineId>) -> bool {
        match self {
            Self::Majority(total) => voters.collect::<BTreeSet<_>>().len() * 2 > total,
            Self::All(total) => total > 0 && voters.count() == total,
        }
    }

    /// Returns the value to propose after a prepare request, or `None` if too few machines have promised.
    pub fn proposal(self, ballot: &Ballot, votes: &[(MachineId, Vote)], count: usize) -> Option<Managers> {
        let promised = || votes.iter().filter(|(_, vote)| vote.promised == *ballot);
        if !self.is_met_by(promised().map(|(id, _)| id)) {
            return None;
        }
        if let Some((_, value)) = promised().filter_map(|(_, vote)| vote.accepted.as_ref()).max() {
            return Some(value.clone());
        }
        // The proposer goes first, because it is known to be up.
        let mut ids = Vec::from_iter(promised().map(|(id, _)| id.clone()).collect::<BTreeSet<_>>());
        ids.sort_by_key(|id| *id != ballot.1);
        ids.get(..count).map(<[_]>::to_vec)
    }

    /// Returns whether the answers to an accept request have chosen its value.
    pub fn has_chosen(self, ballot: &Ballot, votes: &[(MachineId, Vote)]) -> bool {
        let has_accepted =
            |vote: &Vote| vote.accepted.as_ref().is_some_and(|(accepted, _)| accepted == ballot);
        self.is_met_by(votes.iter().filter(|(_, vote)| has_accepted(vote)).map(|(id, _)| id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Interleaves the phases of five proposers, and loses requests and answers at random. With `All`, the
    /// proposers see different lists, which have only the first machine in common.
    #[test]
    fn only_one_value_is_ever_chosen() {
        let mut decisions = 0;
        for seed in 1..2000_u64 {
            let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let mut random = |bound: usize| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                usize::try_from(state >> 33).unwrap() % bound
            };
            let (mut acceptors, mut chosen) = (vec![Vote::default(); 5], BTreeSet::new());
            let mut proposers: Vec<(u64, Option<Managers>)> = vec![(0, None); 5];
            for _ in 0..60 {
                let own = random(5);
                let (quorum, peers) = match seed % 2 {
                    0 => (Quorum::Majority(5), vec![0, 1, 2, 3, 4]),
                    _ => (Quorum::All(3), vec![0, 1 + own % 2, 3 + own % 2]),
                };
                let value = proposers[own].1.take();
                proposers[own].0 += u64::from(value.is_none());
                let (ballot, mut votes) = ((proposers[own].0, own.to_string()), Vec::new());
                for peer in peers {
                    if random(5) > 0 {
                        acceptors[peer].cast(&ballot, value.as_ref());
                        votes.extend((random(8) > 0).then(|| (peer.to_string(), acceptors[peer].clone())));
                    }
                }
                match value {
                    Some(value) => chosen.extend(quorum.has_chosen(&ballot, &votes).then_some(value)),
                    None => proposers[own].1 = quorum.proposal(&ballot, &votes, 3),
                }
            }
            assert!(chosen.len() <= 1, "seed {seed}: {chosen:?}");
            decisions += chosen.len();
        }
        assert!(decisions > 1000, "{decisions}");
    }

    #[test]
    fn a_machine_with_two_addresses_votes_once() {
        let ballot = (1, "a".to_owned());
        let vote = ("a".to_owned(), Vote { promised: ballot.clone(), accepted: None });
        let votes = [vote.clone(), vote];
        assert_eq!(Quorum::Majority(3).proposal(&ballot, &votes, 1), None);
        assert_eq!(Quorum::All(2).proposal(&ballot, &votes, 3), None);
        assert_eq!(Quorum::All(2).proposal(&ballot, &votes, 1), Some(vec!["a".to_owned()]));
    }
}
