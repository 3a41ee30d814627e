//! The nftables rules that divert packets to the queues.

use crate::{Result, failed};
use gantry_linux::netlink::{self, Socket};
use gantry_linux::nft::{ChainKind, Expr, Family, Hook, Rule, Transaction};
use gantry_model::fault::{Effect, Policy};
use gantry_model::subnet::Subnet;

const TCP: u8 = 6;
const UDP: u8 = 17;

/// An nftables table with two chains per direction: one matches peers and the other matches ports.
pub struct Rules {
    /// The socket that owns the table.
    socket: Socket,
    table: String,
    queues: Vec<(Hook, u16)>,
    /// Whether to match loopback traffic, which carries the embedded resolver's responses.
    has_loopback: bool,
    peers: Option<Vec<Subnet>>,
}

impl Rules {
    /// Installs rules that divert each hook's packets to its queue.
    pub fn begin(policy: &Policy, queues: Vec<(Hook, u16)>, peers: Option<&[Subnet]>) -> Result<Self> {
        let operation = "add queue rules (requires kernel support for nft_queue or xt_NFQUEUE)";
        let is_dns = matches!(policy.effect, Effect::Dns { .. });
        let mut this = Self {
            socket: Socket::netfilter().map_err(failed(operation))?,
            // The queue number makes the name unique within the namespace.
            table: format!("gantry-fault-{}", queues.first().map_or(0, |(_, number)| *number)),
            queues,
            has_loopback: is_dns,
            peers: peers.map(<[_]>::to_vec),
        };
        let of_port = |port: &u16| {
            [TCP, UDP]
                .map(|protocol| Rule::new().protocol(protocol))
                .map(|rule| [rule.clone().sport(*port), rule.dport(*port)])
        };
        let chosen: Vec<Rule> = match policy.ports.as_slice() {
            _ if is_dns => vec![Rule::new().protocol(UDP).sport(53)],
            [] => vec![Rule::new()],
            ports => ports.iter().flat_map(of_port).flatten().collect(),
        };
        this.create(&chosen, Expr::Queue)
            .or_else(|_| this.create(&chosen, Expr::QueueOfIptables))
            .map_err(failed(operation))?;
        Ok(this)
    }

    fn create(&mut self, chosen: &[Rule], queue: fn(u16) -> Expr) -> std::result::Result<(), netlink::Error> {
        let mut t = Transaction::new(Family::Inet, &self.table);
        t.owned_table();
        for (hook, number) in &self.queues {
            // NAT runs before postrouting and after this input priority, so the rules see the peer's own
            // address rather than its service's virtual IP.
            t.base_chain(&peers_of(*number), ChainKind::Filter, *hook, -10).chain(&ports_of(*number));
            for rule in chosen {
                t.rule(&ports_of(*number), &rule.clone().with(queue(*number)));
            }
        }
        self.choose_peers(&mut t);
        t.commit(&mut self.socket)
    }

    fn choose_peers(&self, t: &mut Transaction) {
        for (hook, number) in &self.queues {
            let any = match hook {
                _ if self.has_loopback => Rule::new(),
                Hook::Input => Rule::new().not_input("lo"),
                _ => Rule::new().not_output("lo"),
            };
            let of_peer = |peer: &Subnet| match hook {
                Hook::Input => any.clone().saddr_in(peer.address(), peer.prefix()),
                _ => any.clone().daddr_in(peer.address(), peer.prefix()),
            };
            let rules = self
                .peers
                .as_ref()
                .map_or_else(|| vec![any.clone()], |peers| peers.iter().map(of_peer).collect());
            t.flush_chain(&peers_of(*number));
            for rule in rules {
                t.rule(&peers_of(*number), &rule.jump(&ports_of(*number)));
            }
        }
    }

    /// Replaces the peers atomically.
    pub fn set_peers(&mut self, peers: Option<&[Subnet]>) -> Result<()> {
        if peers == self.peers.as_deref() {
            return Ok(());
        }
        self.peers = peers.map(<[_]>::to_vec);
        let mut t = Transaction::new(Family::Inet, &self.table);
        self.choose_peers(&mut t);
        t.commit(&mut self.socket).map_err(failed("update the queue rules"))
    }

    /// Stops diverting packets to the queues. The nftables chains are left in place, because deleting a chain
    /// makes the kernel drop the queued packets.
    pub fn clear(&mut self) -> Result<()> {
        self.set_peers(Some(&[]))
    }
}

fn peers_of(queue: u16) -> String {
    format!("peers-{queue}")
}

fn ports_of(queue: u16) -> String {
    format!("ports-{queue}")
}
