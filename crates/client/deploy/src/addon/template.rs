//! The templates of the add-ons. Each is a directory with a Compose project, which is trusted and builds its
//! own images. Only these files know a particular database.
//!
//! | File | Merged |
//! |---|---|
//! | `compose.yaml` | Always. It declares the parameters, and its main service has the template's name |
//! | `common.yaml` | Always, both the template's and the one of all templates |
//! | `PARAMETER.yaml` | If that parameter is neither empty nor `false` |
//! | `upgrade.yaml`, `downgrade.yaml` | For the one deployment that changes the parameter `version` |
//! | `check.yaml` | For the one deployment that changes `settings`. It tries them before a member stops |
//!
//! The main service has a program `member`, with the commands `connect` and `import`. If it has a plan
//! `set-logins`, that plan gives the database the current content of the secrets `login1` and `login2`.

use crate::error::{Error, Result};
use crate::template::{Kind, Parameter, Template};
use gantry_compose::{Host, Project, ReadError, Request, Variables};
use gantry_model::digest::Digest;
use gantry_resources::addon::{BACKUP, SIZE};

/// The names of the templates, each with the variable in which clients usually expect the URL.
pub const TEMPLATES: [(&str, &str); 6] = [
    ("postgres", "DATABASE_URL"),
    ("mariadb", "DATABASE_URL"),
    ("valkey", "REDIS_URL"),
    ("rabbitmq", "AMQP_URL"),
    ("etcd", "ETCD_URL"),
    ("cassandra", "CASSANDRA_URL"),
];
/// The stored value that says which of the two logins the clients get: `1` or `2`.
pub(super) const LOGIN: &str = "login";
/// The stored value with the time of the last rebuild. It is a part of the images' tags, so that the previous
/// parameters lead to the previous images.
pub(super) const REBUILT_AT: &str = "rebuilt_at";
/// The directory in which the loader finds the files.
const ROOT: &str = "/templates/";

macro_rules! files {
    ($($path:literal)*) => { &[$(($path, include_str!(concat!("templates/", $path)))),*] };
}

#[rustfmt::skip]
const FILES: &[(&str, &str)] = files!(
    "common.yaml" "size.yaml"
    "cassandra/compose.yaml" "cassandra/ha.yaml" "cassandra/Dockerfile" "cassandra/member"
    "etcd/compose.yaml" "etcd/ha.yaml" "etcd/Dockerfile" "etcd/member"
    "mariadb/compose.yaml" "mariadb/Dockerfile" "mariadb/member"
    "postgres/compose.yaml" "postgres/ha.yaml" "postgres/fast_failover.yaml" "postgres/upgrade.yaml"
    "postgres/downgrade.yaml" "postgres/Dockerfile" "postgres/member" "postgres/main.py" "postgres/server.py"
    "postgres/patroni_member.py" "postgres/archive.py" "postgres/transfer.py" "postgres/common.yaml"
    "mariadb/check.yaml" "postgres/check.yaml" "valkey/check.yaml"
    "rabbitmq/compose.yaml" "rabbitmq/ha.yaml" "rabbitmq/Dockerfile" "rabbitmq/member"
    "valkey/compose.yaml" "valkey/ha.yaml" "valkey/Dockerfile" "valkey/member"
);

fn file(path: &str) -> Option<&'static str> {
    FILES.iter().find(|(own, _)| *own == path.trim_start_matches(ROOT)).map(|(_, content)| *content)
}

/// A [`Host`] with the files of the templates.
struct Files(Variables);

impl Host for Files {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        file(path).map(Vec::from).ok_or(ReadError::Missing)
    }

    fn variables(&self) -> Variables {
        self.0.clone()
    }
}

/// Returns the description and the parameters of a template.
pub fn describe(template: &str) -> Result<Template> {
    let text = file(&format!("{template}/compose.yaml"));
    let text =
        text.ok_or_else(|| Error::invalid(format!("this version of Gantry has no template {template}")))?;
    let mut parsed = Template::parse(text)?;
    let common = [
        (BACKUP, Kind::Boolean, false.into(), "Take backups. Backups must be set up first"),
        (SIZE, Kind::Size, "".into(), "Size of each member's volume, such as 20g"),
        ("memory", Kind::Size, "".into(), "Memory limit of each member, such as 2g"),
    ];
    parsed.parameters.extend(common.map(|(name, kind, default, description)| Parameter {
        name: name.to_owned(),
        kind,
        default,
        description: description.to_owned(),
        ..Parameter::default()
    }));
    Ok(parsed)
}

/// Returns whether a template has the file `NAME.yaml`.
pub(super) fn has_overlay(template: &str, name: &str) -> bool {
    file(&format!("{template}/{name}.yaml")).is_some()
}

/// Returns the project of the add-on `name`, which refers to no file. `values` has the parameters, and the
/// switches and variables of other overlays.
pub(super) fn project(template: &str, name: &str, values: &Variables) -> Result<Project> {
    let mut variables = values.clone();
    let user = if variables.entry(LOGIN.to_owned()).or_insert_with(|| "1".to_owned()) == "1" {
        "app"
    } else {
        "app2"
    };
    variables.insert("USER".to_owned(), user.to_owned());
    let parameters = describe(template)?.parameters;
    for size in parameters.iter().filter(|it| it.kind == Kind::Size) {
        if let Some(value) = variables.get_mut(&size.name).filter(|it| !it.is_empty()) {
            *value = format!("{}m", crate::units::parse_bytes(value)? >> 20);
        }
    }
    let switches = parameters.iter().map(|it| it.name.as_str()).chain(["upgrade", "downgrade", "check"]);
    let chosen =
        switches.filter(|it| values.get(*it).is_some_and(|value| !value.is_empty() && value != "false"));
    let paths = ["compose", "common"].into_iter().chain(chosen);
    let paths = paths.flat_map(|it| [format!("{ROOT}{template}/{it}.yaml"), format!("{ROOT}{it}.yaml")]);
    let files = paths.filter(|path| file(path).is_some()).collect();
    let request = Request {
        dir: format!("{ROOT}{template}"),
        files,
        name: Some(name.to_owned()),
        ..Request::default()
    };
    let mut project = gantry_compose::load(&request, &Files(variables))?.project;

    // Errors must not name these files, which the user does not have.
    project.files.clear();
    project.locations = gantry_compose::Locations::default();
    project.extensions.remove("x-template");
    for config in project.configs.values_mut() {
        config.content = file(&std::mem::take(&mut config.file)).unwrap_or_default().to_owned();
    }
    for service in project.services.values_mut() {
        let Some(build) = &mut service.build else { continue };
        let dir = std::mem::replace(&mut build.context, ".".to_owned());
        build.dockerfile.clear();
        file(&format!("{dir}/Dockerfile")).unwrap_or_default().clone_into(&mut build.dockerfile_inline);
        // A service keeps its image for as long as the name stays the same.
        let inputs =
            serde_json::json!([build.dockerfile_inline, build.args, values.get(REBUILT_AT)]).to_string();
        let tag = &Digest::from_content(inputs.as_bytes()).hex()[..12];
        service.image = format!("{name}-{}:{tag}", dir.trim_start_matches(ROOT));
    }
    Ok(project)
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_compose::application::{Facts, application};

    #[test]
    fn each_form_of_each_template_is_one_valid_compose_file() {
        for (name, _) in TEMPLATES {
            let template = describe(name).unwrap();
            let plain = template.values(&Variables::new(), &Variables::new()).unwrap();
            let switches = template.parameters.iter().filter(|it| it.kind == Kind::Boolean);
            let mut all = plain.clone();
            all.extend(switches.map(|it| (it.name.clone(), "true".to_owned())));
            let others = [("size", "1g"), ("memory", "1g"), ("upgrade", "true"), ("PREVIOUS_IMAGE", "old:1")];
            all.extend(others.map(|(key, value)| (key.to_owned(), value.to_owned())));
            for values in [plain, all] {
                let project = project(name, "db", &values).unwrap();
                let again =
                    crate::template::load(&project.to_yaml(), "db", Variables::new()).unwrap().project;
                assert!(again.configs.values().all(|it| !it.content.is_empty()), "{name}");
                let [first, second] = [project, again].map(|it| application(&it, &Facts::default()).unwrap());
                assert!(first.ignored.is_empty(), "{name}: {:?}", first.ignored);
                assert_eq!(first.configs, second.configs, "{name}");
                assert_eq!(first.generated_secrets, second.generated_secrets, "{name}");
                for (key, spec) in &first.services {
                    assert_eq!(spec.task_template, second.services[key].task_template, "{name}");
                }
            }
        }
    }
}
