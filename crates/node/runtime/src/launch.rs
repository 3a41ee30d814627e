//! The parent side of container creation: clones the init process, creates the cgroups concurrently, runs
//! hooks and starts the container.

use std::{
    fs,
    os::fd::{AsFd, OwnedFd},
    path::{Path, PathBuf},
};

use gantry_linux::{
    cgroup::{Cgroup, Hierarchies, Layout, Limits, Version},
    namespace::{self, Namespaces},
    process::{self, Child, Cloned, Termination, WaitMode},
};

use crate::{
    channel::{Channel, FromInit, ToInit},
    error::{Context, Error, Result},
    hooks,
    idmap::{self, IdMaps},
    init, limits, log,
    network_devices::{self, MovedDevices, PlannedDevice},
    oci::{Hook, Spec, State, Status},
    plan::{CgroupManager, LaunchOptions, MountIds, Plan},
    priority::Priority,
    resctrl, rootless,
    seccomp_agent::{self, Agent},
    stage,
    state::{Creator, Owner, Record, Store},
    systemd::{self, Scope},
};

/// A container that has been created but not started.
#[derive(Debug)]
pub struct CreatedContainer {
    /// The container's init process.
    pub child: Child,
    /// Synchronization channel to the init process.
    pub channel: Channel,
    /// PTY master, if the container has a terminal.
    pub terminal: Option<OwnedFd>,
    /// The container's cgroup.
    pub group: Cgroup,
    /// The container's saved state.
    pub record: Record,
}

/// Parameters for [`create`].
pub struct Request<'a> {
    /// Store for the container's state.
    pub store: &'a Store,
    /// Container ID.
    pub id: &'a str,
    /// Path of the bundle directory.
    pub bundle: &'a Path,
    /// The bundle's parsed `config.json`.
    pub spec: Spec,
    /// Whether a CLI caller or a monitor manages the container.
    pub owner: Owner,
    /// Options that come from the caller rather than the spec.
    pub choices: LaunchOptions,
}

/// Creates a container and leaves it waiting to be started. The caller must have reserved the ID.
///
/// # Errors
///
/// Fails if the spec is invalid, the cgroup is in use or cannot be set up, a hook fails, or the init process
/// fails during setup. All changes are rolled back.
pub fn create(request: Request<'_>) -> Result<CreatedContainer> {
    let (store, id) = (request.store, request.id);
    create_reserved(request).map_err(|CreateFailure { error, poststop }| {
        // Ignore cleanup errors so that the original error is reported.
        let _ = store.remove(id);
        if let Some((hooks, state)) = poststop.as_deref() {
            run_poststop(Some(hooks), state);
        }
        error
    })
}

/// The error from a failed container creation. Everything except the state directory has already been cleaned
/// up.
struct CreateFailure {
    error: Error,
    /// The poststop hooks that the caller must still run, and the container state to pass to them. If any
    /// create hook has run, the OCI spec requires the poststop hooks to run too (runtime.md, "Lifecycle",
    /// steps 3 to 5).
    poststop: Option<Box<(Vec<Hook>, State)>>,
}

impl From<Error> for CreateFailure {
    fn from(error: Error) -> Self {
        Self { error, poststop: None }
    }
}

fn create_reserved(request: Request<'_>) -> Result<CreatedContainer, CreateFailure> {
    let TargetCgroup { scope, path, hierarchies, named } =
        TargetCgroup::new(request.id, &request.spec, request.choices.manager, request.owner)?;
    log::debug(|| format!("creating container {} from bundle {}", request.id, request.bundle.display()));
    let mut record = begin_record(&request, path, scope)?;
    let Request { store, id, bundle, spec, owner, choices } = request;
    let resources = spec.linux.as_ref().and_then(|linux| linux.resources.as_ref());
    let mut limits = limits::for_new(resources)?;
    if owner == Owner::Caller {
        store.keep_config(id, &spec)?;
    }
    // Save the state first, so that `delete` can find the container if this process is killed.
    store.save(&record)?;
    let cgroup_error = |source| Error::Cgroup { id: id.to_owned(), source };
    let group = match &record.scope {
        // systemd creates the cgroup, even for an unprivileged user.
        Some(_) if hierarchies.layout() == Layout::Unified => named,
        _ => rootless::usable(named).map_err(cgroup_error)?,
    };
    if group.dirs().is_empty() {
        record.cgroup.clear();
        if resources.is_none_or(|resources| resources.devices.is_empty()) {
            // The spec has no device rules, so the container can run without cgroups.
            limits.devices.clear();
        }
    }
    let decided = rootless::shown(&group, &hierarchies)
        .map_err(cgroup_error)
        .and_then(|shown| Plan::new(id, bundle, spec.clone(), shown, choices))
        .and_then(|plan| ParentSetup::from_plan(&plan).map(|inside| (plan, inside)));
    // In rootless mode the cgroup has already been created, so remove it on failure.
    let (mut plan, inside) = decided.inspect_err(|_| drop(group.remove()))?;
    plan.joins_group = !group.dirs().is_empty();
    let (scope, resctrl) = (record.scope.clone(), record.resctrl.clone());
    let launched =
        launch(plan, &group, scope.as_ref()).map_err(CreateFailure::from).and_then(|(child, channel)| {
            let made = Creation {
                store,
                spec: &spec,
                group: &group,
                limits: &limits,
                inside,
                record,
                moved: None,
                has_run_hooks: false,
            };
            made.finish(child, channel)
        });
    if launched.is_err() {
        // Ignore cleanup errors so that the original error is reported.
        if let Some(scope) = &scope {
            let _ = scope.stop();
        }
        if let Some(group) = &resctrl {
            let _ = group.remove();
        }
        let _ = group.remove();
    }
    launched
}

/// The location of a new container's cgroup.
struct TargetCgroup {
    /// The scope unit, if the systemd cgroup driver is used.
    scope: Option<Scope>,
    /// Path relative to the root of each hierarchy.
    path: String,
    hierarchies: Hierarchies,
    named: Cgroup,
}

impl TargetCgroup {
    /// Resolves the container's cgroup. Fails if it already contains processes, or is frozen.
    fn new(id: &str, spec: &Spec, manager: CgroupManager, owner: Owner) -> Result<TargetCgroup> {
        let cgroup_error = |source| Error::Cgroup { id: id.to_owned(), source };
        let (path, scope) = cgroup_of(manager, id, spec)?;
        let hierarchies = Hierarchies::detect().map_err(cgroup_error)?;
        let named = Cgroup::at(&hierarchies, &path).map_err(cgroup_error)?;
        // Init would stop as soon as it joins. The engine's own cgroup can only be frozen if a monitor was
        // killed during a pause, and is then made anew below.
        let parent = path.rsplit_once('/').and_then(|(parent, _)| Cgroup::at(&hierarchies, parent).ok());
        if owner == Owner::Caller && named.is_frozen() || parent.is_some_and(|it| it.is_frozen()) {
            return Err(Error::Config {
                field: "linux.cgroupsPath".into(),
                problem: format!("cgroup {path:?} or its parent is frozen. Thaw it, or choose another path"),
            });
        }
        if named.exists() {
            if named.is_occupied() {
                return Err(Error::Config {
                    field: "linux.cgroupsPath".into(),
                    problem: format!("cgroup {path:?} or one of its descendants already contains processes"),
                });
            }
            // A cgroup left by a killed monitor still has the previous container's limits.
            named.remove().map_err(cgroup_error)?;
        }
        Ok(TargetCgroup { scope, path, hierarchies, named })
    }
}

/// Returns the initial state record, which has no PID yet.
fn begin_record(request: &Request<'_>, cgroup: String, scope: Option<Scope>) -> Result<Record> {
    let Request { id, bundle, spec, owner, choices, .. } = request;
    let rdt = spec.linux.as_ref().and_then(|linux| linux.intel_rdt.as_ref());
    Ok(Record {
        id: (*id).to_owned(),
        pid: 0,
        start_time: 0,
        maker: Some(Creator::current()),
        bundle: bundle.to_path_buf(),
        rootfs: spec.root.as_ref().map(|root| bundle.join(&root.path)).unwrap_or_default(),
        created: crate::clock::now(),
        started: false,
        cgroup,
        owner: *owner,
        scope,
        resctrl: rdt.map(|rdt| resctrl::check(id, rdt)).transpose()?,
        keyring: choices.keyring,
        annotations: spec.annotations.clone(),
    })
}

/// Returns the container's cgroup path and, with the systemd driver, its scope unit.
///
/// # Errors
///
/// With the systemd driver, fails if `linux.cgroupsPath` is invalid or systemd's base cgroup cannot be
/// determined.
pub fn cgroup_of(manager: CgroupManager, id: &str, spec: &Spec) -> Result<(String, Option<Scope>)> {
    Ok(match manager {
        CgroupManager::Systemd => {
            let scope = Scope::from_spec(id, spec)?;
            (format!("{}{}/{}", systemd::base()?, slice_path(&scope.slice), scope.unit), Some(scope))
        }
        CgroupManager::Files => (cgroup_path(id, spec), None),
    })
}

/// Returns the container's cgroup path, expanding `slice:prefix:name` as systemd would.
pub fn cgroup_path(id: &str, spec: &Spec) -> String {
    let path =
        spec.linux.as_ref().and_then(|linux| linux.cgroups_path.clone()).filter(|path| !path.is_empty());
    let Some(path) = path else { return format!("/gantry/{id}") };
    match path.split(':').collect::<Vec<_>>().as_slice() {
        [slice, prefix, name] => {
            let slice = if slice.is_empty() { "system.slice" } else { slice };
            let unit =
                if prefix.is_empty() { format!("{name}.scope") } else { format!("{prefix}-{name}.scope") };
            format!("{}/{unit}", slice_path(slice))
        }
        _ if path.starts_with('/') => path,
        _ => format!("/{path}"),
    }
}

/// Expands a slice name to its path: `a-b.slice` is nested in `a.slice` (systemd.slice(5)).
pub fn slice_path(slice: &str) -> String {
    let stem = slice.trim_end_matches(".slice");
    let mut path = String::new();
    let mut name = String::new();
    for part in stem.split('-').filter(|part| !part.is_empty()) {
        if !name.is_empty() {
            name.push('-');
        }
        name.push_str(part);
        path.push('/');
        path.push_str(&name);
        path.push_str(".slice");
    }
    path
}

/// Enables the `hugetlb` controller in all ancestors of a v2 cgroup. systemd does not manage this controller,
/// so the cgroups that it creates lack it.
fn enable_hugetlb(group: &Cgroup) {
    for dir in group.dirs().iter().filter(|dir| dir.version == Version::V2) {
        let ancestors = dir.path.ancestors().skip(1).take_while(|path| path.starts_with(&dir.mount));
        for path in Vec::from_iter(ancestors).into_iter().rev() {
            // If the controller is still missing, setting the limit fails.
            let _ = fs::write(path.join("cgroup.subtree_control"), "+hugetlb");
        }
    }
}

fn launch(plan: Plan, group: &Cgroup, scope: Option<&Scope>) -> Result<(Child, Channel)> {
    let unified = match scope {
        None => group.create_unified().map_err(|source| Error::Cgroup { id: plan.id.clone(), source })?,
        // systemd creates the cgroup and moves the process into it.
        Some(_) => None,
    };
    if plan.namespaces.needs_stage() {
        return stage::launch(plan, unified.as_ref().map(AsFd::as_fd));
    }
    let words = || "create the container's init process".to_owned();
    let (ours, theirs) = Channel::pair().context(words)?;
    let back = match plan.namespaces.joined(Namespaces::PID) {
        Some(joined) => {
            let own = namespace::open(Path::new("/proc/self/ns/pid")).context(words)?;
            namespace::join(&joined.fd, Namespaces::PID)
                .context(|| format!("join namespace {}", joined.path.display()))?;
            Some(own)
        }
        None => None,
    };
    let cloned = process::clone(plan.namespaces.new, unified.as_ref().map(AsFd::as_fd));
    if let Ok(Cloned::Child) = cloned {
        drop(ours);
        init::run(plan, theirs);
    }
    if let Some(own) = back {
        namespace::join(&own, Namespaces::PID)
            .context(|| "return to the original PID namespace".to_owned())?;
    }
    match cloned.context(|| format!("clone into new namespaces of {}", plan.id))? {
        Cloned::Parent(child) => Ok((child, ours)),
        Cloned::Child => process::exit_now(1),
    }
}

struct Creation<'a> {
    store: &'a Store,
    spec: &'a Spec,
    group: &'a Cgroup,
    limits: &'a Limits,
    inside: ParentSetup,
    record: Record,
    /// Network devices that have been moved into the container.
    moved: Option<MovedDevices>,
    has_run_hooks: bool,
}

/// Setup that the runtime performs because the init process lacks the privileges.
struct ParentSetup {
    /// Whether init runs in a user namespace and therefore cannot write to cgroups.
    user_namespace: bool,
    /// ID mappings to write for init's new user namespace.
    maps: Option<IdMaps>,
    /// Network devices to move into the container.
    devices: Vec<PlannedDevice>,
    /// The existing network namespace that the container joins, if any.
    network: Option<OwnedFd>,
    /// ID mappings for the mounts that init opens, in the order of the mounts.
    mount_ids: std::vec::IntoIter<MountIds>,
}

impl ParentSetup {
    fn from_plan(plan: &Plan) -> Result<ParentSetup> {
        let namespaces = &plan.namespaces;
        // With a stage process, the mappings are written during that stage.
        let maps = namespaces.maps.clone().filter(|_| !namespaces.needs_stage());
        let devices = plan.spec.linux.as_ref().map(network_devices::plan).transpose()?.unwrap_or_default();
        let joined = namespaces.joined(Namespaces::NETWORK).filter(|_| !devices.is_empty());
        let network = joined
            .map(|joined| {
                joined.fd.try_clone().context(|| "duplicate the namespace file descriptor".to_owned())
            })
            .transpose()?;
        let mount_ids: Vec<MountIds> = plan.mounts.iter().filter_map(|it| it.late_ids.clone()).collect();
        let mount_ids = mount_ids.into_iter();
        Ok(ParentSetup { user_namespace: namespaces.has_user(), maps, devices, network, mount_ids })
    }
}

impl Creation<'_> {
    fn finish(mut self, child: Child, channel: Channel) -> Result<CreatedContainer, CreateFailure> {
        log::debug(|| format!("process {} is the init process of container {}", child.pid, self.record.id));
        match self.steps(&child, &channel) {
            Ok(terminal) => Ok(CreatedContainer {
                child,
                channel,
                terminal,
                group: self.group.clone(),
                record: self.record,
            }),
            Err(error) => {
                // Prefer an error reported by init, which is closer to the root cause.
                let error = match channel_failure(&error, &channel) {
                    Some(told) => told,
                    None => error,
                };
                // Move the devices back first, or they would be destroyed with the namespace.
                if let Some(moved) = self.moved {
                    moved.undo();
                }
                kill_and_reap(&child);
                let hooks = self.spec.hooks.as_ref().filter(|_| self.has_run_hooks);
                let poststop =
                    hooks.map(|hooks| Box::new((hooks.poststop.clone(), self.record.state(Status::Stopped))));
                Err(CreateFailure { error, poststop })
            }
        }
    }

    fn steps(&mut self, child: &Child, channel: &Channel) -> Result<Option<OwnedFd>> {
        if let Some(maps) = &self.inside.maps {
            idmap::write(child.pid, maps)?;
        }
        if let Some(score) = self.spec.process.as_ref().and_then(|process| process.oom_score_adj) {
            init::set_oom_score(child.pid, score)?;
        }
        if self.inside.maps.is_some() {
            channel
                .notify(ToInit::IdsMapped)
                .context(|| "notify the init process that its IDs are mapped".to_owned())?;
        }
        if !self.inside.devices.is_empty() {
            self.moved = Some(self.move_devices(child)?);
        }
        let cgroup_error = |source| Error::Cgroup { id: self.record.id.clone(), source };
        if let Some(scope) = &self.record.scope {
            let resources = self.spec.linux.as_ref().and_then(|linux| linux.resources.as_ref());
            scope.start(&self.record.id, child.pid, resources)?;
        }
        let rdt = self.spec.linux.as_ref().and_then(|linux| linux.intel_rdt.as_ref());
        if let (Some(group), Some(rdt)) = (&self.record.resctrl, rdt) {
            group.make(rdt, child.pid)?;
        }
        self.group.create().map_err(cgroup_error)?;
        if !self.limits.huge_pages.is_empty() {
            enable_hugetlb(self.group);
        }
        rootless::apply(self.group, self.limits, &self.record.id)?;
        if self.inside.user_namespace {
            self.group.add_v1(child.pid).map_err(cgroup_error)?;
        }
        for dir in self.group.dirs() {
            log::debug(|| format!("cgroup {}", dir.path.display()));
        }
        channel
            .notify(ToInit::CgroupsReady)
            .context(|| "notify the init process that its cgroups are ready".to_owned())?;
        self.record.pid = child.pid;
        self.record.start_time = process::start_time(child.pid).unwrap_or(0);
        self.store.save(&self.record)?;
        let terminal = self.await_ready(child, channel)?;
        self.record.maker = None;
        self.store.save(&self.record)?;
        if self.inside.user_namespace
            && let Some(process) = &self.spec.process
        {
            // Raising rlimits requires host privileges, which init does not have.
            Priority::new(process, None)?.limit_other(child.pid)?;
        }
        Ok(terminal)
    }

    fn move_devices(&self, child: &Child) -> Result<MovedDevices> {
        let own;
        let target = match &self.inside.network {
            Some(joined) => joined,
            None => {
                own = namespace::of_process(child.pid, Namespaces::NETWORK)
                    .context(|| "open the container's network namespace".to_owned())?;
                &own
            }
        };
        MovedDevices::all(&self.inside.devices, target)
    }

    fn await_ready(&mut self, child: &Child, channel: &Channel) -> Result<Option<OwnedFd>> {
        loop {
            match channel.next().context(|| "receive a message from the init process".to_owned())? {
                Some(FromInit::AwaitHooks) => {
                    self.has_run_hooks = true;
                    if let Some(hooks) = &self.spec.hooks {
                        let state = self.record.state(Status::Creating);
                        hooks::run("prestart", &hooks.prestart, &state)?;
                        hooks::run("createRuntime", &hooks.create_runtime, &state)?;
                    }
                    channel
                        .notify(ToInit::HooksDone)
                        .context(|| "notify the init process that the hooks have run".to_owned())?;
                }
                Some(FromInit::Listener(listener)) => {
                    let seccomp = self.spec.linux.as_ref().and_then(|linux| linux.seccomp.as_ref());
                    if let Some(site) = seccomp_agent::AgentConfig::from_seccomp(seccomp)? {
                        site.connect(child.pid, self.record.state(Status::Creating))?.give(&listener)?;
                    }
                }
                Some(FromInit::AwaitMountIds(tree)) => {
                    let unexpected =
                        || Error::ChildGone { during: "creation", how: "unexpected message".into() };
                    self.inside.mount_ids.next().ok_or_else(unexpected)?.apply(&tree.into())?;
                    channel
                        .notify(ToInit::IdsMapped)
                        .context(|| "notify the init process that a mount is mapped".to_owned())?;
                }
                Some(FromInit::Ready(terminal)) => return Ok(terminal),
                Some(FromInit::Failed(failure)) => return Err(Error::Child(failure)),
                Some(FromInit::AwaitIds | FromInit::AwaitOffsets | FromInit::FirstProcess { .. }) => {
                    return Err(Error::ChildGone { during: "creation", how: "unexpected message".into() });
                }
                None => {
                    let how = match how_it_ended(child) {
                        how if self.group.oom_kills() > 0 => {
                            format!("{how}: out of memory, see linux.resources.memory")
                        }
                        how => how,
                    };
                    return Err(Error::ChildGone { during: "creation", how });
                }
            }
        }
    }
}

/// Looks for the root cause of an I/O or cgroup error. The runtime can get such an error merely because the
/// init process has already failed. If init has reported a failure on `channel`, returns that failure.
fn channel_failure(error: &Error, channel: &Channel) -> Option<Error> {
    if !matches!(error, Error::Io { .. } | Error::Cgroup { .. }) {
        return None;
    }
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    let now = Timespec { tv_sec: 0, tv_nsec: 0 };
    let readable = poll(&mut [PollFd::new(channel, PollFlags::IN)], Some(&now)).is_ok_and(|count| count > 0);
    match readable.then(|| channel.next()) {
        Some(Ok(Some(FromInit::Failed(failure)))) => Some(Error::Child(failure)),
        _ => None,
    }
}

/// Reaps `child` and describes its exit status.
pub fn how_it_ended(child: &Child) -> String {
    match process::wait(child.pid, WaitMode::Block) {
        Ok(Some(Termination::Exited(code))) => format!("exit code {code}"),
        Ok(Some(Termination::Signaled(signal))) => format!("signal {signal}"),
        _ => "unknown".to_owned(),
    }
}

fn kill_and_reap(child: &Child) {
    // The process may have already exited. The wait reaps it either way.
    let _ = process::signal(child.pidfd.as_fd(), libc::SIGKILL);
    let _ = process::wait(child.pid, WaitMode::Block);
}

/// Waits for the result of a start request, forwarding a seccomp listener to `agent`.
///
/// # Errors
///
/// Fails if the process reports an error, exits without reading the request or sends an unexpected message,
/// or if the listener cannot be forwarded.
pub fn outcome(channel: &Channel, agent: Option<&Agent>) -> Result<()> {
    loop {
        match (channel.answer().context(|| "wait for the process to start".to_owned())?, agent) {
            (None, _) => {
                log::debug(|| "the process has started".to_owned());
                return Ok(());
            }
            (Some(FromInit::Listener(listener)), Some(agent)) => agent.give(&listener)?,
            (Some(FromInit::Failed(failure)), _) => return Err(Error::Child(failure)),
            _ => return Err(Error::ChildGone { during: "startup", how: "unexpected message".into() }),
        }
    }
}

impl CreatedContainer {
    /// Sends the start request and waits until init has called execve(2).
    ///
    /// # Errors
    ///
    /// Fails if init has exited, or if its final setup, a `startContainer` hook or execve(2) fails.
    pub fn request_start(&self) -> Result<()> {
        self.channel.notify(ToInit::Start).context(|| format!("start container {}", self.record.id))?;
        outcome(&self.channel, None)
    }

    /// Marks the container as started, starts it and runs its poststart hooks.
    ///
    /// # Errors
    ///
    /// Fails if the state cannot be saved, [`Self::request_start`] fails or a poststart hook fails.
    pub fn start(&mut self, store: &Store, spec: &Spec) -> Result<()> {
        self.mark_started(store)?;
        self.request_start()?;
        run_poststart(spec, &self.record.state(Status::Running))
    }

    /// Records the container as started.
    ///
    /// Call this method before sending the start request, so that a full disk is detected before the
    /// container's command runs. If the runtime dies after this call but before sending the request, init
    /// exits on its own.
    ///
    /// # Errors
    ///
    /// Fails if the state file cannot be written.
    pub fn mark_started(&mut self, store: &Store) -> Result<()> {
        self.record.started = true;
        store.save(&self.record)
    }

    /// Kills and deletes a container that was never started or failed to start.
    ///
    /// # Errors
    ///
    /// Fails under the same conditions as [`delete`].
    pub fn undo(self, store: &Store) -> Result<()> {
        kill_and_reap(&self.child);
        delete(store, &self.record, &self.group)
    }
}

/// Runs the poststart hooks.
///
/// # Errors
///
/// Returns the first hook failure. The caller must then stop the container, as runtime.md requires since 1.3
/// and as runc has always done.
pub fn run_poststart(spec: &Spec, state: &State) -> Result<()> {
    let hooks = spec.hooks.as_ref().map(|hooks| hooks.poststart.as_slice()).unwrap_or_default();
    hooks::run("poststart", hooks, state)
}

/// Runs all poststop hooks, printing any failures to stderr.
fn run_poststop(hooks: Option<&Vec<Hook>>, state: &State) {
    for error in hooks::run_all("poststop", hooks.map(Vec::as_slice).unwrap_or_default(), state) {
        crate::log::to_stderr(&gantry_model::error::chain(&error));
    }
}

/// Removes a stopped container's cgroups and state, then runs its poststop hooks.
///
/// # Errors
///
/// Fails if the cgroup, state directory, systemd scope or resctrl group cannot be removed. All steps are
/// attempted regardless.
pub fn delete(store: &Store, record: &Record, group: &Cgroup) -> Result<()> {
    log::debug(|| format!("removing container {}", record.id));
    let cgroup_error = |source| Error::Cgroup { id: record.id.clone(), source };
    let hooks = match record.owner {
        Owner::Caller => poststop_hooks(&store.dir(&record.id)),
        Owner::Monitor => poststop_hooks(&record.bundle),
    };
    let ungrouped = record.resctrl.as_ref().map_or(Ok(()), resctrl::Group::remove);
    let stopped = record.scope.as_ref().map_or(Ok(()), |scope| {
        // systemd would wait 90 seconds for a process that ignores SIGTERM. `end` reports a failure.
        let _ = group.kill_all();
        scope.stop()
    });
    // Without a private PID namespace, other processes can outlive init.
    let cleaned = group.end().map_err(cgroup_error);
    let removed = store.remove(&record.id);
    run_poststop(hooks.as_ref(), &record.state(Status::Stopped));
    cleaned.and(removed).and(stopped).and(ungrouped)
}

/// Returns the poststop hooks from the bundle's `config.json`. To save time, the file is parsed only if it
/// contains the string `"poststop"`.
fn poststop_hooks(bundle: &Path) -> Option<Vec<crate::oci::Hook>> {
    let path: PathBuf = bundle.join("config.json");
    let text = fs::read_to_string(path).ok()?;
    if !text.contains("\"poststop\"") {
        return None;
    }
    let spec: Spec = serde_json::from_str(&text).ok()?;
    spec.hooks.map(|hooks| hooks.poststop).filter(|hooks| !hooks.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oci::Linux;

    #[test]
    fn cgroup_paths_follow_docker_and_systemd() {
        let path = |text: Option<&str>| {
            let linux = Linux { cgroups_path: text.map(str::to_owned), ..Linux::default() };
            cgroup_path("c1", &Spec { linux: Some(linux), ..Spec::default() })
        };
        assert_eq!(path(None), "/gantry/c1");
        assert_eq!(path(Some("/docker/c1")), "/docker/c1");
        assert_eq!(path(Some("kube/c1")), "/kube/c1");
        assert_eq!(path(Some("system.slice:docker:c1")), "/system.slice/docker-c1.scope");
        assert_eq!(path(Some("a-b.slice:cri:c1")), "/a.slice/a-b.slice/cri-c1.scope");
    }
}
