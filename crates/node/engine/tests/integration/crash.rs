//! Kills the engine at arbitrary points and checks that it recovers to a consistent state. Requires root.

use crate::harness;
use crate::harness::{Node, in_namespaces, make_image, no_network, on_runtime, request, sh, within};
use gantry_api::config::HostConfig;
use gantry_engine::{CreateRequest, RemoveOptions};
use gantry_model::container::{ContainerStatus, StopTimeout};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

/// Environment variable that passes the node directory to the child process.
const DIR: &str = "GTY_CRASH_DIR";
const ROUNDS: u32 = 12;

#[test]
fn whatever_kill_9_leaves_is_put_in_order() {
    in_namespaces(|dir| {
        make_image(&gantry_images::Store::open(dir.path().join("images")).unwrap(), dir.path());
        let mut dir = dir;
        for round in 0..ROUNDS {
            kill_a_busy_process(dir.path(), round);
            let (give, take) = std::sync::mpsc::channel();
            on_runtime(async move {
                let node = Node::open(dir).await;
                check(&node, round).await;
                give.send(node.close().await).unwrap();
            });
            dir = take.recv().unwrap();
        }
    });
}

/// Runs `busy_until_killed` in a child process and kills it after a delay that depends on `round`.
fn kill_a_busy_process(dir: &Path, round: u32) {
    let mut process = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "crash::busy_until_killed", "--nocapture"])
        .env(DIR, dir)
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()
        .unwrap();
    // Skip the test runner's output and wait until the node is open.
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(process.stdout.take().unwrap()));
    while !lines.next().unwrap().unwrap().contains("open") {}
    std::thread::sleep(Duration::from_millis(u64::from(20 + round * 37 % 300)));
    process.kill().unwrap();
    process.wait().unwrap();
}

/// Creates, starts, stops and removes containers until killed. Does nothing unless run by
/// `kill_a_busy_process`.
#[test]
fn busy_until_killed() {
    let Some(dir) = std::env::var_os(DIR).map(PathBuf::from) else { return };
    on_runtime(async move {
        let opening = dir.clone();
        let opened = tokio::task::spawn_blocking(move || {
            let images = gantry_images::Store::open(opening.join("images")).unwrap();
            (images, harness::open_networks(&opening))
        });
        let (images, networks) = opened.await.unwrap();
        let cgroup = dir.file_name().unwrap().to_string_lossy().into_owned();
        let engine = harness::open_engine(&dir, &harness::monitor(), &cgroup, &images, &networks).await;
        println!("open");
        let workers = (0..3).map(|worker| {
            let engine = engine.clone();
            tokio::spawn(async move {
                for n in 0..u32::MAX {
                    let host = if n % 2 == 0 { no_network() } else { HostConfig::default() };
                    let name = Some(format!("busy-{worker}-{n}-{}", std::process::id()));
                    let request = CreateRequest { name, ..request("", sh("sleep 1000"), host) };
                    let id: String = engine.containers.create(request).await.unwrap().id.into();
                    engine.containers.start(&id).await.unwrap();
                    match n % 3 {
                        0 => engine.containers.kill(&id, None).await.unwrap(),
                        1 => engine
                            .containers
                            .restart(&id, None, Some(StopTimeout::After(Duration::ZERO)))
                            .await
                            .unwrap(),
                        _ => {}
                    }
                    if n % 4 != 3 {
                        let options = RemoveOptions { force: true, volumes: true, link: false };
                        engine.containers.remove(&id, options).await.unwrap();
                    }
                }
            })
        });
        for worker in workers.collect::<Vec<_>>() {
            worker.await.unwrap();
        }
    });
}

/// Checks that records, processes, file systems and sandboxes match, and that every container can be started
/// and removed.
async fn check(node: &Node, round: u32) {
    let list = node.engine.containers.list();
    let ids: BTreeSet<String> = list.iter().map(|c| c.id.to_string()).collect();
    assert_eq!(node.images.rootfs_containers().into_iter().collect::<BTreeSet<_>>(), ids, "round {round}");
    let running: BTreeSet<String> = list
        .iter()
        .filter(|c| c.state.status == ContainerStatus::Running)
        .map(|c| c.id.to_string())
        .collect();
    let (node_cgroup, wanted) = (node.cgroup.clone(), running.clone());
    // A monitor that never received the start command may still be cleaning up.
    harness::until("processes of running containers only", move || {
        cgroups_with_processes(&node_cgroup) == wanted
    })
    .await;
    let sandboxes: BTreeSet<String> = node.networks.sandboxes().iter().map(ToString::to_string).collect();
    assert_eq!(sandboxes, running, "round {round}");
    for container in &list {
        assert!(
            matches!(
                container.state.status,
                ContainerStatus::Created | ContainerStatus::Running | ContainerStatus::Exited
            ),
            "round {round}: {:?}",
            container.state
        );
        let id = container.id.as_str();
        if container.state.status != ContainerStatus::Running {
            within(node.engine.containers.start(id))
                .await
                .unwrap_or_else(|e| panic!("round {round}: {}", e.full_message()));
        }
        assert_eq!(node.exec(id, "echo alive").await.1, "alive\n", "round {round}");
    }
    node.empty().await;
    assert!(node.engine.containers.list().is_empty(), "round {round}");
    assert!(
        node.images.rootfs_containers().is_empty() && node.networks.sandboxes().is_empty(),
        "round {round}"
    );
    let _ = Arc::strong_count(&node.images);
}

/// Returns the IDs of the containers whose cgroups contain processes.
fn cgroups_with_processes(parent: &str) -> BTreeSet<String> {
    let hierarchies = gantry_linux::cgroup::Hierarchies::detect().unwrap();
    let mut found = BTreeSet::new();
    for hierarchy in hierarchies.iter() {
        let Ok(entries) = std::fs::read_dir(hierarchy.mount.join(parent)) else { continue };
        for entry in entries.flatten().filter(|e| e.path().is_dir()) {
            let processes = std::fs::read_to_string(entry.path().join("cgroup.procs")).unwrap_or_default();
            if !processes.is_empty() {
                found.insert(entry.file_name().to_string_lossy().into_owned());
            }
        }
    }
    found
}
