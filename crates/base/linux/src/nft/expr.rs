//! nf_tables expressions and a rule builder.
//!
//! An expression loads a value into a register, compares a register, or performs an action. The kernel stops
//! evaluating a rule at the first comparison that fails.

use super::{Element, Family, Set, Type};
use crate::netlink::ip_bytes;
use std::net::IpAddr;

/// The first of the sixteen 32-bit registers (`NFT_REG32_00`). An interface name or IPv6 address occupies
/// four registers.
pub const R0: u32 = 8;

/// The verdict of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Accept the packet. Other tables can still drop it.
    Accept,
    /// Drop the packet.
    Drop,
    /// Evaluate the named chain, then resume in this one.
    Jump(String),
    /// Continue in the named chain without returning.
    Goto(String),
    /// Return to the calling chain.
    Return,
}

/// The value of a map element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Data {
    /// Raw bytes to load into a register.
    Bytes(Vec<u8>),
    /// A verdict, for use in a verdict map.
    Verdict(Verdict),
}

/// The set that a lookup uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SetRef {
    /// A named set in the same table.
    Named(String),
    /// An anonymous set owned by the rule.
    Anonymous(Set),
    /// An anonymous set of intervals. Its elements ascend, and alternate between the first key of an interval
    /// and the first key after it. The last interval may be open-ended.
    Intervals(Set),
}

/// The properties that [`Expr::Meta`] can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetaKey {
    /// Packet mark.
    Mark = 3,
    /// Name of the input interface.
    InputName = 6,
    /// Name of the output interface.
    OutputName = 7,
    /// The packet's address family: 2 for IPv4 or 10 for IPv6.
    Family = 15,
    /// Transport protocol.
    Protocol = 16,
}

/// A family-independent ICMP "destination unreachable" code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unreachable {
    /// The host is unreachable.
    Host,
    /// The port is unreachable.
    Port,
}

/// The properties that [`Expr::Ct`] can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CtKey {
    /// The connection state (`ct state`), as a bit mask with flags such as new and established.
    State = 0,
    /// The packet's direction: 0 for original, 1 for reply.
    Direction = 1,
    /// The `IPS_*` status bits.
    Status = 2,
    /// The connection mark.
    Mark = 3,
}

/// An expression in an nf_tables rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expr {
    /// Loads packet metadata, such as the input interface name, into a register.
    Meta {
        /// The property to load.
        key: MetaKey,
        /// The destination register.
        to: u32,
    },
    /// Sets the packet's mark from a register.
    SetMark {
        /// The source register.
        from: u32,
    },
    /// Loads bytes of the network header (`transport: false`) or the transport header.
    Payload {
        /// Whether to read the transport header instead of the network header.
        transport: bool,
        /// Offset from the start of the header, in bytes.
        offset: u32,
        /// Number of bytes to load.
        len: u32,
        /// The destination register.
        to: u32,
    },
    /// Loads a property of the packet's conntrack entry into a register.
    Ct {
        /// The property to load.
        key: CtKey,
        /// The destination register.
        to: u32,
    },
    /// Sets the connection's mark from a register.
    SetCtMark {
        /// The source register.
        from: u32,
    },
    /// Compares a register with a constant, and stops evaluating the rule if the test fails.
    Compare {
        /// The register to compare.
        register: u32,
        /// `true` to test for equality, `false` for inequality.
        equal: bool,
        /// The bytes to compare against.
        value: Vec<u8>,
    },
    /// Applies a bitwise AND to a register.
    Mask {
        /// The register to modify in place.
        register: u32,
        /// The bits to keep.
        mask: Vec<u8>,
    },
    /// Loads a constant.
    Immediate {
        /// The destination register.
        to: u32,
        /// The bytes to load.
        value: Vec<u8>,
    },
    /// Looks up a key in a set or map. Evaluation of the rule continues only if the key is found. If `invert`
    /// is set, evaluation continues only if the key is not found. A lookup in a map also loads the mapped
    /// value into a register.
    Lookup {
        /// The set or map to search.
        set: SetRef,
        /// The register that holds the key.
        key: u32,
        /// The register that receives the mapped value. If the map's values are verdicts, use register 0,
        /// which makes the kernel apply the verdict.
        to: Option<u32>,
        /// Whether to match keys that are not in the set.
        invert: bool,
    },
    /// Loads the routing type of the destination address. The value 2 (`RTN_LOCAL`) means a local address.
    DestinationType {
        /// The destination register.
        to: u32,
    },
    /// Loads a random number between `offset` and `offset + modulus - 1`.
    Random {
        /// The number of possible values.
        modulus: u32,
        /// The smallest possible value.
        offset: u32,
        /// The destination register.
        to: u32,
    },
    /// Applies destination NAT.
    Dnat {
        /// Family of the address.
        family: Family,
        /// The register that holds the new address.
        address: u32,
        /// The register that holds the new port, or `None` to keep the port.
        port: Option<u32>,
    },
    /// Redirects the packet to a local port.
    Redirect {
        /// The register that holds the new port.
        port: u32,
    },
    /// Applies source NAT using the output interface's address.
    Masquerade,
    /// Applies source NAT using the address in a register.
    Snat {
        /// Family of the address.
        family: Family,
        /// The register that holds the new address.
        address: u32,
    },
    /// Rejects the packet with an ICMP error.
    Reject(Unreachable),
    /// Rejects the packet with a TCP reset.
    RejectTcp,
    /// Sends the packet to the given [queue](crate::nfqueue).
    Queue(u16),
    /// Queues the packet through the iptables `NFQUEUE` target, for kernels without the native `queue`
    /// expression.
    QueueOfIptables(u16),
    /// Counts packets and bytes.
    Counter,
    /// Excludes the packet from connection tracking.
    NoTrack,
    /// Issues a verdict.
    Verdict(Verdict),
}

/// Bits of `ct state`.
pub mod state {
    /// The packet belongs to a connection that has had traffic in both directions.
    pub const ESTABLISHED: u32 = 2;
    /// The packet is related to an existing connection. For example, the packet is an ICMP error about that
    /// connection.
    pub const RELATED: u32 = 4;
    /// The first packet of a connection.
    pub const NEW: u32 = 8;
}

/// The `ct status` bit that is set after destination NAT.
pub const STATUS_DNAT: u32 = 0x20;

/// A rule builder. Conditions are evaluated in the order in which they are added.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rule(Vec<Expr>);

impl Rule {
    /// Creates an empty rule, which matches all packets.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the expressions in evaluation order.
    pub fn exprs(&self) -> &[Expr] {
        &self.0
    }

    /// Returns the rule's expressions without the check for the packet's address family. An IPv4-only or
    /// IPv6-only table does not need that check.
    pub(super) fn exprs_of_one_family(&self) -> Vec<Expr> {
        let asks = |expr: &Expr| matches!(expr, Expr::Meta { key: MetaKey::Family, .. });
        let asked = self.0.iter().position(asks);
        // The comparison is always the next expression.
        let is_question = |n: usize| asked.is_some_and(|asked| n == asked || n == asked + 1);
        self.0.iter().enumerate().filter(|(n, _)| !is_question(*n)).map(|(_, expr)| expr.clone()).collect()
    }

    /// Appends an expression.
    #[must_use]
    pub fn with(mut self, expr: Expr) -> Self {
        self.0.push(expr);
        self
    }

    fn compare(self, equal: bool, value: Vec<u8>) -> Self {
        self.with(Expr::Compare { register: R0, equal, value })
    }

    /// Matches packets that do not have this mark.
    #[must_use]
    pub fn not_mark(self, mark: u32) -> Self {
        self.with(Expr::Meta { key: MetaKey::Mark, to: R0 }).compare(false, mark.to_ne_bytes().to_vec())
    }

    /// Matches packets whose input interface is `link`.
    #[must_use]
    pub fn input(self, link: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::InputName, to: R0 }).compare(true, link_name(link))
    }

    /// Matches packets whose input interface name starts with `prefix`. The match is encoded in a form that
    /// iptables can also read.
    #[must_use]
    pub fn input_like(self, prefix: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::InputName, to: R0 }).compare(true, prefix.as_bytes().to_vec())
    }

    /// Matches packets whose output interface name starts with `prefix`.
    #[must_use]
    pub fn output_like(self, prefix: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::OutputName, to: R0 }).compare(true, prefix.as_bytes().to_vec())
    }

    /// Matches packets whose input interface name does not start with `prefix`.
    #[must_use]
    pub fn not_input_like(self, prefix: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::InputName, to: R0 }).compare(false, prefix.as_bytes().to_vec())
    }

    /// Matches packets whose input interface is not `link`.
    #[must_use]
    pub fn not_input(self, link: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::InputName, to: R0 }).compare(false, link_name(link))
    }

    /// Matches packets whose output interface is `link`.
    #[must_use]
    pub fn output(self, link: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::OutputName, to: R0 }).compare(true, link_name(link))
    }

    /// Matches packets whose output interface is not `link`.
    #[must_use]
    pub fn not_output(self, link: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::OutputName, to: R0 }).compare(false, link_name(link))
    }

    /// Matches packets whose input interface is in the named set.
    #[must_use]
    pub fn input_in(self, set: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::InputName, to: R0 }).lookup(set)
    }

    /// Matches packets whose output interface is in the named set.
    #[must_use]
    pub fn output_in(self, set: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::OutputName, to: R0 }).lookup(set)
    }

    fn lookup(self, set: &str) -> Self {
        self.with(Expr::Lookup { set: SetRef::Named(set.to_owned()), key: R0, to: None, invert: false })
    }

    /// Matches packets of the given address family. Has no effect if the rule already has a family check.
    #[must_use]
    pub fn family(self, family: Family) -> Self {
        let load = Expr::Meta { key: MetaKey::Family, to: R0 };
        if self.0.contains(&load) {
            return self;
        }
        self.with(load).compare(true, vec![family.number()])
    }

    /// Matches packets with destination address `ip`.
    #[must_use]
    pub fn daddr(self, ip: impl Into<IpAddr>) -> Self {
        let ip = ip.into();
        self.load_daddr(Family::for_ip(ip), R0).compare(true, ip_bytes(ip))
    }

    /// Matches packets whose destination is in the subnet `ip/prefix`.
    #[must_use]
    pub fn daddr_in(self, ip: impl Into<IpAddr>, prefix: u8) -> Self {
        let ip = ip.into();
        self.load_daddr(Family::for_ip(ip), R0).network(ip, prefix)
    }

    /// Matches packets whose source is in the subnet `ip/prefix`.
    #[must_use]
    pub fn saddr_in(self, ip: impl Into<IpAddr>, prefix: u8) -> Self {
        let ip = ip.into();
        self.load_saddr(Family::for_ip(ip), R0).network(ip, prefix)
    }

    /// Matches packets with source address `ip`.
    #[must_use]
    pub fn saddr(self, ip: impl Into<IpAddr>) -> Self {
        let ip = ip.into();
        self.load_saddr(Family::for_ip(ip), R0).compare(true, ip_bytes(ip))
    }

    fn network(self, ip: IpAddr, prefix: u8) -> Self {
        let bytes = ip_bytes(ip);
        // Number of prefix bits in byte `n`.
        let bits = |n: usize| usize::from(prefix).saturating_sub(n * 8).min(8);
        let mask: Vec<u8> = (0..bytes.len()).map(|n| !(0xff_u16 >> bits(n)) as u8).collect();
        let network = bytes.iter().zip(&mask).map(|(byte, mask)| byte & mask).collect();
        let whole = usize::from(prefix) >= bytes.len() * 8;
        let rule = if whole { self } else { self.with(Expr::Mask { register: R0, mask }) };
        rule.compare(true, network)
    }

    /// Restricts the rule to packets of `family` and loads their destination address into register `to`.
    #[must_use]
    pub fn load_daddr(self, family: Family, to: u32) -> Self {
        let offset = if family == Family::Ip6 { 24 } else { 16 };
        self.load_address(family, offset, to)
    }

    /// Restricts the rule to packets of `family` and loads their source address into register `to`.
    #[must_use]
    pub fn load_saddr(self, family: Family, to: u32) -> Self {
        let offset = if family == Family::Ip6 { 8 } else { 12 };
        self.load_address(family, offset, to)
    }

    fn load_address(self, family: Family, offset: u32, to: u32) -> Self {
        let len = family.registers() * 4;
        self.family(family).with(Expr::Payload { transport: false, offset, len, to })
    }

    /// Loads the destination port.
    #[must_use]
    pub fn load_dport(self, to: u32) -> Self {
        self.with(Expr::Payload { transport: true, offset: 2, len: 2, to })
    }

    /// Loads the protocol.
    #[must_use]
    pub fn load_protocol(self, to: u32) -> Self {
        self.with(Expr::Meta { key: MetaKey::Protocol, to })
    }

    /// Matches packets with the given IP protocol number (6 for TCP, 17 for UDP).
    #[must_use]
    pub fn protocol(self, number: u8) -> Self {
        self.load_protocol(R0).compare(true, vec![number])
    }

    /// Matches packets with the given destination port.
    #[must_use]
    pub fn dport(self, port: u16) -> Self {
        self.load_dport(R0).compare(true, port.to_be_bytes().to_vec())
    }

    /// Matches packets with the given source port.
    #[must_use]
    pub fn sport(self, port: u16) -> Self {
        self.with(Expr::Payload { transport: true, offset: 0, len: 2, to: R0 })
            .compare(true, port.to_be_bytes().to_vec())
    }

    /// Matches packets whose destination is a local address.
    #[must_use]
    pub fn to_this_host(self) -> Self {
        self.with(Expr::DestinationType { to: R0 }).compare(true, 2u32.to_ne_bytes().to_vec())
    }

    /// Matches packets in any of the conntrack [`state`]s in `bits`.
    #[must_use]
    pub fn ct_state(self, bits: u32) -> Self {
        self.with(Expr::Ct { key: CtKey::State, to: R0 }).any_bit(bits)
    }

    /// Matches packets whose connection has any of the status `bits` set.
    #[must_use]
    pub fn ct_status(self, bits: u32) -> Self {
        self.with(Expr::Ct { key: CtKey::Status, to: R0 }).any_bit(bits)
    }

    fn any_bit(self, bits: u32) -> Self {
        self.with(Expr::Mask { register: R0, mask: bits.to_ne_bytes().to_vec() }).compare(false, vec![0; 4])
    }

    /// Matches packets in the connection's original direction.
    #[must_use]
    pub fn original(self) -> Self {
        self.with(Expr::Ct { key: CtKey::Direction, to: R0 }).compare(true, vec![0])
    }

    /// Matches packets in the connection's reply direction.
    #[must_use]
    pub fn reply(self) -> Self {
        self.with(Expr::Ct { key: CtKey::Direction, to: R0 }).compare(true, vec![1])
    }

    /// Applies DNAT to packets of `family`, looking up the new address and port in `map`. If `with_address`
    /// is set, the lookup key is (destination address, protocol, destination port). Otherwise, the key is
    /// (protocol, destination port).
    #[must_use]
    pub fn dnat_by(self, map: SetRef, family: Family, with_address: bool) -> Self {
        let rule = if with_address {
            let next = R0 + family.registers();
            self.load_daddr(family, R0).load_protocol(next).load_dport(next + 1)
        } else {
            self.family(family).load_protocol(R0).load_dport(R0 + 1)
        };
        rule.with(Expr::Lookup { set: map, key: R0, to: Some(R0), invert: false }).with(Expr::Dnat {
            family,
            address: R0,
            port: Some(R0 + family.registers()),
        })
    }

    /// Uses DNAT to send each connection to a randomly chosen address in `targets`. All targets must have the
    /// same address family.
    #[must_use]
    pub fn dnat_random(self, targets: &[IpAddr]) -> Self {
        let family = targets.first().map_or(Family::Ip, |ip| Family::for_ip(*ip));
        match targets {
            [one] => self.with(Expr::Immediate { to: R0, value: ip_bytes(*one) }),
            many => self.random(many.iter().map(|ip| ip_bytes(*ip)).collect(), vec![family.address()]),
        }
        .with(Expr::Dnat { family, address: R0, port: None })
    }

    /// Applies DNAT to `ip` and `port`.
    #[must_use]
    pub fn dnat_to(self, ip: impl Into<IpAddr>, port: u16) -> Self {
        let ip = ip.into();
        let family = Family::for_ip(ip);
        let next = R0 + family.registers();
        // This uses two expressions, because `nft` expects that form when it lists the rule.
        self.with(Expr::Immediate { to: R0, value: ip_bytes(ip) })
            .with(Expr::Immediate { to: next, value: port.to_be_bytes().to_vec() })
            .with(Expr::Dnat { family, address: R0, port: Some(next) })
    }

    /// Applies SNAT to `ip`.
    #[must_use]
    pub fn snat_to(self, ip: IpAddr) -> Self {
        self.with(Expr::Immediate { to: R0, value: ip_bytes(ip) })
            .with(Expr::Snat { family: Family::for_ip(ip), address: R0 })
    }

    fn random(self, values: Vec<Vec<u8>>, value: Vec<Type>) -> Self {
        let modulus = u32::try_from(values.len()).unwrap_or(u32::MAX);
        let elements = (0u32..)
            .zip(values)
            .map(|(n, value)| Element { key: n.to_ne_bytes().to_vec(), value: Some(Data::Bytes(value)) })
            .collect();
        let set = Set { key: vec![Type::Integer], value, verdicts: false, elements };
        self.with(Expr::Random { modulus, offset: 0, to: R0 }).with(Expr::Lookup {
            set: SetRef::Anonymous(set),
            key: R0,
            to: Some(R0),
            invert: false,
        })
    }

    /// Masquerades matching packets.
    #[must_use]
    pub fn masquerade(self) -> Self {
        self.with(Expr::Masquerade)
    }

    /// Accepts matching packets.
    #[must_use]
    pub fn accept(self) -> Self {
        self.with(Expr::Verdict(Verdict::Accept))
    }

    /// Drops matching packets.
    #[must_use]
    pub fn drop(self) -> Self {
        self.with(Expr::Verdict(Verdict::Drop))
    }

    /// Jumps to `chain`.
    #[must_use]
    pub fn jump(self, chain: &str) -> Self {
        self.with(Expr::Verdict(Verdict::Jump(chain.to_owned())))
    }
}

/// Encodes an interface name for a register, NUL-padded to 16 bytes.
pub fn link_name(name: &str) -> Vec<u8> {
    let mut bytes = name.as_bytes().to_vec();
    bytes.resize(16, 0);
    bytes
}

/// Encodes an address and port as a map value.
pub fn address_and_port(ip: IpAddr, port: u16) -> Vec<u8> {
    let [high, low] = port.to_be_bytes();
    let mut bytes = ip_bytes(ip);
    bytes.extend([high, low, 0, 0]);
    bytes
}

/// Encodes a protocol and port as a set or map key.
pub fn protocol_and_port(protocol: u8, port: u16) -> Vec<u8> {
    let [high, low] = port.to_be_bytes();
    vec![protocol, 0, 0, 0, high, low, 0, 0]
}
