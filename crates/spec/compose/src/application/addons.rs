//! Add-ons (docs/guides/addons.md): their generated passwords and URL, and the bindings in `x-gantry.addons`.
//!
//! A binding is shorthand for an external network and an external secret, so it needs the same permissions.

use super::extension::KEY;
use super::{Diagnostics, ServiceContext, has_network};
use crate::model::{Project, Secret};
use gantry_model::secret::{DataSpec, ENVIRONMENT_DIR};
use gantry_model::service::{FileTarget, NetworkAttachmentConfig, SecretReference, ServiceSpec};
use gantry_resources::addon::{PARTS, secret_name};
use gantry_resources::application::api::GeneratedSecret;

/// Returns whether the managers generate a secret's content (`x-gantry.generate`).
pub fn is_generated(secret: &Secret) -> bool {
    secret.extensions.strings(KEY)["generate"] == "true"
}

/// Returns the project's generated passwords, followed by the secrets for its [`PARTS`].
pub(super) fn generated_secrets(project: &Project, notes: &mut Diagnostics) -> Vec<GeneratedSecret> {
    let passwords = || project.secrets.iter().filter(|(_, secret)| is_generated(secret));
    let secret = |name: String, template: String| GeneratedSecret {
        spec: DataSpec { name, ..DataSpec::default() },
        template,
        ..GeneratedSecret::default()
    };
    for (key, _) in passwords().filter(|(_, secret)| !secret.external) {
        notes.refuse(format!("secrets.{key}"), "a generated secret must have `external: true`");
    }
    let mut generated = Vec::from_iter(passwords().map(|(_, it)| GeneratedSecret {
        format: it.extensions.strings(KEY)["format"].as_str().unwrap_or_default().to_owned(),
        ..secret(it.name.clone(), String::new())
    }));
    // A token needs its key.
    generated.sort_by_key(|it| it.format.starts_with("jwt:"));
    let settings = project.extensions.strings(KEY);
    for (part, text) in PARTS.into_iter().filter_map(|part| Some((part, settings[part].as_str()?))) {
        let mut pieces = text.split('{');
        let start = pieces.next().unwrap_or_default();
        let resolve = |piece: &str| {
            let (key, rest) = piece.split_once('}')?;
            passwords().find(|(own, _)| *own == key).map(|(_, it)| format!("{{{}}}{rest}", it.name))
        };
        match pieces.map(resolve).collect::<Option<String>>() {
            Some(rest) => generated.push(secret(secret_name(&project.name, part), format!("{start}{rest}"))),
            // A deployment of some services lacks the passwords that only others use.
            None if !project.disabled.is_empty() => {}
            None => notes
                .refuse(format!("{KEY}.{part}"), "{NAME} must name a generated secret that a service uses"),
        }
    }
    generated
}

/// Attaches the service to the network of each add-on, and passes its URL, or the part that follows a dot,
/// in an environment variable.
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
        let (addon, part) = addon.split_once('.').unwrap_or((addon, "url"));
        if !PARTS.contains(&part) {
            notes.refuse(format!("{path}.{variable}"), "expected NAME, NAME.user or NAME.password");
            continue;
        }
        let (name, root) = (format!("{ENVIRONMENT_DIR}{variable}"), || "0".to_owned());
        container.secrets.push(SecretReference {
            file: Some(FileTarget { name, uid: root(), gid: root(), mode: 0o444 }),
            secret_name: secret_name(addon, part),
            ..SecretReference::default()
        });
        let target = format!("{addon}_default");
        if template.networks.iter().all(|network| network.target != target) {
            template.networks.push(NetworkAttachmentConfig { target, ..NetworkAttachmentConfig::default() });
        }
    }
}
