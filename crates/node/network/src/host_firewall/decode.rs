//! Translates the rules of other firewalls into [`Flow`]s. Performs no I/O.
//!
//! Only the first packet of a connection to a local unicast address is of interest. Its conntrack state,
//! address type and TCP flags are therefore constants. Attribute numbers are from
//! linux/netfilter/nf_tables.h, and the structures of iptables matches from linux/netfilter/xt_*.h.

use super::flow::{Field, Flow, Ranges};
use gantry_linux::netlink::{attribute, read_str, read_u32};
use gantry_linux::nft::expr::state;
use gantry_linux::nft::{Family, ListedElement, Verdict, read_verdict};
use std::collections::BTreeMap;

const TCP_SYN: u8 = 0x02;
const RTN_UNICAST: u32 = 1;
const RTN_LOCAL: u32 = 2;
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
}

/// The content of the register that was loaded last.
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

struct Decoder<'a> {
    context: &'a Context<'a>,
    flows: Vec<Flow>,
    unknown: Option<String>,
    loaded: Loaded,
    /// The register that holds `loaded`.
    register: u32,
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
    let mut rule =
        Decoder { context, flows, unknown: None, loaded: Loaded::Unknown(String::new()), register: 0 };
    for (name, attributes) in expressions {
        let extension = || attribute(attributes, 1).map(read_str).unwrap_or_default();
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
                rule.require_element(elements, number(attributes, 5) == Some(1));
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
            _ => (rule.unknown, rule.loaded) = (Some(name.clone()), Loaded::Unknown(name)),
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
        self.register = register;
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

    fn set(&mut self, attributes: &[u8]) -> &'a [ListedElement] {
        let elements = set_name("lookup", attributes).and_then(|name| self.context.sets.get(&name));
        // A concatenated key starts at an earlier register. Only verdicts may be loaded from a map.
        let is_simple =
            number(attributes, 2) == Some(self.register) && number(attributes, 3).unwrap_or(0) == 0;
        if !is_simple || elements.is_none_or(|elements| elements.iter().any(|it| it.key.is_empty())) {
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
            let (flows, unknown, loaded) = (self.flows.clone(), self.unknown.clone(), self.loaded.clone());
            let mut rule = Decoder { flows, unknown, loaded, ..self };
            rule.require_element(std::slice::from_ref(element), false);
            rule.finish(element.verdict.clone())
        };
        elements.iter().flat_map(of_element).collect()
    }

    /// Requires that the loaded value is among `elements`, or with `invert` that it is not.
    fn require_element(&mut self, elements: &[ListedElement], invert: bool) {
        let has_intervals = elements.iter().any(|element| element.ends_interval);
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
