//! Deploys a project that the leader has checked out (docs/guides/deploy-from-git.md).
//!
//! A preview is changed so that it passes the server's confinement. No protection depends on that.

mod inputs;
mod mounts;
pub(crate) mod variables;

use crate::context::Context;
use crate::error::{Error, Result};
use crate::images::{self, ImageOptions};
use crate::up::{self, Origin};
use crate::{routes, test_stage, untrusted};
use gantry_compose::application::is_generated;
use gantry_compose::model::{Ipam, MountKind};
use gantry_compose::{Project, Request, Skip};
use gantry_endpoints::worker::{Checkout, Deployed, Preview};
use gantry_resources::git_repository::redact_values;
use inputs::Inputs;
use std::collections::BTreeMap;

/// The `x-gantry` keys that a preview does not get. Its backups would be mixed with real ones, its faults
/// could target any service, and nobody would promote its updates.
const PRODUCTION_SETTINGS: [&str; 3] = ["backup", "faults", "update"];

/// Tests, builds and deploys a checkout, unless the application would stay the same. `has_made_file` says
/// that the request loads a generated Compose file.
pub(crate) async fn deploy(
    request: &Request,
    checkout: &Checkout,
    has_made_file: bool,
    context: &Context,
) -> Result<Deployed> {
    let loaded = variables::load(request, checkout, context).await?;
    let flag = if checkout.preview.is_some() { "--preview-env" } else { "--env" };
    let remedy = format!("Set it with `gantry git update {flag}`, or write $$ for a literal dollar sign");
    crate::remote::warn_unset_with(&loaded.unset, &remedy, context);
    let mut project = loaded.project;
    for name in variables::unused(&project, checkout) {
        context.warn(format!(
            "nothing uses the variable {name}. Refer to it as ${{{name}}}, or add `env_file: .env`"
        ));
    }
    // A provider would run one of the repository's files on the manager.
    if let Some((key, _)) =
        project.services.iter().find(|(_, it)| it.provider.is_some() || !it.models.is_empty())
    {
        let reason = "a deployment from Git cannot use providers or models";
        return Err(Error::invalid(format!("services.{key}.provider: {reason}")));
    }
    let as_written =
        Request { skip: Skip { paths: true, environment: true, ..Skip::default() }, ..request.clone() };
    let as_written =
        variables::load(&as_written, checkout, context).await.map(|it| it.project).unwrap_or_default();
    let files = mounts::replace(&mut project, &as_written, checkout)?;
    variables::move_to_secrets(&mut project, checkout)?;
    if let Some(preview) = &checkout.preview {
        adapt_preview(&mut project, preview)?;
    }

    let unchanged = |inputs, sources| {
        context.notice(format!(
            "{} stays as it is, because the commit changes none of its inputs",
            request.name.as_deref().unwrap_or_default()
        ));
        Ok(Deployed { inputs, sources, error: None, is_unchanged: true })
    };
    let sources = Inputs::of_files(&project, files.values(), checkout)?;
    let inputs = Inputs::new(&project, files.values(), has_made_file)?;
    let of_contexts = [&inputs, &sources].map(|it| it.with_contexts(&project, checkout));
    let is_known = |[inputs, sources]: &[String; 2]| {
        checkout.inputs.contains(inputs) || checkout.rolled_back_sources.contains(sources)
    };
    if is_known(&of_contexts) {
        return unchanged(checkout.inputs.clone(), Vec::new());
    }
    variables::reveal(&mut project, checkout);
    let (text, commit) = (checkout.origin.clone(), checkout.commit.clone());
    let mut origin = Origin { text, commit, has_made_file, ..Origin::default() };
    // The Compose files are temporary.
    project.files.clear();
    project.dir.clone_from(&origin.text);
    test_stage::run(&project, &mut origin.build_log, context).await?;
    mounts::build(&project, &files, context).await?;
    let always = ImageOptions { build: true, ..ImageOptions::default() };
    let images = images::find(&project, &always, &mut origin.build_log, context).await?;
    let of_images = [&inputs, &sources].map(|it| it.with_images(&images));
    let [inputs, sources] = [0, 1].map(|kind| vec![of_contexts[kind].clone(), of_images[kind].clone()]);
    if is_known(&of_images) {
        return unchanged(inputs, sources);
    }
    origin.build_log = redact_values(origin.build_log, checkout.secret_variables.values());
    let options = up::Options { images: ImageOptions::default(), ..up::Options::exact(origin) };
    // A rollback of a failed commit needs its sources too.
    let error = up::run(project, &options, context).await.err().map(|error| error.sentence());
    Ok(Deployed { inputs, sources, error, is_unchanged: false })
}

fn adapt_preview(project: &mut Project, preview: &Preview) -> Result<()> {
    untrusted::check(project, "a preview")?;
    separate(project, &preview.domain);
    for service in project.services.values_mut() {
        service.extensions.edit_values("x-gantry", "addons", |binding| {
            let (addon, part) = binding.split_at(binding.find('.').unwrap_or(binding.len()));
            format!("{}{part}", preview.addons.get(addon).map_or(addon, String::as_str))
        });
        // Cache mounts are shared between builds, and may contain credentials and compiled code.
        if let Some(build) = service.build.as_mut().filter(|_| preview.is_fork) {
            build.args.insert("BUILDKIT_CACHE_MOUNT_NS".to_owned(), Some(project.name.clone()));
        }
    }
    Ok(())
}

/// Gives a preview its own data, networks, ports, hostnames and image tags.
fn separate(project: &mut Project, domain: &str) {
    let name = project.name.clone();
    let own = |key: &str| format!("{name}_{key}");
    for (key, volume) in &mut project.volumes {
        // Driver options can name a host directory or an NFS export.
        (volume.name, volume.external, volume.driver, volume.driver_opts) =
            (own(key), false, String::new(), BTreeMap::new());
    }
    for (key, network) in &mut project.networks {
        (network.name, network.external, network.driver, network.driver_opts, network.ipam) =
            (own(key), false, String::new(), BTreeMap::new(), Ipam::default());
    }
    let secrets = project.secrets.iter_mut().filter(|(_, it)| !it.external || is_generated(it));
    secrets.for_each(|(key, it)| it.name = own(key));
    project.configs.iter_mut().filter(|(_, it)| !it.external).for_each(|(key, it)| it.name = own(key));
    let built = project.services.iter().filter(|(_, it)| it.build.is_some() && !it.image.is_empty());
    let tags: BTreeMap<String, String> =
        built.map(|(key, it)| (it.image.clone(), format!("{name}-{key}"))).collect();
    project.extensions.set("x-gantry", "image-updates", None);
    let mut hostnames = Vec::new();
    for service in project.services.values_mut() {
        service.container_name.clear();
        service.ports.iter_mut().for_each(|port| port.published = None);
        for attachment in service.networks.values_mut().flatten() {
            (attachment.ipv4_address, attachment.ipv6_address) = Default::default();
        }
        let mounted =
            service.volumes.iter_mut().filter(|it| it.kind == MountKind::Image).map(|it| &mut it.source);
        let init = service.pre_start.iter_mut().map(|it| &mut it.image);
        for image in mounted.chain(init).chain([&mut service.image]) {
            tags.get(image).into_iter().for_each(|own| image.clone_from(own));
        }
        if let Some(build) = &mut service.build {
            (build.tags, build.cache_to) = Default::default();
        }
        PRODUCTION_SETTINGS.iter().for_each(|key| service.extensions.set("x-gantry", key, None));
        for labels in service.deploy.iter_mut().map(|it| &mut it.labels).chain([&mut service.labels]) {
            let setting = |key: &str| Some(key.strip_prefix("gantry.")?.split('.').next()?.to_owned());
            labels.retain(|key, _| setting(key).is_none_or(|it| !PRODUCTION_SETTINGS.contains(&&*it)));
        }
        let hosts = routes::hosts(service).into_iter().filter(|_| !domain.is_empty()).map(|route| {
            let (host, path) = route.split_at(route.find('/').unwrap_or(route.len()));
            if !hostnames.iter().any(|known| known == host) {
                hostnames.push(host.to_owned());
            }
            match hostnames.iter().take_while(|known| *known != host).count() {
                0 => format!("{name}.{domain}{path}"),
                index => format!("{name}-{}.{domain}{path}", index + 1),
            }
        });
        routes::set_hosts(service, &hosts.collect::<Vec<_>>());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_has_no_backups_faults_or_staged_updates() {
        let file = "
services:
  db:
    image: i
    labels: {gantry.backup.schedule: daily, gantry.update.strategy: canary, kept: a}
    deploy: {labels: {gantry.backup.schedule: daily}}
    x-gantry: {backup: {schedule: daily}, faults: {a: {latency: 1s}}, update: canary}";
        let mut project = untrusted::load(file);
        separate(&mut project, "");
        let text = project.to_json();
        assert!(!text.contains("gantry.") && text.contains("kept"), "{text}");
        assert_eq!(project.services["db"].extensions.strings("x-gantry"), serde_json::json!({}));
    }

    #[test]
    fn a_preview_shares_no_data_ports_hostnames_or_tags() {
        let file = "
services:
  api: {image: 'shop:1', labels: {gantry.http.host: shop.example.org/api, traefik.enable: 'true'}}
  web:
    image: shop:1
    build: .
    pre_start: [{command: migrate, image: 'shop:1'}]
    ports: ['80:80']
    volumes: ['data:/data']
    x-gantry: {host: [shop.example.org, www.example.org], port: 80}
volumes: {data: {external: true, name: production}}";
        let mut project = untrusted::load(file);
        separate(&mut project, "test.org");
        let (api, web) = (&project.services["api"], &project.services["web"]);
        assert_eq!(routes::hosts(api), ["app.test.org/api"]);
        assert_eq!(routes::hosts(web), ["app.test.org", "app-2.test.org"]);
        assert_eq!(
            (api.image.as_str(), web.image.as_str(), web.ports[0].published),
            ("app-web", "app-web", None)
        );
        assert_eq!(project.volumes["data"].name, "app_data");
        assert_eq!(web.pre_start[0].image, "app-web");
        separate(&mut project, "");
        assert_eq!(project.services["web"].extensions.strings("x-gantry"), serde_json::json!({}));
    }
}
