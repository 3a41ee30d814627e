//! Assigns signatures to a rule's signers. Each key counts for only one signer. If a certificate matches two
//! required signers, the image still needs a signature made with a second key.

use std::collections::{BTreeMap, BTreeSet};

use super::AcceptedSignature;

/// Verification results per signer, indexed by position in the rule.
pub(super) struct Tally {
    /// The matching signatures of each signer, with their public keys.
    pub fitting: Vec<Vec<(Vec<u8>, AcceptedSignature)>>,
    /// The reasons why signatures were rejected, as `(signer index, reason)`. The index is `None` if the
    /// reason applies to all signers.
    pub reasons: Vec<(Option<usize>, String)>,
}

/// The signer index and signature assigned to each public key.
type KeyAssignments<'t> = BTreeMap<&'t [u8], (usize, &'t AcceptedSignature)>;

impl Tally {
    pub fn new(signers: usize) -> Tally {
        Tally { fitting: vec![Vec::new(); signers], reasons: Vec::new() }
    }

    /// Returns the signature assigned to each signer, or `None` for a signer without a signature. The
    /// assignment gives a signature to as many signers as possible.
    pub fn accepted(&self) -> Vec<Option<&AcceptedSignature>> {
        let (mut shares, mut accepted) = (KeyAssignments::new(), vec![None; self.fitting.len()]);
        for signer in 0..self.fitting.len() {
            self.find_key(signer, &mut shares, &mut BTreeSet::new());
        }
        shares.into_values().for_each(|(signer, signature)| accepted[signer] = Some(signature));
        accepted
    }

    /// Assigns a key to `signer` and returns whether that succeeded. If a matching key is already assigned to
    /// a different signer, tries to find that signer another key (Kuhn's bipartite matching algorithm).
    fn find_key<'t>(
        &'t self,
        signer: usize,
        shares: &mut KeyAssignments<'t>,
        tried: &mut BTreeSet<&'t [u8]>,
    ) -> bool {
        for (key, signature) in &self.fitting[signer] {
            let holder = shares.get(key.as_slice()).map(|(holder, _)| *holder);
            if tried.insert(key) && holder.is_none_or(|holder| self.find_key(holder, shares, tried)) {
                shares.insert(key, (signer, signature));
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::digest::Digest;

    /// Returns the key assigned to each signer. Each letter represents a key.
    fn shared(signers: &[&str]) -> String {
        let signature = |key: char| {
            (
                vec![key as u8],
                AcceptedSignature { signer: key.into(), format: "", digest: Digest::from_content(b"") },
            )
        };
        let fitting = signers.iter().map(|keys| keys.chars().map(signature).collect()).collect();
        let tally = Tally { fitting, reasons: Vec::new() };
        tally.accepted().iter().map(|found| found.map_or("-", |found| &found.signer)).collect()
    }

    #[test]
    fn a_key_counts_once_and_for_the_signer_who_has_no_other() {
        assert_eq!(shared(&["aa", "aa"]), "a-");
        assert_eq!(shared(&["ab", "a"]), "ba");
        assert_eq!(shared(&["ab", "bc", "a", ""]), "bca-");
    }
}
