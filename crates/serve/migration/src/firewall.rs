//! Removes the bridges and firewall rules that Docker leaves behind when it stops. The bridges would keep
//! Docker's subnets occupied. The rules would drop forwarded traffic that does not belong to Docker.
//!
//! This module flushes Docker's firewall chains. It does not change the host's own rules, the chain policies
//! or `DOCKER-USER`. A rollback has nothing to undo here, because Docker recreates its chains and bridges on
//! startup.

use crate::error::{Result, failed};
use gantry_linux::netlink::{self, Socket};
use gantry_linux::nft::{self, Family, Transaction};
use gantry_model::network::Network;
use gantry_network::options::BRIDGE_NAME;

const FILTER: &str = "filter";
const USER_CHAIN: &str = "DOCKER-USER";

/// Returns firewall warnings to show before the switchover. Performs blocking I/O.
pub fn notes() -> Vec<String> {
    let mut notes = Vec::new();
    let legacy = std::fs::read_to_string("/proc/net/ip_tables_names").unwrap_or_default();
    if legacy.lines().any(|table| table == FILTER) {
        notes.push("This host has iptables-legacy rules, which Gantry cannot modify. If Docker created any of those rules, container traffic will be blocked. To unblock the traffic, reboot or run `iptables -P FORWARD ACCEPT`.");
    }
    let Ok(mut socket) = Socket::netfilter() else { return notes.into_iter().map(str::to_owned).collect() };
    // Ignore the unconditional rule that Docker adds by default.
    let rules = nft::rules(&mut socket, Family::Ip, FILTER, USER_CHAIN).unwrap_or_default();
    if rules.iter().any(|rule| ["cmp", "match", "lookup"].iter().any(|condition| rule.mentions(condition))) {
        notes.push("The DOCKER-USER chain has custom rules that will stop applying after the next reboot. To keep the rules, move them to Gantry's gantry-user chain (docs/guides/firewalls.md).");
    }
    notes.into_iter().map(str::to_owned).collect()
}

/// Removes Docker's bridges and rules. Performs blocking I/O.
pub fn clear(networks: &[Network]) -> Result<()> {
    let bridges = networks.iter().filter(|network| network.spec.driver == "bridge");
    // A bridge with another name may be user-managed, so it is reused instead of deleted.
    let of_docker = |network: &Network| match network.spec.options.get(BRIDGE_NAME) {
        None => Some(gantry_network::networks::bridge_link(&network.id)),
        Some(link) => matches!(link.as_str(), "docker0" | "docker_gwbridge").then(|| link.clone()),
    };
    let bridges: Vec<String> = bridges.filter_map(of_docker).collect();
    let removed = Socket::route().and_then(|mut socket| socket.delete_links(&bridges));
    removed.map_err(failed("remove Docker's bridges"))?;
    let remove = |family| remove_rules(&mut Socket::netfilter()?, family, &bridges);
    [Family::Ip, Family::Ip6]
        .into_iter()
        .try_for_each(remove)
        .map_err(failed("remove Docker's firewall rules"))
}

fn remove_rules(socket: &mut Socket, family: Family, bridges: &[String]) -> Result<(), netlink::Error> {
    for table in [FILTER, "nat", "raw"] {
        if !nft::table_exists(socket, family, table)? {
            continue;
        }
        let mut change = Transaction::new(family, table);
        let chains = nft::contents(socket, family, table)?.chains;
        for chain in chains.iter().filter(|chain| chain.starts_with("DOCKER") && *chain != USER_CHAIN) {
            change.flush_chain(chain);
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
