//! Turns `stop`, `start`, `restart`, `rollback` and a redeployment into deployments of stored specs.

use super::{is_up_to_date, releases};
use crate::error::{self, ValidationError};
use crate::resource::Typed;
use crate::state::State;
use gantry_model::digest::Digest;
use gantry_model::job::is_transient;
use gantry_model::secret::DataSpec;
use gantry_model::service::{FileTarget, Service, ServiceSpec, UpdateState};
use gantry_resources::application::api::{DeployRequest, LifecycleRequest, MountedFiles};
use gantry_resources::application::{
    Component, LABEL_HASH, Recreate, give_containers, service_key, stored_dependencies, take_containers,
    with_image_digest,
};
use gantry_resources::release::{MAX_SOURCE_LEN, Release, ReleaseFiles, ReleaseState};
use std::collections::BTreeMap;

type Result<T> = std::result::Result<T, ValidationError>;

/// A change to whether services run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifecycle {
    /// Run no containers until the next `start` or `up`.
    Stop,
    /// Restore the replica counts.
    Start,
    /// Stop the containers and start them again.
    Restart,
}

/// Returns the application's services with these keys, or all of them if `keys` is empty.
///
/// # Errors
///
/// Fails if a key is unknown.
pub fn chosen<'s>(state: &'s State, name: &'s str, keys: &[String]) -> Result<Vec<&'s Service>> {
    let mut all: Vec<&Service> = super::services(state, name).map(AsRef::as_ref).collect();
    if let Some(unknown) = keys.iter().find(|key| all.iter().all(|it| service_key(&it.spec) != *key)) {
        return error::spec(format!("application {name} has no service {unknown}"));
    }
    all.retain(|it| keys.is_empty() || keys.iter().any(|key| key == service_key(&it.spec)));
    Ok(all)
}

/// Returns the deployment that stops, starts or restarts services, and warnings about those that it skips.
///
/// # Errors
///
/// Fails if a service is unknown, or there is none to start.
pub fn lifecycle(
    state: &State,
    name: &str,
    operation: Lifecycle,
    request: &LifecycleRequest,
) -> Result<(DeployRequest, Vec<String>)> {
    let (named, mut warnings) = (&request.services, Vec::new());
    let mut services = chosen(state, name, named)?;
    match operation {
        Lifecycle::Start if services.is_empty() => {
            return error::spec(format!(
                "cannot start application {name} because the application has no services. To create the \
                 services, run `gantry up` first"
            ));
        }
        // Any change to the spec of a job would run it again.
        Lifecycle::Stop | Lifecycle::Start => {
            for job in services.extract_if(.., |it| it.spec.mode.is_job()) {
                warnings.push(format!(
                    "skipping service {0} because the service is a job that runs to completion. To remove \
                     the job, run `gantry compose rm --stop {0}`",
                    service_key(&job.spec)
                ));
            }
        }
        Lifecycle::Restart if named.is_empty() => {
            services.retain(|it| !it.spec.mode.is_job() && !is_transient(&it.spec));
        }
        Lifecycle::Restart if request.no_deps => {}
        Lifecycle::Restart => services.extend(super::services(state, name).map(AsRef::as_ref).filter(|it| {
            stored_dependencies(&it.spec).iter().any(|(other, on)| on.restart && named.contains(other))
        })),
    }
    let component = |service: &Service| {
        let mut wanted = Component::from(service.spec.clone());
        wanted.spec.task_template.container_spec.iter_mut().for_each(|it| it.pull_auth = None);
        if operation == Lifecycle::Stop {
            take_containers(&mut wanted.spec);
        } else {
            give_containers(&mut wanted.spec, service.previous_spec.as_deref());
            wanted.depends_on = stored_dependencies(&wanted.spec);
            // The dependencies only order the services.
            wanted.depends_on.values_mut().for_each(|dependency| dependency.restart = false);
        }
        if operation == Lifecycle::Restart {
            wanted.recreate = Recreate::Restart;
        }
        (service_key(&service.spec).to_owned(), wanted)
    };
    let deployment = DeployRequest {
        generation: super::status(state, name).generation(),
        replace: operation == Lifecycle::Stop && named.is_empty(),
        services: services.into_iter().map(component).collect(),
        timeout: request.timeout,
        ..DeployRequest::default()
    };
    Ok((deployment, warnings))
}

/// Gives the services whose containers start the new versions of their secrets and configs. Docker Compose
/// bind-mounts these files, so a container that starts sees their current contents.
pub fn reload_files(state: &State, deployment: &mut DeployRequest, files: &MountedFiles) {
    for (key, Component { spec, recreate, .. }) in &mut deployment.services {
        let is_stopped = state.service_named(&spec.name).is_some_and(|old| old.spec.is_stopped());
        let starts = is_stopped || *recreate == Recreate::Restart;
        let Some(container) = spec.task_template.container_spec.as_mut().filter(|_| starts) else { continue };
        for old in &mut container.secrets {
            let mounts = files.secret_mounts.get(key).into_iter().flatten();
            let mounts = mounts.map(|it| (it.file.as_ref(), &it.secret_name));
            if let Some(new) = successor((old.file.as_ref(), &old.secret_name), mounts, &files.secrets) {
                (old.secret_id, old.secret_name) = (Default::default(), new.name.clone());
                deployment.secrets.extend((!deployment.secrets.contains(new)).then(|| new.clone()));
            }
        }
        for old in &mut container.configs {
            let mounts = files.config_mounts.get(key).into_iter().flatten();
            let mounts = mounts.map(|it| (it.file.as_ref(), &it.config_name));
            if let Some(new) = successor((old.file.as_ref(), &old.config_name), mounts, &files.configs) {
                (old.config_id, old.config_name) = (Default::default(), new.name.clone());
                deployment.configs.extend((!deployment.configs.contains(new)).then(|| new.clone()));
            }
        }
    }
}

/// If a mounted secret or config has a new version, returns that version. The new version is mounted at the
/// same path, and its name differs from the old name only in the hash suffix.
fn successor<'a>(
    (file, name): (Option<&FileTarget>, &str),
    mut mounts: impl Iterator<Item = (Option<&'a FileTarget>, &'a String)>,
    contents: &'a [DataSpec],
) -> Option<&'a DataSpec> {
    let (path, (stem, _)) = (&file?.name, name.rsplit_once('-')?);
    let (_, new) = mounts.find(|(other, _)| other.is_some_and(|other| other.name == *path))?;
    contents
        .iter()
        .find(|data| data.name == *new)
        .filter(|_| new != name && new.rsplit_once('-').is_some_and(|(other, _)| other == stem))
}

/// Returns the release with this number. Without one, returns the latest successful release that is not
/// running unchanged.
///
/// # Errors
///
/// Fails if there is no such release.
pub fn find_release<'s>(state: &'s State, name: &str, number: Option<u64>) -> Result<&'s Release> {
    let all = releases(state, name);
    let found = match number {
        Some(number) => all.iter().find(|release| release.spec.number == number),
        None => {
            let is_current = all.last().is_some_and(|last| is_intact(state, name, *last));
            all.iter().rev().filter(|it| it.status.state == ReleaseState::Succeeded).nth(is_current.into())
        }
    };
    found.map(|release| release.spec).ok_or_else(|| {
        let numbers: Vec<String> = all.iter().map(|release| release.spec.number.to_string()).collect();
        let known = if numbers.is_empty() { "none".to_owned() } else { numbers.join(", ") };
        let wanted =
            number.map_or("earlier successful release".to_owned(), |number| format!("release {number}"));
        ValidationError::Precondition(format!("application {name} has no {wanted} (releases: {known})"))
    })
}

fn has_service(release: &Release, service: &Service) -> bool {
    release.services.values().any(|it| it.name == service.spec.name)
}

/// Returns whether a service outside `release` is no change to it: an orphan or a service of another profile
/// that was there before, or a job, which `compose run` creates on demand.
fn is_unrelated(service: &Service, release: Typed<'_, Release>) -> bool {
    service.created_at < release.metadata.created_at || is_transient(&service.spec)
}

/// Returns whether `release` succeeded, the services still match it, and no update has been attempted since.
fn is_intact(state: &State, name: &str, release: Typed<'_, Release>) -> bool {
    let was_rolled_back = |service: &Service| {
        service.update_status.as_ref().is_some_and(|update| {
            !matches!(update.state, UpdateState::Updating | UpdateState::Paused | UpdateState::Completed)
                && update.completed_at > release.metadata.created_at
        })
    };
    let runs = |spec: &ServiceSpec| {
        state
            .service_named(&spec.name)
            .is_some_and(|it| is_up_to_date(state, &it.spec, spec) && !was_rolled_back(it))
    };
    release.status.state == ReleaseState::Succeeded
        && super::services(state, name).all(|it| has_service(release.spec, it) || is_unrelated(it, release))
        && release.spec.services.values().all(runs)
}

/// Returns the deployment that records and runs `release` again.
///
/// Services that were added after the release are normally removed at the end of the deployment. A service
/// that publishes a port needed by the release is removed at the start instead.
pub fn restore(state: &State, name: &str, release: &Release) -> DeployRequest {
    let mut source = format!("release {}: {}", release.number, original_source(&release.source));
    source.truncate(source.floor_char_boundary(MAX_SOURCE_LEN));
    let mut request = DeployRequest {
        generation: super::status(state, name).generation(),
        prune: true,
        release_source: Some(source),
        release_commit: release.commit.clone(),
        release_files: ReleaseFiles { compose: release.files.compose.clone(), build_log: String::new() },
        tracked_images: release.tracked_images.clone(),
        faults: release.faults.clone(),
        ..DeployRequest::default()
    };
    let is_needed = |port: u16| {
        port > 0 && release.services.values().flat_map(ServiceSpec::ports).any(|it| it.published_port == port)
    };
    let all = releases(state, name);
    for service in super::services(state, name).filter(|service| !has_service(release, service)) {
        let has_port = service.endpoint.ports.iter().any(|port| is_needed(port.published_port));
        let was_added =
            |it: &Typed<'_, Release>| it.spec.number > release.number && has_service(it.spec, service);
        let is_unrelated =
            all.iter().any(|it| it.spec.number == release.number && is_unrelated(service, *it));
        if is_unrelated && !has_port && !all.iter().any(was_added) {
            request.other_services.insert(service.spec.name.clone());
            continue;
        }
        let list = if has_port { &mut request.remove_first } else { &mut request.remove_last };
        list.push(service.spec.name.clone());
    }
    for (key, spec) in &release.services {
        let depends_on = release.dependencies.get(key).cloned().unwrap_or_default();
        request.services.insert(key.clone(), Component { depends_on, ..spec.clone().into() });
    }
    request
}

/// The prefix of the source of a release that deploys new images automatically.
pub const IMAGE_UPDATE: &str = "image update";

/// Removes the prefixes that rollbacks and image updates have added to a source.
pub fn original_source(mut source: &str) -> &str {
    while let Some((prefix, rest)) = source.split_once(": ")
        && (prefix == IMAGE_UPDATE
            || prefix.strip_prefix("release ").is_some_and(|it| it.parse::<u64>().is_ok()))
    {
        source = rest;
    }
    source
}

/// Points tracked images at new digests, by service key. Nothing else in the specs can change this way.
///
/// # Errors
///
/// Fails if a digest is invalid, or a service's image was not resolved from a tag.
pub fn set_digests(deployment: &mut DeployRequest, digests: &BTreeMap<String, String>) -> Result<()> {
    for (key, digest) in digests {
        let digest = Digest::parse(digest).or_else(|error| error::spec(format!("service {key}: {error}")))?;
        let spec = deployment.services.get_mut(key).filter(|_| deployment.tracked_images.contains(key));
        let parts = spec.and_then(|Component { spec, .. }| {
            let container = spec.task_template.container_spec.as_mut()?;
            let pinned = format!("{}@{digest}", container.image.split_once('@')?.0);
            Some((&mut spec.labels, &mut container.image, pinned))
        });
        let Some((labels, image, pinned)) = parts else {
            return error::spec(format!("the release has no service {key} whose image follows a tag"));
        };
        if *image != pinned {
            labels
                .entry(LABEL_HASH.to_owned())
                .and_modify(|hash| *hash = with_image_digest(hash, &digest.hex()));
            *image = pinned;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::service::ContainerSpec;

    #[test]
    fn the_source_of_a_rollback_names_one_release() {
        for source in ["/path", "release 4: release 2: /path"] {
            let release = Release { number: 7, source: source.to_owned(), ..Release::default() };
            assert_eq!(
                restore(&State::default(), "shop", &release).release_source.unwrap(),
                "release 7: /path"
            );
        }
    }

    #[test]
    fn a_redeployment_changes_only_the_digests_of_tracked_images() {
        let digest = |digit: &str| format!("sha256:{}", digit.repeat(64));
        let spec = |digit: &str| {
            let mut spec = ServiceSpec::default();
            let image = format!("web:1@{}", digest(digit));
            spec.task_template.container_spec = Some(ContainerSpec { image, ..ContainerSpec::default() });
            spec
        };
        let services = ["tracked", "pinned"].map(|key| (key.to_owned(), spec("a"))).into();
        let release = Release { services, tracked_images: ["tracked".into()].into(), ..Release::default() };
        let mut request = restore(&State::default(), "shop", &release);
        for (key, value) in [("pinned", digest("b")), ("other", digest("b")), ("tracked", "evil:1".into())] {
            assert!(set_digests(&mut request, &[(key.to_owned(), value)].into()).is_err(), "{key}");
        }
        set_digests(&mut request, &[("tracked".to_owned(), digest("b"))].into()).unwrap();
        assert_eq!(
            [&request.services["tracked"].spec, &request.services["pinned"].spec],
            [&spec("b"), &spec("a")]
        );
    }
}
