//! Lets a template use its passwords as variables, although only the managers know them.
//!
//! The loader sees a placeholder for each one. Afterwards, the placeholders become references to secrets,
//! which the node resolves when it starts a container.

use super::{Parameter, object_name};
use crate::error::{Error, Result};
use gantry_compose::Project;
use gantry_compose::model::{Config, FileMount, Secret, Test};
use gantry_model::secret::ENVIRONMENT_DIR;
use std::collections::{BTreeMap, BTreeSet};

/// Without a limit, many services that share a config with many passwords would exhaust the memory.
const MAX_REFERENCES: usize = 5000;

/// Returns the name and the placeholder of each password. A placeholder needs no quotes anywhere, and none
/// contains another.
pub(super) fn placeholders(passwords: &[&Parameter]) -> Vec<(String, String)> {
    passwords
        .iter()
        .enumerate()
        .map(|(index, it)| (it.name.clone(), format!("gantry{index}password")))
        .collect()
}

/// Returns the secret variable that has a password, in the containers whose command or configs need it.
fn variable(password: &str) -> String {
    format!("GANTRY_PASSWORD_{password}")
}

fn as_variable(source: &str, variable: &str) -> FileMount {
    FileMount {
        source: source.to_owned(),
        target: format!("{ENVIRONMENT_DIR}{variable}"),
        ..FileMount::default()
    }
}

/// Replaces the placeholders, and makes each password that a service uses a generated secret.
///
/// # Errors
///
/// Fails if a placeholder is somewhere that the node does not resolve.
pub(super) fn move_to_secrets(project: &mut Project, passwords: &[&Parameter]) -> Result<()> {
    let all = placeholders(passwords);
    let found_in = |text: &str| {
        let index = |piece: &str| {
            let rest = piece.trim_start_matches(|it: char| it.is_ascii_digit());
            piece[..piece.len() - rest.len()].parse::<usize>().ok().filter(|_| rest.starts_with("password"))
        };
        BTreeSet::from_iter(text.split("gantry").skip(1).filter_map(|piece| all.get(index(piece)?)))
    };
    let mut in_configs =
        BTreeMap::from_iter(project.configs.iter().map(|(key, it)| (key.clone(), found_in(&it.content))));
    let mut references = 0;
    for (key, service) in &mut project.services {
        let has_password =
            |_: &String, value: &mut Option<String>| value.iter().any(|it| !found_in(it).is_empty());
        for (name, value) in service.environment.extract_if(.., has_password) {
            let content = value.unwrap_or_default();
            if let Some((password, _)) = all.iter().find(|(_, placeholder)| *placeholder == content) {
                service.secrets.push(as_variable(password, &name));
                continue;
            }
            let source = format!("env.{key}.{name}");
            service.configs.push(as_variable(&source, &name));
            in_configs.insert(source.clone(), found_in(&content));
            let name = format!("{}_{source}", project.name);
            project.configs.insert(source, Config { name, content, ..Config::default() });
        }
        let configs = service.configs.iter().filter_map(|it| in_configs.get(&it.source));
        let mut needed = BTreeSet::from_iter(configs.flatten().copied());
        let commands = [&mut service.command.0, &mut service.entrypoint.0].into_iter().flatten();
        let check = service.healthcheck.as_mut().and_then(|it| match &mut it.test {
            Test::Run(words) | Test::Shell(words) => Some(words),
            Test::Inherit | Test::None => None,
        });
        for word in commands.chain(check).flatten() {
            for found @ (password, placeholder) in found_in(word) {
                // A dollar sign before the reference would escape it.
                let escaped = word.replace(&format!("${placeholder}"), &format!("$${placeholder}"));
                *word = escaped.replace(placeholder, &format!("$({})", variable(password)));
                needed.insert(found);
            }
        }
        references += needed.len();
        if references > MAX_REFERENCES {
            return Err(Error::invalid(format!(
                "the services refer to passwords more than {MAX_REFERENCES} times"
            )));
        }
        service
            .secrets
            .extend(needed.into_iter().map(|(password, _)| as_variable(password, &variable(password))));
    }
    for config in project.configs.values_mut() {
        let found = found_in(&config.content);
        if !found.is_empty() && config.template_driver.is_empty() {
            // A single brace could join the action that follows it.
            config.content = config.content.replace('{', r#"{{"{"}}"#);
            "golang".clone_into(&mut config.template_driver);
        }
        for (password, placeholder) in found {
            let action = format!(r#"{{{{secret "{ENVIRONMENT_DIR}{}"}}}}"#, variable(password));
            config.content = config.content.replace(placeholder, &action);
        }
    }

    let services = project.services.iter().map(|(key, it)| (format!("services.{key}"), format!("{it:?}")));
    let others = [
        ("volumes", format!("{:?}", project.volumes)),
        ("networks", format!("{:?}", project.networks)),
        ("x-gantry", project.extensions.strings("x-gantry").to_string()),
    ];
    for (path, text) in services.chain(others.map(|(path, text)| (path.to_owned(), text))) {
        if let Some((password, _)) = found_in(&text).first() {
            return Err(Error::invalid(format!(
                "{path}: the password {password} can be used only in environment, command, entrypoint, \
                 healthcheck and configs"
            )));
        }
    }
    // These hold anchors, which may have placeholders.
    let extensions = project.extensions.names().filter(|it| *it != "x-gantry").map(str::to_owned);
    Vec::from_iter(extensions).iter().for_each(|key| project.extensions.remove(key));
    declare(project, passwords);
    Ok(())
}

/// Declares the passwords that services mount, and the keys of the tokens among them.
fn declare(project: &mut Project, passwords: &[&Parameter]) {
    fn token(password: &Parameter) -> Option<(&str, &str)> {
        let argument = password.format.strip_prefix("jwt:")?;
        Some(argument.split_once(':').unwrap_or((argument, "{}")))
    }
    let mut used =
        BTreeSet::from_iter(project.services.values().flat_map(|it| &it.secrets).map(|it| &*it.source));
    let tokens = passwords.iter().filter(|it| used.contains(&*it.name)).filter_map(|it| token(it));
    used.extend(Vec::from_iter(tokens.map(|(key, _)| key)));
    let secret = |password: &&Parameter| {
        let mut secret =
            Secret { name: object_name(&project.name, &password.name), external: true, ..Secret::default() };
        let format = match token(password) {
            Some((key, claims)) => format!("jwt:{}:{claims}", object_name(&project.name, key)),
            None => password.format.clone(),
        };
        secret.extensions.set("x-gantry", "generate", Some("true"));
        secret.extensions.set("x-gantry", "format", Some(&*format).filter(|it| !it.is_empty()));
        (password.name.clone(), secret)
    };
    project.secrets = passwords.iter().filter(|it| used.contains(&*it.name)).map(secret).collect();
}

#[cfg(test)]
mod tests {
    use crate::template::Template;
    use gantry_compose::Project;

    fn project(body: &str) -> Result<Project, String> {
        let text = format!(
            "x-template:
  parameters:
    - {{name: key, type: password, format: 'hex:8'}}
    - {{name: token, type: password, format: 'jwt:key:{{}}'}}
    - {{name: unused, type: password}}
{body}"
        );
        Template::parse(&text)
            .unwrap()
            .project(&text, "app", &Default::default())
            .map(|it| it.project)
            .map_err(|it| it.sentence())
    }

    #[test]
    fn a_password_reaches_variables_commands_and_configs_only_by_reference() {
        let project = project(
            "services:
  a: {image: i, environment: {KEY: $key, URL: 'db://${key}@db'}}
  b: {image: i, command: run --key=$key}
  c: {image: i, configs: [settings]}
configs: {settings: {content: '{$key}'}}",
        )
        .unwrap();
        let targets = |key: &str| Vec::from_iter(project.services[key].secrets.iter().map(|it| &*it.target));
        let path = "/run/gantry/env/GANTRY_PASSWORD_key";
        assert_eq!(
            [targets("a"), targets("b"), targets("c")],
            [vec!["/run/gantry/env/KEY", path], vec![path], vec![path]]
        );
        assert_eq!(project.configs["env.a.URL"].content, format!("db://{{{{secret \"{path}\"}}}}@db"));
        assert_eq!(project.configs["settings"].content, format!("{{{{\"{{\"}}}}{{{{secret \"{path}\"}}}}}}"));
        assert_eq!(project.services["b"].command.0.as_ref().unwrap()[1], "--key=$(GANTRY_PASSWORD_key)");
        assert_eq!(Vec::from_iter(project.secrets.keys()), ["key"]);
    }

    #[test]
    fn a_token_brings_its_key_and_a_label_cannot_have_a_password() {
        let secrets = project("services: {a: {image: i, environment: {T: $token}}}").unwrap().secrets;
        let formats = secrets.values().map(|it| it.extensions.strings("x-gantry")["format"].clone());
        assert_eq!(Vec::from_iter(formats), ["hex:8", "jwt:app_key:{}"]);
        let error = project("services: {a: {image: i, labels: {l: $key}}}").unwrap_err();
        assert!(error.starts_with("services.a: the password key"), "{error}");
        let error = project("services: {a: {image: i}}\nx-gantry: {url: 'db://$key@a'}").unwrap_err();
        assert!(error.starts_with("x-gantry: the password key"), "{error}");
    }
}
