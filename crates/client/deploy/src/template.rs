//! Templates: single Compose files that declare their parameters in `x-template`.
//!
//! Templates are untrusted. They are loaded without access to files, variables or the network, and the result
//! is deployed under the server's confinement.

mod dokploy;
mod passwords;

use crate::error::{Error, Result};
use crate::{routes, untrusted};
use gantry_compose::{Host, LoadedProject, ReadError, Request, Variables};
use gantry_resources::catalog::{CatalogTemplate, is_website};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// The path under which the loader finds the template.
const FILE: &str = "/template/compose.yaml";
const ENV_FILE: &str = "/template/.env";
const KEY: &str = "x-template";
const MAX_PARAMETERS: usize = 500;

/// The content of `x-template`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all(serialize = "PascalCase"))]
pub struct Template {
    /// One line about the application.
    pub description: String,
    /// Words to search by.
    pub tags: Vec<String>,
    /// The URL of the application's home page.
    pub website: String,
    /// The parameters, in the order of the form.
    pub parameters: Vec<Parameter>,
    #[serde(skip)]
    dokploy: Option<dokploy::Config>,
}

/// A value that the user chooses, or a generated password.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all(serialize = "PascalCase"))]
pub struct Parameter {
    /// The variable, or for a password, the key of the secret.
    pub name: String,
    /// Which values are valid.
    #[serde(rename(deserialize = "type", serialize = "Type"))]
    pub kind: Kind,
    /// The help text.
    pub description: String,
    /// The value if none is given. `null` makes the parameter required, and `""` makes it optional.
    pub default: Value,
    /// The values of a choice.
    pub options: Vec<String>,
    /// Whether a password is printed when it is generated.
    pub show: bool,
    /// How a password is generated, as in `GeneratedSecret`. The key of a token is another parameter.
    pub format: String,
    /// For a boolean, another one that must be true for this one to be true.
    pub requires: String,
}

/// The type of a parameter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs)]
pub enum Kind {
    #[default]
    String,
    Integer,
    Boolean,
    Choice,
    Port,
    Hostname,
    Size,
    Password,
}

impl Parameter {
    /// Returns the default as text, or `None` if the parameter is required.
    pub fn default_text(&self) -> Option<String> {
        match &self.default {
            Value::Null => None,
            Value::String(text) => Some(text.clone()),
            other => Some(other.to_string()),
        }
    }

    fn check(&self, value: &str) -> Result<()> {
        let (is_valid, expected) = match self.kind {
            _ if value.is_empty() && self.default == "" => return Ok(()),
            Kind::String => (!value.is_empty() && is_printable(value), "one line of text".to_owned()),
            Kind::Integer => (value.parse::<i64>().is_ok(), "an integer".to_owned()),
            Kind::Boolean => (matches!(value, "true" | "false"), "true or false".to_owned()),
            Kind::Choice => (self.options.iter().any(|it| it == value), self.options.join(" or ")),
            Kind::Port => (value.parse::<u16>().is_ok_and(|it| it > 0), "a port from 1 to 65535".to_owned()),
            Kind::Hostname => (
                gantry_model::ingress_config::is_dns_name(value),
                "a hostname, such as app.example.org".to_owned(),
            ),
            Kind::Size => (
                crate::units::parse_bytes(value).is_ok_and(|it| it >= 1 << 20),
                "a size, such as 2g".to_owned(),
            ),
            Kind::Password => (false, "no value, because passwords are generated".to_owned()),
        };
        is_valid
            .then_some(())
            .ok_or_else(|| Error::invalid(format!("parameter {}: expected {expected}", self.name)))
    }
}

fn is_printable(text: &str) -> bool {
    !text.contains(char::is_control)
}

/// A [`Host`] with nothing but the template and its parameters.
struct Sandbox<'a>(&'a str, Variables);

impl Host for Sandbox<'_> {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        // A name without a value is taken from the environment, so no value needs quotes.
        let names = self.1.keys().filter(|name| !name.starts_with("COMPOSE_"));
        match path {
            FILE => Ok(self.0.into()),
            ENV_FILE => Ok(names.flat_map(|name| format!("{name}\n").into_bytes()).collect()),
            _ => Err(ReadError::Missing),
        }
    }

    fn variables(&self) -> Variables {
        self.1.clone()
    }
}

fn request(name: &str) -> Request {
    let (dir, files) = ("/template".to_owned(), vec![FILE.to_owned()]);
    Request { dir, files, name: Some(name.to_owned()), ..Request::default() }
}

/// Returns the name of an application's volume, network or password. With underscores in it, the key
/// `db_data` of the application `erp` would name the volume `data` of `erp_db`.
pub fn object_name(application: &str, key: &str) -> String {
    format!("{application}_{}", key.replace('_', "-"))
}

/// Loads a self-contained Compose file as the application `name`.
pub fn load(text: &str, name: &str, variables: Variables) -> Result<LoadedProject> {
    Ok(gantry_compose::load(&request(name), &Sandbox(text, variables))?)
}

impl Template {
    /// Reads `x-template` from a Compose file.
    pub fn parse(text: &str) -> Result<Self> {
        let raw = gantry_compose::raw(&request("template"), &Sandbox(text, Variables::default()))?;
        let document: Value = serde_json::from_str(&raw.to_json()).unwrap_or_default();
        let invalid = |reason: &dyn std::fmt::Display| Error::invalid(format!("{KEY}: {reason}"));
        let section = document.get(KEY).ok_or_else(|| invalid(&"the Compose file has no such section"))?;
        let template: Self = gantry_resources::from_value(section).map_err(|error| invalid(&error))?;
        template.checked()
    }

    /// Reads a template of a catalog, in either format.
    pub fn from_stored(stored: &CatalogTemplate) -> Result<Self> {
        let Some(text) = &stored.dokploy else { return Self::parse(&stored.compose) };
        let (parameters, config) = dokploy::parse(text)?;
        Self { parameters, dokploy: Some(config), ..Self::summary(stored) }.checked()
    }

    /// Returns what a list shows of a template, which needs no parsing.
    pub fn summary(CatalogTemplate { description, tags, website, .. }: &CatalogTemplate) -> Self {
        Self {
            description: description.clone(),
            tags: tags.clone(),
            website: website.clone(),
            ..Self::default()
        }
    }

    fn checked(self) -> Result<Self> {
        let invalid = |reason: &dyn std::fmt::Display| Error::invalid(format!("{KEY}: {reason}"));
        let mut texts = [&self.tags[..], &[self.description.clone(), self.website.clone()]].concat();
        if !self.website.is_empty() && !is_website(&self.website) {
            return Err(invalid(&"the website must start with https:// or http://"));
        }
        if self.parameters.len() > MAX_PARAMETERS {
            return Err(invalid(&format_args!("a template can have at most {MAX_PARAMETERS} parameters")));
        }
        for (index, parameter) in self.parameters.iter().enumerate() {
            let name = &parameter.name;
            let is_name = name.starts_with(|it: char| it.is_ascii_alphabetic())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
                && !name.starts_with("COMPOSE_");
            if !is_name || self.parameters[..index].iter().any(|other| other.name == *name) {
                return Err(invalid(&format_args!("the parameter name {name:?} is invalid or used twice")));
            }
            // The default could be another application's hostname.
            if parameter.kind == Kind::Hostname && parameter.default_text().is_some_and(|it| !it.is_empty()) {
                return Err(invalid(&format_args!(
                    "the hostname {name} can have no default other than \"\""
                )));
            }
            texts.extend(parameter.options.iter().chain([&parameter.description]).cloned());
            parameter.default_text().map_or(Ok(()), |default| parameter.check(&default))?;
        }
        match texts.iter().all(|text| is_printable(text)) {
            true => Ok(self),
            false => Err(invalid(&"descriptions and options must be single lines of text")),
        }
    }

    /// Returns the parameters that are generated.
    pub fn passwords(&self) -> impl Iterator<Item = &Parameter> {
        self.parameters.iter().filter(|it| it.kind == Kind::Password)
    }

    /// Returns the names of the parameters that are hostnames.
    pub fn hostnames(&self) -> impl Iterator<Item = &str> {
        self.parameters.iter().filter(|it| it.kind == Kind::Hostname).map(|it| it.name.as_str())
    }

    /// Returns the checked value of each parameter: from `given`, else from `earlier`, else its default.
    pub fn values(&self, given: &Variables, earlier: &Variables) -> Result<Variables> {
        if let Some(name) = given.keys().find(|name| self.parameters.iter().all(|it| it.name != **name)) {
            return Err(Error::invalid(format!(
                "the template has no parameter {name}. See `gantry catalog show`"
            )));
        }
        let value = |parameter: &Parameter| {
            let name = &parameter.name;
            let value = given.get(name).or(earlier.get(name)).cloned().or_else(|| parameter.default_text());
            let value = value.ok_or_else(|| {
                Error::invalid(format!("parameter {name} is required. Add --set {name}=VALUE"))
            })?;
            parameter.check(&value).map(|()| (name.clone(), value))
        };
        let wanted =
            self.parameters.iter().filter(|it| it.kind != Kind::Password || given.contains_key(&it.name));
        let values: Variables = wanted.map(value).collect::<Result<_>>()?;
        let is_true = |name: &String| values.get(name).is_some_and(|it| it == "true");
        match self
            .parameters
            .iter()
            .find(|it| !it.requires.is_empty() && is_true(&it.name) && !is_true(&it.requires))
        {
            Some(it) => Err(Error::invalid(format!("parameter {} requires {}=true", it.name, it.requires))),
            None => Ok(values),
        }
    }

    /// Returns the project of the application `name`. Each password is a generated secret.
    pub fn project(&self, text: &str, name: &str, values: &Variables) -> Result<LoadedProject> {
        let passwords = Vec::from_iter(self.passwords());
        let variables = values.clone().into_iter().chain(passwords::placeholders(&passwords)).collect();
        let loaded = match &self.dokploy {
            Some(config) => config.load(text, name, &variables),
            None => load(text, name, variables),
        };
        let LoadedProject { mut project, unset } = loaded.map_err(|error| {
            let text = error.sentence().replace(FILE, "compose.yaml");
            let empty = values
                .iter()
                .find(|(name, value)| value.is_empty() && text.contains(&format!("variable {name} ")));
            Error::invalid(empty.map_or(text.clone(), |(name, _)| format!("{text}. Add --set {name}=VALUE")))
        })?;
        untrusted::check(&project, "a template")?;
        let refuse =
            |key: String, reason: &str| Err(Error::invalid(format!("{key}: in a template, {reason}")));
        if let Some((key, _)) =
            project.volumes.iter().find(|(key, it)| it.external || it.name != format!("{name}_{key}"))
        {
            // `object_name` keeps the name apart from those of other applications with the same prefix.
            return refuse(format!("volumes.{key}"), "a volume cannot be external or have a name");
        }
        if let Some((key, _)) = project.configs.iter().find(|(_, config)| !config.file.is_empty()) {
            return refuse(format!("configs.{key}.file"), "use content instead");
        }
        for (kind, keys) in [
            ("volumes", Vec::from_iter(project.volumes.keys())),
            ("networks", Vec::from_iter(project.networks.keys())),
        ] {
            let mut names = BTreeSet::new();
            if let Some(key) = keys.into_iter().find(|key| !names.insert(object_name(name, key))) {
                return refuse(format!("{kind}.{key}"), "two keys must differ in more than _ and -");
            }
        }
        if let Some(key) = project.secrets.keys().find(|key| passwords.iter().all(|it| it.name != **key)) {
            return refuse(format!("secrets.{key}"), "each secret must be a parameter of type password");
        }
        let hostnames: Vec<&String> = self.hostnames().filter_map(|name| values.get(name)).collect();
        for (key, service) in &mut project.services {
            if service.build.is_some() {
                return refuse(format!("services.{key}.build"), "use an image instead");
            }
            // A route for another application's hostname would receive a share of its requests.
            let mut hosts = routes::hosts(service);
            hosts.retain(|route| !route.starts_with('/'));
            if hosts
                .iter()
                .any(|route| hostnames.iter().all(|it| route.split('/').next() != Some(it.as_str())))
            {
                return refuse(format!("services.{key}.x-gantry.host"), "use a parameter of type hostname");
            }
            routes::set_hosts(service, &hosts);
        }
        passwords::move_to_secrets(&mut project, &passwords)?;
        Ok(LoadedProject { project, unset })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_compose::Project;

    const HEAD: &str = "x-template:
  parameters:
    - {name: HOST, type: hostname, default: ''}
    - {name: SIZE, type: integer, default: 2}
    - {name: TITLE}
    - {name: key, type: password}
";

    fn project(body: &str, given: &[(&str, &str)]) -> Result<Project, String> {
        let text = format!("{HEAD}{body}");
        let given = given.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let load = || {
            let template = Template::parse(&text)?;
            template.project(&text, "app", &template.values(&given, &Variables::default())?)
        };
        load().map(|it| it.project).map_err(|error| error.sentence())
    }

    #[test]
    fn template_parameters_are_checked_and_stay_values() {
        let body = "services: {a: {image: i, environment: ['T=${TITLE}', 'P=${PATH}'], secrets: [key], \
                    x-gantry: {host: '${HOST}', port: 80}}}\nsecrets: {key: {external: true, name: other}}";
        let title = "'], privileged: true, a: ['${SIZE}";
        let loaded = project(body, &[("TITLE", title)]).unwrap();
        let variable = |name: &str| loaded.services["a"].environment[name].clone().unwrap();
        assert_eq!((variable("T").as_str(), variable("P").as_str()), (title, ""));
        assert_eq!(loaded.secrets["key"].name, "app_key");
        assert!(project(body, &[]).unwrap_err().contains("TITLE is required"));
        for wrong in [("SIZE", "two"), ("HOST", "a.org,b.org"), ("key", "x"), ("OTHER", "x")] {
            assert!(project(body, &[("TITLE", "t"), wrong]).unwrap_err().contains(wrong.0), "{wrong:?}");
        }
    }

    #[test]
    fn a_template_cannot_choose_its_hostname_or_another_applications_password() {
        let text = "x-template: {parameters: [{name: H, type: hostname, default: bank.test}]}";
        assert!(Template::parse(text).unwrap_err().sentence().contains("no default"));
        let text = "x-template: {parameters: [{name: db_key, type: password}]}
services: {a: {image: i, secrets: [db_key]}}
secrets: {db_key: {external: true}}";
        let project =
            Template::parse(text).unwrap().project(text, "crm", &Variables::default()).unwrap().project;
        assert_eq!(project.secrets["db_key"].name, "crm_db-key");
    }

    #[test]
    fn a_template_cannot_read_files_or_take_secrets_and_hostnames() {
        for (keys, top, expected) in [
            ("env_file: /etc/passwd", "", "/etc/passwd"),
            ("", "include: ['oci://example.org/a']", "oci://example.org/a"),
            ("build: /etc", "", "a.build"),
            ("configs: [c]", "configs: {c: {file: /etc/passwd}}", "configs.c.file"),
            ("secrets: [s]", "secrets: {s: {external: true}}", "secrets.s"),
            ("x-gantry: {host: bank.example.org}", "", "x-gantry.host"),
            ("volumes: ['a_b:/a', 'a-b:/b']", "volumes: {a_b: {}, a-b: {}}", "two keys must differ"),
        ] {
            let loaded = project(&format!("services: {{a: {{image: i, {keys}}}}}\n{top}"), &[("TITLE", "t")]);
            assert!(
                loaded.as_ref().is_err_and(|error| error.contains(expected)),
                "{keys}: {:?}",
                loaded.err()
            );
        }
    }
}
