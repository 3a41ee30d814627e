//! `gantry releases`, `gantry rollback`, and the redeployment of a release with newer images.

use super::deployment::{Deployments, IfRunning};
use super::{Files, images, preview, project};
use crate::command::resource;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::table::{List, ListOptions};
use crate::units;
use clap::Args;
use gantry_endpoints::applications::{RedeployApplication, RollBackApplication};
use gantry_model::pull_auth::PullAuth;
use gantry_model::service::ServiceSpec;
use gantry_resources::application::api::{RedeployRequest, RollbackRequest};
use gantry_resources::application::{LABEL_HASH, LABEL_STACK};
use gantry_resources::release::{Release, ReleaseState, ReleaseStatus};
use gantry_resources::{Metadata, RawResource, Resource, from_value};
use jiff::Timestamp;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The source that a release was deployed from.
#[derive(Debug, Clone, Default)]
pub struct Origin {
    /// Directory path, or repository and commit.
    pub text: String,
    /// Whether the Compose file was generated because the source had none.
    pub has_made_file: bool,
    /// The generated passwords to print when they are new: each secret's name, and what to call it.
    pub shown_passwords: BTreeMap<String, String>,
}

/// A release with its metadata and status.
#[derive(Debug, Default)]
pub struct StoredRelease {
    metadata: Metadata,
    spec: Release,
    status: ReleaseStatus,
}

impl StoredRelease {
    fn has_succeeded(&self) -> bool {
        self.status.state == ReleaseState::Succeeded
    }

    /// Returns the release's services that have been removed, or that serve the version of another
    /// deployment.
    fn replaced(&self, services: &[Value]) -> Vec<&str> {
        let is_served = |spec: &ServiceSpec| {
            services.iter().filter(|service| service.text("Spec.Name") == spec.name).any(|service| {
                let stable = service.at("GantryStagedUpdate.StableSpec");
                let labels = if stable.is_null() { service.at("Spec") } else { stable }.at("Labels");
                labels[LABEL_HASH].as_str() == spec.labels.get(LABEL_HASH).map(String::as_str)
            })
        };
        self.spec.services.iter().filter(|(_, spec)| !is_served(spec)).map(|(key, _)| key.as_str()).collect()
    }

    /// Returns the services that differ from the last successful release in `earlier` (oldest first), or from
    /// one after it, which may have been deployed in part. Removed services are prefixed with `-`.
    fn changes(&self, earlier: &[StoredRelease]) -> Vec<String> {
        let succeeded = earlier.iter().rposition(StoredRelease::has_succeeded);
        let old = || earlier[succeeded.unwrap_or(0)..].iter().map(|release| &release.spec.services);
        let new = &self.spec.services;
        let changed = new
            .iter()
            .filter(|(key, spec)| succeeded.is_none() || old().any(|old| old.get(*key) != Some(*spec)));
        let gone: BTreeSet<_> =
            old().flat_map(BTreeMap::keys).filter(|key| !new.contains_key(*key)).collect();
        changed.map(|(key, _)| key.clone()).chain(gone.iter().map(|key| format!("-{key}"))).collect()
    }
}

/// Returns an application's releases, oldest first. Malformed releases are skipped, since the managers raise
/// an alert for them.
pub async fn all(name: &str, context: &Context) -> Result<Vec<StoredRelease>> {
    let parse = |raw: RawResource| {
        Some(StoredRelease {
            spec: from_value(&raw.spec).ok()?,
            status: from_value(&raw.status).ok()?,
            metadata: raw.metadata,
        })
    };
    let found = resource::list(Release::KIND, &[format!("label={LABEL_STACK}={name}")], context).await?;
    let mut releases: Vec<StoredRelease> = found.into_iter().filter_map(parse).collect();
    releases.sort_by_key(|release| release.spec.number);
    Ok(releases)
}

/// Arguments of `gantry releases`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Only display release numbers
    #[arg(short, long)]
    quiet: bool,
}

/// Lists the releases, newest first.
pub async fn show(arguments: ListArgs, files: Files, context: &Context) -> Result<()> {
    let name = project::name(files, context).await?;
    let columns = [
        ("RELEASE", "Number"),
        ("STATE", "State"),
        ("CREATED", "Created"),
        ("USER", "User"),
        ("SOURCE", "Source"),
        ("SERVICES", "Services"),
        ("REASON", "Reason"),
    ];
    let (mut list, releases) = (List::new(&columns, "Number"), all(&name, context).await?);
    let current = releases.iter().rposition(StoredRelease::has_succeeded);
    let replaced = match current {
        Some(index) => releases[index].replaced(&project::services(&name, context).await?).join(", "),
        None => String::new(),
    };
    for (index, release) in releases.iter().enumerate().rev() {
        let (state, reason) = match release.status.state {
            _ if Some(index) == current && replaced.is_empty() => ("current", String::new()),
            _ if Some(index) == current => ("modified", format!("changed or removed since: {replaced}")),
            ReleaseState::Running => ("deploying", String::new()),
            // The reason may include health check output.
            state => (state.as_str(), release.status.reason.replace(char::is_control, " ")),
        };
        list.push([
            ("Number", release.spec.number.to_string()),
            ("State", state.to_owned()),
            (
                "Created",
                units::ago(Timestamp::now(), release.metadata.created_at.map(|time| time.timestamp())),
            ),
            ("User", release.spec.user.clone()),
            ("Source", release.spec.source.clone()),
            ("Services", release.changes(&releases[..index]).join(", ")),
            ("Reason", reason),
        ]);
    }
    list.print(&ListOptions { format: arguments.format.as_deref(), quiet: arguments.quiet })
}

/// Arguments of `gantry rollback`.
#[derive(Debug, Default, Args)]
pub struct RollbackArgs {
    /// Only print errors
    #[arg(short, long)]
    quiet: bool,
    /// Show what would change without applying it
    #[arg(long)]
    dry_run: bool,
    /// Release to roll back to. Defaults to the previous release. If services were changed after the latest
    /// release was deployed, defaults to the latest release
    #[arg(value_name = "NUMBER")]
    number: Option<u64>,
}

impl RollbackArgs {
    /// Returns the arguments that restore this release.
    pub fn to(number: u64) -> Self {
        Self { number: Some(number), ..Self::default() }
    }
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

/// Redeploys an earlier release as a new release, canceling any deployment in progress.
pub async fn back(arguments: RollbackArgs, files: Files, context: &Context) -> Result<()> {
    let name = project::name(files, context).await?;
    let deployments = Deployments::new(&name, arguments.quiet, context);
    let send = async |body| context.client.call(RollBackApplication { name: name.clone(), body }).await;
    // The managers choose the release, and its images determine which credentials to send.
    let plan =
        send(RollbackRequest { release: arguments.number, dry_run: true, ..Default::default() }).await?;
    let number = plan.restored_release.unwrap_or_default();
    if arguments.dry_run {
        println!("roll back to release {number}");
        preview::print_plan(&plan, |_| false);
        return Ok(());
    }
    let registry_auth = credentials(&find(&name, number, context).await?, &deployments)?;
    let request = RollbackRequest { release: Some(number), registry_auth, dry_run: false };
    let submitted = deployments.when_due(IfRunning::Cancel, async || send(request.clone()).await).await?;
    if !arguments.quiet {
        message!("rolling back {name} to release {number}");
    }
    deployments.finish(&submitted).await?.print();
    Ok(())
}

/// Pulls the tags that the images of a release came from, and deploys the release's specs with those images.
pub async fn redeploy(name: &str, number: u64, context: &Context) -> Result<()> {
    let (deployments, release) = (Deployments::new(name, false, context), find(name, number, context).await?);
    let registry_auth = credentials(&release, &deployments)?;
    let mut body = RedeployRequest { release: number, registry_auth, ..RedeployRequest::default() };
    for (key, spec) in release.services.iter().filter(|(key, _)| release.tracked_images.contains(*key)) {
        let digest = images::latest_digest(spec, context).await;
        body.digests.insert(key.clone(), digest.map_err(|error| error.about(&format!("service {key}")))?);
    }
    let send =
        async || context.client.call(RedeployApplication { name: name.into(), body: body.clone() }).await;
    deployments.finish(&deployments.when_due(IfRunning::Wait, send).await?).await?.print();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::service::ContainerSpec;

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
            ..StoredRelease::default()
        }
    }

    #[test]
    fn a_release_names_its_changes() {
        let (before, release) =
            (release(2, ReleaseState::Succeeded, "db"), release(3, ReleaseState::Succeeded, "web"));
        assert_eq!(before.changes(&[]), ["db"]);
        assert_eq!(release.changes(&[before]), ["web", "-db"]);
    }

    #[test]
    fn a_rollback_names_what_it_reverts_of_an_aborted_release() {
        use ReleaseState::{Aborted, Succeeded};
        let mut all =
            [release(1, Succeeded, "web"), release(2, Aborted, "web"), release(3, Succeeded, "web")];
        all[1].spec.services.get_mut("web").unwrap().labels.insert(LABEL_HASH.into(), "2".into());
        assert_eq!(all[2].changes(&all[..2]), ["web"]);
        assert!(release(4, Succeeded, "web").changes(&all).is_empty());
    }

    #[test]
    fn a_release_is_replaced_only_by_a_version_that_serves() {
        let mut release = release(1, ReleaseState::Succeeded, "web");
        release.spec.services.get_mut("web").unwrap().labels.insert(LABEL_HASH.into(), "1".into());
        let spec = |hash: &str| serde_json::json!({"Name": "web", "Labels": {LABEL_HASH: hash}});
        let staged = serde_json::json!({"Spec": spec("2"), "GantryStagedUpdate": {"StableSpec": spec("1")}});
        assert!(release.replaced(&[staged]).is_empty());
        assert_eq!(release.replaced(&[serde_json::json!({"Spec": spec("2")})]), ["web"]);
        assert_eq!(release.replaced(&[]), ["web"]);
    }
}
