//! Converts a service's volume, bind, tmpfs and image mounts.

use super::{DIGEST_SUFFIX_LEN, Diagnostics, LABEL_PROJECT, LABEL_VOLUME, ServiceContext, labels, literal};
use crate::model::{DeployMode, Mount, MountKind, Recursive, Service};
use gantry_model::container::{
    BindOptions, DriverConfig, ImageOptions, Mount as Wanted, TmpfsOptions, VolumeOptions,
};
use gantry_model::digest::Digest;
use gantry_model::service::{LABEL_STACK, ServiceSpec};
use gantry_model::task_volume::{ANONYMOUS_LABEL, is_application_path, is_below};
use std::collections::{BTreeMap, BTreeSet};

/// Template that gives each replica its own volume.
const SLOT_TEMPLATE: &str = "{{.Task.Slot}}";

/// Builds all mounts of a service. `wished` lists the volume paths that its image declares.
pub fn mounts(subject: &ServiceContext<'_>, wished: &[String], notes: &mut Diagnostics) -> Vec<Wanted> {
    let given = subject.service.volumes.iter().enumerate().filter(|(_, mount)| !is_api_socket(mount));
    let mut mounts: Vec<Wanted> = given.map(|(index, mount)| one(subject, index, mount, notes)).collect();
    let memory = subject.service.tmpfs.iter().map(|memory| memory.target.trim_end_matches('/'));
    let covered: BTreeSet<String> = mounts
        .iter()
        .map(|mount| mount.target.trim_end_matches('/'))
        .chain(memory)
        .chain(inherited_targets(subject, wished))
        .map(str::to_owned)
        .collect();
    let missing = wished.iter().filter(|path| !covered.contains(path.trim_end_matches('/')));
    mounts.extend(missing.map(|path| nameless(subject, path)));
    mounts
}

/// Gives each member of a stateful service its own instance of each local volume: `shop_data-1`,
/// `shop_data-2`.
pub fn give_members_volumes(subject: &ServiceContext<'_>, spec: &mut ServiceSpec, notes: &mut Diagnostics) {
    let is_stateful = spec.is_stateful();
    let Some(container) = spec.task_template.container_spec.as_mut().filter(|_| is_stateful) else { return };
    for mount in
        container.mounts.iter_mut().filter(|it| it.is_node_bound() && !it.source.contains(SLOT_TEMPLATE))
    {
        // The managers reject external volumes, which have no key here, and say how to name them.
        let Some(key) = mount.volume_options.as_ref().and_then(|it| it.labels.get(LABEL_VOLUME)) else {
            continue;
        };
        let mounts_it = |service: &Service| {
            service.volumes.iter().any(|it| it.kind == MountKind::Volume && it.source == *key)
        };
        let mut services = subject.project.services.iter().chain(&subject.project.disabled);
        if let Some((other, _)) = services.find(|(name, service)| *name != subject.key && mounts_it(service))
        {
            let reason =
                format!("each member has its own volume {key}, so service {other} cannot mount it too");
            notes.refuse(subject.path("volumes"), reason);
        }
        mount.source = format!("{}-{SLOT_TEMPLATE}", mount.source);
    }
}

/// Returns the mount points that a service inherits through `volumes_from`. As in Docker, these take
/// precedence over image volumes.
fn inherited_targets<'a>(subject: &ServiceContext<'a>, image_volumes: &'a [String]) -> Vec<&'a str> {
    let (project, mut targets, mut seen) = (subject.project, Vec::new(), BTreeSet::new());
    let mut pending = Vec::from_iter(&subject.service.volumes_from);
    while let Some(from) = pending.pop() {
        let owner = project.services.get(&from.source).or_else(|| project.disabled.get(&from.source));
        let Some(owner) = owner.filter(|_| !from.is_container && seen.insert(&from.source)) else { continue };
        targets.extend(owner.volumes.iter().filter(|it| it.kind != MountKind::Tmpfs).map(|it| &it.target));
        match subject.facts.images.get(&from.source) {
            Some(image) => targets.extend(&image.volumes),
            // With `--no-deps`, the source service's image has not been inspected.
            None if !owner.image.is_empty() && owner.image == subject.service.image => {
                targets.extend(image_volumes)
            }
            None => {}
        }
        pending.extend(&owner.volumes_from);
    }
    targets.into_iter().map(|target| target.trim_end_matches('/')).collect()
}

/// The standard paths of the Docker socket. If a service bind-mounts one of these paths, each task gets the
/// API socket of the node that runs the task.
const API_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

/// Returns whether the mount asks for the API socket.
pub fn is_api_socket(mount: &Mount) -> bool {
    mount.kind == MountKind::Bind && API_SOCKETS.contains(&mount.source.as_str())
}

/// Returns the container paths at which to mount the node's API socket.
pub fn api_sockets(service: &Service) -> Vec<String> {
    let mounted =
        service.volumes.iter().filter(|mount| is_api_socket(mount)).map(|mount| mount.target.clone());
    let usual = service.use_api_socket.then(|| API_SOCKETS[0].to_owned());
    mounted.chain(usual).collect::<BTreeSet<_>>().into_iter().collect()
}

fn one(subject: &ServiceContext<'_>, index: usize, mount: &Mount, notes: &mut Diagnostics) -> Wanted {
    let path = subject.path(&format!("volumes[{index}]"));
    let mut wanted = Wanted {
        r#type: mount.kind.as_str().to_owned(),
        source: literal(&mount.source),
        target: literal(&mount.target),
        read_only: mount.read_only,
        ..Wanted::default()
    };
    match mount.kind {
        MountKind::Volume if mount.source.is_empty() => {
            let kept = nameless(subject, &mount.target);
            return Wanted { read_only: mount.read_only, ..kept };
        }
        MountKind::Volume => volume(subject, mount, &mut wanted),
        MountKind::Bind => bind(subject, mount, &path, &mut wanted, notes),
        MountKind::Tmpfs => {
            let memory = mount.tmpfs.clone().unwrap_or_default();
            let mode = memory.mode.map_or(0, |mode| mode.0);
            wanted.tmpfs_options =
                Some(TmpfsOptions { size_bytes: memory.size.0, mode, ..Default::default() });
        }
        MountKind::Image => {
            // Pin the image so that all nodes mount the same one and a retag triggers an update.
            if let Some(image) = subject.facts.mounted.get(&mount.source) {
                wanted.source.clone_from(if image.id.is_empty() { &image.reference } else { &image.id });
            }
            let subpath = mount.image.clone().unwrap_or_default().subpath;
            wanted.image_options = Some(ImageOptions { subpath });
        }
        // A cluster volume outlives applications, so its name has no project prefix.
        MountKind::Cluster => wanted.source = with_slot_template(&mount.source),
        MountKind::Pipe => notes.refuse(path, "named pipes are only supported on Windows"),
    }
    wanted
}

fn volume(subject: &ServiceContext<'_>, mount: &Mount, wanted: &mut Wanted) {
    let options = mount.volume.clone().unwrap_or_default();
    let volume = subject.project.volumes.get(&mount.source).cloned().unwrap_or_default();
    if !volume.name.is_empty() {
        wanted.source = with_slot_template(&volume.name);
    }
    let mut all = options.labels;
    let has_driver = !volume.driver.is_empty() || !volume.driver_opts.is_empty();
    if !volume.external {
        all.extend(volume.labels);
        all.extend(labels([
            (LABEL_PROJECT, subject.project.name.as_str()),
            (LABEL_STACK, subject.project.name.as_str()),
            (LABEL_VOLUME, mount.source.as_str()),
        ]));
    }
    wanted.volume_options = Some(VolumeOptions {
        no_copy: options.nocopy,
        labels: literals(all),
        subpath: options.subpath,
        driver_config: (has_driver && !volume.external)
            .then(|| DriverConfig { name: volume.driver, options: literals(volume.driver_opts) }),
    });
}

/// Escapes a volume name except for the slot template. Braces are invalid in volume names, so allowing this
/// template cannot affect a valid Compose file.
fn with_slot_template(name: &str) -> String {
    Vec::from_iter(name.split(SLOT_TEMPLATE).map(literal)).join(SLOT_TEMPLATE)
}

fn literals(map: BTreeMap<String, String>) -> BTreeMap<String, String> {
    map.into_iter().map(|(key, value)| (key, literal(&value))).collect()
}

/// Builds the mount for an anonymous volume. When `docker compose` recreates a container, the new container
/// keeps the anonymous volumes. To match that behavior, each replica's volume gets a generated name that
/// stays the same across updates.
fn nameless(subject: &ServiceContext<'_>, target: &str) -> Wanted {
    let hash: String =
        Digest::from_content(target.as_bytes()).hex().chars().take(DIGEST_SUFFIX_LEN).collect();
    let name = format!("{}_{}_{hash}", subject.project.name, subject.key);
    let project = subject.project.name.as_str();
    let marks = [(LABEL_PROJECT, project), (LABEL_STACK, project), (ANONYMOUS_LABEL, "")];
    Wanted {
        r#type: MountKind::Volume.as_str().to_owned(),
        source: format!("{}_{SLOT_TEMPLATE}", literal(&name)),
        target: literal(target),
        volume_options: Some(VolumeOptions { labels: labels(marks), ..VolumeOptions::default() }),
        ..Wanted::default()
    }
}

fn bind(
    subject: &ServiceContext<'_>,
    mount: &Mount,
    path: &str,
    wanted: &mut Wanted,
    notes: &mut Diagnostics,
) {
    let options = mount.bind.clone().unwrap_or_default();
    if subject.facts.has_other_nodes {
        check_other_nodes(subject, mount, path, notes);
    }
    if options.create_host_path.is_on() && subject.facts.missing.contains(&mount.source) {
        notes.ignore(
            path,
            format!("{} does not exist and will be created as an empty directory", mount.source),
        );
    }
    let recursive = options.recursive.unwrap_or_default();
    wanted.bind_options = Some(BindOptions {
        propagation: options.propagation.map(|word| word.as_str().to_owned()).unwrap_or_default(),
        non_recursive: recursive == Recursive::Disabled,
        create_mountpoint: options.create_host_path.is_on(),
        read_only_non_recursive: recursive == Recursive::Writable,
        read_only_force_recursive: recursive == Recursive::ReadOnly,
    });
}

/// Reports a bind mount whose source path may not exist on other nodes. This mainly affects global services,
/// whose tasks on other nodes could mount an empty directory. Replicated services are less affected, because
/// the managers pin them to the node that has the path.
fn check_other_nodes(subject: &ServiceContext<'_>, mount: &Mount, path: &str, notes: &mut Diagnostics) {
    const PIN_HINT: &str = "add deploy.placement.constraints: [node.hostname == NAME]";
    let source = &crate::path::clean(&mount.source);
    let is_own = is_below(source, &subject.project.dir);
    if let Some(node) = pinned_to(subject) {
        if is_own && !subject.facts.this_node.iter().any(|name| name.eq_ignore_ascii_case(node)) {
            notes.ignore(path, format!("{source} is on this machine, but the service runs on {node}. Either copy the path to {node}, or provide the files as `configs`"));
        }
        return;
    }
    if !is_application_path(source, &subject.project.dir) {
        return;
    }
    let deploy = subject.service.deploy.as_ref();
    let is_global =
        deploy.is_some_and(|deploy| matches!(deploy.mode, Some(DeployMode::Global | DeployMode::GlobalJob)));
    if !mount.bind.clone().unwrap_or_default().create_host_path.is_on() {
        notes.ignore(path, format!("the container will not start on nodes that lack {source}. Either create the path on all nodes, or {PIN_HINT}"));
    } else if is_global && is_own {
        notes.refuse(path, format!("{source} is on this machine, but the service runs on all nodes. Either provide the files as `configs`, or {PIN_HINT}. If the path already exists on all nodes, write the mount in the long syntax and set bind.create_host_path: false"));
    } else if is_global {
        notes.ignore(path, format!("{source} will be an empty directory on any node where the path does not exist. Create the path on each node that runs the service"));
    }
}

/// If a placement constraint pins the service to one node, returns that node's hostname or ID.
fn pinned_to<'a>(subject: &ServiceContext<'a>) -> Option<&'a str> {
    let mut constraints = subject.service.deploy.iter().flat_map(|deploy| &deploy.placement.constraints);
    constraints.find_map(|constraint| {
        let (key, value) = constraint.split_once("==")?;
        matches!(key.trim(), "node.hostname" | "node.id").then(|| value.trim())
    })
}

/// Returns whether a constraint pins the service to a single node.
pub fn is_pinned(subject: &ServiceContext<'_>) -> bool {
    pinned_to(subject).is_some()
}
