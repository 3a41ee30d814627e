//! Per-task expansion of templates in a service spec.
//!
//! Examples are `{{.Service.Name}}`, `{{.Node.Hostname}}`, `{{.Task.Slot}}` and
//! `{{index .Service.Labels "key"}}`. Secrets and configs can also use `{{env "NAME"}}`,
//! `{{secret "target"}}` and `{{config "target"}}`.

use crate::container::Mount;
use crate::service::{ContainerSpec, ServiceSpec};
use crate::template::{Budget, Error, Functions, Template};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Display;

/// The error returned when a template cannot be expanded.
#[derive(Debug, thiserror::Error, PartialEq)]
#[error("template {template:?}")]
pub struct TemplateError {
    /// Source text of the template.
    pub template: String,
    /// The underlying parse or execution error.
    #[source]
    pub source: Error,
}

/// The budget for all templates in a spec. Linux allows about as much for the environment and arguments of a
/// process.
const SPEC_BUDGET_MIB: usize = 2;
/// The budget for all templated secrets and configs of a task.
const FILES_BUDGET_MIB: usize = 16;

/// The values that the templates of one task can refer to.
#[derive(Debug)]
pub struct TaskValues {
    values: Value,
    for_spec: Budget,
    for_files: Budget,
}

/// The service, node and task properties that templates can use.
#[derive(Debug, Clone, Copy)]
pub struct TemplateInput<'a> {
    /// The service ID.
    pub service_id: &'a str,
    /// The service's name.
    pub service_name: &'a str,
    /// The service's labels.
    pub service_labels: &'a BTreeMap<String, String>,
    /// The node ID.
    pub node_id: &'a str,
    /// The node's hostname.
    pub hostname: &'a str,
    /// The node's operating system and architecture, as reported by the kernel.
    pub platform: (&'a str, &'a str),
    /// The task ID.
    pub task_id: &'a str,
    /// The task's name: `service.slot.id`.
    pub task_name: &'a str,
    /// The task's slot, or the node ID for a global service.
    pub slot: &'a str,
}

impl TaskValues {
    /// Builds the template values for a task.
    pub fn from_input(facts: &TemplateInput<'_>) -> Self {
        let values = json!({
            "Service": {"ID": facts.service_id, "Name": facts.service_name, "Labels": facts.service_labels},
            "Node": {
                "ID": facts.node_id,
                "Hostname": facts.hostname,
                "Platform": {"OS": facts.platform.0, "Architecture": facts.platform.1},
            },
            "Task": {"ID": facts.task_id, "Name": facts.task_name, "Slot": facts.slot},
        });
        Self { values, for_spec: Budget::new(SPEC_BUDGET_MIB), for_files: Budget::new(FILES_BUDGET_MIB) }
    }

    /// Expands a template.
    ///
    /// # Errors
    ///
    /// Fails if the template has a syntax error or cannot be executed, for example because it uses an unknown
    /// field.
    pub fn expand(&self, text: &str) -> Result<String, TemplateError> {
        if !text.contains("{{") {
            return Ok(text.to_owned());
        }
        Template::parse(text)
            .and_then(|it| it.run_with::<Infallible>(&self.values, &|_, _| None, &self.for_spec))
            .map_err(|source| TemplateError { template: text.to_owned(), source })
    }

    /// Expands a secret or config template with additional functions.
    ///
    /// # Errors
    ///
    /// Fails if the template cannot be parsed or executed, or if a function fails. The error omits the
    /// template text, which may be secret.
    pub fn expand_with<E: Display>(&self, text: &str, functions: Functions<'_, E>) -> Result<String, Error> {
        Template::parse(text)?.run_with(&self.values, functions, &self.for_files)
    }

    /// Expands the templates in a mount's source, target, volume labels and driver options.
    ///
    /// # Errors
    ///
    /// Fails if any of these templates cannot be parsed or executed.
    pub fn expand_mount(&self, mount: &Mount) -> Result<Mount, TemplateError> {
        let mut mount = mount.clone();
        mount.source = self.expand(&mount.source)?;
        mount.target = self.expand(&mount.target)?;
        if let Some(volume) = &mut mount.volume_options {
            let options = volume.driver_config.iter_mut().flat_map(|driver| driver.options.values_mut());
            for value in volume.labels.values_mut().chain(options) {
                *value = self.expand(value)?;
            }
        }
        Ok(mount)
    }
}

/// Validates a service's templates by expanding them for a placeholder task.
///
/// # Errors
///
/// Fails if a template in the environment, hostname or mounts cannot be parsed or executed.
pub fn check(service: &ServiceSpec, container: &ContainerSpec) -> Result<(), TemplateError> {
    let values = TaskValues::from_input(&TemplateInput {
        service_id: "service",
        service_name: &service.name,
        service_labels: &service.labels,
        node_id: "node",
        hostname: "hostname",
        platform: ("linux", "x86_64"),
        task_id: "task",
        task_name: "service.1.task",
        slot: "1",
    });
    for text in container.env.iter().chain([&container.hostname]) {
        values.expand(text)?;
    }
    container.mounts.iter().try_for_each(|mount| values.expand_mount(mount).map(drop))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::error::Error as _;

    fn values() -> TaskValues {
        TaskValues::from_input(&TemplateInput {
            service_id: "s1",
            service_name: "web",
            service_labels: &BTreeMap::from([("tier".to_owned(), "front".to_owned())]),
            node_id: "n",
            hostname: "n1",
            platform: ("linux", "x86_64"),
            task_id: "t",
            task_name: "web.3.t",
            slot: "3",
        })
    }

    #[test]
    fn what_people_write_in_services_is_filled_in() {
        for (text, expected) in [
            ("web-{{.Task.Slot}}.{{ .Node.Hostname }}", "web-3.n1"),
            (
                "{{index .Service.Labels \"tier\"}}|{{.Service.Labels.tier}}|{{.Service.Labels}}",
                "front|front|map[tier:front]",
            ),
            ("{{index .Service.Labels \"none\"}}x", "x"),
            ("{{if eq .Task.Slot \"3\"}}third{{else}}other{{end}}", "third"),
            ("{{\"{{\"}}.Task.Slot}}", "{{.Task.Slot}}"),
            (
                "{{.Node.Platform.OS}}/{{.Node.Platform.Architecture}} {{.Service.ID}} {{.Task.Name}}",
                "linux/x86_64 s1 web.3.t",
            ),
            ("plain {}", "plain {}"),
        ] {
            assert_eq!(values().expand(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn the_templates_of_a_spec_share_one_budget() {
        let with = |count: usize| {
            let env = vec![format!("A={}{{{{.Task.Slot}}}}", "a".repeat(100_000)); count];
            check(&ServiceSpec::default(), &ContainerSpec { env, ..ContainerSpec::default() })
        };
        assert!(with(10).is_ok());
        assert!(with(30).unwrap_err().source.to_string().contains("more than 2 MiB"));
    }

    #[test]
    fn mistakes_are_named_with_the_whole_text() {
        let error = values().expand("a{{.Task.Colour}}").unwrap_err();
        assert_eq!(error.to_string(), "template \"a{{.Task.Colour}}\"");
        assert!(error.source().unwrap().to_string().contains("Colour"));
        assert!(values().expand("{{.Task").is_err());
        assert!(values().expand("{{secret \"x\"}}").is_err(), "only in payloads");
    }

    #[test]
    fn a_volume_s_labels_and_options_are_templates_too() {
        let mount: Mount = serde_json::from_value(json!({
            "Type": "volume", "Source": "v-{{.Task.Slot}}", "Target": "/v/{{.Task.Slot}}",
            "VolumeOptions": {"Labels": {"k": "{{.Task.Slot}}"}, "DriverConfig": {"Options": {"o": "{{.Node.ID}}"}}},
        }))
        .unwrap();
        let filled = values().expand_mount(&mount).unwrap();
        let volume = filled.volume_options.unwrap();
        assert_eq!((filled.source.as_str(), filled.target.as_str()), ("v-3", "/v/3"));
        assert_eq!(
            (volume.labels["k"].as_str(), volume.driver_config.unwrap().options["o"].as_str()),
            ("3", "n")
        );
    }
}
