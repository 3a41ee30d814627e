//! Sets up `RUN --mount`: bind, cache, tmpfs, secret and SSH mounts.

use crate::bind_sources::BindSource;
use crate::build_state::{BuildState, Trees};
use crate::cache_mounts;
use crate::error::{Cause, Error, Result, blocking, io};
use crate::files::digest;
use crate::relay::Relay;
use gantry_dockerfile::{Access, EvaluatedStage, Mount, MountKind, Operation, Run, Source};
use gantry_engine::InjectedFile;
use gantry_model::container::{ContainerMount, MountSource, Propagation, ReadOnlyDepth};
use std::os::unix::fs::chown;
use std::path::Path;
use std::sync::Arc;

/// Path prefix of the SSH agent socket if the mount has no target.
const DEFAULT_AGENT_SOCKET: &str = "/run/buildkit/ssh_agent";

/// The mounts, injected files and environment variables of a `RUN` step. Dropping it releases the mounts.
#[derive(Default)]
pub(crate) struct RunMounts {
    pub mounts: Vec<ContainerMount>,
    pub files: Vec<InjectedFile>,
    pub env: Vec<String>,
    agents: Vec<Relay>,
    bind_sources: Vec<BindSource>,
    /// The cache mounts acquired for this step, keyed by cache identity. If a command mounts the same cache
    /// several times, the mounts share one entry.
    caches: Vec<(String, cache_mounts::Guard)>,
}

/// Returns the digests of the mounted files, for use in the step's cache key. For a cache mount, only its
/// initial content (`from=`) counts.
pub(crate) fn digest_of_mounts(run: &Run, trees: &Trees) -> Result<String> {
    let mut text = String::new();
    for mount in &run.mounts {
        if let MountKind::Bind { from, path } | MountKind::Cache { from, path, .. } = &mount.kind
            && let Some(tree) = trees.get(from).filter(|_| *from != Source::Scratch)
        {
            text += &format!("{}={}\n", mount.target, digest::of_path(tree, path)?);
        }
    }
    Ok(text)
}

/// Empties the cache mounts of the stages that bypass the build cache, as BuildKit does. Called once before
/// any step runs, so that the steps of the build still share their caches.
pub(crate) async fn clear_bypassed_caches(work: &BuildState, stages: &[Arc<EvaluatedStage>]) -> Result<()> {
    let bypassed = stages.iter().filter(|stage| work.request.no_cache.has(work.name(stage.stage)));
    let mut ids = Vec::new();
    for step in bypassed.flat_map(|stage| &stage.steps) {
        let Operation::Run(run) = &step.operation else { continue };
        ids.extend(run.mounts.iter().filter_map(|mount| match &mount.kind {
            MountKind::Cache { id, .. } => Some(work.tenant().key(id)),
            _ => None,
        }));
    }
    if ids.is_empty() {
        return Ok(());
    }
    let builder = work.builder.clone();
    blocking("clearing cache mounts", move || builder.inner.caches.clear(&ids)).await
}

impl RunMounts {
    /// Acquires all mounts of a command.
    pub async fn prepare(work: &BuildState, run: &Run, trees: &Trees) -> Result<RunMounts> {
        let mut around = RunMounts::default();
        let mut mounts: Vec<&Mount> = run.mounts.iter().collect();
        // Acquire caches in a fixed order to avoid deadlocks. Bind mounts come last, because host files may
        // change while the step waits for a cache.
        mounts.sort_by_key(|mount| match &mount.kind {
            MountKind::Cache { id, .. } => (false, Some((id, cache_mounts::owner_and_mode(&mount.access)))),
            other => (matches!(other, MountKind::Bind { .. }), None),
        });
        for mount in mounts {
            around.add(work, mount, trees).await?;
        }
        if let Some((path, text)) = &run.script {
            let data = text.clone().into_bytes();
            around.files.push(InjectedFile { path: path.clone(), data, uid: 0, gid: 0, mode: 0o755 });
        }
        Ok(around)
    }

    /// Returns the container paths of all mounts and injected files.
    pub fn mount_points(&self) -> Vec<String> {
        let mounts = self.mounts.iter().map(|mount| &mount.destination);
        mounts.chain(self.files.iter().map(|file| &file.path)).cloned().collect()
    }

    async fn add(&mut self, work: &BuildState, mount: &Mount, trees: &Trees) -> Result<()> {
        match &mount.kind {
            MountKind::Tmpfs { size } => {
                let options = size.iter().map(|size| format!("size={size}")).collect();
                self.mount(&mount.target, MountSource::Tmpfs { options }, !mount.read_only);
            }
            MountKind::Bind { from, path } => {
                let (builder, path, is_writable) = (work.builder.clone(), path.clone(), !mount.read_only);
                let Some(tree) = trees.get(from).cloned() else { return Err(unknown(&mount.target)) };
                let shift = builder.inner.engine.config().remap.clone();
                let show = move || BindSource::new(&builder, &tree, &path, is_writable, shift.as_ref());
                let shown = blocking("mounting files", show).await?;
                self.bind(&mount.target, shown.path(), is_writable);
                self.bind_sources.push(shown);
            }
            MountKind::Cache { id, from, path, sharing } => {
                let identity =
                    format!("{id}\0{from:?}\0{path}\0{:?}", cache_mounts::owner_and_mode(&mount.access));
                let known = self.caches.iter().find(|(known, _)| *known == identity);
                if let Some(dir) = known.map(|(_, cache)| cache.content().to_owned()) {
                    self.bind(&mount.target, &dir, !mount.read_only);
                    return Ok(());
                }
                let first = trees.get(from).filter(|_| *from != Source::Scratch);
                let first = first.map(|tree| (Arc::clone(tree), path.clone()));
                let id = work.tenant().key(id);
                let cache = work.builder.inner.caches.take(&id, *sharing, &mount.access, first).await?;
                self.bind(&mount.target, cache.content(), !mount.read_only);
                self.caches.push((identity, cache));
            }
            MountKind::Secret { id, variable, required } => {
                let Some(data) = work.inputs.secret(id).await? else {
                    self.env.extend(variable.iter().map(|variable| format!("{variable}=")));
                    return if *required { Err(missing("secret", id)) } else { Ok(()) };
                };
                if let Some(variable) = variable {
                    self.env.push(format!("{variable}={}", String::from_utf8_lossy(&data)));
                }
                if !mount.target.is_empty() {
                    let (uid, gid, mode) = access(&mount.access, 0o400);
                    self.files.push(InjectedFile { path: mount.target.clone(), data, uid, gid, mode });
                }
            }
            MountKind::Ssh { id, required } => {
                let Some(socket) = work.inputs.agent(id).await? else {
                    return if *required { Err(missing("ssh", id)) } else { Ok(()) };
                };
                // Use a second socket so that the mount's owner and mode do not affect the client's socket.
                let relay = Relay::to(&work.builder.inner.config.dir.join(crate::AGENTS_DIR), socket)?;
                self.agent(&mount.target, relay, &mount.access)?;
            }
        }
        Ok(())
    }

    fn agent(&mut self, target: &str, relay: Relay, wanted: &Access) -> Result<()> {
        let ((uid, gid, mode), number) = (access(wanted, 0o600), self.agents.len());
        chown(relay.path(), Some(uid), Some(gid)).map_err(io("change the owner of", relay.path()))?;
        relay.set_mode(mode)?;
        let target =
            if target.is_empty() { format!("{DEFAULT_AGENT_SOCKET}.{number}") } else { target.to_owned() };
        if number == 0 {
            self.env.push(format!("SSH_AUTH_SOCK={target}"));
        }
        self.bind(&target, relay.path(), true);
        self.agents.push(relay);
        Ok(())
    }

    fn bind(&mut self, target: &str, path: &Path, rw: bool) {
        let path = path.to_string_lossy().into_owned();
        let read_only = ReadOnlyDepth::default();
        self.mount(target, MountSource::Bind { path, create: false, non_recursive: false, read_only }, rw);
    }

    fn mount(&mut self, target: &str, source: MountSource, rw: bool) {
        self.mounts.push(ContainerMount {
            destination: target.to_owned(),
            source,
            rw,
            mode: String::new(),
            propagation: Propagation::Unsaid,
            hidden: false,
        });
    }
}

fn access(wanted: &Access, mode: u32) -> (u32, u32, u32) {
    (wanted.uid.unwrap_or(0), wanted.gid.unwrap_or(0), wanted.mode.unwrap_or(mode))
}

fn unknown(target: &str) -> Error {
    Cause::Client(format!("the source of the mount on {target} is unknown")).into()
}

fn missing(kind: &str, id: &str) -> Error {
    Cause::Client(format!("{kind} {id}: not found")).into()
}
