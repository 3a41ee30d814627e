//! Test harness that runs an engine with images, networks and real monitors in isolated namespaces and
//! directories.
//!
//! Requires root to create namespaces, mounts and cgroups.

#![allow(dead_code, reason = "the builder's tests use only a part of it")]

use futures_util::StreamExt;
use gantry_api::config::{ContainerConfig, HostConfig};
use gantry_engine::{
    AttachOptions, CreateRequest, Engine, EngineConfig, Error, ExecSpec, ExecStart, Exit, LogOptions,
    RemoveOptions, WaitCondition,
};
use gantry_images::Store;
use gantry_images::create::{LayerSource, NewImage};
use gantry_images::oci::RunConfig;
use gantry_linux::namespace::{Namespaces, unshare};
use gantry_model::container::ReadOnlyDepth;
use gantry_model::reference::Reference;
use gantry_network::{NetworkConfig, Networks};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The static BusyBox image used by all tests.
pub const IMAGE: &str = "gty-busybox:test";

/// A test engine with its own directory and cgroup.
pub struct Node {
    pub dir: tempfile::TempDir,
    pub cgroup: String,
    pub engine: Engine,
    pub images: Arc<Store>,
    pub networks: Arc<Networks>,
}

/// Runs a test on a fresh node and always cleans up afterward.
pub fn on_node<F, W>(test: F)
where
    F: FnOnce(Node) -> W + Send + 'static,
    W: Future<Output = Node>,
{
    in_namespaces(move |dir| {
        let path = dir.path().to_owned();
        make_image(&Store::open(path.join("images")).expect("image store"), &path);
        on_runtime(async move {
            let node = Node::open(dir).await;
            let node = test(node).await;
            node.empty().await;
            node.engine.close().await;
        });
    });
}

/// Opens a node's image store, retrying while it is locked. A child forked by a concurrent test holds the
/// lock of a just-closed store until it calls exec.
fn open_images(dir: &Path) -> Arc<Store> {
    let begun = Instant::now();
    loop {
        match Store::open(dir.join("images")) {
            Err(gantry_images::Error::Locked(_)) if begun.elapsed() < Duration::from_secs(5) => {
                std::thread::yield_now();
            }
            opened => return opened.expect("image store"),
        }
    }
}

/// Runs a test in new network and mount namespaces with a temporary directory.
pub fn in_namespaces(test: impl FnOnce(tempfile::TempDir) + Send + 'static) {
    assert!(rustix::process::geteuid().is_root(), "this test needs root");
    monitor();
    let dir = tempfile::Builder::new().prefix("gty-").tempdir().expect("a folder");
    let guard = CleanUp { cgroup: cgroup_of(dir.path()) };
    let body = move || {
        use rustix::mount::MountPropagationFlags as Propagation;
        unshare(Namespaces::NETWORK | Namespaces::MOUNT).expect("namespaces");
        rustix::mount::mount_change("/", Propagation::PRIVATE | Propagation::REC).expect("private mounts");
        test(dir);
    };
    let outcome = std::thread::Builder::new().name("node".to_owned()).spawn(body).expect("a thread").join();
    drop(guard);
    if let Err(panic) = outcome {
        std::panic::resume_unwind(panic);
    }
}

/// Runs asynchronous work on a runtime whose threads are in the caller's namespaces.
pub fn on_runtime(work: impl Future<Output = ()>) {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("runtime");
    runtime.block_on(work);
    runtime.shutdown_timeout(Duration::from_secs(2));
}

fn cgroup_of(dir: &Path) -> String {
    dir.file_name().expect("a name").to_string_lossy().into_owned()
}

/// Kills processes that a failed test left in its cgroups.
struct CleanUp {
    cgroup: String,
}

impl Drop for CleanUp {
    fn drop(&mut self) {
        let Ok(hierarchies) = gantry_linux::cgroup::Hierarchies::detect() else { return };
        for hierarchy in hierarchies.iter() {
            let parent = hierarchy.mount.join(&self.cgroup);
            let Ok(entries) = std::fs::read_dir(&parent) else { continue };
            for entry in entries.flatten().filter(|e| e.path().is_dir()) {
                let path = format!("/{}/{}", self.cgroup, entry.file_name().to_string_lossy());
                if let Ok(cgroup) = gantry_linux::cgroup::Cgroup::at(&hierarchies, &path) {
                    let _ = cgroup.kill_all();
                    let _ = cgroup.remove();
                }
            }
        }
        if let Ok(cgroup) = gantry_linux::cgroup::Cgroup::at(&hierarchies, &format!("/{}", self.cgroup)) {
            let _ = cgroup.remove();
        }
    }
}

/// Returns the path of the `gantry-runtime` built by `cargo xtask test`.
pub fn monitor() -> PathBuf {
    std::env::var_os("GANTRY_RUNTIME").expect("GANTRY_RUNTIME is not set: run cargo xtask test").into()
}

pub fn make_image(images: &Arc<Store>, directory: &Path) {
    let root = directory.join("busybox");
    for dir in ["bin", "etc", "tmp", "root", "data", "proc", "sys", "dev"] {
        std::fs::create_dir_all(root.join(dir)).expect("a folder");
    }
    std::fs::copy("/bin/busybox", root.join("bin/busybox")).expect("/bin/busybox (package busybox-static)");
    for applet in [
        "sh", "cat", "echo", "sleep", "id", "ls", "env", "true", "false", "hostname", "mount", "kill",
        "head", "test", "touch", "pwd", "wc", "stty", "rm", "seq", "nc", "ip", "grep", "chmod", "ps", "trap",
        "stat", "dd", "ping",
    ] {
        let _ = std::os::unix::fs::symlink("busybox", root.join("bin").join(applet));
    }
    std::fs::write(
        root.join("etc/passwd"),
        "root:x:0:0:root:/root:/bin/sh\nalice:x:1000:1000::/home/alice:/bin/sh\n",
    )
    .expect("write");
    std::fs::write(root.join("etc/group"), "root:x:0:\nalice:x:1000:\nextra:x:2000:alice\n").expect("write");
    std::fs::write(root.join("data/from-image"), "seed\n").expect("write");
    std::fs::write(root.join("not-executable"), "#!/bin/sh\n").expect("write");
    // A debug build of gantry-runtime, which is the init for --init, is dynamically linked.
    for library in [
        "/lib64/ld-linux-x86-64.so.2",
        "/lib/x86_64-linux-gnu/libc.so.6",
        "/lib/x86_64-linux-gnu/libgcc_s.so.1",
    ] {
        let target = root.join(&library[1..]);
        std::fs::create_dir_all(target.parent().expect("a parent")).expect("a folder");
        if Path::new(library).exists() {
            std::fs::copy(library, target).expect("copy a library");
        }
    }
    let config = RunConfig {
        env: Some(vec!["FROM_IMAGE=1".to_owned()]),
        cmd: Some(vec!["sh".to_owned()]),
        ..RunConfig::default()
    };
    let mut image = NewImage::single_layer(LayerSource::Dir(root), config, jiff::Timestamp::now());
    image.name = Some(Reference::parse(IMAGE).expect("reference"));
    images.create(image).expect("image");
}

pub fn open_networks(path: &Path) -> Arc<Networks> {
    let mut config = NetworkConfig::new(path.join("net"), path.join("run/net"));
    config.mtu = Some(1400);
    Networks::open(config).expect("networks")
}

pub async fn open_engine(
    path: &Path,
    monitor: &Path,
    cgroup: &str,
    images: &Arc<Store>,
    networks: &Arc<Networks>,
) -> Engine {
    let mut config = EngineConfig::new(path.join("data"), path.join("run"), monitor);
    cgroup.clone_into(&mut config.cgroup_parent);
    config.runtimes.insert(
        "runc".to_owned(),
        gantry_engine::RuntimeEntry {
            path: "/usr/sbin/runc".into(),
            kind: gantry_engine::RuntimeKind::External,
        },
    );
    Engine::open(config, Arc::clone(images), Arc::clone(networks)).await.expect("engine")
}

/// Returns a container configuration that runs `script` with `sh -c`.
pub fn sh(script: &str) -> ContainerConfig {
    command(&["sh", "-c", script])
}

/// Returns a container configuration that runs a command in the test image.
pub fn command(words: &[&str]) -> ContainerConfig {
    ContainerConfig {
        image: IMAGE.to_owned(),
        cmd: Some(words.iter().map(|w| (*w).to_owned()).collect()),
        ..ContainerConfig::default()
    }
}

/// Returns a host configuration without networking, which starts fastest.
pub fn no_network() -> HostConfig {
    HostConfig { network_mode: "none".to_owned(), ..HostConfig::default() }
}

/// Builds a create request from Docker API types.
pub fn request(name: &str, config: ContainerConfig, host: HostConfig) -> CreateRequest {
    CreateRequest {
        name: (!name.is_empty()).then(|| name.to_owned()),
        spec: gantry_api::config::spec(config, host, ReadOnlyDepth::All).expect("a specification"),
        ..CreateRequest::default()
    }
}

impl Node {
    /// Opens a node in a directory that already contains the test image.
    pub async fn open(dir: tempfile::TempDir) -> Node {
        let (path, cgroup) = (dir.path().to_owned(), cgroup_of(dir.path()));
        let opening = tokio::task::spawn_blocking(move || (open_images(&path), open_networks(&path)));
        let (images, networks) = opening.await.expect("opening");
        let engine = open_engine(dir.path(), &monitor(), &cgroup, &images, &networks).await;
        Node { dir, cgroup, engine, images, networks }
    }

    /// Closes the engine and returns its directory.
    pub async fn close(self) -> tempfile::TempDir {
        self.engine.close().await;
        self.dir
    }

    /// Returns the node's directory.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Creates a container and returns its ID.
    pub async fn create(&self, name: &str, config: ContainerConfig, host: HostConfig) -> String {
        let request = request(name, config, host);
        self.engine
            .containers
            .create(request)
            .await
            .unwrap_or_else(|e| panic!("create {name}: {}", e.full_message()))
            .id
            .into()
    }

    /// Creates and starts a container and returns its ID.
    pub async fn run(&self, name: &str, config: ContainerConfig, host: HostConfig) -> String {
        let id = self.create(name, config, host).await;
        self.engine
            .containers
            .start(&id)
            .await
            .unwrap_or_else(|e| panic!("start {name}: {}", e.full_message()));
        id
    }

    /// Runs a container to completion and returns its exit code, stdout and stderr.
    pub async fn output(&self, config: ContainerConfig, host: HostConfig) -> (i32, String, String) {
        let id = self.create("", config, host).await;
        let attach = AttachOptions { stdout: true, stderr: true, stream: true, ..AttachOptions::default() };
        let attachment = self.engine.processes.attach(&id, attach).await.expect("attach");
        let wait = self.engine.containers.wait(&id, WaitCondition::NextExit).expect("wait");
        self.engine.containers.start(&id).await.unwrap_or_else(|e| panic!("start: {}", e.full_message()));
        let (out, err) = collect(attachment.output).await;
        let exit = within(wait.done()).await.expect("exit");
        self.engine
            .containers
            .remove(&id, RemoveOptions { force: true, volumes: true, link: false })
            .await
            .expect("remove");
        (exit.code, out, err)
    }

    /// Runs a script in a running container.
    pub async fn exec(&self, id: &str, script: &str) -> (i32, String, String) {
        let spec = ExecSpec {
            cmd: vec!["sh".into(), "-c".into(), script.into()],
            attach_stdout: true,
            attach_stderr: true,
            ..ExecSpec::default()
        };
        let exec = self.engine.processes.create(id, spec).await.expect("exec create");
        let attached = self.engine.processes.start(&exec, ExecStart::Attached { console_size: None }).await;
        let attachment =
            attached.unwrap_or_else(|e| panic!("exec: {}", e.full_message())).expect("attachment");
        let (out, err) = collect(attachment.output).await;
        (within(self.engine.processes.wait(&exec)).await.expect("exit code"), out, err)
    }

    /// Returns a container's complete log.
    pub async fn log(&self, id: &str) -> String {
        let options = LogOptions::default();
        let mut lines = self.engine.processes.logs(id, options).await.expect("logs");
        let mut text = String::new();
        while let Some(line) = lines.next().await {
            text.push_str(&String::from_utf8_lossy(&line.expect("line").bytes));
        }
        text
    }

    /// Waits until a container is not running and returns its exit status.
    pub async fn ended(&self, id: &str) -> Exit {
        within(self.engine.containers.wait(id, WaitCondition::NotRunning).expect("wait").done())
            .await
            .expect("exit")
    }

    /// Restarts the engine while its containers keep running.
    pub async fn reopen(self) -> Node {
        let Node { dir, cgroup, engine, images, networks } = self;
        engine.close().await;
        drop(engine);
        let engine = open_engine(dir.path(), &monitor(), &cgroup, &images, &networks).await;
        Node { dir, cgroup, engine, images, networks }
    }

    /// Removes all containers.
    pub async fn empty(&self) {
        for container in self.engine.containers.list() {
            let options = RemoveOptions { force: true, volumes: true, link: false };
            if let Err(error) = self.engine.containers.remove(container.id.as_str(), options).await {
                eprintln!("clean up {}: {}", container.name, error.full_message());
            }
        }
    }
}

/// Collects stdout and stderr until EOF.
pub async fn collect(mut output: gantry_engine::ResultStream<gantry_engine::Frame>) -> (String, String) {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let read = async {
        while let Some(frame) = output.next().await {
            let frame = frame.expect("frame");
            match frame.stream {
                gantry_engine::StdStream::Stdout => out.extend_from_slice(&frame.bytes),
                gantry_engine::StdStream::Stderr => err.extend_from_slice(&frame.bytes),
            }
        }
    };
    within(read).await;
    (String::from_utf8_lossy(&out).into_owned(), String::from_utf8_lossy(&err).into_owned())
}

/// Awaits `work`, panicking after 30 seconds.
pub async fn within<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(30), work).await.expect("within 30 s")
}

/// Waits until a condition is true.
pub async fn until(what: &str, mut so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !so() {
        assert!(begun.elapsed() < Duration::from_secs(30), "{what} within 30 s");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Returns the kind and full message of an expected error.
pub fn refused<T: std::fmt::Debug>(result: Result<T, Error>) -> (gantry_engine::ErrorKind, String) {
    let error = result.expect_err("an error");
    (error.kind(), error.full_message())
}
