//! Maintains legacy links on the default bridge network. [`crate::links`] computes their hosts entries and
//! environment variables.

use super::Containers;
use crate::container::Container;
use crate::error::{Error, Result, invalid, parameter};
use crate::links;
use gantry_model::container::{NetworkMode, Spec};
use gantry_model::id::SandboxId;
use std::collections::BTreeMap;

/// The only network that supports legacy links.
const BRIDGE: &str = NetworkMode::BRIDGE;

impl Containers {
    /// Resolves a new container's legacy link targets to container IDs.
    pub(crate) fn resolve_links(&self, spec: &mut Spec, warnings: &mut Vec<String>) -> Result<()> {
        if spec.links.is_empty() || !spec.network.is_bridge() {
            return Ok(());
        }
        for link in &mut spec.links {
            let child = self
                .index
                .find(&link.container)
                .map_err(|error| invalid(format!("could not get container for {}", link.container), error))?;
            if !child.record().networks.contains_key(BRIDGE) {
                return Err(parameter(format!(
                    "Cannot link to /{}, as it does not belong to the default network",
                    child.name()
                )));
            }
            link.container = child.id.to_string();
        }
        let apart = self.sandboxes.networks().inspect(BRIDGE).is_ok_and(|network| {
            network.spec.options.get(gantry_network::options::ICC).is_some_and(|value| value == "false")
        });
        if apart {
            warnings.push("Inter-container communication is disabled on the default network. This container can resolve the names of linked containers, but cannot connect to their ports".to_owned());
        }
        Ok(())
    }

    /// Returns the legacy link names (`CONTAINER/ALIAS`), grouped by the ID of the target container. Includes
    /// only links from containers whose name and labels satisfy `accepts`.
    pub fn link_names(
        &self,
        accepts: impl Fn(&str, &BTreeMap<String, String>) -> bool,
    ) -> BTreeMap<String, Vec<String>> {
        let mut names = BTreeMap::<String, Vec<String>>::new();
        for parent in self.index.all() {
            let record = parent.record();
            for link in
                links::for_record(&record).filter(|_| accepts(&record.name, &record.spec.program.labels))
            {
                names
                    .entry(link.container.clone())
                    .or_default()
                    .push(format!("{}/{}", record.name, link.alias));
            }
        }
        names
    }

    /// Returns the ID of the container that `parent` links to as `alias`.
    pub fn linked_as(&self, parent: &str, alias: &str) -> Option<String> {
        let parent = self.index.find(parent).ok()?;
        let record = parent.record();
        links::for_record(&record).find(|link| link.alias == alias).map(|link| link.container.clone())
    }

    /// Updates /etc/hosts in all containers that link to a newly started or renamed container.
    pub(crate) fn update_linked_hosts(&self, container: &Container) {
        for parent in self.index.all().iter().filter(|parent| parent.id != container.id) {
            let record = parent.record();
            let is_linked = links::for_record(&record).any(|link| link.container == container.id.as_str());
            drop(record);
            if !is_linked || parent.run().is_none() {
                continue;
            }
            let told = self.sandboxes.find(&SandboxId::from(&parent.id));
            let told =
                told.and_then(|sandbox| self.write_texts(parent, &sandbox.resolv_conf, &sandbox.hosts));
            if let Err(error) = told {
                tracing::warn!(
                    container = parent.id.short(),
                    error = error.full_message(),
                    "failed to update /etc/hosts of a linked container"
                );
            }
        }
    }

    /// Removes the link with the name `CONTAINER/ALIAS`.
    pub(crate) async fn remove_link(&self, reference: &str) -> Result<()> {
        let (parent, alias) = reference
            .trim_start_matches('/')
            .split_once('/')
            .ok_or_else(|| parameter(format!("invalid link name {reference:?}: expected CONTAINER/ALIAS")))?;
        let parent = self.index.find(parent)?;
        let _operation = parent.operation.lock().await;
        {
            let mut record = parent.record();
            let before = record.spec.links.len();
            if !record.spec.network.is_bridge() {
                return Err(parameter(format!(
                    "container {} has no links on the default network",
                    record.name
                )));
            }
            record.spec.links.retain(|link| link.alias != alias);
            if record.spec.links.len() == before {
                return Err(Error::NoSuchContainer(reference.to_owned()));
            }
        }
        self.index.save(&parent).await?;
        if let Ok(sandbox) = self.sandboxes.find(&SandboxId::from(&parent.id)) {
            self.write_texts(&parent, &sandbox.resolv_conf, &sandbox.hosts)?;
        }
        Ok(())
    }
}
