//! Tests against Debian's etcd: etcd failures, store moves, and backup and repair on both backends.

mod faults;
mod recovery;
mod store_migration;

use crate::lab::{Machine, WAIT_TIMEOUT, service, until};
use gantry_cluster::{Error, StoreSpec, Timing};
use gantry_model::secret::DataSpec;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

fn config(name: &str) -> DataSpec {
    DataSpec { name: name.into(), data: "eA==".into(), ..DataSpec::default() }
}

/// Starts three managers on `store`, each running one task of the `web` service.
async fn three_on(store: StoreSpec) -> [Machine; 3] {
    // Use production election timeouts, because etcd competes for CPU.
    let timing = Timing { agent_heartbeat: Some(Duration::from_secs(2)), ..Timing::default() };
    let one = Machine::with("one", timing).await;
    one.bootstrap_on(store).await.expect("init");
    let (two, three) = (Machine::manager("two", &one).await, Machine::manager("three", &one).await);
    one.cluster.create_service(service("web", "image", 3)).await.expect("create");
    one.wait_running("web", 3).await;
    [one, two, three]
}

/// Tries to write a config with a new name, and returns the name.
async fn write(machine: &Machine) -> Result<String, Error> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let name = format!("config{}", NEXT.fetch_add(1, Ordering::Relaxed));
    machine.cluster.create_config(config(&name)).await.map(|_| name)
}

/// Waits until a write is acknowledged, and returns its name.
async fn written(machine: &Machine) -> String {
    let begun = Instant::now();
    loop {
        match write(machine).await {
            Ok(name) => return name,
            Err(error) => {
                assert!(begun.elapsed() < WAIT_TIMEOUT * 2, "{} takes no write: {error}", machine.name)
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until both write errors and `info` contain `words`.
async fn refuses(machine: &Machine, words: &str) {
    until(&format!("{} says {words:?}", machine.name), WAIT_TIMEOUT * 2, || async {
        write(machine).await.is_err_and(|error| error.message.contains(words))
            && machine.cluster.info().error.contains(words)
    })
    .await;
}

async fn configs(machine: &Machine) -> BTreeSet<String> {
    machine.cluster.configs().await.unwrap_or_default().into_iter().map(|config| config.spec.name).collect()
}

/// Waits until all managers use the same store and have the named configs.
async fn all_have(machines: &[Machine], names: impl IntoIterator<Item = String>) {
    let mut names: BTreeSet<String> = names.into_iter().collect();
    for machine in machines {
        names.insert(written(machine).await);
    }
    for machine in machines {
        until(&format!("{} has {names:?}", machine.name), WAIT_TIMEOUT, || async {
            configs(machine).await.is_superset(&names)
        })
        .await;
    }
}

/// Asserts that the original `web` containers are still running and that no others were started.
fn undisturbed(machines: &[Machine]) {
    for machine in machines {
        let containers = &machine.containers;
        assert_eq!((containers.running().len(), containers.starts()), (1, 1), "{}", machine.name);
    }
}
