//! Computes which incoming connections the host's firewall accepts. Performs no I/O.
//!
//! The result errs on the side of rejecting. If a rule has a condition that cannot be interpreted, the rule
//! is assumed to match when it drops, and not to match when it accepts.

use super::decode::Filter;
use super::flow::{Flow, subtract};
use crate::firewall::FAMILIES;
use gantry_linux::nft::{BaseChain, Family, Verdict};
use gantry_model::overlay::Transport;
use std::collections::BTreeMap;

/// Limits the size of the result, and with it the number of rules in Gantry's table.
const MAX_FLOWS: usize = 2000;
/// The part of an explanation which says that the operator may not have meant to close the port.
pub const UNCERTAIN: &str = "is closed because Gantry cannot interpret";

/// An input chain of another firewall, for one IP family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ruleset {
    pub base: BaseChain,
    pub family: Family,
    /// The base chain and every chain that it can reach.
    pub chains: BTreeMap<String, Vec<Filter>>,
}

/// The connections that all of the host's input chains accept.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    pub accepted: Vec<Flow>,
    /// Connections that a rule which cannot be interpreted may drop, with a description of the rule.
    may_drop: Vec<(Flow, String)>,
    /// The same for rules that may accept.
    may_accept: Vec<(Flow, String)>,
    /// Connections that a `ufw deny` or `ufw reject` rule drops.
    denied: Vec<Flow>,
    /// For each base chain that drops anything, what it and the earlier ones accept. `None` stands for ufw.
    stages: Vec<(Option<BaseChain>, Vec<Flow>)>,
}

/// Returns whether a rule jumps to one of ufw's chains whose name starts with `stage`, such as `after-`.
pub fn calls_ufw(filter: &Filter, stage: &str) -> bool {
    let Verdict::Jump(chain) = &filter.verdict else { return false };
    ["ufw-", "ufw6-"].iter().any(|ufw| chain.strip_prefix(ufw).is_some_and(|rest| rest.starts_with(stage)))
}

/// Returns whether a rule drops every new connection.
pub fn drops_all(filter: &Filter, family: Family) -> bool {
    filter.verdict == Verdict::Drop && filter.unknown.is_none() && filter.flows == [Flow::all(family)]
}

impl Policy {
    /// Combines the rulesets. Returns `None` if they accept every connection.
    pub fn new(rulesets: Vec<Ruleset>) -> Option<Self> {
        let external = FAMILIES.into_iter().filter_map(|family| Flow::all(family).not_on("lo\0"));
        let mut policy = Self { accepted: external.collect(), ..Self::default() };
        for Ruleset { base, family, mut chains } in rulesets {
            chains.values_mut().for_each(|rules| *rules = merge_bans(rules));
            let (all, before) = ([Flow::all(family)], policy.accepted.clone());
            let scope = intersect(&before, &all);
            policy.accepted = subtract(before.clone(), &all);
            let dropped = policy.walk(&chains, (&base.name, 0), scope.clone(), true);
            if !base.drops && dropped.is_empty() {
                policy.accepted = before;
                continue;
            }
            if !base.drops {
                policy.accepted.extend(subtract(scope, &dropped));
            }
            let is_ufw = chains.get(&base.name).into_iter().flatten().any(|rule| calls_ufw(rule, ""));
            policy.stages.push(((!is_ufw).then_some(base), policy.accepted.clone()));
        }
        (!policy.stages.is_empty()).then_some(policy)
    }

    /// Evaluates a chain from the rule at `start` for the connections in `scope`, and returns those that it
    /// may drop. `is_certain` is false if they may not reach that rule.
    fn walk(
        &mut self,
        chains: &BTreeMap<String, Vec<Filter>>,
        (chain, start): (&str, usize),
        mut scope: Vec<Flow>,
        is_certain: bool,
    ) -> Vec<Flow> {
        let mut dropped = Vec::new();
        for (position, rule) in chains.get(chain).into_iter().flatten().enumerate().skip(start) {
            if scope.len().max(self.accepted.len()) > MAX_FLOWS {
                self.may_drop
                    .extend(blame(&scope, &format!("the rules in chain {chain}, which are too many")));
                return [dropped, scope].concat();
            }
            let matched = intersect(&scope, &rule.flows);
            if matched.is_empty() {
                continue;
            }
            let is_known = rule.unknown.is_none();
            let lost = match &rule.verdict {
                // Accepted connections stay in scope. Accepting or dropping them again has no effect, and
                // removing them would fragment the scope.
                Verdict::Accept if is_certain && is_known => {
                    self.accepted.extend(matched);
                    continue;
                }
                Verdict::Accept => {
                    self.may_accept.extend(rule.unknown.iter().flat_map(|name| blame(&matched, name)));
                    continue;
                }
                Verdict::Return if is_known => Vec::new(),
                Verdict::Return => self.walk(chains, (chain, position + 1), matched, false),
                Verdict::Jump(next) => self.walk(chains, (next, 0), matched, is_certain && is_known),
                Verdict::Goto(next) if is_known => self.walk(chains, (next, 0), matched, is_certain),
                Verdict::Drop | Verdict::Goto(_) => matched,
            };
            self.may_drop.extend(rule.unknown.iter().flat_map(|name| blame(&lost, name)));
            if chain.ends_with("-user-input") {
                self.denied.extend(lost.iter().cloned());
            }
            scope =
                subtract(scope, if matches!(rule.verdict, Verdict::Jump(_)) { &lost } else { &rule.flows });
            dropped.extend(lost);
        }
        dropped
    }

    /// If a port is closed, says why and how to open it. A port that the operator has opened for some clients
    /// counts as open.
    pub fn explain(&self, family: Family, protocol: Transport, port: u16) -> Option<String> {
        let includes = |flow: &Flow| flow.includes(family, protocol.number(), port);
        let is_general = |flow: &Flow| includes(flow) && !flow.is_for_trusted_clients();
        let (chain, accepted) = self.stages.iter().find(|(_, accepted)| !accepted.iter().any(is_general))?;
        let port_name = format!("{port}/{protocol}");
        let find = |rules: &[(Flow, String)]| Some(rules.iter().find(|(flow, _)| includes(flow))?.1.clone());
        if let Some(rule) = find(&self.may_drop) {
            return Some(format!(
                "port {port_name} {UNCERTAIN} {rule}. Remove that rule for this port, or move it to a \
                 prerouting chain, where it also applies to containers (docs/guides/firewalls.md)"
            ));
        }
        let (firewall, command) = match chain {
            None if self.denied.iter().any(is_general) => {
                return Some(format!(
                    "port {port_name} is denied by a ufw rule. To open it, delete that rule (see `ufw status \
                     numbered`), and run `ufw allow {port_name}`"
                ));
            }
            None => ("ufw".to_owned(), format!("ufw allow {port_name}")),
            Some(BaseChain { table, name, family, .. }) if table == "filter" && name == "INPUT" => {
                let program = if *family == Family::Ip6 { "ip6tables" } else { "iptables" };
                (program.to_owned(), format!("{program} -I INPUT -p {protocol} --dport {port} -j ACCEPT"))
            }
            Some(BaseChain { table, name, family, .. }) => {
                let family = match family {
                    Family::Ip => "ip",
                    Family::Ip6 => "ip6",
                    Family::Inet => "inet",
                };
                let command =
                    format!("nft insert rule {family} {table} {name} {protocol} dport {port} accept");
                (format!("the nftables table {family} {table}"), command)
            }
        };
        let cause = match find(&self.may_accept) {
            Some(rule) => {
                format!("is blocked by {firewall}, unless {rule} allows it, which Gantry cannot interpret")
            }
            None if accepted.iter().any(includes) => {
                format!("is blocked by {firewall} for all but trusted sources")
            }
            None => format!("is blocked by {firewall}"),
        };
        Some(format!("port {port_name} {cause}. To open it, run `{command}`"))
    }
}

/// Combines consecutive rules that drop different sources. fail2ban adds thousands of them, and evaluating
/// them one by one takes quadratic time.
fn merge_bans(rules: &[Filter]) -> Vec<Filter> {
    let is_ban =
        |rule: &Filter| rule.verdict == Verdict::Drop && rule.unknown.is_none() && rule.flows.len() == 1;
    let runs = rules.chunk_by(|a, b| is_ban(a) && is_ban(b) && a.flows[0].differs_by_source(&b.flows[0]));
    let merge = |run: &[Filter]| match run {
        [rule] => rule.clone(),
        _ => Filter {
            flows: vec![run[0].flows[0].union(run.iter().flat_map(|rule| &rule.flows))],
            ..run[0].clone()
        },
    };
    runs.map(merge).collect()
}

fn blame(flows: &[Flow], rule: &str) -> Vec<(Flow, String)> {
    flows.iter().map(|flow| (flow.clone(), rule.to_owned())).collect()
}

fn intersect(these: &[Flow], those: &[Flow]) -> Vec<Flow> {
    these.iter().flat_map(|this| those.iter().filter_map(|that| this.intersect(that))).collect()
}

#[cfg(test)]
mod tests {
    use super::super::flow::{Field, Ranges};
    use super::*;
    use gantry_linux::nft::Hook;

    fn rule(ports: (u128, u128), verdict: Verdict) -> Filter {
        let flows = Flow::all(Family::Ip).with(Field::DestinationPort, &Ranges::new([ports]));
        Filter { flows: flows.into_iter().collect(), unknown: None, verdict }
    }

    fn maybe(ports: (u128, u128), verdict: Verdict) -> Filter {
        Filter { unknown: Some("recent".into()), ..rule(ports, verdict) }
    }

    fn ruleset(drops: bool, input: Vec<Filter>, other: Vec<Filter>) -> Ruleset {
        let (family, hook) = (Family::Ip, Hook::Input);
        let base = BaseChain { table: "filter".into(), name: "INPUT".into(), family, hook, drops };
        Ruleset { base, family, chains: [("INPUT".into(), input), ("other".into(), other)].into() }
    }

    fn open_ports(rulesets: Vec<Ruleset>) -> Vec<u16> {
        let policy = Policy::new(rulesets).expect("a firewall");
        (1..=9).filter(|port| policy.explain(Family::Ip, Transport::Tcp, *port).is_none()).collect()
    }

    #[test]
    fn the_first_verdict_applies_across_jumps_and_returns() {
        use Verdict::{Accept, Drop, Goto, Jump, Return};
        let other = || vec![rule((1, 1), Accept), rule((2, 3), Return), rule((1, 4), Drop)];
        let input = |call| vec![rule((3, 3), Drop), rule((1, 5), call), rule((1, 6), Accept)];
        assert_eq!(open_ports(vec![ruleset(true, input(Jump("other".into())), other())]), [1, 2, 5, 6]);
        assert_eq!(open_ports(vec![ruleset(true, input(Goto("other".into())), other())]), [1, 6]);
    }

    #[test]
    fn a_rule_that_cannot_be_interpreted_keeps_its_ports_closed() {
        use Verdict::{Accept, Drop, Jump, Return};
        let input = vec![
            maybe((1, 1), Accept),
            maybe((2, 2), Drop),
            maybe((3, 3), Return),
            maybe((4, 6), Jump("other".into())),
            rule((2, 3), Accept),
            rule((5, 7), Accept),
        ];
        let rules = || vec![ruleset(true, input.clone(), vec![rule((4, 4), Accept), rule((5, 5), Drop)])];
        assert_eq!(open_ports(rules()), [6, 7]);
        let reason = Policy::new(rules()).unwrap().explain(Family::Ip, Transport::Tcp, 5).unwrap();
        assert!(reason.contains("cannot interpret recent"), "{reason}");
    }

    #[test]
    fn every_chain_must_accept_including_blocklists() {
        let allowing = |ports| ruleset(true, vec![rule(ports, Verdict::Accept)], vec![]);
        let blocklist =
            ruleset(false, vec![rule((3, 3), Verdict::Drop), maybe((4, 4), Verdict::Drop)], vec![]);
        assert_eq!(open_ports(vec![allowing((1, 6)), blocklist, allowing((2, 9))]), [2, 5, 6]);
        assert_eq!(Policy::new(vec![ruleset(false, vec![rule((1, 2), Verdict::Accept)], vec![])]), None);
    }

    #[test]
    fn an_uncertain_return_closes_only_what_the_rest_of_its_chain_drops() {
        let call = vec![rule((1, 9), Verdict::Jump("other".into()))];
        let other = vec![maybe((1, 9), Verdict::Return), rule((3, 9), Verdict::Drop)];
        assert_eq!(open_ports(vec![ruleset(false, call, other)]), [1, 2]);
    }

    #[test]
    fn a_long_blocklist_becomes_one_flow() {
        let from = |ranges: Ranges| Flow::all(Family::Ip).with(Field::Source, &ranges).unwrap();
        let banned = || (1..20_000).map(|n| (3 * n, 3 * n));
        let ban =
            |range| Filter { flows: vec![from(Ranges::new([range]))], unknown: None, verdict: Verdict::Drop };
        let policy = Policy::new(vec![ruleset(false, banned().map(ban).collect(), vec![])]).unwrap();
        let others = from(Ranges::new(banned()).complement(u32::MAX.into())).not_on("lo\0").unwrap();
        assert_eq!(intersect(&policy.accepted, &[Flow::all(Family::Ip)]), [others]);
    }

    #[test]
    fn the_remedy_is_for_the_chain_that_blocks_the_port() {
        let call = rule((0, 65535), Verdict::Jump("ufw-user-input".into()));
        let mut ufw = ruleset(true, vec![call], vec![]);
        let rules = vec![rule((1, 1), Verdict::Drop), rule((1, 3), Verdict::Accept)];
        ufw.chains.insert("ufw-user-input".into(), rules);
        let policy =
            Policy::new(vec![ufw, ruleset(false, vec![rule((2, 2), Verdict::Drop)], vec![])]).unwrap();
        for (port, command) in [(1, "delete that rule"), (2, "`iptables -I"), (4, "`ufw allow 4/tcp")] {
            let reason = policy.explain(Family::Ip, Transport::Tcp, port).unwrap();
            assert!(reason.contains(command), "{reason}");
        }
    }
}
