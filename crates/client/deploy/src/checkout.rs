//! Adapts a project that the leader has checked out (docs/guides/deploy-from-git.md).
//!
//! A preview is changed so that it passes the server's confinement. No protection depends on that.

use crate::error::{Error, Result};
use crate::{routes, untrusted};
use gantry_compose::Project;
use gantry_compose::application::is_generated;
use gantry_compose::model::{Ipam, MountKind};
use gantry_endpoints::worker::Checkout;
use std::collections::BTreeMap;
use std::path::Path;

/// The `x-gantry` keys that a preview does not get. Its backups would be mixed with real ones, its faults
/// could target any service, and nobody would promote its updates.
const PRODUCTION_SETTINGS: [&str; 3] = ["backup", "faults", "update"];

/// Checks and changes the project of a checkout.
pub fn adapt(project: &mut Project, checkout: &Checkout) -> Result<()> {
    check(project, &checkout.root)?;
    let Some(preview) = &checkout.preview else { return Ok(()) };
    untrusted::check(project, "a preview")?;
    separate(project, &preview.domain);
    if !preview.is_fork {
        return Ok(());
    }
    // Cache mounts are shared between builds, and may contain credentials and compiled code.
    for build in project.services.values_mut().filter_map(|service| service.build.as_mut()) {
        build.args.insert("BUILDKIT_CACHE_MOUNT_NS".to_owned(), Some(project.name.clone()));
    }
    Ok(())
}

fn refuse(key: &str, field: &str, reason: &str) -> Result<()> {
    Err(Error::invalid(format!("services.{key}.{field}: {reason}")))
}

/// Rejects what cannot work, or is not safe, with a checkout at `root`.
fn check(project: &Project, root: &Path) -> Result<()> {
    for (key, service) in &project.services {
        // A provider would run one of the repository's files on the manager.
        if service.provider.is_some() || !service.models.is_empty() {
            return refuse(key, "provider", "a deployment from Git cannot use providers or models");
        }
        if service
            .volumes
            .iter()
            .any(|it| it.kind == MountKind::Bind && Path::new(&it.source).starts_with(root))
        {
            let reason = "the repository's files cannot be mounted, because the checkout is temporary. Use a \
                          config, a named volume, or COPY in the Dockerfile";
            return refuse(key, "volumes", reason);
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
