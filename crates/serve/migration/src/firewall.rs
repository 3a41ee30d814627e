//! What a stopped Docker leaves in the kernel: bridges that hold its subnets, and rules that drop all other forwarded packets.
//!
//! Docker's own chains are emptied, and one of them lets Gantry's packets pass. The host's rules, its policy and `DOCKER-USER`
//! stay as they are. Docker writes its chains and bridges anew when it starts, so nothing here has to be undone.

use crate::error::{Result, failed};
use gantry_linux::netlink::{self, Socket};
use gantry_linux::nft::{self, Family, Rule, Transaction};
use gantry_model::network::Network;
use gantry_network::options::BRIDGE_NAME;

const FILTER: &str = "filter";
const USER_CHAIN: &str = "DOCKER-USER";
/// The chains that every forwarded packet passes, since Docker 28 and before it.
const FORWARD_CHAINS: [&str; 2] = ["DOCKER-FORWARD", "DOCKER-ISOLATION-STAGE-1"];
/// Length of the name of a network's bridge: `br-` and a short id.
const BRIDGE_LENGTH: usize = 15;

/// What the user should know before the switch. Blocks.
pub fn notes() -> Vec<String> {
    let mut notes = Vec::new();
    // Addresses of the internet begin with 2 or 3.
    let addresses = std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    if addresses.lines().any(|line| line.starts_with(['2', '3'])) {
        notes.push("This machine has IPv6. A published port answers by IPv6 only if its container has an IPv6 address, because Gantry has no proxy process.");
    }
    let legacy = std::fs::read_to_string("/proc/net/ip_tables_names").unwrap_or_default();
    if legacy.lines().any(|table| table == FILTER) {
        notes.push("The host has rules of iptables-legacy, which Gantry can't change. If Docker's are among them, they cut containers off until the machine restarts or `iptables -P FORWARD ACCEPT` is run.");
    }
    let Ok(mut socket) = Socket::netfilter() else { return notes.into_iter().map(str::to_owned).collect() };
    // Docker itself puts one rule there, which has no condition.
    let rules = nft::rules(&mut socket, Family::Ip, FILTER, USER_CHAIN).unwrap_or_default();
    if rules.iter().any(|rule| ["cmp", "match", "lookup"].iter().any(|condition| rule.mentions(condition))) {
        notes.push("The chain DOCKER-USER has rules. They act until the machine restarts: move them to Gantry's chain gantry-user (docs/networks.md).");
    }
    let chains = nft::contents(&mut socket, Family::Ip, FILTER).unwrap_or_default().chains;
    if chains.iter().any(|chain| chain.starts_with("ufw-")) {
        notes.push("Docker's rules come before those of ufw, and Gantry's do not. Before the machine restarts, allow what containers need with `ufw route allow`.");
    }
    notes.into_iter().map(str::to_owned).collect()
}

/// Clears the way for Gantry's networks, whose links begin with these prefixes. Blocks.
pub fn clear(networks: &[Network], prefixes: &[String]) -> Result<()> {
    let (mut made, mut named) = (Vec::new(), Vec::new());
    for network in networks.iter().filter(|network| network.spec.driver == "bridge") {
        match network.spec.options.get(BRIDGE_NAME) {
            None => made.push(gantry_network::networks::bridge_link(&network.id)),
            Some(link) if matches!(link.as_str(), "docker0" | "docker_gwbridge") => made.push(link.clone()),
            // The user may have made this one, so Gantry uses it as it is.
            Some(link) => named.push(link.clone()),
        }
    }
    let remove = || {
        let mut socket = Socket::route()?;
        socket.delete_links(&made)?;
        socket.links()
    };
    let links = remove().map_err(failed("remove Docker's bridges"))?;
    // A bridge of the host, such as `br-lan`, must not get through with Gantry's.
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
        // These stand among the host's own rules: masquerading, and guards of containers' addresses.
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
