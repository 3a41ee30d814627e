//! `gantry releases` and `gantry rollback`.

use super::deployment::{Deployments, IfRunning, summary};
use super::labels::stored_dependencies;
use super::{Files, ports, preview, project};
use crate::command::resource;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::table::{List, ListOptions};
use crate::units;
use clap::Args;
use gantry_endpoints::resources::RemoveResource;
use gantry_model::service::ServiceSpec;
use gantry_resources::application::api::{DeployRequest, DeployResponse, ServiceChange};
use gantry_resources::application::{Component, LABEL_HASH, LABEL_STACK};
use gantry_resources::release::{MAX_SOURCE_LEN, Release, ReleaseState, ReleaseStatus};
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

    /// Returns the request that removes this release.
    pub fn removal(&self) -> RemoveResource {
        RemoveResource { kind: Release::KIND.into(), name: self.metadata.name.clone() }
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
#[derive(Debug, Args)]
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

/// Returns whether `release` succeeded, the deployed services still match it, and no update has been
/// attempted since that release.
async fn is_intact(
    release: &StoredRelease,
    services: &[Value],
    deployments: &Deployments<'_>,
) -> Result<bool> {
    let was_rolled_back = |service: &Value| {
        let ended = service.text("UpdateStatus.CompletedAt").parse::<Timestamp>().ok();
        service.text("UpdateStatus.State").starts_with("rollback")
            && ended > release.metadata.created_at.map(|time| time.timestamp())
    };
    if !release.has_succeeded()
        || services.len() != release.spec.services.len()
        || services.iter().any(was_rolled_back)
    {
        return Ok(false);
    }
    // Only a manager can resolve the networks of both specs: the user may not be allowed to list them.
    let plan = deployments.check(&request(&release.spec, services)).await?;
    Ok(plan.services.values().all(|change| matches!(change, ServiceChange::Keep | ServiceChange::Restart)))
}

/// Selects the release to roll back to. If `number` is given, selects that release. Otherwise, selects the
/// latest successful release that is not already deployed. `is_current` is `true` if the latest successful
/// release is the deployed release.
fn choose<'r>(
    name: &str,
    number: Option<u64>,
    releases: &'r [StoredRelease],
    is_current: bool,
) -> Result<&'r Release> {
    let chosen = match number {
        Some(number) => releases.iter().find(|release| release.spec.number == number),
        None => releases.iter().rev().filter(|release| release.has_succeeded()).nth(usize::from(is_current)),
    };
    chosen.map(|release| &release.spec).ok_or_else(|| {
        let numbers: Vec<String> = releases.iter().map(|release| release.spec.number.to_string()).collect();
        let known = if numbers.is_empty() { "none".to_owned() } else { numbers.join(", ") };
        let wanted =
            number.map_or("earlier successful release".to_owned(), |number| format!("release {number}"));
        Error::Stream(format!("application {name} has no {wanted} (releases: {known})"))
    })
}

/// Removes the `release N: ` prefixes that rollbacks have added to a source.
fn original_source(mut source: &str) -> &str {
    while let Some((number, rest)) = source.strip_prefix("release ").and_then(|rest| rest.split_once(": "))
        && number.parse::<u64>().is_ok()
    {
        source = rest;
    }
    source
}

/// Builds the request that redeploys a release.
///
/// Services that are not part of the release are normally removed at the end of the deployment. A service
/// that publishes a port needed by the release is removed at the start instead.
fn request(release: &Release, services: &[Value]) -> DeployRequest {
    let ports = release.services.values().flat_map(ServiceSpec::ports);
    let ports: BTreeSet<i64> =
        ports.map(|port| i64::from(port.published_port)).filter(|port| *port > 0).collect();
    let mut source = format!("release {}: {}", release.number, original_source(&release.source));
    source.truncate(source.floor_char_boundary(MAX_SOURCE_LEN));
    let mut request = DeployRequest {
        prune: true,
        rollback_to: Some(release.number),
        release_source: Some(source),
        ..DeployRequest::default()
    };
    for service in services.iter().filter(|service| !release.services.contains_key(project::key(service))) {
        let has_port =
            service.list("Endpoint.Ports").iter().any(|port| ports.contains(&port.int("PublishedPort")));
        let list = if has_port { &mut request.remove_first } else { &mut request.remove_last };
        list.push(service.text("Spec.Name").to_owned());
    }
    for (key, spec) in &release.services {
        let depends_on = release.dependencies.get(key).cloned().unwrap_or_else(|| stored_dependencies(spec));
        request.services.insert(key.clone(), Component { depends_on, ..spec.clone().into() });
    }
    request
}

/// Warns when a rollback restores an older secret, which may contain a revoked password.
fn warn_about_secrets(plan: &DeployResponse) {
    for (service, change) in &plan.services {
        let ServiceChange::Update(fields) = change else { continue };
        for secret in fields
            .iter()
            .filter(|field| field.new.is_some())
            .filter_map(|field| field.key.strip_prefix("secrets."))
        {
            message!("WARNING: service {service} will use an earlier version of the secret {secret}");
        }
    }
}

/// Redeploys an earlier release as a new release, canceling any deployment in progress.
pub async fn back(arguments: RollbackArgs, files: Files, context: &Context) -> Result<()> {
    let name = project::name(files, context).await?;
    let deployments = Deployments::new(&name, arguments.quiet, context);
    let (submitted, changed, chosen, services, removed) = loop {
        // Validate first, so that a rejected rollback does not cancel the running deployment.
        let (seen, releases) = (deployments.generation().await?, all(&name, context).await?);
        let services = project::services(&name, context).await?;
        let is_current = match (arguments.number, releases.last()) {
            (None, Some(last)) => is_intact(last, &services, &deployments).await?,
            _ => false,
        };
        let chosen = choose(&name, arguments.number, &releases, is_current)?;
        let mut request = request(chosen, &services);
        let plan = deployments.check(&request).await?;
        let removed = [request.remove_first.as_slice(), &request.remove_last].concat();
        warn_about_secrets(&plan);
        if arguments.dry_run {
            println!("roll back to release {}", chosen.number);
            preview::print_services(&plan, &services, &removed, |_| false);
            return Ok(());
        }
        deployments.idle(IfRunning::Cancel).await?;
        request.generation = seen;
        if let Some(submitted) = deployments.submit(request).await? {
            if !arguments.quiet {
                message!("rolling back {name} to release {}", chosen.number);
            }
            let changed = deployments.follow(&submitted).await?;
            break (submitted, changed, chosen.number, services, removed);
        }
    };
    if arguments.quiet {
        return Ok(());
    }
    let number = submitted.release.unwrap_or(chosen);
    let again = if number == chosen { String::new() } else { format!(" (same as release {chosen})") };
    deployments
        .report(&format!(" as release {number}{again}: {}", summary(&changed, &services, &removed)))
        .await?;
    ports::report_addresses(&name, context).await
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
    fn the_source_of_a_rollback_names_one_release() {
        for source in ["/path", "release 4: release 2: /path"] {
            let release = Release { number: 7, source: source.to_owned(), ..Release::default() };
            assert_eq!(request(&release, &[]).release_source.unwrap(), "release 7: /path");
        }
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

    #[test]
    fn the_default_rollback_skips_releases_that_did_not_succeed() {
        use ReleaseState::{Failed, Succeeded};
        let all: Vec<_> = (1..)
            .zip([Succeeded, Failed, Succeeded, Failed])
            .map(|(number, state)| release(number, state, "web"))
            .collect();
        let chosen = |count: usize, is_current: bool| {
            choose("shop", None, &all[..count], is_current).map(|it| it.number).ok()
        };
        assert_eq!((chosen(4, false), chosen(3, true), chosen(3, false)), (Some(3), Some(1), Some(3)));
        assert_eq!(chosen(1, true), None);
    }
}
