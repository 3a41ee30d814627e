//! The releases of an application: rollbacks, and the redeployment of a release with newer images.

use super::deployment::{Deployments, IfRunning};
use super::{images, preview};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::project;
use gantry_compose::Project;
use gantry_compose::application::Facts;
use gantry_compose::model::PullPolicy;
use gantry_endpoints::applications::{RedeployApplication, RollBackApplication};
use gantry_model::pull_auth::PullAuth;
use gantry_model::service::{Service, ServiceSpec};

use gantry_resources::application::api::{RedeployRequest, RollbackRequest};
use gantry_resources::application::{LABEL_HASH, LABEL_STACK};
use gantry_resources::release::{Release, ReleaseState};
use std::collections::{BTreeMap, BTreeSet};

/// A release with its metadata and status.
pub type StoredRelease = crate::client::Stored<Release>;

/// Returns whether all services were deployed.
pub fn has_succeeded(release: &StoredRelease) -> bool {
    release.status.state == ReleaseState::Succeeded
}

/// Returns the release's services that have been removed, or that serve the version of another deployment.
pub fn replaced<'r>(release: &'r Release, services: &[Service]) -> Vec<&'r str> {
    let is_served = |spec: &ServiceSpec| {
        services.iter().filter(|service| service.spec.name == spec.name).any(|service| {
            let serving = service.staged_update.as_ref().map_or(&service.spec, |it| &it.stable_spec);
            serving.labels.get(LABEL_HASH) == spec.labels.get(LABEL_HASH)
        })
    };
    release.services.iter().filter(|(_, spec)| !is_served(spec)).map(|(key, _)| key.as_str()).collect()
}

/// Returns the services that differ from the last successful release in `earlier` (oldest first), or from one
/// after it, which may have been deployed in part. Removed services are prefixed with `-`.
pub fn changes(release: &Release, earlier: &[StoredRelease]) -> Vec<String> {
    let succeeded = earlier.iter().rposition(has_succeeded);
    let old = || earlier[succeeded.unwrap_or(0)..].iter().map(|release| &release.spec.services);
    let new = &release.services;
    let changed =
        new.iter().filter(|(key, spec)| succeeded.is_none() || old().any(|old| old.get(*key) != Some(*spec)));
    let gone: BTreeSet<_> = old().flat_map(BTreeMap::keys).filter(|key| !new.contains_key(*key)).collect();
    changed.map(|(key, _)| key.clone()).chain(gone.iter().map(|key| format!("-{key}"))).collect()
}

/// Returns an application's releases, oldest first.
pub async fn all(name: &str, context: &Context) -> Result<Vec<StoredRelease>> {
    let mut releases: Vec<StoredRelease> =
        context.resources(&[format!("label={LABEL_STACK}={name}")]).await?;
    releases.sort_by_key(|release| release.spec.number);
    Ok(releases)
}

async fn find(name: &str, number: u64, context: &Context) -> Result<Release> {
    let found = all(name, context).await?.into_iter().find(|release| release.spec.number == number);
    found
        .map(|it| it.spec)
        .ok_or_else(|| Error::invalid(format!("application {name} has no release {number}")))
}

/// Returns the user's registry credentials for each service of a release.
fn credentials(release: &Release, deployments: &Deployments<'_>) -> Result<BTreeMap<String, PullAuth>> {
    let mut all = BTreeMap::new();
    for (key, spec) in &release.services {
        let Some(container) = &spec.task_template.container_spec else { continue };
        all.extend(deployments.credentials(&container.image)?.map(|it| (key.clone(), it)));
    }
    Ok(all)
}

/// Redeploys an earlier release as a new release, canceling any deployment in progress. Without a release in
/// `request`, the managers choose one. The registry credentials are filled in.
pub async fn roll_back(name: &str, request: RollbackRequest, context: &Context) -> Result<()> {
    let deployments = Deployments::new(name, context);
    let send = async |body| context.client.call(RollBackApplication { name: name.into(), body }).await;
    // The release's images determine which credentials to send. The managers must not get the others.
    let plan = send(RollbackRequest { dry_run: true, confirmed: true, ..request.clone() }).await?;
    let number = plan.restored_release.unwrap_or_default();
    if request.dry_run {
        context.output(format!("roll back to release {number}"));
        preview::report_plan(&plan, |_| false, context);
        return Ok(());
    }
    let registry_auth = credentials(&find(name, number, context).await?, &deployments)?;
    let request = RollbackRequest { release: Some(number), registry_auth, ..request };
    let submitted = deployments.when_due(IfRunning::Cancel, async || send(request.clone()).await).await?;
    context.progress(format!("rolling back {name} to release {number}"));
    deployments.finish(&submitted).await?.report(context);
    Ok(())
}

/// Pulls the tags that the images of a release came from, and deploys the release's specs with those images.
pub async fn redeploy(name: &str, number: u64, context: &Context) -> Result<()> {
    let (deployments, release) = (Deployments::new(name, context), find(name, number, context).await?);
    let registry_auth = credentials(&release, &deployments)?;
    let mut body = RedeployRequest { release: number, registry_auth, ..RedeployRequest::default() };
    // Services with the same tag get the same image, even if the tag moves in between.
    let mut latest = BTreeMap::new();
    for (key, spec) in release.services.iter().filter(|(key, _)| release.tracked_images.contains(*key)) {
        let image = images::tag_and_platform(spec);
        if !latest.contains_key(&image) {
            let digest = images::latest_digest(image.0, &image.1, context).await;
            latest.insert(image.clone(), digest.map_err(|error| error.about(&format!("service {key}")))?);
        }
        body.digests.insert(key.clone(), latest[&image].clone());
    }
    let send =
        async || context.client.call(RedeployApplication { name: name.into(), body: body.clone() }).await;
    deployments.finish(&deployments.when_due(IfRunning::Wait, send).await?).await?.report(context);
    Ok(())
}

/// Makes services keep the images that a redeployment has given them, unless this node's tags have got
/// other ones since. Otherwise the next `up` would return to older images, which may not read the data any
/// more.
pub(crate) async fn keep_refreshed(
    project: &Project,
    options: &images::ImageOptions,
    facts: &mut Facts,
    existing: &[Service],
    context: &Context,
) -> Result<()> {
    let changed = |service: &Service| {
        let (key, deployed) = (project::key(service), service.spec.task_template.image());
        let image = facts
            .images
            .get(key)
            .filter(|it| project.services.get(key).is_some_and(|own| images::is_tracked(own, it)))?;
        let ((tag, digest), (own_tag, own_digest)) =
            deployed.split_once('@').zip(image.reference.split_once('@'))?;
        (tag == own_tag && digest != own_digest)
            .then(|| (key.to_owned(), tag.to_owned(), deployed.to_owned()))
    };
    let changed = Vec::from_iter(existing.iter().filter_map(changed));
    let releases = if changed.is_empty() { Vec::new() } else { all(&project.name, context).await? };
    for (key, tag, deployed) in changed {
        let policy = options.pull.clone().or_else(|| project.services[&key].when_pulled());
        // Any other tag of the same image changes its time too.
        let is_outdated = policy != Some(PullPolicy::Always)
            && releases.iter().any(|it| it.spec.image(&key) == Some(&facts.images[&key].reference));
        let mut same = releases.iter().filter(|it| it.spec.image(&key) == Some(&deployed));
        if let Some(refreshed_at) = same.find_map(|it| it.spec.refreshed_at.get(&key))
            && (is_outdated
                || images::tagged_at(&tag, context).await?.is_none_or(|it| it < refreshed_at.timestamp()))
        {
            facts.images.entry(key).and_modify(|image| image.reference = deployed);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::service::ContainerSpec;
    use gantry_resources::release::ReleaseStatus;

    fn release(number: u64, state: ReleaseState, key: &str) -> StoredRelease {
        let container = ContainerSpec {
            image: "shop-web".to_owned(),
            image_id: "sha256:1".to_owned(),
            ..ContainerSpec::default()
        };
        let mut spec = ServiceSpec { name: key.to_owned(), ..ServiceSpec::default() };
        spec.task_template.container_spec = Some(container);
        let spec = Release { number, services: [(key.to_owned(), spec)].into(), ..Release::default() };
        StoredRelease {
            spec,
            status: ReleaseStatus { state, ..ReleaseStatus::default() },
            metadata: Default::default(),
        }
    }

    #[test]
    fn a_release_names_its_changes() {
        let (before, release) =
            (release(2, ReleaseState::Succeeded, "db"), release(3, ReleaseState::Succeeded, "web"));
        assert_eq!(changes(&before.spec, &[]), ["db"]);
        assert_eq!(changes(&release.spec, &[before]), ["web", "-db"]);
    }

    #[test]
    fn a_rollback_names_what_it_reverts_of_an_aborted_release() {
        use ReleaseState::{Aborted, Succeeded};
        let mut all =
            [release(1, Succeeded, "web"), release(2, Aborted, "web"), release(3, Succeeded, "web")];
        all[1].spec.services.get_mut("web").unwrap().labels.insert(LABEL_HASH.into(), "2".into());
        assert_eq!(changes(&all[2].spec, &all[..2]), ["web"]);
        assert!(changes(&release(4, Succeeded, "web").spec, &all).is_empty());
    }

    #[test]
    fn a_release_is_replaced_only_by_a_version_that_serves() {
        let mut release = release(1, ReleaseState::Succeeded, "web");
        release.spec.services.get_mut("web").unwrap().labels.insert(LABEL_HASH.into(), "1".into());
        let spec = |hash: &str| serde_json::json!({"Name": "web", "Labels": {LABEL_HASH: hash}});
        let staged = serde_json::json!({"Spec": spec("2"), "GantryStagedUpdate": {"StableSpec": spec("1")}});
        let service = |json| serde_json::from_value(json).unwrap();
        assert!(replaced(&release.spec, &[service(staged)]).is_empty());
        assert_eq!(replaced(&release.spec, &[service(serde_json::json!({"Spec": spec("2")}))]), ["web"]);
        assert_eq!(replaced(&release.spec, &[]), ["web"]);
    }
}
