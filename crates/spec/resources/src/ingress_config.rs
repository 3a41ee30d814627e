//! The `ingress-config` kind. Its spec is defined in `gantry_model`, because the reverse proxy reads it.

use crate::constraint::Constraints;
use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::ingress_config::{AcmeConfig, DEFAULT_NAME, IngressConfig};
use serde_json::Value;

impl Resource for IngressConfig {
    const KIND: &'static str = "ingress-config";
    const NOUN: &'static str = "ingress configuration";
    const DESCRIPTION: &'static str = "Settings of HTTP ingress, ACME and the dashboard's hostnames";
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
        check_acme(&config.acme)?;
        if let Some(name) = config.dashboard.hostnames.iter().find(|name| !is_hostname(name)) {
            let reason = format!(
                "{name:?} is not a lowercase DNS name such as gantry.example.org. Leave out the scheme, the \
                 port and the path"
            );
            return Err(FieldError::new("Dashboard.Hostnames", reason));
        }
        Ok(config)
    }
}

/// Returns whether a client can send `name` as a TLS server name (RFC 6066, section 3).
fn is_hostname(name: &str) -> bool {
    let is_domain = |last: &str| !last.bytes().all(|byte| byte.is_ascii_digit());
    gantry_model::ingress_config::is_dns_name(name)
        && !name.bytes().any(|byte| byte.is_ascii_uppercase())
        && name.rsplit_once('.').is_some_and(|it| is_domain(it.1))
}

fn check_acme(AcmeConfig { email, server }: &AcmeConfig) -> Result<(), FieldError> {
    let is_plain = |text: &str| text.len() <= 2048 && text.bytes().all(|byte| byte.is_ascii_graphic());
    let is_address = email.split_once('@').is_some_and(|(user, domain)| {
        !user.is_empty() && is_plain(user) && is_hostname(&domain.to_ascii_lowercase())
    });
    if !email.is_empty() && !is_address {
        return Err(FieldError::new("ACME.Email", "expected an email address such as admin@example.org"));
    }
    // The URL ends up in labels and alerts, so the error does not quote a password in it either.
    let authority = server.strip_prefix("https://").and_then(|rest| rest.split('/').next());
    let is_url = is_plain(server) && authority.is_some_and(|it| !it.is_empty() && !it.contains('@'));
    if !server.is_empty() && !is_url {
        return Err(FieldError::new("ACME.Server", "expected an https:// URL without credentials"));
    }
    Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn mistakes_in_the_account_and_the_hostnames_name_their_field() {
        let metadata = Metadata { name: DEFAULT_NAME.to_owned(), ..Metadata::default() };
        let error =
            |spec| IngressConfig::parse(&metadata, &spec).err().map(|it| it.to_string()).unwrap_or_default();
        for name in
            ["", "gantry", "192.0.2.1", "https://a.org", "a.org:443", "*.a.org", "A.org", "a.org.", "-a.org"]
        {
            assert!(
                error(json!({"Dashboard": {"Hostnames": [name]}})).starts_with("Dashboard.Hostnames"),
                "{name}"
            );
        }
        for email in ["nobody", "@a.org", "a b@a.org", "a@"] {
            assert!(error(json!({"ACME": {"Email": email}})).starts_with("ACME.Email"), "{email}");
        }
        for server in ["http://a.org", "https://", "https://anna:secret@a.org/dir"] {
            let error = error(json!({"ACME": {"Server": server}}));
            assert!(error.starts_with("ACME.Server") && !error.contains("secret"), "{error}");
        }
        let acme = json!({"Email": "a+b@Example.org", "Server": "https://[::1]:14000/dir"});
        assert_eq!(error(json!({"ACME": acme, "Dashboard": {"Hostnames": ["1.a-b.org"]}})), "");
    }
}
