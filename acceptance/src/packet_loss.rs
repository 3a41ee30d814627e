//! Drops packets between two nodes of a playground.

use crate::nodes::Nodes;
use gantry_linux::netlink::Socket;
use gantry_linux::nft::expr::{Expr, R0, Rule};
use gantry_linux::nft::{ChainKind, Family, Hook, Transaction};
use std::net::Ipv4Addr;

/// The IP protocol number of UDP.
const UDP: u8 = 17;
/// `NF_IP_PRI_RAW`, at which the rules run before other packet processing.
const RAW_PRIORITY: i32 = -300;

impl Nodes {
    /// Partitions two nodes from each other. Both remain reachable from the other nodes.
    pub fn cut(&self, one: usize, other: usize) {
        self.drop_between(one, other, |rule| rule);
    }

    /// Drops UDP datagrams to `port` between two nodes.
    pub fn block_udp(&self, one: usize, other: usize, port: u16) {
        self.drop_between(one, other, |rule| rule.protocol(UDP).dport(port));
    }

    /// Drops UDP packets of 1024 bytes or more between two nodes, simulating a path MTU black hole.
    pub fn shrink_path(&self, one: usize, other: usize) {
        // Match an IP total length of at least 1024 by testing its upper six bits.
        self.drop_between(one, other, |rule| {
            rule.protocol(UDP)
                .with(Expr::Payload { transport: false, offset: 2, len: 2, to: R0 })
                .with(Expr::Mask { register: R0, mask: vec![0xfc, 0] })
                .with(Expr::Compare { register: R0, equal: false, value: vec![0, 0] })
        });
    }

    /// Reverts `cut`, `block_udp` and `shrink_path` between two nodes.
    pub fn heal(&self, one: usize, other: usize) {
        self.change_tables(one, other, |transaction, _| {
            // Add the table first so that deleting it succeeds even if it did not exist.
            transaction.table().delete_table();
        });
    }

    fn drop_between(&self, one: usize, other: usize, narrow: impl Fn(Rule) -> Rule + Sync) {
        self.change_tables(one, other, |transaction, source| {
            transaction.fresh_table().base_chain("input", ChainKind::Filter, Hook::Prerouting, RAW_PRIORITY);
            transaction.rule("input", &narrow(Rule::new().saddr(source)).drop());
        });
    }

    /// Changes each node's table for the packets from the other node, whose address `fill` receives.
    fn change_tables(&self, one: usize, other: usize, fill: impl Fn(&mut Transaction, Ipv4Addr) + Sync) {
        for (at, from) in [(one, other), (other, one)] {
            let (netns, source) =
                (self.playground().netns(at).expect("open the namespace"), self.address(from));
            let committed = netns.run(|| {
                let mut transaction = Transaction::new(Family::Inet, &format!("playground-fault-{from}"));
                fill(&mut transaction, source);
                Socket::netfilter().and_then(|mut socket| transaction.commit(&mut socket))
            });
            committed.expect("enter the namespace").expect("change the packet filter");
        }
    }
}
