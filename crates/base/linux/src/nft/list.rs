//! Queries for the kernel's current tables, chains, rules and sets, including those of other software.

use super::{Family, GET_CHAIN, GET_ELEMENTS, GET_GENERATION, GET_RULE, GET_SET, GET_TABLE, Hook, Verdict};
use crate::netlink::{Error, Message, Socket, attribute, attributes, read_str, read_u32};

fn read_be32(value: &[u8]) -> u32 {
    u32::from_be(read_u32(value))
}

/// Returns the generation of the ruleset, which changes with every transaction in the namespace.
///
/// # Errors
///
/// Fails without `CAP_NET_ADMIN` or kernel nf_tables support, or on a socket error.
pub fn generation(socket: &mut Socket) -> Result<u32, Error> {
    let mut m = Message::new(GET_GENERATION, 0, "nf_tables: get the ruleset's generation");
    m.put(&[0; 4]);
    let mut generation = 0;
    socket.get(m, |_, payload| {
        generation = payload.get(4..).and_then(|attrs| attribute(attrs, 1)).map_or(0, read_be32);
    })?;
    Ok(generation)
}

/// Returns whether a table exists.
///
/// # Errors
///
/// Fails without `CAP_NET_ADMIN` or kernel nf_tables support, or on a socket error.
pub fn table_exists(socket: &mut Socket, family: Family, table: &str) -> Result<bool, Error> {
    let mut m = Message::new(GET_TABLE, 0, format!("nf_tables: look up table {table}"));
    m.put(&[family.number(), 0, 0, 0]).attr_str(1, table);
    match socket.get(m, |_, _| {}) {
        Ok(()) => Ok(true),
        Err(error) if error.is_missing() => Ok(false),
        Err(error) => Err(error),
    }
}

/// The names of a table's chains and sets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Contents {
    /// Names of the base and regular chains.
    pub chains: Vec<String>,
    /// Names of the table's named sets and maps. Anonymous sets belong to individual rules and are not
    /// listed.
    pub sets: Vec<String>,
}

/// Lists the chains and sets of a table.
///
/// # Errors
///
/// Fails if the netlink dump is rejected, times out or is malformed.
pub fn contents(socket: &mut Socket, family: Family, table: &str) -> Result<Contents, Error> {
    const ANONYMOUS: u32 = 1;
    let mut contents = Contents::default();
    for (kind, name_at, names) in [(GET_CHAIN, 3, &mut contents.chains), (GET_SET, 2, &mut contents.sets)] {
        let mut m = Message::new(kind, 0, format!("nf_tables: list the contents of table {table}"));
        m.put(&[family.number(), 0, 0, 0]).attr_str(1, table);
        socket.dump(m, |_, payload| {
            let Some((_, attrs)) = payload.split_at_checked(4) else { return };
            let find = |wanted| attribute(attrs, wanted);
            let flags = find(3).filter(|_| kind == GET_SET).map_or(0, read_be32);
            if find(1).map(read_str).as_deref() == Some(table) && flags & ANONYMOUS == 0 {
                names.extend(find(name_at).map(read_str));
            }
        })?;
    }
    Ok(contents)
}

/// A rule read from the kernel, possibly created by other software.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedRule {
    /// The handle that identifies the rule within its table.
    pub handle: u64,
    expressions: Vec<u8>,
}

impl ListedRule {
    /// Iterates over the rule's expressions as (name, netlink attributes) pairs.
    pub fn expressions(&self) -> impl Iterator<Item = (String, &[u8])> {
        attributes(&self.expressions).map(|(_, expression)| {
            let name = attribute(expression, 1).map(read_str).unwrap_or_default();
            (name, attribute(expression, 2).unwrap_or_default())
        })
    }

    /// Returns whether the rule contains `name` as an interface name, expression type or iptables target.
    pub fn mentions(&self, name: &str) -> bool {
        let name = [name.as_bytes(), b"\0"].concat();
        self.expressions.windows(name.len()).any(|bytes| bytes == name)
    }
}

/// Lists the rules in a chain. A missing chain yields an empty list.
///
/// # Errors
///
/// Fails if the netlink dump is rejected, times out or is malformed.
pub fn rules(
    socket: &mut Socket,
    family: Family,
    table: &str,
    chain: &str,
) -> Result<Vec<ListedRule>, Error> {
    let mut m = Message::new(GET_RULE, 0, format!("nf_tables: list chain {chain} of table {table}"));
    m.put(&[family.number(), 0, 0, 0]).attr_str(1, table).attr_str(2, chain);
    let mut rules = Vec::new();
    socket.dump(m, |_, payload| {
        let Some((_, attrs)) = payload.split_at_checked(4) else { return };
        let find = |wanted| attribute(attrs, wanted);
        if let Some(handle) = find(3).and_then(|value| value.first_chunk()) {
            rules.push(ListedRule {
                handle: u64::from_be_bytes(*handle),
                expressions: find(4).unwrap_or_default().to_vec(),
            });
        }
    })?;
    Ok(rules)
}

/// A base chain read from the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BaseChain {
    /// Name of the table that contains the chain.
    pub table: String,
    /// Name of the chain within its table.
    pub name: String,
    /// The family of the table.
    pub family: Family,
    /// The netfilter hook that the chain is attached to.
    pub hook: Hook,
    /// Whether the chain's policy is `drop`.
    pub drops: bool,
}

/// Lists the base chains of type `filter` in all `ip`, `ip6` and `inet` tables.
///
/// # Errors
///
/// Fails if the netlink dump is rejected, times out or is malformed.
pub fn base_chains(socket: &mut Socket) -> Result<Vec<BaseChain>, Error> {
    let mut m = Message::new(GET_CHAIN, 0, "nf_tables: list chains");
    m.put(&[0, 0, 0, 0]);
    let mut chains = Vec::new();
    socket.dump(m, |_, payload| {
        let Some((header, attrs)) = payload.split_at_checked(4) else { return };
        let find = |wanted| attribute(attrs, wanted);
        let family = [Family::Ip, Family::Ip6, Family::Inet].into_iter().find(|it| it.number() == header[0]);
        let number = find(4).and_then(|hook| attribute(hook, 1)).map(read_be32);
        let hooks = [Hook::Prerouting, Hook::Input, Hook::Forward, Hook::Output, Hook::Postrouting];
        if let Some(family) = family
            && let Some(hook) = hooks.into_iter().find(|hook| Some(*hook as u32) == number)
            && find(7).map(read_str).as_deref() == Some("filter")
        {
            chains.push(BaseChain {
                table: find(1).map(read_str).unwrap_or_default(),
                name: find(3).map(read_str).unwrap_or_default(),
                family,
                hook,
                drops: find(5).map(read_be32) == Some(0),
            });
        }
    })?;
    Ok(chains)
}

/// A set element read from the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedElement {
    /// The key. Empty for a catch-all element.
    pub key: Vec<u8>,
    /// Whether the key is the first one after an interval.
    pub ends_interval: bool,
    /// The element's value in a verdict map.
    pub verdict: Option<Verdict>,
}

/// Lists the elements of a named or anonymous set, in no particular order.
///
/// # Errors
///
/// Fails if the set does not exist, or the netlink dump is rejected, times out or is malformed.
pub fn elements(
    socket: &mut Socket,
    family: Family,
    table: &str,
    set: &str,
) -> Result<Vec<ListedElement>, Error> {
    let mut m = Message::new(GET_ELEMENTS, 0, format!("nf_tables: list set {set} of table {table}"));
    m.put(&[family.number(), 0, 0, 0]).attr_str(1, table).attr_str(2, set);
    let mut elements = Vec::new();
    socket.dump(m, |_, payload| {
        let list = payload.get(4..).and_then(|attrs| attribute(attrs, 3)).unwrap_or_default();
        elements.extend(attributes(list).map(|(_, element)| ListedElement {
            key: attribute(element, 1).and_then(|key| attribute(key, 1)).unwrap_or_default().to_vec(),
            ends_interval: attribute(element, 3).is_some_and(|flags| read_be32(flags) & 1 != 0),
            verdict: attribute(element, 2).and_then(read_verdict),
        }));
    })?;
    Ok(elements)
}

/// Decodes the verdict in the `NFTA_DATA_*` attributes `data`. Returns `None` for a plain value and for a
/// verdict that [`Verdict`] lacks.
pub fn read_verdict(data: &[u8]) -> Option<Verdict> {
    let verdict = attribute(data, 2)?;
    let chain = || attribute(verdict, 2).map(read_str);
    match read_be32(attribute(verdict, 1)?).cast_signed() {
        0 => Some(Verdict::Drop),
        1 => Some(Verdict::Accept),
        -3 => chain().map(Verdict::Jump),
        -4 => chain().map(Verdict::Goto),
        -5 => Some(Verdict::Return),
        _ => None,
    }
}
