//! Tests for recovery after an engine restart. Requires root.

use crate::harness::{self, Node, command, no_network, on_node, sh, until, within};
use futures_util::StreamExt;
use gantry_api::config::RestartPolicy;
use gantry_engine::*;
use gantry_model::container::{ContainerStatus, StopTimeout};
use std::time::Duration;

fn pid(node: &Node, id: &str) -> i32 {
    node.engine.containers.get(id).unwrap().state.pid
}

#[test]
fn running_containers_are_found_again_with_their_logs_and_exit_codes() {
    on_node(|node| async move {
        let host = gantry_api::config::HostConfig::default();
        let id =
            node.run("web", sh("while ! test -e /tmp/go; do sleep 0.02; done; echo bye; exit 5"), host).await;
        let before = node.engine.containers.get(&id).unwrap();
        let spec = ExecSpec {
            cmd: vec![
                "sh".into(),
                "-c".into(),
                "while ! test -e /tmp/first; do sleep 0.02; done; exit 6".into(),
            ],
            ..ExecSpec::default()
        };
        let exec = node.engine.processes.create(&id, spec).await.unwrap();
        node.engine.processes.start(&exec, ExecStart::Detached).await.unwrap();
        let node = node.reopen().await;
        let after = node.engine.containers.get(&id).unwrap();
        assert_eq!((after.state.status, after.state.pid), (ContainerStatus::Running, before.state.pid));
        assert_eq!(after.network.networks["bridge"].endpoint, before.network.networks["bridge"].endpoint);
        assert_eq!(after.state.started_at, before.state.started_at);
        assert!(node.engine.processes.get(&exec).unwrap().running);
        assert_eq!(node.exec(&id, "echo still; touch /tmp/first").await.1, "still\n");
        assert_eq!(within(node.engine.processes.wait(&exec)).await.unwrap(), 6);
        node.exec(&id, "touch /tmp/go").await;
        assert_eq!(node.ended(&id).await.code, 5);
        assert_eq!(node.log(&id).await, "bye\n");
        node
    });
}

#[test]
fn an_end_while_no_engine_ran_is_recorded() {
    on_node(|node| async move {
        let script = || sh("while ! test -e /tmp/go; do sleep 0.02; done; exit 8");
        let id = node.run("short", script(), no_network()).await;
        let mut host = no_network();
        host.auto_remove = true;
        node.run("leaving", script(), host).await;
        let mut host = no_network();
        host.restart_policy = RestartPolicy { name: "always".into(), maximum_retry_count: 0 };
        let again = node.run("again", script(), host).await;
        let pids = ["short", "leaving", "again"].map(|name| pid(&node, name));
        node.engine.close().await;
        for pid in pids {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
            let monitor =
                status.lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok()).unwrap();
            std::fs::write(format!("/proc/{pid}/root/tmp/go"), "").unwrap();
            until("the monitor has exited", || gantry_linux::process::start_time(monitor).is_none()).await;
        }
        let node = node.reopen().await;
        let state = node.engine.containers.get(&id).unwrap().state;
        assert_eq!((state.status, state.exit_code), (ContainerStatus::Exited, 8));
        assert!(node.engine.containers.get("leaving").is_err());
        until("a restart", || node.engine.containers.get(&again).unwrap().restart_count > 0).await;
        node
    });
}

#[test]
fn a_killed_monitor_takes_its_container_along_and_says_so() {
    on_node(|node| async move {
        let id = node.run("orphan", command(&["sleep", "1000"]), no_network()).await;
        let process = pid(&node, &id);
        kill_monitor(process);
        assert_eq!(node.ended(&id).await.code, 137);
        let state = node.engine.containers.get(&id).unwrap().state;
        assert!(state.error.contains("monitor died"), "{}", state.error);
        until("the process to go", || !std::path::Path::new(&format!("/proc/{process}")).exists()).await;
        // Repeat while the engine is down.
        node.engine.containers.start(&id).await.unwrap();
        let process = pid(&node, &id);
        node.engine.close().await;
        kill_monitor(process);
        let node = node.reopen().await;
        let state = node.engine.containers.get(&id).unwrap().state;
        assert_eq!((state.status, state.exit_code), (ContainerStatus::Exited, 137));
        assert!(state.error.contains("monitor died while the daemon was not running"), "{}", state.error);
        node.engine.containers.start(&id).await.unwrap();
        node
    });
}

/// Kills the monitor, which is the parent of the container's init process.
fn kill_monitor(process: i32) {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap();
    let parent: i32 = stat.rsplit(')').next().unwrap().split_whitespace().nth(1).unwrap().parse().unwrap();
    let comm = std::fs::read_to_string(format!("/proc/{parent}/comm")).unwrap();
    assert_ne!(parent, i32::try_from(std::process::id()).unwrap(), "{comm}");
    rustix::process::kill_process(
        rustix::process::Pid::from_raw(parent).unwrap(),
        rustix::process::Signal::KILL,
    )
    .unwrap();
}

#[test]
fn a_machine_that_went_down_is_noticed() {
    on_node(|node| async move {
        let id = node.run("lost", command(&["sleep", "1000"]), no_network()).await;
        let mut host = no_network();
        host.restart_policy = RestartPolicy { name: "unless-stopped".into(), maximum_retry_count: 0 };
        let kept = node.run("kept", command(&["sleep", "1000"]), host.clone()).await;
        let stopped = node.run("stopped", command(&["sleep", "1000"]), host).await;
        node.engine.containers.stop(&stopped, None, Some(StopTimeout::After(Duration::ZERO))).await.unwrap();
        let pids = [pid(&node, &id), pid(&node, &kept)];
        node.engine.close().await;
        for process in pids {
            kill_monitor(process);
            let process = rustix::process::Pid::from_raw(process).unwrap();
            let _ = rustix::process::kill_process(process, rustix::process::Signal::KILL);
        }
        std::fs::remove_dir_all(node.path().join("run/c")).unwrap();
        std::fs::remove_dir_all(node.path().join("run/runtime")).unwrap();
        let node = node.reopen().await;
        assert_eq!(node.engine.containers.get(&id).unwrap().state.exit_code, 255);
        assert_eq!(node.engine.containers.get(&stopped).unwrap().state.status, ContainerStatus::Exited);
        until("the start by policy", || {
            node.engine.containers.get(&kept).unwrap().state.status == ContainerStatus::Running
        })
        .await;
        node
    });
}

#[test]
fn a_container_starts_after_a_power_failure_lost_its_directories() {
    on_node(|node| async move {
        let id = node.create("new", sh("test -e /.dockerenv && echo started"), no_network()).await;
        let dir = node.close().await;
        for lost in ["data/containers", "data/init-layers"] {
            std::fs::remove_dir_all(dir.path().join(lost)).unwrap();
        }
        let node = Node::open(dir).await;
        node.engine.containers.start(&id).await.unwrap();
        assert_eq!(node.ended(&id).await.code, 0);
        assert_eq!(node.log(&id).await, "started\n");
        node
    });
}

#[test]
fn a_container_starts_after_its_directory_was_deleted() {
    on_node(|node| async move {
        let id = node.create("new", sh("echo started"), no_network()).await;
        std::fs::remove_dir_all(node.path().join("data/containers").join(id.as_str())).unwrap();
        node.engine.containers.start(&id).await.unwrap();
        assert_eq!(node.ended(&id).await.code, 0);
        assert_eq!(node.log(&id).await, "started\n");
        node
    });
}

#[test]
fn halves_of_containers_are_swept() {
    on_node(|node| async move {
        let id = node.create("whole", sh("true"), no_network()).await;
        let stray = "ab".repeat(32);
        std::fs::create_dir(node.path().join("data/containers").join(&stray)).unwrap();
        std::fs::create_dir(node.path().join("run/c").join(&stray[..32])).unwrap();
        let image = node.images.resolve(harness::IMAGE).unwrap();
        node.images.prepare_rootfs(&stray, &image).unwrap();
        let node = node.reopen().await;
        assert!(!node.path().join("data/containers").join(&stray).exists());
        assert!(!node.path().join("run/c").join(&stray[..32]).exists());
        assert_eq!(node.images.rootfs_containers(), [id]);
        node
    });
}

#[test]
fn paused_containers_stay_paused_and_follow_works_after() {
    on_node(|node| async move {
        let id = node.run("frozen", sh("while true; do echo tick; sleep 0.05; done"), no_network()).await;
        node.engine.containers.pause(&id).await.unwrap();
        let node = node.reopen().await;
        assert_eq!(node.engine.containers.get(&id).unwrap().state.status, ContainerStatus::Paused);
        node.engine.containers.unpause(&id).await.unwrap();
        let options = LogOptions { stderr: false, follow: true, tail: Some(0), ..LogOptions::default() };
        let lines = node.engine.processes.logs(&id, options).await.unwrap();
        assert_eq!(within(lines.take(2).count()).await, 2);
        node
    });
}

#[test]
fn starting_stopping_and_removing_at_once_never_leaves_halves() {
    on_node(|node| async move {
        let id = node.create("busy", command(&["sleep", "1000"]), no_network()).await;
        let mut tasks = Vec::new();
        for n in 0..24 {
            let (engine, id) = (node.engine.clone(), id.clone());
            tasks.push(tokio::spawn(async move {
                let done = match n % 4 {
                    0 => engine.containers.start(&id).await,
                    1 => engine.containers.stop(&id, None, Some(StopTimeout::After(Duration::ZERO))).await,
                    2 => engine.containers.restart(&id, None, Some(StopTimeout::After(Duration::ZERO))).await,
                    _ => engine.containers.kill(&id, None).await,
                };
                if let Err(error) = done {
                    assert_ne!(error.kind(), ErrorKind::System, "{}", error.full_message());
                }
            }));
        }
        for task in tasks {
            within(task).await.unwrap();
        }
        node.engine
            .containers
            .remove(&id, RemoveOptions { force: true, volumes: true, link: false })
            .await
            .unwrap();
        assert!(!node.path().join("data/containers").join(&id).exists());
        assert!(node.images.rootfs_containers().is_empty());
        assert!(node.networks.sandboxes().is_empty());
        node
    });
}

/// Each directory simulates a crash while creating, populating or removing a volume.
#[test]
fn volumes_and_their_directories_agree_whatever_a_dead_engine_was_doing() {
    on_node(|node| async move {
        let named = |name: &str| VolumeRequest { name: Some(name.to_owned()), ..VolumeRequest::default() };
        for name in ["removing", "filling"] {
            node.engine.volumes.create(named(name)).await.unwrap();
        }
        let mut config = sh("true");
        config.volumes = [("/vol".to_owned(), Default::default())].into();
        let kept = node.create("kept", config.clone(), no_network()).await;
        let orphaned = node.create("orphaned", config, no_network()).await;
        let volume_of = |id: &str| node.engine.containers.get(id).unwrap().mounts[0].name.clone();
        let (kept_volume, orphan) = (volume_of(&kept), volume_of(&orphaned));
        node.engine.containers.remove(&kept, RemoveOptions::default()).await.unwrap();
        let dir = node.close().await;
        let data = dir.path().join("data");
        let write = |path: &str| {
            let path = data.join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "old\n").unwrap();
        };
        write("volumes/removing/_data/file");
        std::fs::rename(data.join("volumes/removing"), data.join("leaving/removing")).unwrap();
        write("leaving/removed/_data/file");
        std::fs::create_dir_all(data.join("volumes/begun/_data")).unwrap();
        std::fs::create_dir_all(data.join("volumes/barely-begun")).unwrap();
        write("volumes/restored/_data/file");
        write("volumes/filling/_data/half");
        std::fs::write(data.join("volumes/filling/filling"), "").unwrap();
        let node = Node::open(dir).await;
        let names: Vec<String> = node
            .engine
            .volumes
            .list(&Filters::new())
            .unwrap()
            .into_iter()
            .map(|volume| volume.name)
            .collect();
        let mut wanted =
            vec![kept_volume, orphan.clone(), "filling".into(), "removing".into(), "restored".into()];
        wanted.sort();
        assert_eq!(names, wanted);
        for gone in ["volumes/begun", "volumes/barely-begun", "leaving/removed", "leaving/removing"] {
            assert!(!data.join(gone).exists(), "{gone}");
        }
        let ask = |volume: &str, script: &str| {
            let mut host = no_network();
            host.binds = vec![format!("{volume}:/data")];
            node.output(sh(script), host)
        };
        assert_eq!(ask("removing", "cat /data/file").await.1, "old\n", "still a volume");
        assert_eq!(ask("removed", "cat /data/file; cat /data/from-image").await.1, "seed\n", "really gone");
        assert_eq!(ask("filling", "cat /data/from-image").await.1, "seed\n", "filled again");
        // Simulate a crash between deleting a container's record and removing its volume.
        let dir = node.close().await;
        forget_container(&dir.path().join("data/engine.redb"), &orphaned);
        let node = Node::open(dir).await;
        assert!(node.engine.volumes.get(&orphan).is_err(), "it goes with its container");
        node
    });
}

/// Removes a container's record from the database of a closed engine.
fn forget_container(database: &std::path::Path, id: &str) {
    let containers: redb::TableDefinition<&str, &[u8]> = redb::TableDefinition::new("containers");
    let transaction = redb::Database::open(database).unwrap().begin_write().unwrap();
    assert!(transaction.open_table(containers).unwrap().remove(id).unwrap().is_some());
    transaction.commit().unwrap();
}
