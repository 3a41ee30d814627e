//! nftables maps for load balancing, designed so that adding a target only adds map elements. Performs no
//! I/O.
//!
//! A conventional rule picks one of *n* targets from an inline map, so the rule must be rewritten on every
//! change. Here, all services share one map whose key ends in a *slot*. The upper 16 bits of a slot hold the
//! service's target count *n*. The lower 16 bits hold a target index from 0 to *n* - 1.
//!
//! There is one rule for each target count in use. The rule picks a random index and looks up the resulting
//! slot. If the service has a different target count, the lookup finds nothing and the next rule is tried.
//! The rules therefore change only when a target count comes into use or goes out of use.
//!
//! During an update, a packet may be evaluated against the old rules and the new map elements. Such a packet
//! could match no slot and be rejected. To prevent that, every service also has a fallback slot with *n* = 1,
//! which the last rule looks up.

use gantry_linux::nft::{Data, Element, Expr};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Maximum number of targets per service. Additional targets receive no connections.
const MAX_TARGETS: usize = 0xffff;

fn slot(count: usize, index: usize) -> u32 {
    // Both are at most `MAX_TARGETS`.
    u32::try_from(count << 16 | index).unwrap_or(u32::MAX)
}

/// Returns an expression that picks a random slot for services with `count` targets.
pub fn draw(Reverse(count): Reverse<usize>, to: u32) -> Expr {
    Expr::Random { modulus: u32::try_from(count).unwrap_or(u32::MAX), offset: slot(count, 0), to }
}

/// Returns the map elements for a service's targets.
pub fn elements(key: &[u8], targets: &[Vec<u8>]) -> Vec<Element> {
    let element = |count: usize, index: usize| {
        let key = [key, &slot(count, index).to_ne_bytes()].concat();
        Element { key, value: Some(Data::Bytes(targets[index].clone())) }
    };
    let counts = counts([targets.len()].into_iter());
    counts.into_iter().flat_map(|Reverse(count)| (0..count).map(move |index| element(count, index))).collect()
}

/// The set of target counts in use, in descending order. All services with the same number of targets share
/// one load-balancing rule.
pub type Counts = BTreeSet<Reverse<usize>>;

/// Returns the target counts that need a load-balancing rule. `targets` yields the number of targets of each
/// service. If any service has a target, the result also includes 1 for the fallback rule.
pub fn counts(targets: impl Iterator<Item = usize>) -> Counts {
    targets.filter(|count| *count > 0).flat_map(|count| [count.min(MAX_TARGETS), 1]).map(Reverse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_with_different_numbers_of_targets_have_only_the_last_rule_in_common() {
        let slots = |count: u8| -> Vec<Vec<u8>> {
            let targets: Vec<Vec<u8>> = (0..count).map(|n| vec![n]).collect();
            elements(&[7], &targets).into_iter().map(|element| element.key).collect()
        };
        let drawn = |count: usize| -> Vec<Vec<u8>> {
            let Expr::Random { modulus, offset, .. } = draw(Reverse(count), 9) else { panic!("no draw") };
            (0..modulus).map(|n| [&[7], &(offset + n).to_ne_bytes()[..]].concat()).collect()
        };
        assert!(slots(0).is_empty());
        assert_eq!(slots(1), drawn(1));
        assert_eq!(slots(3), [drawn(3), drawn(1)].concat());
        assert!(drawn(2).iter().all(|key| !slots(3).contains(key)));
        assert!(counts([0, 2, 3, 2].into_iter()).into_iter().eq([3, 2, 1].map(Reverse)));
    }
}
