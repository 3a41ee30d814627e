//! Add-ons (docs/guides/addons.md): their generated passwords and URL, and the bindings in `x-gantry.addons`.
//!
//! A binding is shorthand for an external network and an external secret, so it needs the same permissions.

use super::extension::KEY;
use super::{Diagnostics, ServiceContext, has_network};
use crate::model::{Project, Secret};
use gantry_model::secret::{DataSpec, ENVIRONMENT_DIR};
use gantry_model::service::{FileTarget, NetworkAttachmentConfig, SecretReference, ServiceSpec};
use gantry_resources::application::api::GeneratedSecret;

/// Returns the name of the secret that holds an add-on's URL.
fn url_secret(addon: &str) -> String {
    format!("{addon}_url")
}

/// Returns whether the managers generate a secret's content (`x-gantry.generate`).
pub fn is_generated(secret: &Secret) -> bool {
    secret.extensions.strings(KEY)["generate"] == "true"
}

/// Returns the project's generated passwords, followed by its URL (the top-level `x-gantry.url`). A password
/// that has a value gets that value instead of a random one.
pub(super) fn generated_secrets(project: &Project, notes: &mut Diagnostics) -> Vec<GeneratedSecret> {
    let mut url = project.extensions.strings(KEY)["url"].as_str().map(str::to_owned);
    let mut generated = Vec::new();
    for (key, secret) in project.secrets.iter().filter(|(_, secret)| is_generated(secret)) {
        if !secret.external {
            notes.refuse(format!("secrets.{key}"), "a generated secret must have `external: true`");
        }
        let data =
            secret.value.0.as_ref().map(|value| DataSpec::encoded(value.as_bytes())).unwrap_or_default();
        let spec = DataSpec { name: secret.name.clone(), data, ..DataSpec::default() };
        generated.push(GeneratedSecret { spec, ..GeneratedSecret::default() });
        url = url.map(|url| url.replace(&format!("{{{key}}}"), &format!("{{{}}}", secret.name)));
    }
    // A deployment of some services lacks the passwords that only others use.
    let is_complete = |url: &String| {
        url.split('{')
            .skip(1)
            .all(|rest| generated.iter().any(|it| rest.starts_with(&format!("{}}}", it.spec.name))))
    };
    match url {
        Some(template) if is_complete(&template) => {
            let spec = DataSpec { name: url_secret(&project.name), ..DataSpec::default() };
            generated.push(GeneratedSecret { spec, template, show: false });
        }
        Some(_) if project.disabled.is_empty() => {
            notes.refuse(format!("{KEY}.url"), "{NAME} must name a generated secret that a service uses");
        }
        _ => {}
    }
    generated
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
