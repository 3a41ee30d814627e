//! Updates links between containers on the default bridge network. [`crate::links`] computes what a linked
//! container gets.

use super::Containers;
use crate::container::Container;
use crate::error::{Error, Result, invalid, parameter};
use crate::links;
use gantry_model::container::{NetworkMode, Spec};
use gantry_model::id::SandboxId;
use std::collections::BTreeMap;

/// Name of the network with these links.
const BRIDGE: &str = NetworkMode::BRIDGE;

impl Containers {
    /// Finds the containers that a new one is linked to on the default bridge network.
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
            warnings.push("The default network keeps its containers apart: a link there gives names, and opens no ports".to_owned());
        }
        Ok(())
    }

    /// The names `CONTAINER/ALIAS` that links give, by the id of the container that they lead to. Only links of containers whose
    /// name and labels are accepted count.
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

    /// The id of the container to which a link of another one leads.
    pub fn linked_as(&self, parent: &str, alias: &str) -> Option<String> {
        let parent = self.index.find(parent).ok()?;
        let record = parent.record();
        links::for_record(&record).find(|link| link.alias == alias).map(|link| link.container.clone())
    }

    /// Updates the hosts files of the containers that are linked to one which has started or was renamed.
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
                    "tell a linked container"
                );
            }
        }
    }

    /// Removes the link with the name `CONTAINER/ALIAS`.
    pub(crate) async fn remove_link(&self, reference: &str) -> Result<()> {
        let (parent, alias) = reference
            .trim_start_matches('/')
            .split_once('/')
            .ok_or_else(|| parameter(format!("{reference:?} names no link: the form is CONTAINER/ALIAS")))?;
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
