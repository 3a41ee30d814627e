//! Sets of incoming connections, described by the packet fields that firewall rules match on. Performs no
//! I/O.

use gantry_linux::nft::expr::R0;
use gantry_linux::nft::{Element, Expr, Family, Rule, Set, SetRef, Type};
use std::collections::{BTreeMap, BTreeSet};

/// A numeric field of a connection's first packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Field {
    Protocol,
    DestinationPort,
    SourcePort,
    Destination,
    Source,
}

impl Field {
    /// Returns the field's length in bytes.
    pub fn len(self, family: Family) -> usize {
        match self {
            Self::Protocol => 1,
            Self::DestinationPort | Self::SourcePort => 2,
            Self::Destination | Self::Source if family == Family::Ip6 => 16,
            Self::Destination | Self::Source => 4,
        }
    }

    /// Returns the field's highest value.
    pub fn highest(self, family: Family) -> u128 {
        u128::MAX >> (128 - 8 * self.len(family))
    }
}

/// A set of numbers, as ascending inclusive ranges with gaps between them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ranges(Vec<(u128, u128)>);

impl Ranges {
    /// Returns the union of inclusive ranges.
    pub fn new(ranges: impl IntoIterator<Item = (u128, u128)>) -> Self {
        let mut sorted: Vec<_> = ranges.into_iter().filter(|(first, last)| first <= last).collect();
        sorted.sort_unstable();
        let mut merged: Vec<(u128, u128)> = Vec::new();
        for (first, last) in sorted {
            match merged.last_mut() {
                Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
                _ => merged.push((first, last)),
            }
        }
        Self(merged)
    }

    /// Returns the numbers from 0 to `max` that are not in the set.
    pub fn complement(&self, max: u128) -> Self {
        let mut next = Some(0);
        let mut gaps = Vec::new();
        for (first, last) in &self.0 {
            gaps.extend(next.zip(first.checked_sub(1)));
            next = last.checked_add(1);
        }
        Self::new(gaps.into_iter().chain(next.map(|first| (first, max))))
    }

    /// Returns whether `value` is in the set.
    pub fn contains(&self, value: u128) -> bool {
        self.0.iter().any(|(first, last)| (*first..=*last).contains(&value))
    }

    fn intersect(&self, other: &Self) -> Self {
        let overlapping = |&(first, last): &(u128, u128)| {
            let from = other.0[other.0.partition_point(|range| range.1 < first)..].iter();
            from.take_while(move |range| range.0 <= last)
                .map(move |range| (first.max(range.0), last.min(range.1)))
        };
        Self(self.0.iter().flat_map(overlapping).collect())
    }
}

/// The connections of one IP family that meet all of a list of conditions. A flow is never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flow {
    family: Family,
    fields: BTreeMap<Field, Ranges>,
    /// The prefix of the input interface's name. A trailing NUL makes it the whole name.
    interface: String,
    /// Prefixes that the input interface's name does not have.
    other_interfaces: BTreeSet<String>,
}

impl Flow {
    /// Returns all connections of `family`.
    pub fn all(family: Family) -> Self {
        Self { family, fields: BTreeMap::new(), interface: String::new(), other_interfaces: BTreeSet::new() }
    }

    /// Returns the part of the flow whose `field` is in `ranges`, or `None` if that part is empty.
    pub fn with(mut self, field: Field, ranges: &Ranges) -> Option<Self> {
        let left = self.fields.get(&field).map_or_else(|| ranges.clone(), |own| own.intersect(ranges));
        if left.0.is_empty() {
            return None;
        }
        if left.0 != [(0, field.highest(self.family))] {
            self.fields.insert(field, left);
        }
        Some(self)
    }

    /// Returns whether both flows restrict the source address, and are otherwise equal.
    pub fn differs_by_source(&self, other: &Self) -> bool {
        let rest = |flow: &Self| {
            let mut flow = flow.clone();
            flow.fields.remove(&Field::Source).map(|_| flow)
        };
        rest(self).is_some_and(|own| Some(own) == rest(other))
    }

    /// Returns the union of flows for which [`Self::differs_by_source`] holds.
    pub fn union<'f>(&'f self, others: impl Iterator<Item = &'f Self>) -> Self {
        let sources = others.chain([self]).filter_map(|flow| flow.fields.get(&Field::Source));
        let mut flow = self.clone();
        flow.fields.insert(Field::Source, Ranges::new(sources.flat_map(|ranges| ranges.0.iter().copied())));
        flow
    }

    /// Returns the part of the flow whose interface name starts with `prefix`, or `None` if that is empty.
    pub fn on(mut self, prefix: &str) -> Option<Self> {
        if !self.interface.starts_with(prefix) {
            let is_excluded = self.other_interfaces.iter().any(|other| prefix.starts_with(other));
            if is_excluded || !prefix.starts_with(&self.interface) {
                return None;
            }
            prefix.clone_into(&mut self.interface);
            self.other_interfaces.retain(|other| other.starts_with(prefix));
        }
        Some(self)
    }

    /// Returns the rest of the flow after [`Self::on`], or `None` if that is empty.
    pub fn not_on(mut self, prefix: &str) -> Option<Self> {
        if self.interface.starts_with(prefix) {
            return None;
        }
        if prefix.starts_with(&self.interface) {
            self.other_interfaces.insert(prefix.to_owned());
        }
        Some(self)
    }

    /// Returns the connections that are in both flows, if any.
    pub fn intersect(&self, other: &Self) -> Option<Self> {
        let flow = (self.family == other.family).then(|| self.clone())?.on(&other.interface)?;
        let flow = other.other_interfaces.iter().try_fold(flow, |flow, prefix| flow.not_on(prefix))?;
        other.fields.iter().try_fold(flow, |flow, (field, ranges)| flow.with(*field, ranges))
    }

    /// Returns the connections that are not in `other`, as disjoint flows.
    pub fn subtract(self, other: &Self) -> Vec<Self> {
        if self.intersect(other).is_none() {
            return vec![self];
        }
        // Each condition of `other` splits off the part that meets all earlier conditions but not this one.
        let (mut parts, mut rest) = (Vec::new(), Some(self));
        for (field, ranges) in &other.fields {
            let outside = ranges.complement(field.highest(other.family));
            parts.extend(rest.clone().and_then(|flow| flow.with(*field, &outside)));
            rest = rest.and_then(|flow| flow.with(*field, ranges));
        }
        parts.extend(rest.clone().and_then(|flow| flow.not_on(&other.interface)));
        rest = rest.and_then(|flow| flow.on(&other.interface));
        for prefix in &other.other_interfaces {
            parts.extend(rest.clone().and_then(|flow| flow.on(prefix)));
            rest = rest.and_then(|flow| flow.not_on(prefix));
        }
        parts
    }

    /// Returns whether the flow has connections to this port.
    pub fn includes(&self, family: Family, protocol: u8, port: u16) -> bool {
        let has = |field, value| self.fields.get(&field).is_none_or(|ranges| ranges.contains(value));
        self.family == family
            && has(Field::Protocol, protocol.into())
            && has(Field::DestinationPort, port.into())
    }

    /// Returns whether the flow is about a few clients rather than about a few ports, such as the result of
    /// `ufw allow from 10.0.0.0/8`.
    pub fn is_for_trusted_clients(&self) -> bool {
        let is_few = |field: Field| {
            let count = |ranges: &Ranges| ranges.0.iter().map(|(first, last)| last - first).sum::<u128>();
            self.fields.get(&field).is_some_and(|ranges| count(ranges) < field.highest(self.family) / 2)
        };
        (!self.interface.is_empty()
            || [Field::Source, Field::SourcePort, Field::Destination].into_iter().any(is_few))
            && !is_few(Field::DestinationPort)
    }

    /// Returns an nftables rule, without a verdict, that matches the flow.
    pub fn rule(&self) -> Rule {
        let mut rule = Rule::new().family(self.family);
        if !self.interface.is_empty() {
            rule = rule.input_like(&self.interface);
        }
        rule = self.other_interfaces.iter().fold(rule, |rule, prefix| rule.not_input_like(prefix));
        self.fields.iter().fold(rule, |rule, (field, ranges)| {
            let source_port = Expr::Payload { transport: true, offset: 0, len: 2, to: R0 };
            let (rule, key) = match field {
                Field::Protocol => (rule.load_protocol(R0), Type::Protocol),
                Field::DestinationPort => (rule.load_dport(R0), Type::Port),
                Field::SourcePort => (rule.with(source_port), Type::Port),
                Field::Destination => (rule.load_daddr(self.family, R0), self.family.address()),
                Field::Source => (rule.load_saddr(self.family, R0), self.family.address()),
            };
            let bytes = |value: u128| value.to_be_bytes()[16 - field.len(self.family)..].to_vec();
            if let [(first, last)] = ranges.0[..]
                && first == last
            {
                return rule.with(Expr::Compare { register: R0, equal: true, value: bytes(first) });
            }
            let bounds = ranges.0.iter().flat_map(|(first, last)| {
                [Some(*first), (*last < field.highest(self.family)).then(|| last + 1)]
            });
            let elements = bounds.flatten().map(|bound| Element { key: bytes(bound), value: None }).collect();
            let set = SetRef::Intervals(Set { key: vec![key], value: vec![], verdicts: false, elements });
            rule.with(Expr::Lookup { set, key: R0, to: None, invert: false })
        })
    }
}

/// Returns the connections of `these` that are in none of `those`.
pub fn subtract(these: Vec<Flow>, those: &[Flow]) -> Vec<Flow> {
    those.iter().fold(these, |left, that| left.into_iter().flat_map(|this| this.subtract(that)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_merged_and_complemented() {
        let ranges = Ranges::new([(5, 9), (0, 2), (3, 3), (8, 12), (7, 1)]);
        assert_eq!(ranges.0, [(0, 3), (5, 12)]);
        assert_eq!(ranges.complement(255).0, [(4, 4), (13, 255)]);
        assert_eq!(ranges.complement(255).complement(255), ranges);
        assert_eq!(Ranges::new([(1, u128::MAX)]).complement(u128::MAX).0, [(0, 0)]);
    }

    #[test]
    fn every_connection_is_in_the_intersection_or_in_the_difference() {
        let all = || Flow::all(Family::Ip);
        let ports = |first, last| all().with(Field::DestinationPort, &Ranges::new([(first, last)]));
        let flows = [
            Some(all()),
            ports(1, 2),
            ports(2, 3).and_then(|flow| flow.on("eth")),
            ports(0, 2).and_then(|flow| flow.not_on("eth1\0")),
            all().on("eth1\0"),
            all().on("e").and_then(|flow| flow.not_on("eth")),
        ]
        .map(Option::unwrap);
        let connections: Vec<Flow> = (0..5)
            .flat_map(|port| ["eth0\0", "eth1\0", "en\0", "wg0\0"].map(|name| ports(port, port)?.on(name)))
            .flatten()
            .collect();
        for (a, b) in flows.iter().flat_map(|a| flows.iter().map(move |b| (a, b))) {
            for connection in &connections {
                let has = |flow: &Flow| flow.intersect(connection).is_some();
                assert_eq!(a.intersect(b).iter().any(has), has(a) && has(b), "{a:?} {b:?} {connection:?}");
                let parts = a.clone().subtract(b).iter().filter(|part| has(part)).count();
                assert_eq!(parts, usize::from(has(a) && !has(b)), "{a:?} {b:?} {connection:?}");
            }
        }
    }
}
