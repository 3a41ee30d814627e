//! Binds a service to add-ons (docs/guides/addons.md), from `x-gantry.addons`.
//!
//! A binding is shorthand for an external network and an external secret, so it needs the same permissions.

use super::extension::KEY;
use super::{Diagnostics, ServiceContext, has_network};
use gantry_model::secret::ENVIRONMENT_DIR;
use gantry_model::service::{FileTarget, NetworkAttachmentConfig, SecretReference, ServiceSpec};

/// Returns the name of the secret that holds an add-on's URL.
pub fn url_secret(addon: &str) -> String {
    format!("{addon}_url")
}

/// Attaches the service to the network of each add-on, and passes its URL in an environment variable.
pub(super) fn bind(subject: &ServiceContext<'_>, spec: &mut ServiceSpec, notes: &mut Diagnostics) {
    let Some(node) = subject.service.extensions.0.get(KEY).and_then(|node| node.get("addons")) else {
        return;
    };
    let path = subject.path(&format!("{KEY}.addons"));
    let Some(bindings) = node.map() else {
        return notes
            .refuse(path, "expected a map from variables to add-ons, such as {DATABASE_URL: maindb}");
    };
    if !has_network(subject.service) {
        return notes.refuse(path, "a service with network_mode cannot join the network of an add-on");
    }
    let template = &mut spec.task_template;
    let Some(container) = &mut template.container_spec else { return };
    for (variable, addon) in bindings {
        let is_variable = variable.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let Some(addon) = addon.text().filter(|_| is_variable && !variable.is_empty()) else {
            notes.refuse(format!("{path}.{variable}"), "expected a variable name and the name of an add-on");
            continue;
        };
        let (name, root) = (format!("{ENVIRONMENT_DIR}{variable}"), || "0".to_owned());
        container.secrets.push(SecretReference {
            file: Some(FileTarget { name, uid: root(), gid: root(), mode: 0o444 }),
            secret_name: url_secret(addon),
            ..SecretReference::default()
        });
        let target = format!("{addon}_default");
        if template.networks.iter().all(|network| network.target != target) {
            template.networks.push(NetworkAttachmentConfig { target, ..NetworkAttachmentConfig::default() });
        }
    }
}
