//! Adapts a project that the leader has checked out (docs/guides/deploy-from-git.md).

use crate::error::{Error, Result};
use crate::{isolation, routes};
use gantry_compose::application::is_generated;
use gantry_compose::model::{Cgroup, Ipam, Mount, MountKind, Namespace, NetworkMode};
use gantry_compose::{Project, Service};
use gantry_endpoints::worker::Checkout;
use std::collections::BTreeMap;
use std::path::Path;

/// The `x-gantry` keys that a preview does not get. Its backups would be mixed with real ones, its faults
/// could target any service, and nobody would promote its updates.
const PRODUCTION_SETTINGS: [&str; 3] = ["backup", "faults", "update"];
/// The host paths that a preview may mount read-only.
const PREVIEW_MOUNTS: [&str; 4] = ["/etc/localtime", "/etc/timezone", "/etc/ssl/certs", "/usr/share"];
/// The capabilities that a preview may add: Docker's defaults, and two that databases ask for.
const PREVIEW_CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE \
    NET_RAW SETFCAP SETGID SETPCAP SETUID SYS_CHROOT IPC_LOCK SYS_NICE";

/// Checks and changes the project of a checkout.
pub fn adapt(project: &mut Project, checkout: &Checkout) -> Result<()> {
    check(project, &checkout.root)?;
    let Some(preview) = &checkout.preview else { return Ok(()) };
    separate(project, &preview.domain)?;
    if !preview.is_fork {
        return check_shared(project, &preview.allow);
    }
    isolation::check(project, "a pull request from a fork")?;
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

/// Rejects a preview that uses objects outside its application, unless they are `allowed`. Otherwise a branch
/// would run its migrations on the production database.
fn check_shared(project: &Project, allowed: &[String]) -> Result<()> {
    let secrets = project.secrets.values().filter(|it| it.external && !is_generated(it));
    let secrets = secrets.map(|it| ("secret", it.name.clone()));
    let configs = project.configs.values().filter(|it| it.external).map(|it| ("config", it.name.clone()));
    let addons = project.services.values().flat_map(|service| {
        let bindings = isolation::settings(&service.extensions)["addons"].as_object().cloned();
        bindings
            .into_iter()
            .flatten()
            .map(|(_, name)| ("add-on", name.as_str().unwrap_or_default().to_owned()))
    });
    match secrets.chain(configs).chain(addons).find(|(_, name)| !allowed.contains(name)) {
        None => Ok(()),
        Some((kind, name)) => Err(Error::invalid(format!(
            "a preview may not use the {kind} {name}, because it may belong to production. Choose one for \
             previews with the variable GANTRY_ENVIRONMENT, and allow it with `gantry git update \
             --preview-allow NAME`"
        ))),
    }
}

/// Returns a key through which a service could reach the data, processes or ports of other applications.
fn shared_key(service: &Service) -> Option<&'static str> {
    // A read-only mount still exposes production's data, and lets a process connect to a socket.
    let is_harmless = |it: &Mount| {
        let path = Path::new(&it.source);
        it.read_only && !it.source.contains("..") && PREVIEW_MOUNTS.iter().any(|dir| path.starts_with(dir))
    };
    let is_outside =
        |it: &Mount| it.kind == MountKind::Cluster || it.kind == MountKind::Bind && !is_harmless(it);
    let is_ordinary = |name: &String| {
        PREVIEW_CAPABILITIES.split_whitespace().any(|it| it == name.to_uppercase().trim_start_matches("CAP_"))
    };
    let is_foreign = |it: &Option<Namespace>| matches!(it, Some(Namespace::Host | Namespace::Container(_)));
    let labels = service.deploy.iter().map(|it| &it.labels).chain([&service.labels]);
    let has_sockets = labels.flatten().any(|(key, _)| key == "gantry.sockets");
    let keys = [
        ("volumes", service.volumes.iter().any(is_outside)),
        ("volumes_from", service.volumes_from.iter().any(|it| it.is_container)),
        (
            "network_mode",
            !matches!(service.network_mode, None | Some(NetworkMode::None | NetworkMode::Service(_))),
        ),
        ("external_links", !service.external_links.is_empty()),
        ("pid", is_foreign(&service.pid)),
        ("ipc", is_foreign(&service.ipc)),
        ("uts", is_foreign(&service.uts)),
        ("userns_mode", is_foreign(&service.userns_mode)),
        ("cgroup", service.cgroup == Some(Cgroup::Host)),
        ("privileged", service.privileged),
        ("pre_start", service.pre_start.iter().any(|it| it.privileged)),
        ("post_start", service.post_start.iter().any(|it| it.privileged)),
        ("pre_stop", service.pre_stop.iter().any(|it| it.privileged)),
        ("cap_add", !service.cap_add.iter().all(is_ordinary)),
        ("devices", !service.devices.is_empty()),
        ("device_cgroup_rules", !service.device_cgroup_rules.is_empty()),
        ("security_opt", service.security_opt.iter().any(|it| !it.starts_with("no-new-privileges"))),
        ("use_api_socket", service.use_api_socket),
        ("x-gantry.sockets", has_sockets || !isolation::settings(&service.extensions)["sockets"].is_null()),
    ];
    keys.into_iter().find(|(_, is_shared)| *is_shared).map(|(key, _)| key)
}

/// Gives a preview its own data, networks, ports, hostnames and image tags.
fn separate(project: &mut Project, domain: &str) -> Result<()> {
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
    for (key, service) in &mut project.services {
        if let Some(field) = shared_key(service) {
            let reason = "a preview may not have extra privileges, or share data, namespaces or ports. \
                          Make this key depend on the variable GANTRY_ENVIRONMENT";
            return refuse(key, field, reason);
        }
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
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_uses_only_the_external_objects_that_are_allowed() {
        let file = "
services:
  web: {image: i, secrets: [key], configs: [site], x-gantry: {addons: {URL: db}}}
secrets: {key: {external: true, name: api_key}}
configs: {site: {external: true}}";
        let (project, all) = (isolation::load(file), ["api_key", "site", "db"].map(str::to_owned));
        check_shared(&project, &all).unwrap();
        for missing in &all {
            let others = Vec::from_iter(all.iter().filter(|it| *it != missing).cloned());
            assert!(
                check_shared(&project, &others).unwrap_err().sentence().contains(&format!(" {missing},"))
            );
        }
    }

    #[test]
    fn a_preview_has_no_backups_faults_or_staged_updates() {
        let file = "
services:
  db:
    image: i
    labels: {gantry.backup.schedule: daily, gantry.update.strategy: canary, kept: a}
    deploy: {labels: {gantry.backup.schedule: daily}}
    x-gantry: {backup: {schedule: daily}, faults: {a: {latency: 1s}}, update: canary}";
        let mut project = isolation::load(file);
        separate(&mut project, "").unwrap();
        let text = project.to_json();
        assert!(!text.contains("gantry.") && text.contains("kept"), "{text}");
        assert_eq!(isolation::settings(&project.services["db"].extensions), serde_json::json!({}));
    }

    #[test]
    fn a_preview_cannot_join_other_applications() {
        for line in [
            "network_mode: shop_default",
            "network_mode: 'container:db'",
            "network_mode: host",
            "pid: 'container:db'",
            "ipc: host",
            "privileged: true",
            "pre_start: [{command: x, privileged: true}]",
            "post_start: [{command: x, privileged: true}]",
            "cap_add: [ALL]",
            "uts: host",
            "cgroup: host",
            "devices: [/dev/sda]",
            "security_opt: ['seccomp=unconfined']",
            "volumes: ['/var/run/docker.sock:/s:ro']",
            "volumes: ['/usr/share/../../run:/s:ro']",
            "use_api_socket: true",
            "volumes: ['/srv:/srv']",
            "volumes_from: ['container:db']",
            "external_links: [db]",
            "x-gantry: {sockets: ['80']}",
        ] {
            let mut project = isolation::load(&format!("services: {{a: {{image: i, {line}}}}}"));
            let error = separate(&mut project, "").expect_err(line).sentence();
            assert!(error.contains(&format!("a.{}", line.split(':').next().unwrap())), "{error}");
        }
        let usual = "volumes: ['/etc/localtime:/etc/localtime:ro'], cap_add: [CAP_CHOWN]";
        separate(&mut isolation::load(&format!("services: {{a: {{image: i, {usual}}}}}")), "").unwrap();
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
        let mut project = isolation::load(file);
        separate(&mut project, "test.org").unwrap();
        let (api, web) = (&project.services["api"], &project.services["web"]);
        assert_eq!(routes::hosts(api), ["app.test.org/api"]);
        assert_eq!(routes::hosts(web), ["app.test.org", "app-2.test.org"]);
        assert_eq!(
            (api.image.as_str(), web.image.as_str(), web.ports[0].published),
            ("app-web", "app-web", None)
        );
        assert_eq!(project.volumes["data"].name, "app_data");
        assert_eq!(web.pre_start[0].image, "app-web");
        project.services.values_mut().for_each(|service| service.pre_start.clear());
        isolation::check(&project, "it").unwrap();
        separate(&mut project, "").unwrap();
        assert_eq!(isolation::settings(&project.services["web"].extensions), serde_json::json!({}));
    }
}
