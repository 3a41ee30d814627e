//! Converts a task's secrets and configs into container files, expanding their templates. Performs no I/O.

use super::SpecError;
use base64::Engine as _;
use gantry_cluster::executor::TaskContext;
use gantry_engine::InjectedFile;
use gantry_model::secret::DataSpec;
use gantry_model::service::{ContainerSpec, FileTarget};
use gantry_model::task_template::{TaskValues, TemplateError};
use serde_json::Value;

/// The maximum size of a task's files. A small spec can mount one large config at thousands of targets.
const MAX_TOTAL_BYTES: usize = 64 << 20;

/// A secret or config referenced by a task, with its data from the assignment.
struct Payload<'a> {
    kind: &'static str,
    name: &'a str,
    /// Base directory for relative targets.
    dir: &'static str,
    target: &'a FileTarget,
    spec: Option<&'a DataSpec>,
}

/// Returns the secret and config files to inject into a task's container.
pub fn files(
    context: &TaskContext,
    spec: &ContainerSpec,
    values: &TaskValues,
) -> Result<Vec<InjectedFile>, SpecError> {
    let payloads = payloads(context, spec);
    let mut left = MAX_TOTAL_BYTES;
    let file = |payload: &Payload<'_>| {
        let file = payload.file(&payloads, spec, values)?;
        left = left.checked_sub(file.data.len()).ok_or(SpecError::FilesTooLarge(MAX_TOTAL_BYTES >> 20))?;
        Ok(file)
    };
    payloads.iter().map(file).collect()
}

fn payloads<'a>(context: &'a TaskContext, spec: &'a ContainerSpec) -> Vec<Payload<'a>> {
    let secrets = spec.secrets.iter().filter_map(|reference| {
        let found = context.secrets.iter().find(|secret| secret.id == reference.secret_id);
        Some(Payload {
            kind: "secret",
            name: &reference.secret_name,
            dir: "/run/secrets",
            target: reference.file.as_ref()?,
            spec: found.map(|secret| &secret.spec),
        })
    });
    let configs = spec.configs.iter().filter_map(|reference| {
        let found = context.configs.iter().find(|config| config.id == reference.config_id);
        Some(Payload {
            kind: "config",
            name: &reference.config_name,
            dir: "",
            target: reference.file.as_ref()?,
            spec: found.map(|config| &config.spec),
        })
    });
    secrets.chain(configs).collect()
}

impl Payload<'_> {
    fn data(&self) -> Result<Vec<u8>, SpecError> {
        let (kind, name) = (self.kind, || self.name.to_owned());
        let spec = self.spec.ok_or_else(|| SpecError::Missing { kind, name: name() })?;
        base64::engine::general_purpose::STANDARD.decode(&spec.data).map_err(|source| SpecError::Malformed {
            kind,
            name: name(),
            source,
        })
    }

    fn wanted(&self) -> &str {
        if self.target.name.is_empty() { self.name } else { &self.target.name }
    }

    fn file(
        &self,
        all: &[Payload<'_>],
        container: &ContainerSpec,
        values: &TaskValues,
    ) -> Result<InjectedFile, SpecError> {
        let mut data = self.data()?;
        if self.spec.is_some_and(|spec| spec.templating.is_some()) {
            let text = String::from_utf8_lossy(&data).into_owned();
            let functions = |name: &str, operands: &[Value]| function(all, container, values, name, operands);
            let filled = values.expand_with(&text, &functions).map_err(|source| SpecError::Payload {
                kind: self.kind,
                name: self.name.to_owned(),
                source,
            })?;
            data = filled.into_bytes();
        }
        let wanted = self.wanted();
        let path = if wanted.starts_with('/') { wanted.to_owned() } else { format!("{}/{wanted}", self.dir) };
        let owner = |text: &str| match text {
            "" => Ok(0),
            text => text.parse().map_err(|_| SpecError::Owner {
                kind: self.kind,
                name: self.name.to_owned(),
                owner: text.to_owned(),
            }),
        };
        let (uid, gid) = (owner(&self.target.uid)?, owner(&self.target.gid)?);
        let mode = if self.target.mode == 0 { 0o444 } else { self.target.mode & 0o7777 };
        Ok(InjectedFile { path, data, uid, gid, mode })
    }
}

/// An error from a template function.
#[derive(Debug, thiserror::Error)]
enum FunctionError {
    #[error("expected exactly one name argument")]
    Operands,
    #[error("{kind} target {target} not found")]
    NoTarget { kind: String, target: String },
    #[error(transparent)]
    Environment(TemplateError),
    #[error(transparent)]
    Payload(SpecError),
}

/// Evaluates a call to the template function `env`, `secret` or `config`. The argument of `secret` and
/// `config` is the target file name in the container.
fn function(
    all: &[Payload<'_>],
    container: &ContainerSpec,
    values: &TaskValues,
    name: &str,
    operands: &[Value],
) -> Option<Result<Value, FunctionError>> {
    if !matches!(name, "env" | "secret" | "config") {
        return None;
    }
    let [Value::String(wanted)] = operands else { return Some(Err(FunctionError::Operands)) };
    if name == "env" {
        let mut pairs = container.env.iter().filter_map(|line| line.split_once('='));
        let found = pairs.rfind(|(key, _)| key == wanted).map_or("", |(_, value)| value);
        // The environment may itself contain templates.
        return Some(values.expand(found).map(Value::from).map_err(FunctionError::Environment));
    }
    let found = all.iter().find(|payload| payload.kind == name && payload.wanted() == wanted);
    let found =
        found.ok_or_else(|| FunctionError::NoTarget { kind: name.to_owned(), target: wanted.clone() });
    let data = found.and_then(|payload| payload.data().map_err(FunctionError::Payload));
    Some(data.map(|data| Value::from(String::from_utf8_lossy(&data).into_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::id::{ConfigId, SecretId};
    use gantry_model::secret::{Config, Secret};
    use gantry_model::service::{ConfigReference, SecretReference};
    use gantry_model::task_template::TemplateInput;
    use serde_json::json;
    use std::collections::BTreeMap;

    fn target(name: &str) -> Option<FileTarget> {
        Some(FileTarget { name: name.into(), ..FileTarget::default() })
    }

    #[test]
    fn a_payload_s_template_sees_the_environment_and_the_other_payloads() {
        let spec = ContainerSpec {
            env: vec!["HOST={{.Node.Hostname}}".into()],
            secrets: vec![SecretReference {
                file: target("pass"),
                secret_id: SecretId::parse("s1").unwrap(),
                secret_name: "pass-v1".into(),
            }],
            configs: vec![ConfigReference {
                file: target("/etc/app"),
                config_id: ConfigId::parse("c1").unwrap(),
                config_name: "app".into(),
                ..ConfigReference::default()
            }],
            ..ContainerSpec::default()
        };
        // The base64 text means "hidden". The other text is the template.
        let secret = DataSpec { name: "pass-v1".into(), data: "aGlkZGVu".into(), ..DataSpec::default() };
        let text = r#"{{.Task.Slot}} {{env "HOST"}} {{secret "pass"}}"#;
        let data = base64::engine::general_purpose::STANDARD.encode(text);
        let templating = serde_json::from_value(json!({"Name": "golang"})).unwrap();
        let config = DataSpec { name: "app".into(), data, templating, ..DataSpec::default() };
        let context = TaskContext {
            task: Default::default(),
            node_id: gantry_model::id::NodeId::parse("n1").unwrap(),
            hostname: "host1".into(),
            secrets: vec![Secret { id: SecretId::parse("s1").unwrap(), spec: secret, ..Secret::default() }],
            configs: vec![Config { id: ConfigId::parse("c1").unwrap(), spec: config, ..Config::default() }],
        };
        let values = TaskValues::from_input(&TemplateInput {
            service_id: "s",
            service_name: "web",
            service_labels: &BTreeMap::new(),
            node_id: "n1",
            hostname: "host1",
            platform: ("linux", "x86_64"),
            task_id: "t",
            task_name: "web.2.t",
            slot: "2",
        });
        let files = files(&context, &spec, &values).unwrap();
        let texts: Vec<(&str, &[u8])> = files.iter().map(|f| (f.path.as_str(), f.data.as_slice())).collect();
        assert_eq!(
            texts,
            [("/run/secrets/pass", b"hidden".as_slice()), ("/etc/app", b"2 host1 hidden".as_slice())]
        );
    }
}
