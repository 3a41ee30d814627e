//! A tally: which signatures of an image fit which signers of its rule. One key counts for one signer only, so a rule for two
//! persons is not met by one whose certificate fits both.

use std::collections::{BTreeMap, BTreeSet};

use super::AcceptedSignature;

/// See the module's text. Signers are known by their places in the rule.
pub(super) struct Tally {
    /// For each signer, the signatures that fit, each after the bytes of its key.
    pub fitting: Vec<Vec<(Vec<u8>, AcceptedSignature)>>,
    /// Why a signature does not count for a signer, or for anybody.
    pub reasons: Vec<(Option<usize>, String)>,
}

/// For each key, the signer for whom it counts, and the signature.
type KeyAssignments<'t> = BTreeMap<&'t [u8], (usize, &'t AcceptedSignature)>;

impl Tally {
    pub fn new(signers: usize) -> Tally {
        Tally { fitting: vec![Vec::new(); signers], reasons: Vec::new() }
    }

    /// The signature that counts for each signer. As many as possible get one, whatever their order is.
    pub fn accepted(&self) -> Vec<Option<&AcceptedSignature>> {
        let (mut shares, mut accepted) = (KeyAssignments::new(), vec![None; self.fitting.len()]);
        for signer in 0..self.fitting.len() {
            self.find_key(signer, &mut shares, &mut BTreeSet::new());
        }
        shares.into_values().for_each(|(signer, signature)| accepted[signer] = Some(signature));
        accepted
    }

    /// Gives a signer a key that is free, or whose holder can take another (Kuhn's algorithm for matchings).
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

    /// Each letter is a key. The result has the one that counts for each signer.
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
