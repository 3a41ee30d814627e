//! Derives the API server's settings from the daemon settings.

use crate::settings::{RegistryAccess, Settings};
use crate::signatures;
use gantry_api::system::{AddressPool, IndexInfo, InfoResponse, RegistryConfig, WarningKind};
use gantry_api_server::ApiSettings;
use gantry_linux::file_system::FileSystem;
use gantry_network::Networks;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn settings(settings: &Settings, id: &str, networks: &Arc<Networks>) -> ApiSettings {
    let (all, networks) = (settings.clone(), Arc::clone(networks));
    let data_root = data_root_problem(settings).inspect(|problem| tracing::warn!("{problem}"));
    ApiSettings {
        info: info(settings, id),
        warnings: Box::new(move || warnings(&all, &networks, data_root.as_deref())),
        is_rootless: settings.is_rootless,
        has_cgroups: settings.has_cgroups(),
        buildkit: settings.has_feature("buildkit"),
        default_addr: settings.default_addr,
        network_options: network_options(settings),
        generic_resources: settings.node_generic_resources.clone(),
        registry_address: settings.own_registry.listen,
        registry_dir: settings.registry_dir(),
    }
}

/// Returns the default options of new networks, by driver.
fn network_options(settings: &Settings) -> BTreeMap<String, BTreeMap<String, String>> {
    let mut by_driver = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (driver, option) in settings.default_network_opts.clone() {
        by_driver.entry(driver).or_default().extend([option]);
    }
    by_driver
}

fn info(settings: &Settings, id: &str) -> InfoResponse {
    let pools = settings.default_address_pools.iter();
    InfoResponse {
        id: id.to_owned(),
        debug: matches!(settings.log_level.as_str(), "debug" | "trace"),
        registry_config: Some(registries(&settings.registries)),
        docker_root_dir: settings.data_root.to_string_lossy().into_owned(),
        http_proxy: settings.registries.shown_proxy("HTTP_PROXY"),
        https_proxy: settings.registries.shown_proxy("HTTPS_PROXY"),
        no_proxy: settings.registries.shown_proxy("NO_PROXY"),
        labels: settings.labels.clone(),
        default_runtime: settings.default_runtime.clone(),
        default_address_pools: pools
            .map(|pool| AddressPool { base: pool.base.to_string(), size: pool.size })
            .collect(),
        security_options: signatures::option(&settings.registries).into_iter().collect(),
        ..InfoResponse::default()
    }
}

/// Explains why containers cannot start, if that is due to the data root's file system.
fn data_root_problem(settings: &Settings) -> Option<String> {
    let kind = FileSystem::from_path(&settings.data_root).ok().filter(|it| it.refuses_upper_layer())?.name();
    Some(format!(
        "containers cannot start, because the data root {} is on {kind}. Set --data-root to a local disk. If \
         the daemon runs in a container, mount a volume there",
        settings.data_root.display()
    ))
}

fn warnings(settings: &Settings, networks: &Networks, data_root: Option<&str>) -> Vec<(WarningKind, String)> {
    let is_rate_ignored = settings.network_rate.is_some() && networks.reservable_rate().is_none();
    let ignored_rate = is_rate_ignored
        .then(|| "--network-rate has no effect: see the daemon's log for the reason".to_owned());
    let current = [
        (WarningKind::Other, settings.rootless().and_then(|dir| dir.network_problem())),
        (WarningKind::Other, data_root.map(str::to_owned)),
        (WarningKind::IgnoredSetting, ignored_rate),
        (WarningKind::SignaturePolicy, signatures::warning(&settings.registries)),
    ];
    let ignored = settings.warnings.iter().map(|text| (WarningKind::IgnoredSetting, text.clone()));
    current.into_iter().filter_map(|(kind, text)| Some((kind, text?))).chain(ignored).collect()
}

fn registries(reach: &RegistryAccess) -> RegistryConfig {
    let mut index_configs = BTreeMap::new();
    let mirrors: Vec<String> = reach.registry_mirrors.iter().map(ToString::to_string).collect();
    let hub =
        IndexInfo { name: "docker.io".to_owned(), mirrors: mirrors.clone(), secure: true, official: true };
    index_configs.insert(hub.name.clone(), hub);
    let (networks, hosts): (Vec<&String>, Vec<&String>) =
        reach.insecure_registries.iter().partition(|entry| entry.contains('/'));
    for name in hosts {
        let index = IndexInfo { name: name.clone(), ..IndexInfo::default() };
        index_configs.insert(name.clone(), index);
    }
    let loopback = ["::1/128".to_owned(), "127.0.0.0/8".to_owned()];
    RegistryConfig {
        insecure_registry_cidrs: loopback.into_iter().chain(networks.into_iter().cloned()).collect(),
        index_configs,
        mirrors: Some(mirrors),
    }
}
