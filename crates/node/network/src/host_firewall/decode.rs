//! Translates the rules of other firewalls into [`Flow`]s. Performs no I/O.
//!
//! Only the first packet of a connection to a local unicast address is of interest. Its conntrack state,
//! address type and TCP flags are therefore constants. Attribute numbers are from
//! linux/netfilter/nf_tables.h, and the structures of iptables matches from linux/netfilter/xt_*.h.

use super::flow::{Field, Flow, Ranges, subtract};
use gantry_linux::netlink::{attribute, read_str, read_u32};
use gantry_linux::nft::expr::state;
use gantry_linux::nft::{Family, ListedElement, Verdict, read_verdict};
use std::collections::{BTreeMap, BTreeSet};

const TCP_SYN: u8 = 0x02;
const RTN_UNICAST: u32 = 1;
const RTN_LOCAL: u32 = 2;
/// Limits the flows of a lookup with a concatenated key, because evaluating them takes quadratic time.
const MAX_TUPLES: usize = 1000;
/// iptables targets after which evaluation continues with the next rule.
const NON_TERMINATING: &str = "AUDIT CHECKSUM CLASSIFY CONNMARK CONNSECMARK DSCP ECN HL HMARK IDLETIMER LED LOG \
                               MARK NFLOG RATEEST SECMARK SET TCPMSS TCPOPTSTRIP TEE TOS TRACE TTL";

/// A rule that has a verdict. Rejecting counts as dropping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Filter {
    /// The connections that meet the conditions that could be interpreted.
    pub flows: Vec<Flow>,
    /// A condition that could not be interpreted.
    pub unknown: Option<String>,
    pub verdict: Verdict,
}

/// The objects that rules refer to.
pub struct Context<'a> {
    /// The IP family of the packet.
    pub family: Family,
    /// Interface names by index.
    pub links: &'a BTreeMap<u32, String>,
    /// Sets by name.
    pub sets: &'a BTreeMap<String, Vec<ListedElement>>,
    /// The names of the sets whose elements are ranges.
    pub interval_sets: &'a BTreeSet<String>,
}

/// The content of a register.
#[derive(Clone)]
enum Loaded {
    /// The first `bits` bits of a field.
    Field {
        field: Field,
        bits: usize,
    },
    InterfaceName,
    InterfaceIndex,
    Constant(Vec<u8>),
    Unknown(String),
}

#[derive(Clone)]
struct Decoder<'a> {
    context: &'a Context<'a>,
    flows: Vec<Flow>,
    unknown: Option<String>,
    /// The value that was loaded last.
    loaded: Loaded,
    /// The offset of the register that holds `loaded`.
    offset: usize,
    /// The values in the registers before that one, by offset. A concatenated key starts at one of them.
    earlier: BTreeMap<usize, Loaded>,
    /// Whether the current lookup's set has ranges. A range up to the highest value has no end element.
    is_interval_set: bool,
}

/// Returns the position of a register in bytes. Registers 0 to 4 have 16 bytes each, and those from 8 are
/// 4-byte views of registers 1 to 4.
fn register_offset(register: u32) -> usize {
    let register = register as usize;
    if register < 8 { 16 * register } else { 4 * (register - 4) }
}

fn number(attributes: &[u8], kind: u16) -> Option<u32> {
    attribute(attributes, kind).map(|value| u32::from_be(read_u32(value)))
}

fn data(attributes: &[u8], kind: u16) -> &[u8] {
    attribute(attributes, kind).and_then(|data| attribute(data, 1)).unwrap_or_default()
}

fn big_endian(bytes: &[u8]) -> u128 {
    bytes.iter().fold(0, |value, byte| value << 8 | u128::from(*byte))
}

/// Returns the name of the set that an expression looks up, if any.
pub fn set_name(name: &str, attributes: &[u8]) -> Option<String> {
    attribute(attributes, 1).filter(|_| name == "lookup").map(read_str)
}

/// Decodes a rule. The result is empty if it has no verdict, and has one filter per element of a verdict map.
pub fn decode<'e>(
    expressions: impl Iterator<Item = (String, &'e [u8])>,
    context: &Context<'_>,
) -> Vec<Filter> {
    let flows = vec![Flow::all(context.family)];
    let loaded = Loaded::Unknown(String::new());
    let mut rule = Decoder {
        context,
        flows,
        unknown: None,
        loaded,
        offset: 0,
        earlier: BTreeMap::new(),
        is_interval_set: false,
    };
    for (name, attributes) in expressions {
        let extension = || attribute(attributes, 1).map(read_str).unwrap_or_default();
        rule.is_interval_set = false;
        match name.as_str() {
            "counter" | "log" => {}
            "meta" | "payload" | "ct" | "fib" => rule.load(&name, attributes),
            "bitwise" => rule.mask(attributes),
            "cmp" => rule.compare(attributes),
            "range" => {
                let range = (big_endian(data(attributes, 3)), big_endian(data(attributes, 4)));
                rule.require_ranges(vec![range], number(attributes, 2) == Some(1));
            }
            "lookup" if number(attributes, 3) == Some(0) => return rule.verdict_map(attributes),
            "lookup" => {
                let elements = rule.set(attributes);
                rule.require_key(elements, number(attributes, 5) == Some(1));
            }
            "match" => {
                let (revision, info) = (number(attributes, 2), attribute(attributes, 3).unwrap_or_default());
                if rule.iptables_match(&extension(), revision.unwrap_or(0), info).is_none() {
                    rule.unknown = Some(extension());
                }
            }
            "immediate" if number(attributes, 1) == Some(0) => {
                return rule.finish(attribute(attributes, 2).and_then(read_verdict));
            }
            "target" if NON_TERMINATING.split(' ').any(|target| target == extension()) => {}
            "target" if extension() == "REJECT" => return rule.finish(Some(Verdict::Drop)),
            "reject" => return rule.finish(Some(Verdict::Drop)),
            "target" | "queue" | "synproxy" => {
                rule.unknown = Some(if name == "target" { extension() } else { name });
                return rule.finish(Some(Verdict::Drop));
            }
            _ => {
                // The expression may have written to any register.
                rule.earlier.clear();
                (rule.unknown, rule.loaded) = (Some(name.clone()), Loaded::Unknown(name));
            }
        }
    }
    Vec::new()
}

impl<'a> Decoder<'a> {
    fn finish(self, verdict: Option<Verdict>) -> Vec<Filter> {
        let verdict = verdict.filter(|_| !self.flows.is_empty());
        verdict
            .map(|verdict| Filter { flows: self.flows, unknown: self.unknown, verdict })
            .into_iter()
            .collect()
    }

    fn load(&mut self, name: &str, attributes: &[u8]) {
        // Without a destination register, the expression sets a value such as the mark.
        let Some(register) = number(attributes, 1) else { return };
        let family = self.context.family;
        let whole = |field: Field| Loaded::Field { field, bits: 8 * field.len(family) };
        let length = number(attributes, 4).unwrap_or(0) as usize;
        let part = |field: Field| match length <= field.len(family) {
            true => Loaded::Field { field, bits: 8 * length },
            false => Loaded::Unknown(name.to_owned()),
        };
        let is_v6 = family == Family::Ip6;
        let offset = register_offset(register);
        self.earlier.insert(self.offset, self.loaded.clone());
        self.earlier.retain(|at, _| *at < offset);
        self.offset = offset;
        // The second attribute is a key, or the payload's base. The third is the payload's offset.
        self.loaded = match (name, number(attributes, 2).unwrap_or(0), number(attributes, 3), is_v6) {
            ("meta", 1, ..) => Loaded::Constant(if is_v6 { vec![0x86, 0xdd] } else { vec![0x08, 0x00] }),
            ("meta", 4, ..) => Loaded::InterfaceIndex,
            ("meta", 6, ..) => Loaded::InterfaceName,
            ("meta", 15, ..) => Loaded::Constant(vec![family.number()]),
            ("meta", 16, ..) => whole(Field::Protocol),
            // The packet type is `host`, and the direction is `original`.
            ("meta", 19, ..) | ("ct", 1, ..) => Loaded::Constant(vec![0]),
            ("ct", 0, ..) => Loaded::Constant(state::NEW.to_ne_bytes().to_vec()),
            ("fib", 3, Some(2), _) => Loaded::Constant(RTN_LOCAL.to_ne_bytes().to_vec()),
            ("payload", 1, Some(9), false) | ("payload", 1, Some(6), true) => part(Field::Protocol),
            ("payload", 1, Some(12), false) | ("payload", 1, Some(8), true) => part(Field::Source),
            ("payload", 1, Some(16), false) | ("payload", 1, Some(24), true) => part(Field::Destination),
            // Connection tracking has reassembled fragments.
            ("payload", 1, Some(6), false) if length == 2 => Loaded::Constant(vec![0, 0]),
            ("payload", 2, Some(0), _) => part(Field::SourcePort),
            ("payload", 2, Some(2), _) => part(Field::DestinationPort),
            ("payload", 2, Some(13), _) if length == 1 => Loaded::Constant(vec![TCP_SYN]),
            _ => Loaded::Unknown(name.to_owned()),
        };
    }

    fn mask(&mut self, attributes: &[u8]) {
        let (mask, xor) = (data(attributes, 4), data(attributes, 5));
        let ones = big_endian(mask).count_ones() as usize;
        let is_prefix =
            big_endian(mask).trailing_zeros() as usize >= 8 * mask.len() - ones.min(8 * mask.len());
        self.loaded = match &self.loaded {
            Loaded::Constant(value) if value.len() == mask.len() => {
                Loaded::Constant(value.iter().zip(mask).zip(xor).map(|((a, b), c)| a & b ^ c).collect())
            }
            Loaded::Field { field, .. } if !mask.is_empty() && is_prefix && big_endian(xor) == 0 => {
                Loaded::Field { field: *field, bits: ones }
            }
            Loaded::Unknown(_) => return,
            _ => Loaded::Unknown("bitwise".to_owned()),
        };
    }

    fn compare(&mut self, attributes: &[u8]) {
        let (operator, value) = (number(attributes, 2).unwrap_or(0), data(attributes, 3));
        match operator {
            0 | 1 => {
                let element = ListedElement { key: value.to_vec(), ends_interval: false, verdict: None };
                self.require_element(&[element], operator == 1);
            }
            // Less, less or equal, greater, and greater or equal.
            2 | 5 => self.require_ranges(vec![(big_endian(value), u128::MAX)], operator == 2),
            _ => self.require_ranges(vec![(0, big_endian(value))], operator == 4),
        }
    }

    /// Returns the elements of a lookup's set, and leaves only the parts of its key in `earlier`.
    fn set(&mut self, attributes: &[u8]) -> &'a [ListedElement] {
        let name = set_name("lookup", attributes).unwrap_or_default();
        let elements = self.context.sets.get(&name);
        let start = register_offset(number(attributes, 2).unwrap_or(0));
        self.earlier.retain(|at, _| *at >= start);
        // The elements of a concatenation do not include the ends of their ranges.
        self.is_interval_set = self.context.interval_sets.contains(&name);
        let is_key_known = start == self.offset || self.earlier.contains_key(&start) && !self.is_interval_set;
        // Only verdicts may be loaded from a map.
        let is_known = is_key_known && number(attributes, 3).unwrap_or(0) == 0;
        if !is_known || elements.is_none_or(|elements| elements.iter().any(|it| it.key.is_empty())) {
            self.earlier.clear();
            self.loaded = Loaded::Unknown("lookup".to_owned());
        }
        elements.map_or(&[], Vec::as_slice)
    }

    fn verdict_map(mut self, attributes: &[u8]) -> Vec<Filter> {
        let elements = self.set(attributes);
        if elements.iter().any(|element| element.ends_interval) {
            self.loaded = Loaded::Unknown("vmap".to_owned());
        }
        let of_element = |element: &ListedElement| {
            let mut rule = self.clone();
            rule.require_key(std::slice::from_ref(element), false);
            rule.finish(element.verdict.clone())
        };
        elements.iter().flat_map(of_element).collect()
    }

    /// Like [`Self::require_element`], for a key that may be a concatenation.
    fn require_key(&mut self, elements: &[ListedElement], invert: bool) {
        if self.earlier.is_empty() {
            return self.require_element(elements, invert);
        }
        if elements.len() * self.flows.len() > MAX_TUPLES {
            self.unknown = Some("lookup".to_owned());
            return;
        }
        let (mut matched, mut unknown) = (Vec::new(), None);
        for element in elements {
            let mut rule = Decoder { unknown: None, ..self.clone() };
            rule.require_tuple(&element.key);
            matched.extend(rule.flows);
            unknown = unknown.or(rule.unknown);
        }
        if !invert {
            self.flows = matched;
        } else if unknown.is_none() {
            // Otherwise, `matched` has connections that are not in the set, and the rule may apply to them.
            self.flows = subtract(std::mem::take(&mut self.flows), &matched);
        }
        self.unknown = unknown.or(self.unknown.take());
    }

    /// Requires that each value of a concatenation equals its part of `key`. Parts are padded to 4 bytes.
    fn require_tuple(&mut self, mut key: &[u8]) {
        let mut parts = std::mem::take(&mut self.earlier);
        parts.insert(self.offset, self.loaded.clone());
        let (family, mut parts) = (self.context.family, parts.into_iter().peekable());
        while let Some((offset, loaded)) = parts.next() {
            let size = parts.peek().map_or(key.len(), |(next, _)| next - offset);
            let (part, rest) = key.split_at(size.min(key.len()));
            key = rest;
            let len = match &loaded {
                Loaded::Field { field, bits } if *bits == 8 * field.len(family) => Some(field.len(family)),
                Loaded::InterfaceName => Some(16),
                Loaded::InterfaceIndex => Some(4),
                Loaded::Constant(value) => Some(value.len()),
                Loaded::Field { .. } | Loaded::Unknown(_) => None,
            };
            let Some(len) = len.filter(|len| len.next_multiple_of(4) == part.len()) else {
                self.unknown = Some("lookup".to_owned());
                continue;
            };
            self.loaded = loaded;
            let element = ListedElement { key: part[..len].to_vec(), ends_interval: false, verdict: None };
            self.require_element(&[element], false);
        }
    }

    /// Requires that the loaded value is among `elements`, or with `invert` that it is not.
    fn require_element(&mut self, elements: &[ListedElement], invert: bool) {
        let has_intervals = self.is_interval_set;
        let keys = elements.iter().filter(|element| !element.ends_interval).map(|element| &element.key[..]);
        match &self.loaded {
            Loaded::Field { field, bits } => {
                let width = 8 * field.len(self.context.family);
                let value = |key: &[u8]| big_endian(key) << width.saturating_sub(8 * key.len()).min(127);
                let host_bits = u128::MAX.checked_shr((128 - (width - bits.min(&width))) as u32).unwrap_or(0);
                let mut ends: Vec<u128> = elements
                    .iter()
                    .filter(|element| element.ends_interval)
                    .map(|end| value(&end.key))
                    .collect();
                ends.sort_unstable();
                let last = |first: u128| match has_intervals {
                    true => {
                        ends.get(ends.partition_point(|end| *end <= first)).map_or(u128::MAX, |end| end - 1)
                    }
                    false => first | host_bits,
                };
                let ranges = keys.map(value).map(|first| (first, last(first))).collect();
                self.require_field(*field, ranges, invert);
            }
            Loaded::Unknown(name) => self.unknown = Some(name.clone()),
            _ if has_intervals => self.unknown = Some("lookup".to_owned()),
            Loaded::Constant(value) => {
                let is_member = keys.into_iter().any(|key| value.starts_with(key));
                self.require(is_member != invert);
            }
            Loaded::InterfaceName => {
                let name = |key: &[u8]| read_str(key) + if key.contains(&0) { "\0" } else { "" };
                self.require_interface(keys.map(name).collect(), invert);
            }
            Loaded::InterfaceIndex => {
                let name = |key: &[u8]| Some(format!("{}\0", self.context.links.get(&read_u32(key))?));
                self.require_interface(keys.filter_map(name).collect(), invert);
            }
        }
    }

    fn require_ranges(&mut self, ranges: Vec<(u128, u128)>, invert: bool) {
        match self.loaded {
            Loaded::Field { field, bits } if bits == 8 * field.len(self.context.family) => {
                self.require_field(field, ranges, invert);
            }
            _ => self.unknown = Some("range".to_owned()),
        }
    }

    fn require_field(&mut self, field: Field, ranges: Vec<(u128, u128)>, invert: bool) {
        let max = field.highest(self.context.family);
        let ranges = Ranges::new(ranges.into_iter().map(|(first, last)| (first, last.min(max))));
        let ranges = if invert { ranges.complement(max) } else { ranges };
        self.flows = self.flows.drain(..).filter_map(|flow| flow.with(field, &ranges)).collect();
    }

    fn require_interface(&mut self, names: Vec<String>, invert: bool) {
        let flows = self.flows.drain(..);
        self.flows = match invert {
            true => {
                flows.filter_map(|flow| names.iter().try_fold(flow, |flow, name| flow.not_on(name))).collect()
            }
            false => {
                flows.flat_map(|flow| names.iter().filter_map(move |name| flow.clone().on(name))).collect()
            }
        };
    }

    fn require(&mut self, condition: bool) {
        if !condition {
            self.flows.clear();
        }
    }

    /// Applies an iptables match. Returns `None` if it cannot be interpreted.
    fn iptables_match(&mut self, name: &str, revision: u32, info: &[u8]) -> Option<()> {
        let short = |at: usize| Some(u16::from_ne_bytes(*info.get(at..)?.first_chunk()?));
        let range = |at: usize| Some((short(at)?.into(), short(at + 2)?.into()));
        match (name, revision) {
            ("comment", _) => {}
            // The kernel itself discards packets with the routing headers that firewalls drop (RFC 5095).
            ("rt", _) => self.require(false),
            ("tcp" | "udp", 0) => {
                let inverted = *info.get(if name == "tcp" { 11 } else { 8 })?;
                self.require_field(Field::SourcePort, vec![range(0)?], inverted & 1 != 0);
                self.require_field(Field::DestinationPort, vec![range(4)?], inverted & 2 != 0);
                if name == "tcp" {
                    let [option, mask, flags] = *info.get(8..)?.first_chunk()?;
                    self.require((TCP_SYN & mask == flags) != (inverted & 4 != 0));
                    return (option == 0).then_some(());
                }
            }
            ("multiport", 1) => {
                let field = *[Field::SourcePort, Field::DestinationPort].get(usize::from(*info.first()?))?;
                let (mut ranges, mut next) = (Vec::new(), 0);
                while next < usize::from(*info.get(1)?) {
                    let last = next + usize::from(*info.get(32 + next)? != 0);
                    ranges.push((short(2 + 2 * next)?.into(), short(2 + 2 * last)?.into()));
                    next = last + 1;
                }
                self.require_field(field, ranges, *info.get(47)? != 0);
            }
            // Type 0 is a unicast packet for this host.
            ("pkttype", 0) => self.require((read_u32(info) == 0) != (read_u32(info.get(4..)?) != 0)),
            ("state", 0) => self.require(read_u32(info) & state::NEW != 0),
            ("conntrack", 2 | 3) => {
                // Bit 0 selects the state, and bit 13 records that the rule was written as `-m state`.
                let (selected, inverted, states) = (short(146)?, short(148)?, short(150)?);
                if selected & 1 != 0 {
                    self.require((u32::from(states) & state::NEW != 0) != (inverted & 1 != 0));
                }
                return (selected & !(1 | 1 << 13) == 0).then_some(());
            }
            ("addrtype", 1) => {
                let inverted = read_u32(info.get(4..)?);
                for (types, actual, bit) in [(short(0)?, RTN_UNICAST, 1), (short(2)?, RTN_LOCAL, 2)] {
                    self.require(
                        types == 0 || (u32::from(types) & 1 << actual != 0) != (inverted & bit != 0),
                    );
                }
            }
            ("iprange", 1) => {
                let (flags, len) = (*info.get(64)?, Field::Source.len(self.context.family));
                for (field, at, bit) in [(Field::Source, 0, 1), (Field::Destination, 32, 2)] {
                    if flags & bit != 0 {
                        let range =
                            (big_endian(&info[at..at + len]), big_endian(&info[at + 16..at + 16 + len]));
                        self.require_field(field, vec![range], flags & bit << 4 != 0);
                    }
                }
            }
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Expression = (&'static str, Vec<u8>);

    const ADDRESS_TCP_80: [u8; 12] = [10, 96, 0, 1, 6, 0, 0, 0, 0, 80, 0, 0];

    fn expression(name: &'static str, numbers: &[(u16, u32)]) -> Expression {
        let encode = |(kind, value): &(u16, u32)| {
            [&8u16.to_ne_bytes()[..], &kind.to_ne_bytes()[..], &value.to_be_bytes()[..]].concat()
        };
        (name, numbers.iter().flat_map(encode).collect())
    }

    fn destination() -> Expression {
        expression("payload", &[(1, 1), (2, 1), (3, 16), (4, 4)])
    }

    fn mark() -> Expression {
        expression("meta", &[(1, 1), (2, 3)])
    }

    /// Decodes `FIRST . meta l4proto . th dport @set reject`, whose lookup has these additional attributes.
    fn lookup(first: Expression, more: &[(u16, u32)], keys: &[&[u8]], is_interval: bool) -> Filter {
        let set = [(1, u32::from_be_bytes(*b"set\0")), (2, 1)];
        let rule = [
            first,
            expression("meta", &[(1, 9), (2, 16)]),
            expression("payload", &[(1, 10), (2, 2), (3, 2), (4, 2)]),
            expression("lookup", &[&set[..], more].concat()),
            expression("reject", &[]),
        ];
        let verdict = Some(Verdict::Goto("refuse".to_owned()));
        let element =
            |key: &&[u8]| ListedElement { key: key.to_vec(), ends_interval: false, verdict: verdict.clone() };
        let sets = BTreeMap::from([("set".to_owned(), keys.iter().map(element).collect())]);
        let interval_sets = is_interval.then(|| "set".to_owned()).into_iter().collect();
        let links = BTreeMap::new();
        let context =
            Context { family: Family::Ip, links: &links, sets: &sets, interval_sets: &interval_sets };
        let mut filters = decode(rule.iter().map(|(name, bytes)| ((*name).to_owned(), &bytes[..])), &context);
        assert_eq!(filters.len(), 1, "{filters:?}");
        filters.remove(0)
    }

    fn flow(fields: &[(Field, u128)]) -> Flow {
        let with =
            |flow: Flow, &(field, value): &(Field, u128)| flow.with(field, &Ranges::new([(value, value)]));
        fields.iter().try_fold(Flow::all(Family::Ip), with).unwrap()
    }

    fn service(port: u128) -> Flow {
        flow(&[(Field::Destination, 0x0a60_0001), (Field::Protocol, 6), (Field::DestinationPort, port)])
    }

    #[test]
    fn a_concatenation_matches_exactly_its_elements() {
        let map = lookup(destination(), &[(3, 0)], &[&ADDRESS_TCP_80], false);
        let verdict = Verdict::Goto("refuse".to_owned());
        assert_eq!(map, Filter { flows: vec![service(80)], unknown: None, verdict });

        let other = [10, 96, 0, 1, 6, 0, 0, 0, 1, 187, 0, 0];
        let set = lookup(destination(), &[], &[&ADDRESS_TCP_80, &other], false);
        assert_eq!((set.flows, set.unknown), (vec![service(80), service(443)], None));

        let inverted = lookup(destination(), &[(5, 1)], &[&ADDRESS_TCP_80], false);
        assert_eq!((inverted.flows, inverted.unknown), (Flow::all(Family::Ip).subtract(&service(80)), None));
    }

    #[test]
    fn an_unknown_part_of_a_concatenation_may_have_any_value() {
        let set = lookup(mark(), &[], &[&ADDRESS_TCP_80], false);
        assert_eq!(set.flows, [flow(&[(Field::Protocol, 6), (Field::DestinationPort, 80)])]);
        assert!(set.unknown.is_some());
    }

    #[test]
    fn a_concatenation_that_cannot_be_evaluated_may_match_every_connection() {
        for filter in [
            lookup(mark(), &[(5, 1)], &[&ADDRESS_TCP_80], false),
            lookup(destination(), &[], &[&ADDRESS_TCP_80], true),
            lookup(destination(), &[(3, 0)], &[&ADDRESS_TCP_80], true),
            lookup(destination(), &[], &[&ADDRESS_TCP_80, &[]], false),
            lookup(destination(), &[], &vec![&ADDRESS_TCP_80[..]; MAX_TUPLES + 1], false),
        ] {
            assert_eq!((filter.flows, filter.unknown.is_some()), (vec![Flow::all(Family::Ip)], true));
        }
    }
}
