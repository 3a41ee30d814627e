//! Templates in Dokploy's format: a Compose file, and a `template.toml` with variables, domains and files.
//!
//! The format follows the README of the repository Dokploy/templates. Variables and helpers, such as
//! `${password:32}`, become parameters. Domains become routes, and mounts of the files become configs.

mod variables;

use super::{Parameter, load};
use crate::error::{Error, Result};
use crate::routes;
use gantry_compose::model::{self, FileMount, MountKind, Volume};
use gantry_compose::{LoadedProject, Project, Variables};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use toml::Value;
use variables::{Budget, PARAMETER, Resolver, identifier};

/// Where the loader finds `../files`.
const FILES_DIR: &str = "/files";
/// Where it finds `.`.
const PROJECT_DIR: &str = "/template";
/// Each file may become a config of each mount.
const MAX_MOUNTS: usize = 250;
/// The longest chain of references in `env`.
const MAX_PASSES: usize = 16;
/// The network that all of Dokploy's applications share.
const SHARED_NETWORK: &str = "dokploy-network";

#[derive(Deserialize)]
struct Document {
    #[serde(default)]
    variables: toml::Table,
    config: Section,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Section {
    domains: Vec<Domain>,
    env: Option<Value>,
    mounts: Vec<File>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Domain {
    service_name: String,
    port: Option<Value>,
    host: String,
    path: String,
    strip_path: bool,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct File {
    file_path: String,
    content: String,
}

/// The section `config`, whose texts refer only to parameters.
#[derive(Debug, Clone)]
pub(super) struct Config {
    /// Each `host` is the name of a parameter.
    domains: Vec<Domain>,
    environment: Variables,
    files: Vec<File>,
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Integer(number) => number.to_string(),
        Value::Float(number) => number.to_string(),
        Value::Boolean(value) => value.to_string(),
        Value::Datetime(_) | Value::Array(_) | Value::Table(_) => String::new(),
    }
}

/// Reads `env`, which is a table, or a list of tables and lines. Dokploy writes it to `.env`, so quotes and
/// comments are not part of a value.
fn environment(value: &Value) -> Variables {
    let pair = |name: &str, value: &str| {
        let (name, value) = (name.trim(), value.trim());
        let is_end = |rest: &str| rest.is_empty() || rest.trim_start().starts_with('#');
        let quoted = ['"', '\''].into_iter().find_map(|quote| {
            let text = value.strip_prefix(quote)?;
            let (end, _) = text.match_indices(quote).find(|(at, _)| is_end(&text[at + 1..]))?;
            Some(if quote == '"' { text[..end].replace("\\n", "\n") } else { text[..end].to_owned() })
        });
        let value = quoted.unwrap_or_else(|| value.split(" #").next().unwrap_or_default().to_owned());
        let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
        // The others would choose files or the project's name.
        let is_safe = !name.starts_with("COMPOSE_") || name == "COMPOSE_PROFILES";
        (is_name && is_safe && !name.is_empty()).then(|| (name.to_owned(), value))
    };
    match value {
        Value::Table(table) => table.iter().filter_map(|(name, value)| pair(name, &text(value))).collect(),
        Value::Array(list) => list.iter().flat_map(environment).collect(),
        other => {
            text(other).split_once('=').and_then(|(name, value)| pair(name, value)).into_iter().collect()
        }
    }
}

fn is_name_part(it: char) -> bool {
    it.is_ascii_alphanumeric() || it == '_'
}

/// Turns `$NAME` into `${NAME}` if it is defined. Other dollar signs stay, as in the hash of a password.
fn with_braces(text: &str, is_defined: impl Fn(&str) -> bool) -> String {
    let mut pieces = text.split('$');
    let first = pieces.next().unwrap_or_default().to_owned();
    pieces.fold(first, |result, piece| {
        match piece.split_at(piece.find(|it| !is_name_part(it)).unwrap_or(piece.len())) {
            (name, rest) if is_defined(name) => result + "${" + name + "}" + rest,
            _ => result + "$" + piece,
        }
    })
}

/// Interpolates the entries of `.env` with each other, as Compose does. A table has no order, so each pass
/// resolves one more link of a chain of references. Also returns the unknown names that have no default.
fn interpolate(entries: &Variables, budget: &mut Budget) -> Result<(Variables, BTreeSet<String>)> {
    let (mut known, mut unknown) = (Variables::new(), BTreeSet::new());
    for _ in 0..MAX_PASSES {
        let mut next = Variables::new();
        for (name, text) in entries {
            let parts = text.split("$$").map(|part| {
                budget.substitute(&with_braces(part, |it| entries.contains_key(it)), |_, reference| {
                    let (other, default) = reference.split_once(":-").unwrap_or((reference, ""));
                    if other == reference && (other == name || !entries.contains_key(other)) {
                        unknown.insert(other.escape_debug().to_string());
                    }
                    let found = known.get(other).filter(|it| other != name && !it.is_empty());
                    Ok(Some(found.map_or(default, String::as_str).to_owned()))
                })
            });
            next.insert(name.clone(), parts.collect::<Result<Vec<_>>>()?.join("$"));
        }
        if std::mem::replace(&mut known, next) == known {
            break;
        }
    }
    Ok((known, unknown))
}

/// Reads a `template.toml`.
pub(super) fn parse(toml: &str) -> Result<(Vec<Parameter>, Config)> {
    let Document { variables, config: Section { mut domains, env, mounts: mut files } } =
        toml::from_str(toml).map_err(|error| {
            let line =
                error.span().and_then(|it| toml.get(..it.start)).map_or(0, |it| it.matches('\n').count());
            Error::invalid(format!("template.toml:{}: {}", line + 1, error.message().escape_debug()))
        })?;
    let mut resolver = Resolver::new(variables.iter().map(|(name, it)| (name.clone(), text(it))).collect());
    domains.retain(|it| !it.service_name.is_empty());
    for index in 0..domains.len() {
        let (earlier, rest) = domains.split_at_mut(index);
        let domain = &mut rest[0];
        domain.path = domain.path.trim_matches('/').to_owned();
        // Each `${domain}` is a new hostname.
        let is_taken = |name: &str| earlier.iter().any(|it| it.host == name && it.path == domain.path);
        domain.host = resolver.hostname(&domain.host, &domain.service_name, is_taken)?;
    }
    let mut environment = env.as_ref().map(environment).unwrap_or_default();
    let names = BTreeSet::from_iter(environment.keys().cloned());
    for (name, value) in &mut environment {
        let is_constant = !value.contains("$$") && with_braces(value, |it| names.contains(it)) == *value;
        *value = if is_constant { resolver.define(name, value)? } else { resolver.resolve(value, name)? };
    }
    for File { file_path, content } in &mut files {
        // A helper is named after its line's key, so that it keeps its value when the template adds a line.
        let lines = content.split_inclusive('\n').map(|line| {
            let before = line.split_once("${").map_or("", |(before, _)| before);
            let key = before.rsplit(|it| !is_name_part(it)).find(|it| (1..=32).contains(&it.len()));
            resolver.resolve(line, key.unwrap_or(file_path))
        });
        *content = lines.collect::<Result<_>>()?;
        *file_path = resolver.resolve(file_path, "path")?;
    }
    Ok((resolver.into_parameters(), Config { domains, environment, files }))
}

impl Config {
    /// Loads the Compose file as the application `name`. `values` has those of all parameters.
    pub fn load(&self, compose: &str, name: &str, values: &Variables) -> Result<LoadedProject> {
        let mut budget = Budget::default();
        let value_of = |reference: &str| values.get(reference.strip_prefix(PARAMETER)?);
        let mut entries = Variables::from([("APP_NAME".to_owned(), name.to_owned())]);
        for (name, text) in &self.environment {
            let escaped =
                budget.substitute(text, |_, name| Ok(value_of(name).map(|it| it.replace('$', "$$"))));
            entries.insert(name.clone(), escaped?);
        }
        let mut fill_in = |text: &str| budget.substitute(text, |_, name| Ok(value_of(name).cloned()));
        let mut files = BTreeMap::new();
        for file in self.files.iter().filter(|it| !it.file_path.is_empty()) {
            let path = Path::new(FILES_DIR).join(fill_in(&file.file_path)?.trim_start_matches('/'));
            files.insert(PathBuf::from_iter(path.components()), fill_in(&file.content)?);
        }
        let (variables, mut unknown) = interpolate(&entries, &mut budget)?;
        let LoadedProject { mut project, unset } = load(compose, name, variables)?;
        unknown.extend(unset);
        keep_apart(&mut project);
        replace_mounts(&mut project, files)?;
        self.add_routes(&mut project, values)?;
        Ok(LoadedProject { project, unset: Vec::from_iter(unknown) })
    }

    fn add_routes(&self, project: &mut Project, values: &Variables) -> Result<()> {
        if let Some(domain) = self.domains.iter().find(|it| !project.services.contains_key(&it.service_name))
        {
            return Err(Error::invalid(format!(
                "a domain names the unknown service {:?}",
                domain.service_name
            )));
        }
        for (key, service) in &mut project.services {
            let own = Vec::from_iter(self.domains.iter().filter(|it| it.service_name == *key));
            let hosts = own.iter().filter_map(|it| Some(format!("{}/{}", values.get(&it.host)?, it.path)));
            routes::set_hosts(service, &Vec::from_iter(hosts.map(|it| it.trim_end_matches('/').to_owned())));
            let port = |domain: &Domain| domain.port.as_ref().map(text);
            if !own.is_sorted_by(|one, other| port(one) == port(other)) {
                return Err(Error::invalid(format!(
                    "services.{key}: in a template, all domains of a service must have the same port"
                )));
            }
            service.extensions.set("x-gantry", "port", own.first().and_then(|it| port(it)).as_deref());
            let strips = own.iter().any(|it| it.strip_path && !it.path.is_empty());
            service.extensions.set("x-gantry", "strip", strips.then_some("true"));
        }
        Ok(())
    }
}

/// Removes the names that would be shared with other applications.
fn keep_apart(project: &mut Project) {
    for (key, volume) in project.volumes.iter_mut().filter(|(_, it)| !it.external) {
        volume.name = format!("{}_{key}", project.name);
    }
    project.networks.values_mut().filter(|it| it.name == SHARED_NETWORK).for_each(|it| it.external = false);
    for service in project.services.values_mut().filter(|it| !it.container_name.is_empty()) {
        let name = std::mem::take(&mut service.container_name);
        service.networks.values_mut().for_each(|it| it.get_or_insert_default().aliases.push(name.clone()));
    }
}

/// Replaces the bind mounts of relative paths. Files become configs, and writable directories become volumes.
fn replace_mounts(project: &mut Project, files: BTreeMap<PathBuf, String>) -> Result<()> {
    let config_key = |index: usize| format!("file-{index}");
    let mounts: usize = project.services.values().map(|it| it.volumes.len()).sum();
    if mounts > MAX_MOUNTS || files.len() > MAX_MOUNTS {
        return Err(Error::invalid(format!(
            "a template can have at most {MAX_MOUNTS} mounts and {MAX_MOUNTS} files"
        )));
    }
    let mut dirs = BTreeMap::<String, PathBuf>::new();
    for (key, service) in &mut project.services {
        let is_relative = |mount: &mut model::Mount| {
            let source = Path::new(&mount.source);
            mount.kind == MountKind::Bind
                && (source.starts_with(FILES_DIR) || source.starts_with(PROJECT_DIR))
        };
        for mount in Vec::from_iter(service.volumes.extract_if(.., is_relative)) {
            let (source, mut has_files) = (Path::new(&mount.source), false);
            for (index, (path, content)) in files.iter().enumerate() {
                let Ok(below) = path.strip_prefix(source) else { continue };
                let target = PathBuf::from_iter(Path::new(&mount.target).join(below).components());
                let target = target.to_string_lossy().into_owned();
                service.configs.push(FileMount { source: config_key(index), target, ..FileMount::default() });
                project.configs.entry(config_key(index)).or_insert_with(|| model::Config {
                    name: format!("{}_{}", project.name, config_key(index)),
                    content: content.clone(),
                    ..Default::default()
                });
                has_files = true;
            }
            if files.contains_key(source) || has_files && mount.read_only {
                continue;
            }
            let volume = identifier(&mount.source.replacen(PROJECT_DIR, "dir", 1));
            let overlaps = |(other_key, other): (&String, &PathBuf)| {
                other != source
                    && (*other_key == volume || other.starts_with(source) || source.starts_with(other))
            };
            if dirs.iter().any(overlaps) {
                return Err(Error::invalid(format!(
                    "services.{key}.volumes: the directory for {:?} overlaps another one, so it cannot be a volume",
                    mount.target
                )));
            }
            dirs.insert(volume.clone(), source.to_owned());
            let name = format!("{}_{volume}", project.name);
            project.volumes.insert(volume.clone(), Volume { name, ..Volume::default() });
            service.volumes.push(model::Mount {
                kind: MountKind::Volume,
                source: volume,
                bind: None,
                ..mount
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::template::Template;
    use gantry_compose::Project;
    use gantry_resources::catalog::CatalogTemplate;

    fn load(toml: &str, compose: &str) -> Result<(Template, Project), String> {
        let stored = CatalogTemplate { dokploy: Some(toml.to_owned()), ..CatalogTemplate::default() };
        let template = Template::from_stored(&stored).map_err(|it| it.sentence())?;
        let hostnames =
            template.hostnames().map(|it| (it.to_owned(), format!("{}.test", it.replace('_', "-"))));
        let values = template.values(&hostnames.collect(), &Default::default()).unwrap();
        let project = template.project(compose, "app", &values).map_err(|it| it.sentence())?;
        Ok((template, project.project))
    }

    const WEB: &str = "services: {web: {image: i, env_file: .env}, api: {image: i}}";

    #[test]
    fn unknown_variables_are_reported() {
        let toml = r#"config.env = {A = "${TYPO}", B = "${A}${OTHER:-b}"}"#;
        let stored = CatalogTemplate { dokploy: Some(toml.to_owned()), ..CatalogTemplate::default() };
        let compose = "services: {web: {image: i, command: ['${B}', '${MISSING}']}}";
        let loaded = Template::from_stored(&stored).unwrap().project(compose, "app", &Default::default());
        assert_eq!(loaded.unwrap().unset, ["MISSING", "TYPO"]);
    }

    #[test]
    fn a_required_variable_is_named_with_its_flag() {
        let error =
            load(r#"config.env = {TOKEN = ""}"#, "services: {web: {image: '${TOKEN:?}'}}").unwrap_err();
        assert!(error.starts_with("compose.yaml:1") && error.ends_with("--set TOKEN=VALUE"), "{error}");
    }

    #[test]
    fn all_forms_of_env_give_the_same_variables() {
        for env in [
            r#"{A = "${a}", B = 2, C = "${A}-${UNSET:-c}"}"#,
            r##"["# A comment", "A='${a}'", "", "B=2 # two", "C=${A}-${UNSET:-c}", "COMPOSE_FILE=other"]"##,
            r#"[{A = "${a}"}, {B = 2}, "C=${A}-c"]"#,
        ] {
            let (_, project) = load(&format!("variables.a = '$1 \"x'\nconfig.env = {env}"), WEB).unwrap();
            let found = project.services["web"].environment.iter();
            let found = found.map(|(name, value)| format!("{name}={}", value.as_deref().unwrap()));
            assert_eq!(Vec::from_iter(found), ["A=$1 \"x", "APP_NAME=app", "B=2", "C=$1 \"x-c"], "{env}");
        }
    }

    #[test]
    fn env_follows_the_rules_of_a_dotenv_file() {
        let toml =
            r#"config.env = ['A=${B}a', 'B=${C}b', 'C="c" # one', 'D=$C $$C $2y$x', 'E="1\n2"', 'F=$F.']"#;
        let (_, project) = load(toml, WEB).unwrap();
        let found =
            ["A", "D", "E", "F"].map(|name| project.services["web"].environment[name].clone().unwrap());
        assert_eq!(found, ["cba", "c $C $2y$x", "1\n2", "."]);
    }

    #[test]
    fn a_helper_in_a_file_is_named_after_its_key() {
        let toml = r#"config.mounts = [{filePath = "f", content = "salt: '${hash}'\n${uuid}\nkey=${hash}"}]"#;
        let (template, _) = load(toml, WEB).unwrap();
        assert_eq!(Vec::from_iter(template.passwords().map(|it| &it.name)), ["salt", "f", "key"]);
    }

    #[test]
    fn the_user_chooses_every_hostname() {
        let toml = r#"
            variables = {main = "${domain}", alias = "${main}", unused = "${domain}"}
            config.env = {URLS = "http://${main} http://api.${main}/v1 https://myapi.${main} http://${main}:81"}
            config.domains = [
                {serviceName = "web", port = 80, host = "${alias}", path = "/"},
                {serviceName = "api", port = "81", host = "api.${main}", path = "/v1", stripPath = true},
                {serviceName = "api", port = 81, host = "bank.example.org"},
            ]"#;
        let (template, project) = load(toml, WEB).unwrap();
        assert_eq!(Vec::from_iter(template.hostnames()), ["main", "api_domain", "api_domain_2"]);
        assert_eq!(
            project.services["web"].environment["URLS"].as_deref(),
            Some("https://main.test https://api-domain.test/v1 https://myapi.main.test http://main.test:81")
        );
        assert_eq!(
            project.services["api"].extensions.strings("x-gantry"),
            serde_json::json!({"host": "api-domain.test/v1,api-domain-2.test", "port": "81", "strip": "true"})
        );
        assert!(load(&toml.replace("port = 81", "port = 82"), WEB).unwrap_err().contains("the same port"));
    }

    #[test]
    fn helpers_become_passwords() {
        let toml = r#"
            [variables]
            password = "${password:20}"
            claims = '{"exp": ${timestamps:2030-01-01T00:00:00Z}}'
            [config.env]
            A = "${password}"
            B = "base64:${base64:32}"
            C = "${jwt:password:claims}"
            D = "${hash}${uuid}""#;
        let (template, _) = load(toml, WEB).unwrap();
        assert_eq!(
            Vec::from_iter(template.passwords().map(|it| format!("{} {}", it.name, it.format))),
            [
                "password alphanumeric:20",
                "B base64:32",
                r#"C jwt:password:{"exp":1893456000}"#,
                "D hex:8",
                "D_2 uuid"
            ]
        );
    }

    #[test]
    fn files_become_configs_and_directories_become_volumes() {
        let toml = r#"config.env.shell_variable = "other"
        config.mounts = [
            {filePath = "/etc/a.conf", content = "${shell_variable} {{x}}"},
            {filePath = "etc/sub/b.conf", content = ""},
        ]"#;
        let with_mounts =
            |mounts: &str| load(toml, &format!("services: {{web: {{image: i, volumes: [{mounts}]}}}}"));
        let (_, project) =
            with_mounts("../files/etc/a.conf:/a, ../files/etc/sub:/ro:ro, ../files/etc:/rw, ./x:/x").unwrap();
        let web = &project.services["web"];
        let configs = web.configs.iter().map(|it| (&*it.target, &*project.configs[&it.source].content));
        let content = "${shell_variable} {{x}}";
        assert_eq!(
            Vec::from_iter(configs),
            [("/a", content), ("/ro/b.conf", ""), ("/rw/a.conf", content), ("/rw/sub/b.conf", "")]
        );
        assert_eq!(Vec::from_iter(web.volumes.iter().map(|it| &*it.source)), ["files_etc", "dir_x"]);
        assert!(with_mounts("../files/d:/a, ../files/d/e:/b").unwrap_err().contains("overlaps"));
    }

    #[test]
    fn references_cannot_grow_without_limit() {
        let levels = (1..40).map(|level| format!("v{level} = '${{v{0}}}${{v{0}}}'\n", level - 1));
        let toml =
            format!("config.env.A = '${{v39}}'\n[variables]\nv0 = 'text'\n{}", String::from_iter(levels));
        assert!(load(&toml, WEB).unwrap_err().contains("variables"));
        assert!(
            load("config.env = 'A'\nconfig.env = 'B'", WEB).unwrap_err().starts_with("template.toml:2: ")
        );
    }
}
