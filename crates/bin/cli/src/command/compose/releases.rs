//! Releases: what an application was after each `gantry up` that changed it. The cluster keeps the last ten, so that any
//! client can return to one of them.

use super::change::is_same;
use super::deployment::Deployment;
use super::dry_run::dry_run_deploy;
use super::rollout::{self, RolloutOptions};
use super::{Files, images, ports, project, resources};
use crate::client::{Call, Query, image_path, segment};
use crate::command::service::update;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::table::{List, ListOptions};
use crate::units;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use gantry_compose::application::{Application, LABEL_STACK, data_name};
use gantry_model::reference::Reference;
use gantry_model::secret::DataSpec;
use gantry_model::service::{ContainerSpec, ServiceSpec};
use gantry_rbac::api::AccessReview;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The label with the number of a release.
const LABEL_RELEASE: &str = "gantry.release";
/// So many releases are kept.
const MAX_RELEASES: usize = 10;

/// Where the source of a release came from.
#[derive(Debug, Clone, Default)]
pub struct Origin {
    /// A folder or a repository with its commit.
    pub text: String,
    /// Whether it has no Compose file, so that one was made for it.
    pub has_made_file: bool,
}

/// A release, as the cluster keeps it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Release {
    /// Its number, from 1.
    pub number: u64,
    /// When it ran.
    pub created: Option<Timestamp>,
    /// Where its source came from.
    pub origin: String,
    /// The services by their keys.
    pub services: BTreeMap<String, ServiceSpec>,
}

impl Release {
    /// The services that differ from those of the release before it. One that is gone has a minus.
    fn changes(&self, before: Option<&Release>) -> Vec<String> {
        let old = |key: &String| before.and_then(|before| before.services.get(key));
        let changed = self.services.iter().filter(|(key, spec)| old(key) != Some(*spec));
        let gone = before.into_iter().flat_map(|before| before.services.keys());
        let gone = gone.filter(|key| !self.services.contains_key(*key)).map(|key| format!("-{key}"));
        changed.map(|(key, _)| key.clone()).chain(gone).collect()
    }

    /// The secrets and configs that it needs, by name.
    fn data(&self) -> impl Iterator<Item = &str> {
        let containers = self.services.values().filter_map(|spec| spec.task_template.container_spec.as_ref());
        containers.flat_map(|container| {
            let secrets = container.secrets.iter().map(|secret| secret.secret_name.as_str());
            secrets.chain(container.configs.iter().map(|config| config.config_name.as_str()))
        })
    }

    /// The names by which this node keeps images that no registry has, each with its id.
    fn images(&self) -> BTreeMap<String, &str> {
        let containers = self.services.values().filter_map(|spec| spec.task_template.container_spec.as_ref());
        let kept = containers.clone().filter(|container| !container.image_id.is_empty());
        let images = kept.filter_map(|container| {
            // Some files name images by their ids.
            let name = match container.image.strip_prefix("sha256:") {
                Some(id) => id.chars().take(12).collect(),
                None => Reference::parse(&container.image).ok()?.familiar_name(),
            };
            let name = format!("{name}:release-{}", self.number);
            Some((name, container.image_id.as_str()))
        });
        let mounted = containers.flat_map(ContainerSpec::mounted_images).filter_map(|image| {
            Some((format!("{}:release-{}", image.strip_prefix("sha256:")?.get(..12)?, self.number), image))
        });
        images.chain(mounted).collect()
    }
}

/// The releases of an application, the newest last.
pub async fn all(name: &str, context: &Context) -> Result<Vec<Release>> {
    let query =
        Query::new().filters(&[format!("label={LABEL_STACK}={name}"), format!("label={LABEL_RELEASE}")])?;
    let configs: Value = context.client.json(Call::get("/configs").query(query)).await?;
    let read = |config: &Value| -> Option<Release> {
        let data = STANDARD.decode(config.text("Spec.Data")).ok()?;
        serde_json::from_slice(&data).ok()
    };
    let mut releases: Vec<Release> = configs.list("").iter().filter_map(read).collect();
    releases.sort_by_key(|release| release.number);
    Ok(releases)
}

/// The names of secrets and configs that releases need, and those of the releases themselves.
pub fn used(name: &str, releases: &[Release]) -> BTreeSet<String> {
    let own = releases.iter().map(|release| config_name(name, release.number));
    releases.iter().flat_map(Release::data).map(str::to_owned).chain(own).collect()
}

fn config_name(name: &str, number: u64) -> String {
    data_name(name, &format!("release-{number}"))
}

/// Keeps what runs now as a release, unless it is the last one already. Returns its number.
pub async fn record(
    name: &str,
    services: &BTreeMap<String, ServiceSpec>,
    origin: &Origin,
    context: &Context,
) -> Result<u64> {
    let mut releases = all(name, context).await?;
    let has = |last: &Release, key, wanted| {
        last.services.get(key).is_some_and(|stored| super::change::as_asked(stored, wanted) == *wanted)
    };
    let is_present = |last: &&Release| {
        last.services.len() == services.len() && services.iter().all(|(key, wanted)| has(last, key, wanted))
    };
    if let Some(last) = releases.last().filter(is_present) {
        return Ok(last.number);
    }
    let number = releases.last().map_or(1, |last| last.number + 1);
    let release = Release {
        number,
        created: Some(Timestamp::now()),
        origin: origin.text.clone(),
        services: services.clone(),
    };
    for (tag, image) in release.images() {
        let (repository, tag) = tag.rsplit_once(':').unwrap_or((&tag, "latest"));
        let query = Query::new().set("repo", repository).set("tag", tag);
        match images::node_with_image(image, context).await {
            Some(there) if is_shared_image(image, &there).await => {}
            Some(there) => there.client.post(format!("/images/{}/tag", image_path(image)), query).await?,
            None => eprintln!(
                "WARNING: no manager has the image {repository} any more, so it may not be there for a return to this release"
            ),
        }
    }
    let text = serde_json::to_vec(&release).unwrap_or_default();
    let labels = [(LABEL_STACK, name.to_owned()), (LABEL_RELEASE, number.to_string())];
    let config = DataSpec {
        name: config_name(name, number),
        labels: labels.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        data: DataSpec::encoded(&text),
        ..DataSpec::default()
    };
    context.client.execute(Call::post("/configs/create").json(&config)).await?;
    releases.push(release);
    for old in releases.iter().rev().skip(MAX_RELEASES) {
        forget(name, old, context).await?;
    }
    Ok(number)
}

/// Whether an image is one that all teams of its node share. A limited client may run it, but give it no name.
async fn is_shared_image(image: &str, context: &Context) -> bool {
    let query = Query::new().set("verb", "update").set("kind", "image").set("name", image);
    context
        .client
        .json::<AccessReview>(Call::get("/gantry/can-i").query(query))
        .await
        .is_ok_and(|verdict| !verdict.allowed)
}

/// Removes a release, and the names by which its images were kept.
pub async fn forget(name: &str, release: &Release, context: &Context) -> Result<()> {
    let config = segment(&config_name(name, release.number));
    let removed = context.client.execute(Call::delete(format!("/configs/{config}"))).await;
    for (tag, _) in release.images() {
        if let Some(there) = images::node_with_image(&tag, context).await {
            // Somebody may have removed it.
            let _gone = there.client.execute(Call::delete(format!("/images/{}", image_path(&tag)))).await;
        }
    }
    removed
}

/// Arguments of `gantry releases`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Only display the numbers
    #[arg(short, long)]
    quiet: bool,
}

/// Lists the releases, the newest first.
pub async fn show(arguments: ListArgs, files: Files, context: &Context) -> Result<()> {
    let name = project::name(files, context).await?;
    let columns =
        [("RELEASE", "Number"), ("CREATED", "Created"), ("SOURCE", "Source"), ("SERVICES", "Services")];
    let mut list = List::new(&columns, "Number");
    let releases = all(&name, context).await?;
    for (index, release) in releases.iter().enumerate().rev() {
        let before = index.checked_sub(1).and_then(|index| releases.get(index));
        let created = units::ago(Timestamp::now(), release.created);
        let services = release.changes(before);
        list.push([
            ("Number", release.number.to_string()),
            ("Created", created),
            ("Source", release.origin.clone()),
            ("Services", services.join(", ")),
        ]);
    }
    list.print(&ListOptions { format: arguments.format.as_deref(), quiet: arguments.quiet })
}

/// Arguments of `gantry rollback`.
#[derive(Debug, Args)]
pub struct RollbackArgs {
    /// Show nothing but errors
    #[arg(short, long)]
    quiet: bool,
    /// The release [default: the one before the last, or the last if something else was tried since]
    #[arg(value_name = "NUMBER")]
    number: Option<u64>,
}

/// Whether the application is what it was at a release.
async fn runs(release: &Release, name: &str, context: &Context) -> Result<bool> {
    let services = project::services(name, context).await?;
    // What has failed and was taken back was tried, too.
    let is_later = |service: &Value| {
        let ended: Option<Timestamp> = service.text("UpdateStatus.CompletedAt").parse().ok();
        service.text("UpdateStatus.State").starts_with("rollback") && ended > release.created
    };
    if services.iter().any(is_later) {
        return Ok(false);
    }
    let is_same = |service: &Value| {
        let (wanted, known) = (release.services.get(project::key(service)), update::read_spec(service));
        wanted.is_some_and(|wanted| known.is_ok_and(|known| is_same(&known, wanted)))
    };
    Ok(services.len() == release.services.len() && services.iter().all(is_same))
}

/// The names of the services that a release does not have, and that have one of its ports.
fn in_the_way(release: &Release, running: &[Value]) -> Vec<String> {
    let ports = release.services.values().flat_map(ServiceSpec::ports);
    let ports: BTreeSet<i64> = ports.map(|port| i64::from(port.published_port)).collect();
    let has_port = |service: &&Value| {
        service
            .list("Endpoint.Ports")
            .iter()
            .map(|port| port.int("PublishedPort"))
            .any(|port| port > 0 && ports.contains(&port))
    };
    let others = running.iter().filter(|service| !release.services.contains_key(project::key(service)));
    others.filter(has_port).map(|service| service.text("Spec.Name").to_owned()).collect()
}

/// Makes an application what it was at a release. That becomes a new release.
pub async fn back(arguments: RollbackArgs, files: Files, context: &Context) -> Result<()> {
    let name = project::name(files, context).await?;
    let _turn = project::lock(&name, true, context).await?;
    let releases = all(&name, context).await?;
    let chosen = match arguments.number {
        Some(number) => releases.iter().find(|release| release.number == number),
        // What was begun after the last release, and failed, is not a release.
        None => {
            let is_intact = match releases.last() {
                Some(last) => runs(last, &name, context).await?,
                None => false,
            };
            releases.iter().rev().nth(usize::from(is_intact))
        }
    };
    let Some(chosen) = chosen else {
        let numbers: Vec<String> = releases.iter().map(|release| release.number.to_string()).collect();
        let known = if numbers.is_empty() { "none".to_owned() } else { numbers.join(", ") };
        let wanted =
            arguments.number.map_or("earlier release".to_owned(), |number| format!("release {number}"));
        return Err(Error::Stream(format!("the application {name} has no {wanted}: there are {known}")));
    };
    let course = RolloutOptions { is_quiet: arguments.quiet, ..RolloutOptions::default() };
    let deployment = Deployment::again(&chosen.services);
    let running = project::services(&name, context).await?;
    let removed = in_the_way(chosen, &running);
    let application = Application { services: chosen.services.clone(), ..Application::default() };
    let moves = dry_run_deploy(&application, &deployment, &running, &removed, &course, context).await?;
    moves.make(&name, context).await?;
    resources::remove_services(&removed, context).await?;
    if !arguments.quiet {
        eprintln!("{name} goes back to release {}", chosen.number);
    }
    let changed = rollout::deploy(&name, deployment, &chosen.services, &course, context).await?;
    let known: BTreeSet<String> = chosen.services.values().map(|spec| spec.name.clone()).collect();
    resources::remove_others(&name, &known, context).await?;
    let origin =
        Origin { text: format!("release {}: {}", chosen.number, chosen.origin), has_made_file: false };
    let number = record(&name, &chosen.services, &origin, context).await?;
    if !arguments.quiet {
        let names = running.iter().map(|service| service.text("Spec.Name").to_owned());
        let gone: Vec<String> = names.filter(|name| !known.contains(name)).collect();
        let again =
            if number == chosen.number { String::new() } else { format!(", the same as {}", chosen.number) };
        eprintln!("{name} runs as release {number}{again}: {}", rollout::summary(&changed, &running, &gone));
        ports::report_addresses(&name, context).await?;
    }
    resources::forget_old_data(&name, context).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::service::{ConfigReference, ContainerSpec};

    #[test]
    fn a_release_needs_its_configs_and_images() {
        let container = ContainerSpec {
            image: "shop-web".to_owned(),
            image_id: "sha256:1".to_owned(),
            configs: vec![ConfigReference { config_name: "page-1".to_owned(), ..ConfigReference::default() }],
            ..ContainerSpec::default()
        };
        let mut spec = ServiceSpec::default();
        spec.task_template.container_spec = Some(container);
        let services = BTreeMap::from([("web".to_owned(), spec)]);
        let release = Release { number: 3, services, ..Release::default() };
        assert_eq!(release.images(), BTreeMap::from([("shop-web:release-3".to_owned(), "sha256:1")]));
        let used = used("shop", std::slice::from_ref(&release));
        assert_eq!(used, BTreeSet::from(["page-1".to_owned(), "shop.release-3".to_owned()]));
        let before =
            Release { services: [("db".to_owned(), ServiceSpec::default())].into(), ..Release::default() };
        assert_eq!(
            (release.changes(Some(&before)), before.changes(None)),
            (vec!["web".into(), "-db".into()], vec!["db".into()])
        );
        let text = serde_json::to_vec(&release).unwrap();
        assert_eq!(serde_json::from_slice::<Release>(&text).unwrap(), release);
    }
}
