//! Removes the bridges and firewall rules that Docker leaves behind when it stops. The bridges would keep
//! Docker's subnets occupied. The rules would drop forwarded traffic that does not belong to Docker.
//!
//! This module flushes Docker's firewall chains and adds rules that accept Gantry's traffic to one of those
//! chains. It does not change the host's own rules, the chain policies or `DOCKER-USER`. A rollback has
//! nothing to undo here, because Docker recreates its chains and bridges on startup.

use crate::error::{Result, failed};
use gantry_linux::netlink::{self, Socket};
use gantry_linux::nft::{self, Family, Rule, Transaction};
use gantry_model::network::Network;
use gantry_network::options::BRIDGE_NAME;

const FILTER: &str = "filter";
const USER_CHAIN: &str = "DOCKER-USER";
/// Names of the Docker chain that all forwarded packets traverse. The first name applies to Docker 28 and
/// later, the second to earlier versions.
const FORWARD_CHAINS: [&str; 2] = ["DOCKER-FORWARD", "DOCKER-ISOLATION-STAGE-1"];
/// Length of a generated bridge name: `br-` plus a short ID.
const BRIDGE_LENGTH: usize = 15;

/// Returns firewall warnings to show before the switchover. Performs blocking I/O.
pub fn notes() -> Vec<String> {
    let mut notes = Vec::new();
    // Global unicast addresses are in 2000::/3.
    let addresses = std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    if addresses.lines().any(|line| line.starts_with(['2', '3'])) {
        notes.push("This host uses IPv6. Gantry has no userland proxy, so a published port is reachable over IPv6 only if the container has an IPv6 address.");
    }
    let legacy = std::fs::read_to_string("/proc/net/ip_tables_names").unwrap_or_default();
    if legacy.lines().any(|table| table == FILTER) {
        notes.push("This host has iptables-legacy rules, which Gantry cannot modify. If Docker created any of those rules, container traffic will be blocked. To unblock the traffic, reboot or run `iptables -P FORWARD ACCEPT`.");
    }
    let Ok(mut socket) = Socket::netfilter() else { return notes.into_iter().map(str::to_owned).collect() };
    // Ignore the unconditional rule that Docker adds by default.
    let rules = nft::rules(&mut socket, Family::Ip, FILTER, USER_CHAIN).unwrap_or_default();
    if rules.iter().any(|rule| ["cmp", "match", "lookup"].iter().any(|condition| rule.mentions(condition))) {
        notes.push("The DOCKER-USER chain has custom rules that will stop applying after the next reboot. To keep the rules, move them to Gantry's gantry-user chain (docs/concepts/networking.md).");
    }
    let chains = nft::contents(&mut socket, Family::Ip, FILTER).unwrap_or_default().chains;
    if chains.iter().any(|chain| chain.starts_with("ufw-")) {
        notes.push("Unlike Docker, Gantry does not bypass ufw. Allow container traffic with `ufw route allow` before the next reboot.");
    }
    notes.into_iter().map(str::to_owned).collect()
}

/// Removes Docker's bridges and rules, and accepts traffic on interfaces whose names start with one of
/// `prefixes`. Performs blocking I/O.
pub fn clear(networks: &[Network], prefixes: &[String]) -> Result<()> {
    let (mut made, mut named) = (Vec::new(), Vec::new());
    for network in networks.iter().filter(|network| network.spec.driver == "bridge") {
        match network.spec.options.get(BRIDGE_NAME) {
            None => made.push(gantry_network::networks::bridge_link(&network.id)),
            Some(link) if matches!(link.as_str(), "docker0" | "docker_gwbridge") => made.push(link.clone()),
            // The bridge may be user-managed, so reuse it instead of deleting it.
            Some(link) => named.push(link.clone()),
        }
    }
    let remove = || {
        let mut socket = Socket::route()?;
        socket.delete_links(&made)?;
        socket.links()
    };
    let links = remove().map_err(failed("remove Docker's bridges"))?;
    // A `br-` wildcard rule must not also match a host bridge such as `br-lan`.
    let is_foreign =
        |link: &netlink::link::Link| link.name.starts_with("br-") && link.name.len() != BRIDGE_LENGTH;
    let all_bridges = (!links.iter().any(is_foreign)).then(|| "br-".to_owned());
    let mut ways: Vec<Rule> = Vec::new();
    for prefix in prefixes.iter().chain(&all_bridges) {
        ways.extend([Rule::new().input_like(prefix), Rule::new().output_like(prefix)]);
    }
    for link in made.iter().chain(&named) {
        ways.extend([
            Rule::new().input_like(&format!("{link}\0")),
            Rule::new().output_like(&format!("{link}\0")),
        ]);
    }
    let replace = |family| replace_rules(&mut Socket::netfilter()?, family, &ways, &made);
    [Family::Ip, Family::Ip6]
        .into_iter()
        .try_for_each(replace)
        .map_err(failed("remove Docker's firewall rules"))
}

fn replace_rules(
    socket: &mut Socket,
    family: Family,
    ways: &[Rule],
    bridges: &[String],
) -> Result<(), netlink::Error> {
    for table in [FILTER, "nat", "raw"] {
        if !nft::table_exists(socket, family, table)? {
            continue;
        }
        let mut change = Transaction::new(family, table);
        let chains = nft::contents(socket, family, table)?.chains;
        for chain in chains.iter().filter(|chain| chain.starts_with("DOCKER") && *chain != USER_CHAIN) {
            change.flush_chain(chain);
        }
        if let Some(gate) = FORWARD_CHAINS.iter().find(|gate| chains.iter().any(|chain| chain == *gate)) {
            for way in ways {
                change.rule(gate, &way.clone().accept());
            }
        }
        // Docker adds its masquerading and direct-access filtering rules to the built-in chains, next to the
        // host's rules.
        for chain in chains
            .iter()
            .filter(|chain| matches!((table, chain.as_str()), ("nat", "POSTROUTING") | ("raw", "PREROUTING")))
        {
            for rule in nft::rules(socket, family, table, chain)? {
                let is_dockers = table == "raw" || rule.mentions("MASQUERADE") || rule.mentions("masq");
                if is_dockers && bridges.iter().any(|bridge| rule.mentions(bridge)) {
                    change.delete_rule(chain, rule.handle);
                }
            }
        }
        change.commit(socket)?;
    }
    Ok(())
}
