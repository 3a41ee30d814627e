//! The node pool provider `playground`, which adds nodes to the playground of the daemon that runs it.

use super::{Error, MAX_NODES, Playground, cluster, failed, links, names, processes, run_dir};
use std::fs;

/// A call of the provider protocol (docs/guides/node-pools.md).
#[derive(Debug, clap::Subcommand)]
pub enum ProviderCall {
    /// Add a node
    Create {
        /// Machine name
        name: String,
    },
    /// Remove a node
    Delete {
        /// Machine name
        name: String,
    },
    /// List the pool's nodes
    List,
}

/// Carries out a call, and returns the lines to print.
///
/// # Errors
///
/// Fails outside a playground, if the option `capacity` is reached, or if a node cannot be added or removed.
pub fn provide(call: ProviderCall) -> Result<Vec<String>, Error> {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let mut playgrounds = names().into_iter().filter_map(|name| Playground::open(&name).ok());
    let own = playgrounds.find(|it| it.nodes.iter().any(processes::is_current_node)).ok_or(Error::Outside)?;
    let lock = fs::File::open(run_dir(&own.name)).map_err(failed("open the playground's directory"))?;
    gantry_linux::file_lock::take(&lock).map_err(failed("lock the playground"))?;
    let (mut playground, pool) = (Playground::open(&own.name)?, Some(variable("GANTRY_POOL")));
    let machines = playground.nodes.iter().filter(|node| node.pool == pool);
    match call {
        ProviderCall::List => return Ok(machines.map(|node| node.hostname.clone()).collect()),
        ProviderCall::Create { name } => {
            let capacity = variable("GANTRY_OPTION_CAPACITY").parse().unwrap_or(MAX_NODES);
            if machines.count() >= capacity || playground.nodes.len() >= MAX_NODES {
                return Err(Error::NoCapacity);
            }
            let (number, switch) = (playground.nodes.len() + 1, playground.switch.clone());
            // The new node must not inherit the mounts of the leader's containers.
            processes::on_thread(|| {
                processes::enter(&switch)?;
                playground.nodes.push(super::Node { pool, ..playground.make_node(number, name)? });
                playground.save()
            })?;
            links::plug_in(&playground, number)?;
            playground.start_daemon(number)?;
            let (managers, token) = (variable("GANTRY_MANAGERS"), variable("GANTRY_JOIN_TOKEN"));
            cluster::join(playground.node(number)?, &Vec::from_iter(managers.split(' ')), &token, "pause")?;
        }
        ProviderCall::Delete { name } => {
            let found = playground.nodes.iter_mut().find(|node| node.pool == pool && node.hostname == name);
            let Some(node) = found else { return Ok(Vec::new()) };
            processes::end_node(node)?;
            node.holder.end()?;
            // `down` removes what is left.
            let _incomplete = fs::remove_dir_all(&node.data);
            node.pool = None;
            playground.save()?;
        }
    }
    Ok(Vec::new())
}
