//! Fault injection: daemon and node crashes, link failures and packet loss.

use super::{Error, Playground, links, processes};
use gantry_linux::netlink::Socket;
use gantry_linux::nft::expr::{Expr, R0, Rule};
use gantry_linux::nft::{ChainKind, Family, Hook, Transaction};
use std::net::Ipv4Addr;

/// The IP protocol number of UDP.
const UDP: u8 = 17;
/// Netfilter hook priority of the fault injection rules (`NF_IP_PRI_RAW`). At this priority, the rules run
/// before other packet processing.
const RAW_PRIORITY: i32 = -300;

impl Playground {
    /// Kills a node's daemon with SIGKILL, leaving its containers running.
    ///
    /// # Errors
    ///
    /// Fails if the node does not exist, or the daemon cannot be signaled or does not exit within 10 seconds.
    pub fn kill_daemon(&self, number: usize) -> Result<(), Error> {
        self.node(number)?.daemon.as_ref().map_or(Ok(()), processes::ProcessId::end)
    }

    /// Simulates a node crash: brings its link down, then kills the daemon and all its workloads.
    ///
    /// # Errors
    ///
    /// Fails if the node does not exist, its link cannot be changed or a process cannot be killed.
    pub fn kill_node(&self, number: usize) -> Result<(), Error> {
        links::set_port(self, number, false)?;
        processes::end_node(self.node(number)?)
    }

    /// Brings a node's link up or down.
    ///
    /// # Errors
    ///
    /// Fails if the node does not exist, the switch's namespace cannot be entered or the netlink request is
    /// rejected.
    pub fn set_link(&self, number: usize, up: bool) -> Result<(), Error> {
        links::set_port(self, number, up)
    }

    /// Partitions two nodes from each other. Both remain reachable from the other nodes.
    ///
    /// # Errors
    ///
    /// Fails if either node does not exist or the nf_tables rules cannot be installed.
    pub fn cut(&self, one: usize, other: usize) -> Result<(), Error> {
        self.between(one, other, |rule| rule)
    }

    /// Drops UDP datagrams to `port` between two nodes.
    ///
    /// # Errors
    ///
    /// Fails if either node does not exist or the nf_tables rules cannot be installed.
    pub fn block_udp(&self, one: usize, other: usize, port: u16) -> Result<(), Error> {
        self.between(one, other, |rule| rule.protocol(UDP).dport(port))
    }

    /// Drops UDP packets of 1024 bytes or more between two nodes, simulating a path MTU black hole.
    ///
    /// # Errors
    ///
    /// Fails if either node does not exist or the nf_tables rules cannot be installed.
    pub fn shrink_path(&self, one: usize, other: usize) -> Result<(), Error> {
        // Match an IP total length of at least 1024 by testing its upper six bits.
        let large = |rule: Rule| {
            rule.protocol(UDP)
                .with(Expr::Payload { transport: false, offset: 2, len: 2, to: R0 })
                .with(Expr::Mask { register: R0, mask: vec![0xfc, 0] })
                .with(Expr::Compare { register: R0, equal: false, value: vec![0, 0] })
        };
        self.between(one, other, large)
    }

    /// Reverts `cut`, `block_udp` and `shrink_path` between two nodes.
    ///
    /// # Errors
    ///
    /// Fails if either node does not exist or the nf_tables rules cannot be removed.
    pub fn heal(&self, one: usize, other: usize) -> Result<(), Error> {
        for (at, from) in [(one, other), (other, one)] {
            let (at, from) = (self.node(at)?, self.node(from)?);
            let table = table_for(from.number);
            commit(
                at.holder.netns()?,
                "remove a fault",
                |t| {
                    // Add the table first so that deleting it succeeds even if it did not exist.
                    t.table().delete_table();
                },
                &table,
            )?;
        }
        Ok(())
    }

    fn between(&self, one: usize, other: usize, narrow: impl Fn(Rule) -> Rule + Sync) -> Result<(), Error> {
        for (at, from) in [(one, other), (other, one)] {
            let (at, from) = (self.node(at)?, self.node(from)?);
            let source: Ipv4Addr = from.address;
            let table = table_for(from.number);
            commit(
                at.holder.netns()?,
                "inject a fault",
                |t| {
                    t.fresh_table().base_chain("input", ChainKind::Filter, Hook::Prerouting, RAW_PRIORITY);
                    t.rule("input", &narrow(Rule::new().saddr(source)).drop());
                },
                &table,
            )?;
        }
        Ok(())
    }
}

fn table_for(from: usize) -> String {
    format!("playground-fault-{from}")
}

fn commit(
    netns: gantry_linux::netns::NetNs,
    operation: &str,
    fill: impl FnOnce(&mut Transaction) + Send,
    table: &str,
) -> Result<(), Error> {
    let outcome = netns.run(|| {
        let mut transaction = Transaction::new(Family::Inet, table);
        fill(&mut transaction);
        Socket::netfilter().and_then(|mut socket| transaction.commit(&mut socket))
    })?;
    outcome.map_err(|source| Error::Link { operation: operation.to_owned(), source })
}
