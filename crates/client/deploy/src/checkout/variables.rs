//! The variables of a deployment from Git.
//!
//! They are never written to the checkout, so no build context has them. The loader sees a placeholder for
//! each secret one, which keeps its value out of specs and errors, and shows where it is used.

use crate::context::Context;
use crate::error::{Error, Result};
use crate::local_host::LocalHost;
use gantry_compose::model::{FileMount, Secret, Service};
use gantry_compose::{Host, LoadedProject, Project, ReadError, Request, Variables};
use gantry_endpoints::worker::Checkout;
use gantry_model::secret::ENVIRONMENT_DIR;
use std::collections::BTreeSet;
use std::path::Path;

/// The prefix of the variables that configure the loader.
const LOADER_PREFIX: &str = "COMPOSE_";
/// The variable that Gantry sets.
const ENVIRONMENT: &str = "GANTRY_ENVIRONMENT";

fn placeholder(name: &str) -> String {
    format!("(secret variable {name})")
}

/// Returns all variables, with placeholders for the secret ones.
pub(crate) fn public(checkout: &Checkout) -> Variables {
    let secret = checkout.secret_variables.keys().map(|name| (name.clone(), placeholder(name)));
    let environment = if checkout.preview.is_some() { "preview" } else { "production" };
    let own = (ENVIRONMENT.to_owned(), environment.to_owned());
    checkout.variables.clone().into_iter().chain(secret).chain([own]).collect()
}

/// Presents the variables to the loader as its environment, and as a part of the project's `.env`.
struct Files<'a> {
    inner: &'a dyn Host,
    dir: &'a Path,
    variables: Variables,
}

impl Host for Files<'_> {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        let first =
            self.variables.get("COMPOSE_FILE").and_then(|it| Path::new(it.split(':').next()?).parent());
        if first
            .into_iter()
            .chain([Path::new("")])
            .all(|it| self.dir.join(it).join(".env") != Path::new(path))
        {
            return self.inner.read(path);
        }
        let mut text = match self.inner.read(path) {
            Err(ReadError::Missing) => Vec::new(),
            read => read?,
        };
        // A name without a value is taken from the environment, so no value needs quotes.
        let names = self.variables.keys().filter(|name| !name.starts_with(LOADER_PREFIX));
        text.extend(names.flat_map(|name| format!("\n{name}\n").into_bytes()));
        Ok(text)
    }

    fn copy(&self, address: &str) -> Option<String> {
        self.inner.copy(address)
    }

    fn variables(&self) -> Variables {
        self.variables.clone()
    }
}

pub(super) async fn load(request: &Request, checkout: &Checkout, context: &Context) -> Result<LoadedProject> {
    let read = |inner: &LocalHost| {
        gantry_compose::load(
            request,
            &Files { inner, dir: Path::new(&request.dir), variables: public(checkout) },
        )
    };
    crate::remote::with_copies(read, context).await
}

/// Returns the variables that are neither interpolated nor passed on.
pub(super) fn unused<'c>(project: &Project, checkout: &'c Checkout) -> Vec<&'c String> {
    let texts =
        Vec::from_iter(project.locations.inputs.iter().filter_map(|it| std::fs::read_to_string(it).ok()));
    // `$$NAME` is left to the container, which would have to get the variable from `environment`.
    let references = texts.iter().flat_map(|it| it.split("$$")).flat_map(|it| it.split('$').skip(1));
    let interpolated = BTreeSet::from_iter(references.filter_map(|it| {
        it.trim_start_matches('{').split(|c: char| c != '_' && !c.is_ascii_alphanumeric()).next()
    }));
    let is_passed = |name: &String, service: &Service| {
        service.environment.contains_key(name)
            || service.build.as_ref().is_some_and(|it| it.args.contains_key(name))
    };
    let is_used = |name: &String| {
        name.starts_with(LOADER_PREFIX)
            || interpolated.contains(name.as_str())
            || project.everyone().any(|it| is_passed(name, it))
            || project.secrets.values().any(|it| it.environment == *name)
            || project.configs.values().any(|it| it.environment == *name)
    };
    checkout.variables.keys().chain(checkout.secret_variables.keys()).filter(|name| !is_used(name)).collect()
}

/// Replaces each entry of `environment` that contains a secret variable with a secret.
///
/// # Errors
///
/// Fails if a secret variable is used anywhere else, except as the `environment` of a secret.
pub(super) fn move_to_secrets(project: &mut Project, checkout: &Checkout) -> Result<()> {
    let secret_in =
        |text: &str| checkout.secret_variables.keys().find(|name| text.contains(&placeholder(name)));
    for (key, service) in &mut project.services {
        let is_secret =
            |_: &String, value: &mut Option<String>| value.as_deref().and_then(secret_in).is_some();
        for (name, value) in service.environment.extract_if(.., is_secret) {
            let source = format!("env.{key}.{name}");
            let mut secret = Secret { name: format!("{}_{source}", project.name), ..Secret::default() };
            (secret.environment, secret.value.0) = (format!("SECRET_{}", project.secrets.len()), value);
            project.secrets.insert(source.clone(), secret);
            let target = format!("{ENVIRONMENT_DIR}{name}");
            service.secrets.push(FileMount { source, target, ..FileMount::default() });
        }
    }
    let mut all: serde_json::Value = serde_json::from_str(&project.to_json()).unwrap_or_default();
    project.configs.iter().for_each(|(key, it)| all["configs"][key]["content"] = it.content.as_str().into());
    // JSON output leaves out the extensions of services.
    project
        .services
        .iter()
        .for_each(|(key, it)| all["services"][key]["x-gantry"] = it.extensions.strings("x-gantry"));
    // An extension at the top level usually holds the anchor of an `environment`.
    all.as_object_mut()
        .into_iter()
        .for_each(|all| all.retain(|key, _| !key.starts_with("x-") || key == "x-gantry"));
    match find(&all, &secret_in) {
        None => Ok(()),
        Some((path, name)) => {
            let path = path.trim_start_matches('.');
            Err(Error::invalid(format!(
                "{}{path}: the variable {name} is secret, and would be visible here. Use it only in `environment`, \
                 or as the `environment` of a secret",
                project.locations.prefix(path)
            )))
        }
    }
}

/// Returns the path of the first key or string in which `search` finds something, and what it has found.
fn find<T>(value: &serde_json::Value, search: &impl Fn(&str) -> Option<T>) -> Option<(String, T)> {
    use serde_json::Value;
    match value {
        Value::String(text) => Some((String::new(), search(text)?)),
        Value::Array(all) => all.iter().find_map(|it| find(it, search)),
        Value::Object(map) => map.iter().find_map(|(key, it)| {
            let below = || find(it, search).map(|(path, found)| (format!(".{key}{path}"), found));
            search(key).map(|found| (String::new(), found)).or_else(below)
        }),
        _ => None,
    }
}

/// Gives the project's secrets the values of the secret variables.
pub(super) fn reveal(project: &mut Project, checkout: &Checkout) {
    for secret in project.secrets.values_mut() {
        let Some(text) = &mut secret.value.0 else { continue };
        for (name, value) in &checkout.secret_variables {
            *text = text.replace(&placeholder(name), value);
        }
        // A build reads its secrets from there.
        project.variables.insert(secret.environment.clone(), text.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Loads a Compose file in a directory without `.env`, with one plain and one secret variable.
    fn prepare(text: &str) -> Result<(Project, Vec<String>)> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("compose.yaml"), text).unwrap();
        let variable = |name: &str, value: &str| [(name.to_owned(), value.to_owned())].into();
        let (variables, secret_variables) = (variable("COLOR", "'$red' #"), variable("KEY", "hunter2"));
        let checkout = Checkout { variables, secret_variables, ..Checkout::default() };
        let host = Files { inner: &LocalHost::default(), dir: dir.path(), variables: public(&checkout) };
        let request = crate::load::request(dir.path(), Some("app".into()))?;
        let mut project = gantry_compose::load(&request, &host).unwrap().project;
        let unused = unused(&project, &checkout).into_iter().cloned().collect();
        move_to_secrets(&mut project, &checkout)?;
        reveal(&mut project, &checkout);
        Ok((project, unused))
    }

    #[test]
    fn variables_reach_an_env_file_and_secret_ones_become_secrets() {
        for file in [".env", "[{path: .env, format: raw}]"] {
            let text = format!(
                "services: {{web: {{image: i, env_file: {file}, environment: {{URL: 'db://${{KEY}}@db'}}}}}}"
            );
            let (project, unused) = prepare(&text).unwrap();
            assert_eq!(project.services["web"].environment["COLOR"].as_deref(), Some("'$red' #"));
            let values = Vec::from_iter(project.secrets.values().map(|it| it.value.0.as_deref().unwrap()));
            assert_eq!((values, unused), (vec!["hunter2", "db://hunter2@db"], Vec::new()));
            assert!(!project.to_yaml().contains("hunter2"));
        }
    }

    #[test]
    fn a_secret_variable_is_refused_outside_the_environment() {
        for (text, key) in [
            ("services: {web: {image: i, command: [run, $KEY]}}", "services.web.command"),
            ("services: {web: {image: i, labels: {x-key: $KEY}}}", "services.web.labels.x-key"),
            ("services: {web: {image: i, x-gantry: {users: $KEY}}}", "services.web.x-gantry.users"),
            ("services: {web: {build: {args: [KEY]}}}", "services.web.build.args.KEY"),
            ("services: {web: {image: i, environment: ['$KEY=1']}}", "services.web.environment"),
            (
                "services: {web: {image: i, configs: [a]}}\nconfigs: {a: {environment: KEY}}",
                "configs.a.content",
            ),
        ] {
            let error = prepare(text).unwrap_err().to_string();
            assert!(error.contains(&format!("{key}: the variable KEY is secret")), "{error}");
        }
        let anchor = "x-env: &env {A: $KEY}\nservices: {web: {image: i, environment: *env}}";
        assert_eq!(prepare(anchor).unwrap().1, ["COLOR"]);
    }

    #[test]
    fn a_variable_that_is_only_mentioned_is_unused() {
        let text = "services: {web: {image: i, command: printenv COLOR $$COLOR, secrets: [a]}}\nsecrets: {a: {environment: KEY}}";
        assert_eq!(prepare(text).unwrap().1, ["COLOR"]);
    }
}
