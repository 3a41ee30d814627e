//! The top-level project type and its serialization.

use crate::dotenv::Variables;
use crate::error::Fault;
use crate::interpolate::switch;
use crate::locations::Locations;
use crate::model::field::{Extensions, Field, get};
use crate::model::{Config, Model, MountKind, Network, Secret, Service, Volume};
use crate::output::{Format, Output, json, yaml};
use crate::tree::{Map, Node};
use std::collections::{BTreeMap, BTreeSet};

/// A fully loaded Compose project.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Project {
    /// Project name, used as the prefix of resource names.
    pub name: String,
    /// The services and jobs whose profiles are active. Jobs have [`Service::triggers`].
    pub services: BTreeMap<String, Service>,
    /// Services excluded by profile or by service selection.
    pub disabled: BTreeMap<String, Service>,
    /// Top-level networks, by key.
    pub networks: BTreeMap<String, Network>,
    /// Top-level volumes, by key.
    pub volumes: BTreeMap<String, Volume>,
    /// Top-level secrets, by key.
    pub secrets: BTreeMap<String, Secret>,
    /// Top-level configs, by key.
    pub configs: BTreeMap<String, Config>,
    /// The language models defined in the top-level `models` section, by key.
    pub models: BTreeMap<String, Model>,
    /// Top-level extension fields (`x-*`).
    pub extensions: Extensions,
    /// Paths of the Compose files that were loaded.
    pub files: Vec<String>,
    /// Project directory, against which relative paths are resolved.
    pub dir: String,
    /// Variables used for interpolation.
    pub variables: Variables,
    /// Source locations of the keys.
    pub locations: Locations,
}

impl Project {
    /// Returns all services, including disabled ones. Use it to build specs that must be the same regardless
    /// of which services the user selected.
    pub fn everyone(&self) -> impl Iterator<Item = &Service> {
        self.services.values().chain(self.disabled.values())
    }

    pub(crate) fn read(root: &Node) -> Result<Project, Fault> {
        let empty = Map::new();
        let map = root.map().unwrap_or(&empty);
        Ok(Project {
            services: get(map, "services")?,
            networks: get(map, "networks")?,
            volumes: get(map, "volumes")?,
            secrets: get(map, "secrets")?,
            configs: get(map, "configs")?,
            models: get(map, "models")?,
            extensions: Extensions::from_map(map),
            ..Project::default()
        })
    }

    /// Formats the project like `docker compose config`.
    pub fn to_yaml(&self) -> String {
        yaml::print(&self.show(Format::Yaml)).replace('$', "$$")
    }

    /// Formats the project like `docker compose config --format json`.
    pub fn to_json(&self) -> String {
        json::pretty(&self.show(Format::Json)).replace('$', "$$")
    }

    fn show(&self, format: Format) -> Output {
        let shown = |is_job: bool| {
            let all = self.services.iter().filter(|(_, service)| service.triggers.is_some() == is_job);
            Vec::from_iter(all.map(|(name, service)| (name.clone(), service.show(format))))
        };
        let mut entries = vec![("services".to_owned(), Output::Map(shown(false)))];
        // An override-only project has no name.
        if !self.name.is_empty() || format == Format::Json {
            entries.insert(0, ("name".to_owned(), Output::text(self.name.as_str())));
        }
        let mut add = |key: &str, is_empty: bool, output: Output| {
            if !is_empty {
                entries.push((key.to_owned(), output));
            }
        };
        let jobs = shown(true);
        add("jobs", jobs.is_empty(), Output::Map(jobs));
        add("networks", self.networks.is_empty(), self.networks.show(format));
        add("volumes", self.volumes.is_empty(), self.volumes.show(format));
        add("secrets", self.secrets.is_empty(), self.secrets.show(format));
        add("configs", self.configs.is_empty(), self.sources().show(format));
        // Docker omits models from JSON output.
        add("models", self.models.is_empty() || format == Format::Json, self.models.show(format));
        entries.extend(self.extensions.show());
        Output::Map(entries)
    }

    /// Returns the configs for output, without content that came from environment variables.
    fn sources(&self) -> BTreeMap<String, Config> {
        let mut configs = self.configs.clone();
        for config in configs.values_mut().filter(|config| !config.environment.is_empty()) {
            config.content.clear();
        }
        configs
    }

    /// Returns all profiles that services refer to, sorted.
    pub fn profiles(&self) -> BTreeSet<&str> {
        self.everyone().flat_map(|service| service.profiles.iter().map(String::as_str)).collect()
    }

    /// Returns the image name of each active service. If a service has no `image` key, the name of its built
    /// image is `PROJECT-SERVICE`.
    pub fn images(&self) -> impl Iterator<Item = String> + '_ {
        let compatible = self.variables.get("COMPOSE_COMPATIBILITY").and_then(|value| switch(value));
        let separator = if compatible == Some(true) { '_' } else { '-' };
        self.services.iter().map(move |(name, service)| match service.image.as_str() {
            "" => format!("{}{separator}{name}", self.name),
            image => image.to_owned(),
        })
    }

    /// Removes networks, volumes, secrets, configs and models that no active service uses.
    pub(crate) fn drop_unused(&mut self) {
        let services: Vec<&Service> = self.services.values().collect();
        let networks: BTreeSet<&String> =
            services.iter().flat_map(|service| service.networks.keys()).collect();
        self.networks.retain(|key, _| networks.contains(key));
        let mounts = services.iter().flat_map(|service| &service.volumes);
        let volumes: BTreeSet<&String> =
            mounts.filter(|mount| mount.kind == MountKind::Volume).map(|mount| &mount.source).collect();
        self.volumes.retain(|key, _| volumes.contains(key));
        let builds = services.iter().filter_map(|service| service.build.as_ref());
        let secrets = services
            .iter()
            .flat_map(|service| &service.secrets)
            .chain(builds.flat_map(|build| &build.secrets));
        let secrets: BTreeSet<&String> = secrets.map(|mount| &mount.source).collect();
        self.secrets.retain(|key, _| secrets.contains(key));
        let configs: BTreeSet<&String> =
            services.iter().flat_map(|service| &service.configs).map(|mount| &mount.source).collect();
        self.configs.retain(|key, _| configs.contains(key));
        let models: BTreeSet<&String> = services.iter().flat_map(|service| service.models.keys()).collect();
        self.models.retain(|key, _| models.contains(key));
    }

    /// Returns the config hash that Docker Compose uses to detect outdated containers, or `None` if the
    /// service is not active.
    pub fn hash(&self, service: &str) -> Option<String> {
        let mut service = self.services.get(service)?.clone();
        if service.build.is_some()
            && service.platform.is_empty()
            && let Some(platform) = self.variables.get("DOCKER_DEFAULT_PLATFORM")
        {
            service.platform.clone_from(platform);
        }
        service.build = None;
        service.pull_policy = None;
        service.scale = None;
        service.depends_on.clear();
        service.profiles.clear();
        if let Some(deploy) = &mut service.deploy {
            deploy.replicas = None;
        }
        let text = json::compact(&service.show(Format::Json));
        Some(
            gantry_model::digest::Digest::from_content(text.as_bytes())
                .to_string()
                .split_off("sha256:".len()),
        )
    }
}
