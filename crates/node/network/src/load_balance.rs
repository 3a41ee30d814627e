//! Maps that spread connections over targets. One more target adds some elements to a map, but no rule. Pure.
//!
//! The usual rule picks one of *n* targets from its own map, and any change rewrites the rule. Here all
//! services share one map. The last part of its key is a *slot*: *n* in the upper half, and a number below
//! *n* in the lower half. For each *n* that occurs there is one rule, which draws a slot for that *n* and
//! looks it up. A service with another number of targets has no such key, so the next rule is tried. So the
//! rules change only if a number of targets occurs that no other service has.
//!
//! A transaction is not one step for a packet: it keeps the rules that it began with, and sees the newest
//! elements. It could miss both the old slots and the new ones, and be refused. So every service also has the
//! slot of a service with one target, and that rule comes last.

use gantry_linux::nft::{Data, Element, Expr};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The most targets of one service. Any further ones get no connections.
const MAX_TARGETS: usize = 0xffff;

fn slot(count: usize, index: usize) -> u32 {
    // Both are at most `MAX_TARGETS`.
    u32::try_from(count << 16 | index).unwrap_or(u32::MAX)
}

/// Draws a slot among those of services with `count` targets.
pub fn draw(Reverse(count): Reverse<usize>, to: u32) -> Expr {
    Expr::Random { modulus: u32::try_from(count).unwrap_or(u32::MAX), offset: slot(count, 0), to }
}

/// The elements of a service with these targets.
pub fn elements(key: &[u8], targets: &[Vec<u8>]) -> Vec<Element> {
    let element = |count: usize, index: usize| {
        let key = [key, &slot(count, index).to_ne_bytes()].concat();
        Element { key, value: Some(Data::Bytes(targets[index].clone())) }
    };
    let counts = counts([targets.len()].into_iter());
    counts.into_iter().flat_map(|Reverse(count)| (0..count).map(move |index| element(count, index))).collect()
}

/// Numbers of targets, each of which needs a rule, in the order of these rules.
pub type Counts = BTreeSet<Reverse<usize>>;

/// The rules for services with these numbers of targets.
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
