//! Routes and routing rules.

use super::{CREATE, EXCL, Error, Message, REPLACE, Socket, attributes, family, ip_bytes, read_ip, read_u32};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

const RTM_NEWROUTE: u16 = 24;
const RTM_DELROUTE: u16 = 25;
const RTM_GETROUTE: u16 = 26;
const RTM_NEWRULE: u16 = 32;
const RTM_DELRULE: u16 = 33;
const RTM_GETRULE: u16 = 34;

const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_PRIORITY: u16 = 6;
const RTA_PREFSRC: u16 = 7;
const RTA_TABLE: u16 = 15;
const RTNH_F_ONLINK: u32 = 4;
const RTPROT_BOOT: u8 = 3;
/// Marks the routes of [`Socket::set_unreachable`]. No routing daemon in `linux/rtnetlink.h` has this number.
const RTPROT_GANTRY: u8 = 71;
const RTN_UNICAST: u8 = 1;
const RTN_LOCAL: u8 = 2;
const RTN_UNREACHABLE: u8 = 7;
const SCOPE_LINK: u8 = 253;
const SCOPE_HOST: u8 = 254;

/// The kernel's default metric for IPv6 routes (`IP6_RT_PRIO_USER`).
const DEFAULT_METRIC_V6: u32 = 1024;

/// ID of the main routing table.
pub const MAIN: u32 = 254;
/// ID of the routing table for local addresses.
pub const LOCAL: u32 = 255;

/// An entry in a kernel routing table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Route {
    /// The destination network address. With a `prefix` of 0, this is the default route.
    pub destination: IpAddr,
    /// The destination's prefix length in bits.
    pub prefix: u8,
    /// The next hop, or `None` for a directly connected destination.
    pub gateway: Option<IpAddr>,
    /// The output interface index, or 0 to derive it from the gateway.
    pub link: u32,
    /// The routing table ID, such as [`MAIN`].
    pub table: u32,
    /// The preferred source address.
    pub source: Option<IpAddr>,
    /// Whether the destination is this host itself.
    pub local: bool,
    /// Whether to treat the gateway as directly reachable even if it is outside the link's subnets.
    pub onlink: bool,
    /// Priority among routes to the same destination; 0 means the kernel's default.
    pub metric: u32,
}

impl Route {
    /// Creates a default route through `gateway`.
    pub fn default_via(gateway: IpAddr, link: u32) -> Self {
        let destination = if gateway.is_ipv4() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED)
        } else {
            IpAddr::V6(std::net::Ipv6Addr::UNSPECIFIED)
        };
        Self {
            destination,
            prefix: 0,
            gateway: Some(gateway),
            link,
            table: MAIN,
            source: None,
            local: false,
            onlink: false,
            metric: 0,
        }
    }

    /// Creates a route to a directly connected destination.
    pub fn on_link(destination: IpAddr, prefix: u8, link: u32) -> Self {
        Self {
            destination,
            prefix,
            gateway: None,
            link,
            table: MAIN,
            source: None,
            local: false,
            onlink: false,
            metric: 0,
        }
    }

    /// Encodes a request to add the route, replacing any existing route to the same destination.
    pub fn add(&self) -> Message {
        let mut m = Message::new(RTM_NEWROUTE, CREATE | REPLACE, format!("add route {self}"));
        self.fill(&mut m);
        m
    }

    /// Encodes a request to delete the route.
    pub fn delete(&self) -> Message {
        let mut m = Message::new(RTM_DELROUTE, 0, format!("delete route {self}"));
        self.fill(&mut m);
        m
    }

    fn fill(&self, m: &mut Message) {
        let scope = match (self.local, self.gateway) {
            (true, _) => SCOPE_HOST,
            (false, None) => SCOPE_LINK,
            (false, Some(_)) => 0,
        };
        let mut header = [0; 12];
        header[0] = family(self.destination);
        header[1] = self.prefix;
        header[4] = u8::try_from(self.table).unwrap_or(0);
        header[5] = RTPROT_BOOT;
        header[6] = if self.destination.is_ipv6() { 0 } else { scope };
        header[7] = if self.local { RTN_LOCAL } else { RTN_UNICAST };
        header[8..].copy_from_slice(&if self.onlink { RTNH_F_ONLINK } else { 0 }.to_ne_bytes());
        m.put(&header).attr_u32(RTA_TABLE, self.table);
        if self.prefix > 0 {
            m.attr(RTA_DST, &ip_bytes(self.destination));
        }
        if let Some(gateway) = self.gateway {
            m.attr(RTA_GATEWAY, &ip_bytes(gateway));
        }
        if self.link != 0 {
            m.attr_u32(RTA_OIF, self.link);
        }
        if self.metric != 0 {
            m.attr_u32(RTA_PRIORITY, self.metric);
        }
        if let Some(source) = self.source {
            m.attr(RTA_PREFSRC, &ip_bytes(source));
        }
    }
}

impl std::fmt::Display for Route {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.destination, self.prefix)?;
        if let Some(gateway) = self.gateway {
            write!(f, " via {gateway}")?;
        }
        write!(f, " link {} table {}", self.link, self.table)
    }
}

/// The address family of a routing rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Version {
    /// IPv4 (`AF_INET`).
    V4 = 2,
    /// IPv6 (`AF_INET6`).
    V6 = 10,
}

/// What a [`Rule`] does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Action {
    /// Looks up packets that have the mark in this routing table.
    Lookup(u32),
    /// Continues at the rule with this priority for packets that do not have the mark.
    SkipOthers(u32),
    /// Nothing. The rule is a target for [`Self::SkipOthers`].
    Nop,
}

/// A policy routing rule that matches on the firewall mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Rule {
    /// The address family to match.
    pub family: Version,
    /// The rule's priority. Lower values are evaluated first.
    pub priority: u32,
    /// The firewall mark to match.
    pub mark: u32,
    /// The bits of the mark that are compared.
    pub mask: u32,
    /// What the rule does.
    pub action: Action,
}

impl Rule {
    /// Encodes a request to add the rule. The request fails with `EEXIST` if the rule already exists.
    pub fn add(&self) -> Message {
        let mut m = Message::new(RTM_NEWRULE, CREATE | EXCL, format!("add rule for mark {:#x}", self.mark));
        self.fill(&mut m);
        m
    }

    /// Encodes a request to delete the rule.
    pub fn delete(&self) -> Message {
        let mut m = Message::new(RTM_DELRULE, 0, format!("delete rule for mark {:#x}", self.mark));
        self.fill(&mut m);
        m
    }

    fn fill(&self, m: &mut Message) {
        // FR_ACT_TO_TBL with FRA_TABLE, FR_ACT_GOTO with FIB_RULE_INVERT and FRA_GOTO, or FR_ACT_NOP.
        let (action, flags, argument) = match self.action {
            Action::Lookup(table) => (1, 0_u32, Some((15, table))),
            Action::SkipOthers(priority) => (2, 2, Some((4, priority))),
            Action::Nop => (3, 0, None),
        };
        // struct fib_rule_hdr: family, dst_len, src_len, tos, table, res1, res2, action, flags.
        m.put(&[self.family as u8, 0, 0, 0, 0, 0, 0, action]).put(&flags.to_ne_bytes());
        // FRA_PRIORITY 6, FRA_FWMARK 10, FRA_FWMASK 16.
        m.attr_u32(6, self.priority).attr_u32(10, self.mark).attr_u32(16, self.mask);
        if let Some((kind, value)) = argument {
            m.attr_u32(kind, value);
        }
    }
}

impl Socket {
    /// Lists the unicast and local IPv4 and IPv6 routes in all tables.
    ///
    /// # Errors
    ///
    /// Fails if the netlink dump is rejected, times out or is malformed.
    pub fn routes(&mut self) -> Result<Vec<Route>, Error> {
        let mut message = Message::new(RTM_GETROUTE, 0, "list routes");
        message.put(&[0; 12]);
        let mut all = Vec::new();
        self.dump(message, |kind, payload| {
            if kind == RTM_NEWROUTE {
                all.extend(parse_route(payload));
            }
        })?;
        Ok(all)
    }

    /// Gives each of `addresses` an `unreachable` route, and deletes the other routes that an earlier call
    /// has added.
    ///
    /// # Errors
    ///
    /// Fails if the routes cannot be listed or changed.
    pub fn set_unreachable(&mut self, addresses: &BTreeSet<IpAddr>) -> Result<(), Error> {
        let mut list = Message::new(RTM_GETROUTE, 0, "list routes");
        list.put(&[0; 12]);
        let mut present = BTreeSet::new();
        self.dump(list, |_, payload| {
            if let Some((header, rest)) = payload.split_at_checked(12)
                && (header[5], header[7]) == (RTPROT_GANTRY, RTN_UNREACHABLE)
            {
                present.extend(super::attribute(rest, RTA_DST).and_then(read_ip));
            }
        })?;
        for &address in present.symmetric_difference(addresses) {
            let mut message = match addresses.contains(&address) {
                true => Message::new(RTM_NEWROUTE, CREATE | REPLACE, format!("make {address} unreachable")),
                false => Message::new(RTM_DELROUTE, 0, format!("make {address} reachable")),
            };
            let prefix = if address.is_ipv4() { 32 } else { 128 };
            message.put(&[family(address), prefix, 0, 0, MAIN as u8, RTPROT_GANTRY, 0, RTN_UNREACHABLE]);
            message.put(&[0; 4]).attr(RTA_DST, &ip_bytes(address));
            self.request(message)?;
        }
        Ok(())
    }

    /// Lists the IPv4 and IPv6 rules that match on a firewall mark.
    ///
    /// # Errors
    ///
    /// Fails if the netlink dump is rejected, times out or is malformed.
    pub fn mark_rules(&mut self) -> Result<Vec<Rule>, Error> {
        let mut message = Message::new(RTM_GETRULE, 0, "list rules");
        message.put(&[0; 12]);
        let mut all = Vec::new();
        self.dump(message, |kind, payload| {
            // Skip multicast routing rules, which use other family numbers.
            let family = match payload.first() {
                Some(2) => Version::V4,
                Some(10) => Version::V6,
                _ => return,
            };
            if kind == RTM_NEWRULE && payload.len() >= 12 {
                let pick =
                    |wanted| attributes(&payload[12..]).find(|(k, _)| *k == wanted).map(|(_, v)| read_u32(v));
                if let Some(mark) = pick(10) {
                    let action = match payload[7] {
                        1 => Action::Lookup(pick(15).unwrap_or(u32::from(payload[4]))),
                        2 => Action::SkipOthers(pick(4).unwrap_or(0)),
                        3 => Action::Nop,
                        _ => return,
                    };
                    let (priority, mask) = (pick(6).unwrap_or(0), pick(16).unwrap_or(u32::MAX));
                    all.push(Rule { family, priority, mark, mask, action });
                }
            }
        })?;
        Ok(all)
    }
}

fn parse_route(payload: &[u8]) -> Option<Route> {
    let header = payload.get(..12)?;
    let destination = match header[0] {
        2 => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        10 => IpAddr::V6(std::net::Ipv6Addr::UNSPECIFIED),
        _ => return None,
    };
    let mut route = Route {
        destination,
        prefix: header[1],
        gateway: None,
        link: 0,
        table: u32::from(header[4]),
        source: None,
        local: header[7] == RTN_LOCAL,
        onlink: read_u32(&header[8..]) & RTNH_F_ONLINK != 0,
        metric: 0,
    };
    if !matches!(header[7], RTN_UNICAST | RTN_LOCAL) {
        return None;
    }
    for (kind, value) in attributes(&payload[12..]) {
        match kind {
            RTA_DST => route.destination = read_ip(value)?,
            RTA_GATEWAY => route.gateway = read_ip(value),
            RTA_OIF => route.link = read_u32(value),
            RTA_PRIORITY => route.metric = read_u32(value),
            RTA_PREFSRC => route.source = read_ip(value),
            RTA_TABLE => route.table = read_u32(value),
            _ => {}
        }
    }
    if route.destination.is_ipv6() && route.metric == DEFAULT_METRIC_V6 {
        route.metric = 0;
    }
    Some(route)
}
