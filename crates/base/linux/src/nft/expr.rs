//! The expressions of a rule. Each loads, compares or acts on registers. The rule continues as long as every
//! comparison is true.

use super::{Element, Family, Set, Type};
use crate::netlink::ip_bytes;
use std::net::IpAddr;

/// The first of the sixteen 32-bit registers (`NFT_REG32_00`). A link name or an IPv6 address takes four.
pub const R0: u32 = 8;

/// What happens to a packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// This table accepts it.
    Accept,
    /// It is dropped.
    Drop,
    /// Continue in another chain, and return from it.
    Jump(String),
    /// Continue in another chain.
    Goto(String),
    /// Return to the chain that jumped here.
    Return,
}

/// Bytes, or a verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Data {
    /// Value of a register.
    Bytes(Vec<u8>),
    /// A verdict.
    Verdict(Verdict),
}

/// The set that a lookup uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SetRef {
    /// A set of the table.
    Named(String),
    /// A set that belongs to this rule.
    Anonymous(Set),
}

/// The properties that [`Expr::Meta`] can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetaKey {
    /// Packet mark.
    Mark = 3,
    /// Name of the link on which the packet arrived.
    InputName = 6,
    /// Name of the link on which the packet leaves.
    OutputName = 7,
    /// Family of the packet: 2 IPv4, 10 IPv6.
    Family = 15,
    /// Transport protocol.
    Protocol = 16,
}

/// The reason in an ICMP message of refusal, for either family.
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
    /// The state (new, established, …) as bits.
    State = 0,
    /// 0 original, 1 reply.
    Direction = 1,
    /// `IPS_*` bits.
    Status = 2,
    /// Mark of the connection.
    Mark = 3,
}

/// One expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expr {
    /// Loads a property of the packet.
    Meta {
        /// The property.
        key: MetaKey,
        /// Register.
        to: u32,
    },
    /// Sets the packet's mark from a register.
    SetMark {
        /// Register.
        from: u32,
    },
    /// Loads bytes of the network header (`transport: false`) or the transport header.
    Payload {
        /// Which header.
        transport: bool,
        /// Offset.
        offset: u32,
        /// Length.
        len: u32,
        /// Register.
        to: u32,
    },
    /// Loads a property of the connection.
    Ct {
        /// The property.
        key: CtKey,
        /// Register.
        to: u32,
    },
    /// Sets the connection's mark from a register.
    SetCtMark {
        /// Register.
        from: u32,
    },
    /// Continues if the register is equal to the bytes, or differs from them.
    Compare {
        /// Register.
        register: u32,
        /// Whether it must be equal.
        equal: bool,
        /// Value.
        value: Vec<u8>,
    },
    /// Keeps the masked bits of a register.
    Mask {
        /// Register.
        register: u32,
        /// Bits.
        mask: Vec<u8>,
    },
    /// Loads a constant.
    Immediate {
        /// Register.
        to: u32,
        /// Value.
        value: Vec<u8>,
    },
    /// Continues if the set contains the key (or does not, if inverted). With a map, also loads the value.
    Lookup {
        /// Set.
        set: SetRef,
        /// Register of the key.
        key: u32,
        /// Register for the value. With a verdict map, 0 means that the verdict is applied.
        to: Option<u32>,
        /// Whether the set must not contain the key.
        invert: bool,
    },
    /// Loads the type of the destination address (2: local).
    DestinationType {
        /// Register.
        to: u32,
    },
    /// Loads a random number between `offset` and `offset + modulus - 1`.
    Random {
        /// How many numbers are possible.
        modulus: u32,
        /// The smallest number.
        offset: u32,
        /// Register.
        to: u32,
    },
    /// Translates the destination.
    Dnat {
        /// Family of the address.
        family: Family,
        /// Register of the address.
        address: u32,
        /// Register of the port.
        port: Option<u32>,
    },
    /// Translates the destination to an address of this host.
    Redirect {
        /// Register of the port.
        port: u32,
    },
    /// Translates the source to the address of the outgoing link.
    Masquerade,
    /// Translates the source to the address in a register.
    Snat {
        /// Family of the address.
        family: Family,
        /// Register of the address.
        address: u32,
    },
    /// Refuses with an ICMP message.
    Reject(Unreachable),
    /// Refuses a TCP connection with a reset.
    RejectTcp,
    /// Hands the packet to a [queue](crate::nfqueue).
    Queue(u16),
    /// The same by the target NFQUEUE of iptables, for kernels that have only that.
    QueueOfIptables(u16),
    /// Counts packets and bytes.
    Counter,
    /// Excludes the packet from connection tracking.
    NoTrack,
    /// Ends with a verdict.
    Verdict(Verdict),
}

/// Bits of `ct state`.
pub mod state {
    /// The packet belongs to no connection, and is invalid.
    pub const INVALID: u32 = 1;
    /// The connection has seen replies.
    pub const ESTABLISHED: u32 = 2;
    /// The packet belongs to another connection.
    pub const RELATED: u32 = 4;
    /// The first packet of a connection.
    pub const NEW: u32 = 8;
}

/// The bit of `ct status` for a translated destination.
pub const STATUS_DNAT: u32 = 0x20;

/// A rule that is being written. The conditions are tested in order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rule(Vec<Expr>);

impl Rule {
    /// A rule for all packets.
    pub fn new() -> Self {
        Self::default()
    }

    /// Its expressions.
    pub fn exprs(&self) -> &[Expr] {
        &self.0
    }

    /// Its expressions without the test of the family, because a table for one family sees no other packets.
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

    /// The packet arrived on this link.
    #[must_use]
    pub fn input(self, link: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::InputName, to: R0 }).compare(true, link_name(link))
    }

    /// The packet arrived on a link whose name begins like this. iptables can read such a rule.
    #[must_use]
    pub fn input_like(self, prefix: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::InputName, to: R0 }).compare(true, prefix.as_bytes().to_vec())
    }

    /// The packet leaves on a link whose name begins like this.
    #[must_use]
    pub fn output_like(self, prefix: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::OutputName, to: R0 }).compare(true, prefix.as_bytes().to_vec())
    }

    /// The packet did not arrive on this link.
    #[must_use]
    pub fn not_input(self, link: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::InputName, to: R0 }).compare(false, link_name(link))
    }

    /// The packet leaves on this link.
    #[must_use]
    pub fn output(self, link: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::OutputName, to: R0 }).compare(true, link_name(link))
    }

    /// The packet does not leave on this link.
    #[must_use]
    pub fn not_output(self, link: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::OutputName, to: R0 }).compare(false, link_name(link))
    }

    /// The packet arrived on a link of a named set.
    #[must_use]
    pub fn input_in(self, set: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::InputName, to: R0 }).lookup(set)
    }

    /// The packet leaves on a link of a named set.
    #[must_use]
    pub fn output_in(self, set: &str) -> Self {
        self.with(Expr::Meta { key: MetaKey::OutputName, to: R0 }).lookup(set)
    }

    fn lookup(self, set: &str) -> Self {
        self.with(Expr::Lookup { set: SetRef::Named(set.to_owned()), key: R0, to: None, invert: false })
    }

    /// The packet belongs to this family. (Repeated calls add the test only once.)
    #[must_use]
    pub fn family(self, family: Family) -> Self {
        let load = Expr::Meta { key: MetaKey::Family, to: R0 };
        if self.0.contains(&load) {
            return self;
        }
        self.with(load).compare(true, vec![family.number()])
    }

    /// The packet goes to this address.
    #[must_use]
    pub fn daddr(self, ip: impl Into<IpAddr>) -> Self {
        let ip = ip.into();
        self.load_daddr(Family::for_ip(ip), R0).compare(true, ip_bytes(ip))
    }

    /// The packet goes to this network.
    #[must_use]
    pub fn daddr_in(self, ip: impl Into<IpAddr>, prefix: u8) -> Self {
        let ip = ip.into();
        self.load_daddr(Family::for_ip(ip), R0).network(ip, prefix)
    }

    /// The packet comes from this network.
    #[must_use]
    pub fn saddr_in(self, ip: impl Into<IpAddr>, prefix: u8) -> Self {
        let ip = ip.into();
        self.load_saddr(Family::for_ip(ip), R0).network(ip, prefix)
    }

    /// The packet comes from this address.
    #[must_use]
    pub fn saddr(self, ip: impl Into<IpAddr>) -> Self {
        let ip = ip.into();
        self.load_saddr(Family::for_ip(ip), R0).compare(true, ip_bytes(ip))
    }

    fn network(self, ip: IpAddr, prefix: u8) -> Self {
        let bytes = ip_bytes(ip);
        // The bits of each byte that belong to the network.
        let bits = |n: usize| usize::from(prefix).saturating_sub(n * 8).min(8);
        let mask: Vec<u8> = (0..bytes.len()).map(|n| !(0xff_u16 >> bits(n)) as u8).collect();
        let network = bytes.iter().zip(&mask).map(|(byte, mask)| byte & mask).collect();
        let whole = usize::from(prefix) >= bytes.len() * 8;
        let rule = if whole { self } else { self.with(Expr::Mask { register: R0, mask }) };
        rule.compare(true, network)
    }

    /// Loads the destination address. Matches only packets of this family.
    #[must_use]
    pub fn load_daddr(self, family: Family, to: u32) -> Self {
        let offset = if family == Family::Ip6 { 24 } else { 16 };
        self.load_address(family, offset, to)
    }

    /// Loads the source address. Matches only packets of this family.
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

    /// The packet has this transport protocol (6 TCP, 17 UDP).
    #[must_use]
    pub fn protocol(self, number: u8) -> Self {
        self.load_protocol(R0).compare(true, vec![number])
    }

    /// The packet goes to this port.
    #[must_use]
    pub fn dport(self, port: u16) -> Self {
        self.load_dport(R0).compare(true, port.to_be_bytes().to_vec())
    }

    /// The packet comes from this port.
    #[must_use]
    pub fn sport(self, port: u16) -> Self {
        self.with(Expr::Payload { transport: true, offset: 0, len: 2, to: R0 })
            .compare(true, port.to_be_bytes().to_vec())
    }

    /// The packet goes to an address of this host.
    #[must_use]
    pub fn to_this_host(self) -> Self {
        self.with(Expr::DestinationType { to: R0 }).compare(true, 2u32.to_ne_bytes().to_vec())
    }

    /// The packet belongs to a connection in one of these states.
    #[must_use]
    pub fn ct_state(self, bits: u32) -> Self {
        self.with(Expr::Ct { key: CtKey::State, to: R0 }).any_bit(bits)
    }

    /// The packet belongs to a connection with one of these status bits.
    #[must_use]
    pub fn ct_status(self, bits: u32) -> Self {
        self.with(Expr::Ct { key: CtKey::Status, to: R0 }).any_bit(bits)
    }

    fn any_bit(self, bits: u32) -> Self {
        self.with(Expr::Mask { register: R0, mask: bits.to_ne_bytes().to_vec() }).compare(false, vec![0; 4])
    }

    /// The packet goes in the direction of the connection's first packet.
    #[must_use]
    pub fn original(self) -> Self {
        self.with(Expr::Ct { key: CtKey::Direction, to: R0 }).compare(true, vec![0])
    }

    /// The packet is a reply.
    #[must_use]
    pub fn reply(self) -> Self {
        self.with(Expr::Ct { key: CtKey::Direction, to: R0 }).compare(true, vec![1])
    }

    /// Ends with a translation of the destination, for packets of this family. The named map gives the new
    /// address and port. Its key is address, protocol and port, or only protocol and port.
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

    /// Ends with a translation of the destination to one of these addresses, which must have the same family.
    /// Each connection gets a random one.
    #[must_use]
    pub fn dnat_random(self, targets: &[IpAddr]) -> Self {
        let family = targets.first().map_or(Family::Ip, |ip| Family::for_ip(*ip));
        match targets {
            [one] => self.with(Expr::Immediate { to: R0, value: ip_bytes(*one) }),
            many => self.random(many.iter().map(|ip| ip_bytes(*ip)).collect(), vec![family.address()]),
        }
        .with(Expr::Dnat { family, address: R0, port: None })
    }

    /// Ends with a translation of the destination to one address and port.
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

    /// Ends with a translation of the source to an address.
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

    /// Ends with masquerading.
    #[must_use]
    pub fn masquerade(self) -> Self {
        self.with(Expr::Masquerade)
    }

    /// Ends with accept.
    #[must_use]
    pub fn accept(self) -> Self {
        self.with(Expr::Verdict(Verdict::Accept))
    }

    /// Ends with drop.
    #[must_use]
    pub fn drop(self) -> Self {
        self.with(Expr::Verdict(Verdict::Drop))
    }

    /// Calls another chain.
    #[must_use]
    pub fn jump(self, chain: &str) -> Self {
        self.with(Expr::Verdict(Verdict::Jump(chain.to_owned())))
    }
}

/// A link's name as it is stored in registers.
pub fn link_name(name: &str) -> Vec<u8> {
    let mut bytes = name.as_bytes().to_vec();
    bytes.resize(16, 0);
    bytes
}

/// Address and port as the value of a map.
pub fn address_and_port(ip: IpAddr, port: u16) -> Vec<u8> {
    let [high, low] = port.to_be_bytes();
    let mut bytes = ip_bytes(ip);
    bytes.extend([high, low, 0, 0]);
    bytes
}

/// Protocol and port as the key of a set or map.
pub fn protocol_and_port(protocol: u8, port: u16) -> Vec<u8> {
    let [high, low] = port.to_be_bytes();
    vec![protocol, 0, 0, 0, high, low, 0, 0]
}
