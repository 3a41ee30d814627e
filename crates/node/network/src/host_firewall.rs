//! Coexistence with the host's own firewall: ufw, firewalld, nftables.service, iptables and dockerd.
//!
//! A packet must be accepted by every table, so Gantry's table alone cannot let container traffic through.
//!
//! - A base chain that drops packets by default gets a jump to a chain that accepts the traffic of Gantry's
//!   interfaces. The jump follows the operator's own rules, so those still apply. iptables refuses to list a
//!   table with expressions that it cannot print, so these chains match only on interface names and ports.
//! - firewalld does not allow changes to its table, so it is asked to trust the interfaces instead.
//! - Connections to published ports are forwarded, and never reach the host's input chains. These chains are
//!   therefore translated into a [`Policy`], and only the connections that it accepts get destination NAT.
//!   The others continue to the input chains, where the host's firewall drops and logs them.

mod decode;
mod firewalld;
mod flow;
mod policy;

use crate::config::FirewallMode;
use crate::error::{NetworkError, Result, kernel};
use crate::firewall::{FAMILIES, TCP};
use crate::host::Host;
use decode::{Context, Filter};
use firewalld::Firewalld;
use gantry_linux::netlink::{Error, Message, Socket, attribute, read_u32};
use gantry_linux::nft::{self, BaseChain, Family, Hook, Rule, Transaction, Verdict};
use gantry_model::overlay::{Transport, WAKE_PORT};
use parking_lot::Mutex;
pub use policy::UNCERTAIN;
use policy::{Policy, Ruleset, calls_ufw, drops_all};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The traffic that the host's firewall must let through. Gantry's own table filters it further.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Exceptions {
    /// The interfaces that Gantry created.
    pub links: BTreeSet<String>,
    /// The mesh tunnel, through which other nodes reach this node's reverse proxy and probe socket.
    pub mesh_link: Option<String>,
    /// Whether connections are redirected to [`WAKE_PORT`].
    pub wakes: bool,
}

impl Exceptions {
    fn rules(&self, hook: Hook) -> Vec<Rule> {
        let names = || self.links.iter().map(|link| format!("{link}\0"));
        let outgoing = names().map(|name| Rule::new().output_like(&name));
        let rules: Vec<Rule> = match hook {
            Hook::Forward => names().map(|name| Rule::new().input_like(&name)).chain(outgoing).collect(),
            Hook::Output => outgoing.collect(),
            _ => {
                let mesh = self.mesh_link.iter().map(|link| Rule::new().input_like(&format!("{link}\0")));
                mesh.chain(self.wakes.then(|| Rule::new().protocol(TCP).dport(WAKE_PORT))).collect()
            }
        };
        rules.into_iter().map(Rule::accept).collect()
    }
}

/// The firewalls of other software in the node's network namespace.
#[derive(Debug)]
pub struct HostFirewall {
    mode: FirewallMode,
    table: String,
    /// A separate socket, so that reading large rulesets does not delay containers. Held during changes.
    socket: Mutex<Socket>,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    rulesets: Vec<Ruleset>,
    policy: Option<Policy>,
    /// The only ports that firewalld forwards, if `StrictForwardPorts` is set.
    forward_ports: Option<BTreeSet<String>>,
    /// The exceptions that were last requested.
    exceptions: Option<Exceptions>,
}

impl HostFirewall {
    pub fn open(host: &Host, mode: FirewallMode) -> Result<Self> {
        let socket = Mutex::new(host.netfilter_socket()?);
        Ok(Self { mode, table: host.table().to_owned(), socket, known: Mutex::default() })
    }

    fn own_chain(&self, hook: Hook) -> Option<String> {
        let name = match hook {
            Hook::Input => "input",
            Hook::Forward => "forward",
            Hook::Output => "output",
            Hook::Prerouting | Hook::Postrouting => return None,
        };
        Some(format!("{}-{name}", self.table))
    }

    fn base_chains(&self, socket: &mut Socket) -> Result<Vec<BaseChain>, Error> {
        let mut chains = nft::base_chains(socket)?;
        chains.retain(|chain| chain.table != self.table && chain.table != firewalld::TABLE);
        Ok(chains)
    }

    /// Reads the host's input chains again.
    pub fn read_policy(&self, host: &Host) -> Result<()> {
        if self.mode != FirewallMode::Enforce {
            return Ok(());
        }
        let socket = &mut *self.socket.lock();
        let mut bases = self.base_chains(socket).map_err(kernel("host firewall"))?;
        bases.retain(|base| base.hook == Hook::Input);
        let links = if bases.is_empty() { Vec::new() } else { host.route("links", Socket::links)? };
        let links = links.into_iter().map(|link| (link.index, link.name)).collect();
        let mut rulesets = Vec::new();
        for base in bases {
            for family in families(base.family) {
                let (mut chains, mut pending) = (BTreeMap::new(), vec![base.name.clone()]);
                while let Some(name) = pending.pop() {
                    if chains.contains_key(&name) || Some(&name) == self.own_chain(Hook::Input).as_ref() {
                        continue;
                    }
                    let rules =
                        read_chain(socket, &base, &name, family, &links).map_err(kernel("host firewall"))?;
                    pending.extend(rules.iter().filter_map(|(_, rule)| match &rule.verdict {
                        Verdict::Jump(next) | Verdict::Goto(next) => Some(next.clone()),
                        _ => None,
                    }));
                    let locate = |(handle, rule): (u64, Filter)| {
                        let place =
                            format!("the rule with handle {handle} in table {}, chain {name}", base.table);
                        Filter { unknown: rule.unknown.map(|it| format!("`{it}` in {place}")), ..rule }
                    };
                    let rules = rules.into_iter().map(locate).collect();
                    chains.insert(name, rules);
                }
                rulesets.push(Ruleset { base: base.clone(), family, chains });
            }
        }
        // Most changes of the ruleset are Gantry's own.
        if self.known.lock().rulesets != rulesets {
            let policy = Policy::new(rulesets.clone());
            let known = &mut *self.known.lock();
            (known.policy, known.rulesets) = (policy, rulesets);
        }
        Ok(())
    }

    /// Returns rules without verdicts that match the connections which the host's firewall accepts, or `None`
    /// if published ports are open to all clients.
    pub fn accepted(&self) -> Option<Vec<Rule>> {
        Some(self.known.lock().policy.as_ref()?.accepted.iter().map(flow::Flow::rule).collect())
    }

    /// If the host's firewall blocks a port that a host process or the routing mesh listens on at `address`,
    /// says so and gives the command that opens it. `is_forwarded` is true for published ports.
    pub fn explain(
        &self,
        address: IpAddr,
        protocol: Transport,
        port: u16,
        is_forwarded: bool,
    ) -> Option<String> {
        if address.is_loopback() {
            return None;
        }
        let known = self.known.lock();
        let name = format!("{port}/{protocol}");
        if is_forwarded && known.forward_ports.as_ref().is_some_and(|ports| !ports.contains(&name)) {
            return Some(format!(
                "port {name} is blocked by firewalld, which has StrictForwardPorts=yes. To open it, run \
                 `firewall-cmd --add-forward-port=port={port}:proto={protocol}:toport=CONTAINER_PORT:toaddr=\
                 CONTAINER_IP`"
            ));
        }
        known.policy.as_ref()?.explain(Family::for_ip(address), protocol, port)
    }

    /// Returns whether firewalld forwards only the ports that the operator has listed.
    pub fn is_strict(&self) -> bool {
        self.known.lock().forward_ports.is_some()
    }

    /// Returns whether `exceptions` were passed to the last call of [`Self::allow`].
    pub fn has(&self, exceptions: &Exceptions) -> bool {
        self.known.lock().exceptions.as_ref() == Some(exceptions)
    }

    /// Makes every host firewall accept the traffic that `exceptions` returns. It is called under a lock, so
    /// that older exceptions never replace newer ones. Returns the names of the firewalls that had lost or
    /// never had unchanged exceptions.
    pub fn allow(&self, exceptions: impl FnOnce() -> Exceptions) -> Result<Vec<String>> {
        let socket = &mut *self.socket.lock();
        let new = exceptions();
        let old = self.known.lock().exceptions.replace(new.clone());
        let is_unchanged = old.as_ref() == Some(&new);
        let wanted = (self.mode != FirewallMode::Unmanaged && !new.links.is_empty()).then_some(&new);
        let (mut changed, mut failure) = (BTreeSet::new(), None);
        for base in self.base_chains(socket).map_err(kernel("host firewall"))? {
            match self.update_chain(socket, &base, wanted, is_unchanged) {
                Ok(false) => {}
                Ok(true) => drop(changed.insert(format!("rules in table {}", base.table))),
                Err(error) => failure = Some(kernel("host firewall")(error)),
            }
        }
        let mut forward_ports = None;
        if self.mode != FirewallMode::Unmanaged
            && nft::table_exists(socket, Family::Inet, firewalld::TABLE).map_err(kernel("host firewall"))?
        {
            let mut firewalld = Firewalld::connect().map_err(NetworkError::Firewalld)?;
            let unwanted = &old.unwrap_or_default().links - &new.links;
            if firewalld.bind(&new.links, &unwanted).map_err(NetworkError::Firewalld)? {
                changed.insert("interfaces in firewalld".to_owned());
            }
            forward_ports = firewalld.forward_ports().map_err(NetworkError::Firewalld)?;
        }
        self.known.lock().forward_ports = forward_ports;
        failure.map_or(Ok(changed.into_iter().filter(|_| is_unchanged).collect()), Err)
    }

    /// Adds, repairs or removes Gantry's chain and the jump to it. Returns whether anything was written.
    fn update_chain(
        &self,
        socket: &mut Socket,
        base: &BaseChain,
        wanted: Option<&Exceptions>,
        is_unchanged: bool,
    ) -> Result<bool, Error> {
        let Some(own) = self.own_chain(base.hook) else { return Ok(false) };
        let (jump, family) = (Verdict::Jump(own.clone()), families(base.family)[0]);
        let rules = read_chain(socket, base, &base.name, family, &BTreeMap::new())?;
        let jumps: Vec<usize> = (0..rules.len()).filter(|at| rules[*at].1.verdict == jump).collect();
        // ufw logs and rejects in the chains that follow its `after` chain.
        let default = rules.iter().position(|(_, rule)| calls_ufw(rule, "after-") || drops_all(rule, family));
        // An existing jump is kept, because firewalls accept everything for a moment while they reload.
        let wanted = wanted.filter(|_| base.drops || default.is_some() || !jumps.is_empty());
        let content = wanted.map(|exceptions| exceptions.rules(base.hook));
        let is_in_place = match &content {
            None => jumps.is_empty() && !has_chain(socket, base, &own)?,
            Some(content) => {
                is_unchanged
                    && matches!(jumps[..], [at] if at + 1 == default.unwrap_or(rules.len()))
                    && nft::rules(socket, base.family, &base.table, &own)?.len() == content.len()
            }
        };
        if is_in_place {
            return Ok(false);
        }
        let mut change = Transaction::new(base.family, &base.table);
        change.chain(&own).flush_chain(&own);
        for at in jumps {
            change.delete_rule(&base.name, rules[at].0);
        }
        match content {
            None => change.delete_chain(&own),
            Some(content) => {
                for rule in &content {
                    change.rule(&own, rule);
                }
                change.insert_rule(&base.name, &Rule::new().jump(&own), default.map(|at| rules[at].0))
            }
        };
        change.commit(socket).map(|()| true)
    }
}

fn has_chain(socket: &mut Socket, base: &BaseChain, name: &str) -> Result<bool, Error> {
    Ok(nft::contents(socket, base.family, &base.table)?.chains.iter().any(|chain| chain == name))
}

/// Returns whether a set in the table of `base` has `flags interval`.
fn is_interval_set(socket: &mut Socket, base: &BaseChain, name: &str) -> Result<bool, Error> {
    // `NFT_MSG_GETSET` and `NFT_SET_INTERVAL` in linux/netfilter/nf_tables.h.
    const GET_SET: u16 = 0x0a0a;
    const INTERVAL: u32 = 4;
    let mut request = Message::new(GET_SET, 0, format!("nf_tables: get set {name} of table {}", base.table));
    request.put(&[base.family.number(), 0, 0, 0]).attr_str(1, &base.table).attr_str(2, name);
    let mut flags = INTERVAL;
    socket.get(request, |_, payload| {
        let value = payload.get(4..).and_then(|attributes| attribute(attributes, 3));
        flags = value.map_or(0, |value| u32::from_be(read_u32(value)));
    })?;
    Ok(flags & INTERVAL != 0)
}

/// Returns the IP families of the packets that a table sees.
fn families(table: Family) -> Vec<Family> {
    FAMILIES.into_iter().filter(|family| table == Family::Inet || table == *family).collect()
}

/// Reads and decodes a chain in the table of `base`. Each filter comes with the handle of its rule.
fn read_chain(
    socket: &mut Socket,
    base: &BaseChain,
    chain: &str,
    family: Family,
    links: &BTreeMap<u32, String>,
) -> Result<Vec<(u64, Filter)>, Error> {
    let rules = nft::rules(socket, base.family, &base.table, chain)?;
    let (mut sets, mut interval_sets) = (BTreeMap::new(), BTreeSet::new());
    let expressions = rules.iter().flat_map(nft::ListedRule::expressions);
    for name in expressions.filter_map(|(name, attributes)| decode::set_name(&name, attributes)) {
        let elements = nft::elements(socket, base.family, &base.table, &name)?;
        if is_interval_set(socket, base, &name)? {
            interval_sets.insert(name.clone());
        }
        sets.insert(name, elements);
    }
    let context = Context { family, links, sets: &sets, interval_sets: &interval_sets };
    let decoded = rules.iter().map(|rule| (rule.handle, decode::decode(rule.expressions(), &context)));
    Ok(decoded
        .flat_map(|(handle, filters)| filters.into_iter().map(move |filter| (handle, filter)))
        .collect())
}
