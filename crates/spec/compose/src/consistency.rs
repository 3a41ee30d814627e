//! Validates references between services and resources, and detects conflicting keys.

mod cycle;
mod limits;

use crate::error::{Cause, Contradiction, Fault};
use crate::model::{Action, Mount, MountKind, NetworkMode, Project, Requirement, Service};
use crate::position::Step;
use crate::tree::Node;
use gantry_model::suggest::nearest;
use std::collections::BTreeMap;

/// Checks all active services and all resources.
pub fn check(project: &Project, tree: &Node) -> Result<(), Fault> {
    let mut containers: BTreeMap<&str, &str> = BTreeMap::new();
    for (name, service) in &project.services {
        let check = Check { project, tree, name, service };
        check.sources()?;
        check.build()?;
        check.references()?;
        check.dependencies()?;
        check.triggers()?;
        limits::check(&check)?;
        check.targets()?;
        let container = service.container_name.as_str();
        if !container.is_empty()
            && let Some(other) = containers.insert(container, name)
        {
            return Err(check.fault(
                &["container_name"],
                Cause::Contradiction(Contradiction::ContainerName(other.to_owned())),
            ));
        }
    }
    for (name, secret) in &project.secrets {
        if !secret.external && secret.file.is_empty() && secret.environment.is_empty() {
            let cause = Cause::Missing("file or environment".to_owned());
            return Err(fault(tree, &["secrets", name], cause));
        }
    }
    cycle::check(project, tree)
}

/// Creates an error for the key `path`. If that key is missing, the error points to its nearest existing
/// ancestor.
pub fn fault(tree: &Node, path: &[&str], cause: Cause) -> Fault {
    let mut node = tree;
    for step in path {
        let item = step.parse().ok().and_then(|index: usize| node.list()?.get(index));
        let Some(next) = item.or_else(|| node.get(step)) else { break };
        node = next;
    }
    let step = |step: &&str| step.parse().map_or_else(|_| Step::from(*step), Step::Item);
    Fault { path: path.iter().rev().map(step).collect(), ..Fault::new(node.at, cause) }
}

/// Context for validating one service.
struct Check<'a> {
    project: &'a Project,
    tree: &'a Node,
    name: &'a str,
    service: &'a Service,
}

impl Check<'_> {
    fn fault(&self, path: &[&str], cause: Cause) -> Fault {
        fault(self.tree, &[&["services", self.name], path].concat(), cause)
    }

    fn exclusive(&self, path: &[&str], other: &str) -> Fault {
        let one = path.join(".");
        self.fault(path, Cause::Exclusive(one, other.to_owned()))
    }

    fn exists<T>(
        &self,
        kind: &'static str,
        name: &str,
        all: &BTreeMap<String, T>,
        path: &[&str],
    ) -> Result<(), Fault> {
        if all.contains_key(name) {
            return Ok(());
        }
        let hint = nearest(name, all.keys().map(String::as_str));
        Err(self.fault(path, Cause::Undefined { kind, name: name.to_owned(), hint }))
    }

    fn sources(&self) -> Result<(), Fault> {
        let service = self.service;
        if service.build.is_none() && service.image.is_empty() && service.provider.is_none() {
            return Err(self.fault(&[], Cause::Missing("image or build".to_owned())));
        }
        Ok(())
    }

    fn build(&self) -> Result<(), Fault> {
        let Some(build) = &self.service.build else { return Ok(()) };
        if !build.dockerfile.is_empty() && !build.dockerfile_inline.is_empty() {
            return Err(self.exclusive(&["build", "dockerfile"], "dockerfile_inline"));
        }
        for (name, context) in &build.additional_contexts {
            let Some(target) = context.strip_prefix("service:") else { continue };
            let path = ["build", "additional_contexts", name];
            self.exists("service", target, &self.project.services, &path)?;
            if self.project.services[target].build.is_none() {
                let not_built = Contradiction::NotBuilt(target.to_owned());
                return Err(self.fault(&path, Cause::Contradiction(not_built)));
            }
        }
        let platform = &self.service.platform;
        if !build.platforms.is_empty() && !platform.is_empty() && !build.platforms.contains(platform) {
            let other = Contradiction::Platform(platform.clone());
            return Err(self.fault(&["build", "platforms"], Cause::Contradiction(other)));
        }
        for (index, secret) in build.secrets.iter().enumerate() {
            let path = ["build", "secrets", &index.to_string()];
            self.exists("secret", &secret.source, &self.project.secrets, &path)?;
        }
        Ok(())
    }

    fn references(&self) -> Result<(), Fault> {
        let (service, project) = (self.service, self.project);
        if service.network_mode.is_some() && !service.networks.is_empty() {
            return Err(self.exclusive(&["network_mode"], "networks"));
        }
        for name in service.networks.keys() {
            self.exists("network", name, &project.networks, &["networks", name])?;
        }
        for (index, mount) in service.volumes.iter().enumerate() {
            if mount.kind == MountKind::Volume && !mount.source.is_empty() {
                self.exists("volume", &mount.source, &project.volumes, &["volumes", &index.to_string()])?;
            }
        }
        for (index, config) in service.configs.iter().enumerate() {
            self.exists("config", &config.source, &project.configs, &["configs", &index.to_string()])?;
        }
        for (index, secret) in service.secrets.iter().enumerate() {
            self.exists("secret", &secret.source, &project.secrets, &["secrets", &index.to_string()])?;
        }
        for name in service.models.keys() {
            self.exists("model", name, &project.models, &["models", name])?;
        }
        Ok(())
    }

    fn dependencies(&self) -> Result<(), Fault> {
        for (name, dependency) in &self.service.depends_on {
            let path = ["depends_on", name];
            match self.project.disabled.get(name) {
                Some(_) if dependency.required == Requirement::Optional => {}
                Some(disabled) => {
                    let profiles = disabled.profiles.clone();
                    return Err(self.fault(&path, Cause::Disabled { name: name.clone(), profiles }));
                }
                None => self.exists("service", name, &self.project.services, &path)?,
            }
        }
        if let Some(NetworkMode::Service(name)) = &self.service.network_mode {
            self.exists("service", name, &self.project.services, &["network_mode"])?;
        }
        Ok(())
    }

    fn triggers(&self) -> Result<(), Fault> {
        let Some(triggers) = &self.service.triggers else {
            let is_job =
                |name: &&String| self.project.services.get(*name).is_some_and(|it| it.triggers.is_some());
            let cause = Cause::Contradiction(Contradiction::DependsOnJob);
            let job = self.service.depends_on.keys().find(is_job);
            return job.map_or(Ok(()), |name| Err(self.fault(&["depends_on", name], cause)));
        };
        match (triggers.manual, triggers.schedule.len()) {
            (None, 0) => Err(self.fault(&["triggers"], Cause::Missing("manual or schedule".to_owned()))),
            (Some(true), 1..) => Err(self.exclusive(&["triggers", "manual"], "triggers.schedule")),
            (_, 2..) => {
                let cause = Cause::Contradiction(Contradiction::SeveralSchedules);
                Err(self.fault(&["triggers", "schedule", "1"], cause))
            }
            _ => Ok(()),
        }
    }

    /// Checks that mount targets are unique and that watch rules have a target where required.
    fn targets(&self) -> Result<(), Fault> {
        let memory = self.service.tmpfs.iter().map(|tmpfs| tmpfs.target.as_str());
        let mounts = self.service.volumes.iter().map(|Mount { target, .. }| target.as_str());
        let keys = |key: &'static str| (0..).map(move |index: usize| (key, index));
        let all = memory.zip(keys("tmpfs")).chain(mounts.zip(keys("volumes")));
        let mut seen = BTreeMap::new();
        for (target, (key, index)) in all {
            if let Some((other, number)) = seen.insert(target, (key, index)) {
                let other = format!("{other}[{number}]");
                let mounted = Contradiction::Mounted { target: target.to_owned(), other };
                return Err(self.fault(&[key, &index.to_string()], Cause::Contradiction(mounted)));
            }
        }
        let watch = self.service.develop.as_ref().map(|develop| develop.watch.as_slice()).unwrap_or_default();
        let needs_target = |action: Action| !matches!(action, Action::Rebuild | Action::Restart);
        match watch.iter().position(|rule| rule.target.is_empty() && needs_target(rule.action)) {
            Some(index) => {
                let path = ["develop", "watch", &index.to_string()];
                Err(self.fault(&path, Cause::Missing("target".to_owned())))
            }
            None => Ok(()),
        }
    }
}
