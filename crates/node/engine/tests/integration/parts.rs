//! Tests for standalone sandboxes (pods), transient processes (builds) and volume drivers. Requires root.

use crate::harness::{self, Node, collect, command, no_network, on_node, refused, sh, within};
use gantry_engine::{ErrorKind, Result, Rootfs, TransientRequest, VolumeDriver, VolumeRequest};
use gantry_model::container::{NetworkMode, ProcessConfig, Spec};
use gantry_model::id::SandboxId;
use gantry_network::{Attachment, SandboxSpec};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

fn pod_id() -> SandboxId {
    SandboxId::parse("pod1").unwrap()
}

fn pod() -> SandboxSpec {
    SandboxSpec {
        id: pod_id(),
        name: "front".to_owned(),
        hostname: "front".to_owned(),
        networks: vec![Attachment { network: "bridge".to_owned(), ..Attachment::default() }],
        ..SandboxSpec::default()
    }
}

/// Runs a container in the standalone sandbox.
async fn member(node: &Node, name: &str, config: gantry_api::config::ContainerConfig) -> String {
    let mut request = harness::request(name, config, no_network());
    request.spec.network = NetworkMode::Sandbox(pod_id());
    let id: String = node.engine.containers.create(request).await.unwrap().id.into();
    node.engine.containers.start(&id).await.unwrap_or_else(|e| panic!("start {name}: {}", e.full_message()));
    id
}

#[test]
fn a_sandbox_holds_several_containers_and_outlives_them_and_the_engine() {
    on_node(|node| async move {
        let made = node.engine.sandboxes.create(pod()).await.unwrap();
        assert_eq!(refused(node.engine.sandboxes.create(pod()).await).0, ErrorKind::Conflict);
        let server = member(&node, "server", sh("echo hello | nc -l -p 81")).await;
        let client = member(&node, "client", command(&["sleep", "1000"])).await;
        let (code, out, err) = node.exec(&client, "until nc 127.0.0.1 81; do sleep 0.02; done").await;
        assert_eq!((code, out.as_str()), (0, "hello\n"), "{err}");
        node.ended(&server).await;
        let node = node.reopen().await;
        let sandboxes = &node.engine.sandboxes;
        assert_eq!(sandboxes.list(), [(pod_id(), "front".to_owned())]);
        assert_eq!(sandboxes.get(&pod_id()).unwrap().endpoints, made.endpoints);
        let (kind, told) = refused(sandboxes.remove(&pod_id()).await);
        assert_eq!(kind, ErrorKind::Conflict);
        assert!(told.contains(&client), "{told}");
        node.engine.containers.kill(&client, None).await.unwrap();
        node.ended(&client).await;
        assert_eq!(sandboxes.get(&pod_id()).unwrap().endpoints, made.endpoints);
        sandboxes.remove(&pod_id()).await.unwrap();
        assert_eq!(refused(sandboxes.get(&pod_id())).0, ErrorKind::NotFound);
        assert_eq!(refused(node.engine.containers.start(&client).await).0, ErrorKind::NotFound);
        assert!(!made.netns.exists(), "{}", made.netns.display());
        node
    });
}

#[test]
fn a_process_runs_on_a_root_and_leaves_only_what_it_wrote() {
    on_node(|node| async move {
        let image = node.images.resolve(harness::IMAGE).unwrap();
        let step_id = "5".repeat(64);
        let layers = node.images.prepare_rootfs(&step_id, &image).unwrap();
        let rootfs = Rootfs { lower: layers.lower, upper: layers.upper.clone(), work: layers.work };
        let step = |script: &str| TransientRequest {
            spec: Spec {
                program: ProcessConfig {
                    cmd: Some(vec!["sh".into(), "-c".into(), script.into()]),
                    env: vec!["PATH=/bin".into()],
                    ..ProcessConfig::default()
                },
                network: NetworkMode::None,
                ..Spec::default()
            },
            rootfs: rootfs.clone(),
            ..TransientRequest::default()
        };
        for (script, code) in [("echo made >/made; echo done; echo oh >&2", 0), ("cat /made; exit 3", 3)] {
            let mut process = node.engine.containers.run_transient(step(script)).await.unwrap();
            let output =
                std::mem::replace(&mut process.attachment.output, Box::pin(futures_util::stream::empty()));
            let (out, err) = collect(output).await;
            assert_eq!(within(process.done()).await.code, code, "{out}{err}");
            assert_eq!(out, if code == 0 { "done\n" } else { "made\n" });
        }
        assert_eq!(std::fs::read_to_string(layers.upper.join("made")).unwrap(), "made\n");
        assert!(node.engine.containers.list().is_empty());
        // Dropping the handle kills the process.
        let process = node.engine.containers.run_transient(step("echo $$ >/pid; sleep 1000")).await.unwrap();
        harness::until("the process to run", || layers.upper.join("pid").exists()).await;
        drop(process);
        harness::until("its files to go", || is_empty(&node.path().join("run/containers"))).await;
        let idle = TransientRequest { rootfs: rootfs.clone(), ..TransientRequest::default() };
        let (_, told) = refused(node.engine.containers.run_transient(idle).await);
        assert!(told.contains("process.args: is empty"), "{told}");
        assert!(is_empty(&node.path().join("run/containers")));
        node.images.remove_rootfs(&step_id).unwrap();
        node
    });
}

fn is_empty(dir: &Path) -> bool {
    std::fs::read_dir(dir).map_or(true, |mut entries| entries.next().is_none())
}

/// A driver that stores volumes in its own directory and records all calls.
struct RecordingDriver {
    dir: PathBuf,
    asked: Mutex<Vec<String>>,
}

impl RecordingDriver {
    fn record(&self, operation: &str, name: &str) -> Result<()> {
        self.asked.lock().unwrap().push(format!("{operation} {name}"));
        Ok(())
    }
}

impl VolumeDriver for RecordingDriver {
    fn check(&self, options: &BTreeMap<String, String>) -> Result<()> {
        match options.keys().next() {
            Some(key) => Err(gantry_engine::Error::Parameter(format!("shelf knows no option {key:?}"))),
            None => Ok(()),
        }
    }

    fn create(&self, name: &str, _: &BTreeMap<String, String>) -> Result<()> {
        std::fs::create_dir_all(self.path(name)).unwrap();
        self.record("create", name)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn mount(&self, name: &str, _: &BTreeMap<String, String>, _: &str) -> Result<gantry_plugin::HostPath> {
        self.record("mount", name).map(|()| gantry_plugin::HostPath::from_root(self.path(name)))
    }

    fn unmount(&self, name: &str, _: &BTreeMap<String, String>, _: &str) -> Result<()> {
        self.record("unmount", name)
    }

    fn set_aside(&self, name: &str) -> Result<()> {
        self.record("set aside", name)
    }

    fn put_back(&self, name: &str) -> Result<()> {
        self.record("put back", name)
    }

    fn discard(&self, name: &str) -> Result<()> {
        std::fs::remove_dir_all(self.path(name)).unwrap();
        self.record("discard", name)
    }

    fn filling_mark(&self, _: &str, _: &BTreeMap<String, String>) -> Option<PathBuf> {
        None
    }
}

#[test]
fn a_volume_driver_is_chosen_by_its_name() {
    on_node(|node| async move {
        let store_dir = Arc::new(RecordingDriver { dir: node.path().join("shelf"), asked: Mutex::default() });
        let volumes = &node.engine.volumes;
        let request = |driver: &str, options: &[(&str, &str)]| VolumeRequest {
            name: Some("books".to_owned()),
            driver: driver.to_owned(),
            options: options.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect(),
            ..VolumeRequest::default()
        };
        let (kind, told) = refused(volumes.create(request("shelf", &[])).await);
        assert_eq!(kind, ErrorKind::NotFound, "{told}");
        volumes.add_driver("shelf", store_dir.clone());
        assert!(refused(volumes.create(request("shelf", &[("wood", "oak")])).await).1.contains("\"wood\""));
        assert_eq!(volumes.create(request("shelf", &[])).await.unwrap().driver, "shelf");
        let mut host = no_network();
        host.binds = vec!["books:/books".to_owned()];
        let (code, _, err) = node.output(sh("echo one >/books/first"), host).await;
        assert_eq!(code, 0, "{err}");
        assert_eq!(std::fs::read_to_string(store_dir.path("books").join("first")).unwrap(), "one\n");
        volumes.remove("books", false).await.unwrap();
        let asked = ["create", "mount", "unmount", "set aside", "discard"]
            .map(|operation| format!("{operation} books"));
        assert_eq!(*store_dir.asked.lock().unwrap(), asked);
        node
    });
}
