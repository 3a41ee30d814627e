//! The `ingress-config` kind. Its spec is defined in `gantry_model`, because the reverse proxy reads it.

use crate::constraint::Constraints;
use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::ingress_config::{DEFAULT_NAME, IngressConfig};
use serde_json::Value;

impl Resource for IngressConfig {
    const KIND: &'static str = "ingress-config";
    const NOUN: &'static str = "ingress configuration";
    const DESCRIPTION: &'static str = "Defaults and shared middlewares of HTTP ingress";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Setting;
    type Spec = Self;
    type Status = ();

    /// Does not check the options of middlewares. The API server does, with the reverse proxy's parser.
    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        if metadata.name != DEFAULT_NAME {
            return Err(FieldError::new("name", format!("must be {DEFAULT_NAME}")));
        }
        let config: Self = from_value(spec)?;
        if !Constraints::parse(&config.constraints)
            .map_err(|it| FieldError::new("Constraints", it))?
            .are_trusted()
        {
            let reason =
                "expected node.labels.KEY, node.role, node.hostname or node.id, which a worker cannot forge";
            return Err(FieldError::new("Constraints", reason));
        }
        check_names("Middlewares", config.middlewares.keys())?;
        check_names("ServersTransports", config.servers_transports.keys())?;
        for (field, entry_point) in [("HTTP", &config.http), ("HTTPS", &config.https)] {
            check_names(&format!("{field}.Names"), entry_point.names.iter())?;
            if let Some(name) =
                entry_point.middlewares.iter().find(|name| !config.middlewares.contains_key(*name))
            {
                let reason = format!(
                    "{name} is not a shared middleware. Define it, or remove it from the default middlewares"
                );
                return Err(FieldError::new(&format!("{field}.Middlewares"), reason));
            }
        }
        if let Some(name) = config.https.names.iter().find(|name| config.http.names.contains(name)) {
            return Err(FieldError::new("HTTPS.Names", format!("{name} also names the HTTP entry point")));
        }
        Ok(config)
    }
}

fn check_names<'a>(field: &str, mut names: impl Iterator<Item = &'a String>) -> Result<(), FieldError> {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    match names.find(|name| name.is_empty() || !name.bytes().all(is_allowed)) {
        Some(name) => Err(FieldError::new(
            field,
            format!("invalid name {name:?}: use lowercase letters, digits, - and _"),
        )),
        None => Ok(()),
    }
}

/// Hides the option values of the middlewares in a spec, which may hold password hashes and tokens.
pub fn redact_middlewares(spec: &mut Value) {
    let Some(middlewares) = spec.get_mut("Middlewares").and_then(Value::as_object_mut) else { return };
    for options in middlewares.values_mut().filter_map(Value::as_object_mut) {
        options.values_mut().for_each(|value| *value = "<redacted>".into());
    }
}
