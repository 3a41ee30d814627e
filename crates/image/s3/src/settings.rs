//! Resolves the connection settings. The S3 URL takes precedence over the AWS environment variables, which
//! take precedence over the AWS profile.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use http::Uri;

use crate::address::{Address, Addressing, endpoint};

/// Missing or invalid S3 settings.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// No credentials were found.
    #[error(
        "no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add the profile \
         [{profile}] to {}",
        file.display()
    )]
    NoCredentials {
        /// Name of the selected AWS profile.
        profile: String,
        /// Path of the credentials file.
        file: PathBuf,
    },
    /// A settings file exists but is unreadable.
    #[error("failed to read the S3 settings in {}", .0.display())]
    File(PathBuf, #[source] io::Error),
    /// Either the configured endpoint is invalid, or the region and the bucket name do not form a valid
    /// hostname.
    #[error("the S3 endpoint must be http://HOST[:PORT] or https://HOST[:PORT]")]
    Endpoint,
    /// The CA bundle is unreadable or invalid.
    #[error("failed to read the CA certificates for S3")]
    Authorities(#[from] gantry_http_client::tls::TrustError),
    /// `HTTP_PROXY` or `HTTPS_PROXY` is invalid.
    #[error("invalid proxy settings for S3")]
    Proxy(#[from] gantry_http_client::ProxyError),
}

/// AWS credentials for signing requests.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub key: String,
    pub secret: String,
    pub token: Option<String>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// Resolved connection settings for a bucket.
#[derive(Debug)]
pub(crate) struct Settings {
    /// Endpoint URL, for error messages.
    pub server: String,
    /// Bucket URL, with a trailing slash.
    pub base: String,
    /// Bucket URL to use in presigned URLs for external clients.
    pub public_base: String,
    pub region: String,
    pub ca: Option<PathBuf>,
    pub credentials: Credentials,
}

/// Reads an environment variable, treating an empty value as unset.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl Settings {
    pub fn find(
        address: &Address,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Settings, SettingsError> {
        let name = address.profile.clone().or_else(|| variable("AWS_PROFILE"));
        let name = name.unwrap_or_else(|| "default".to_owned());
        let home = variable("HOME").map(PathBuf::from).or_else(std::env::home_dir).unwrap_or_default();
        let file = |named, usual| variable(named).map_or_else(|| home.join(usual), PathBuf::from);
        let secrets = address.credentials_file.clone();
        let secrets = secrets.unwrap_or_else(|| file("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials"));
        let mut profile = section(&file("AWS_CONFIG_FILE", ".aws/config"), &name)?;
        profile.extend(section(&secrets, &name)?);
        let told = |variables: &[&str], key: &str| {
            variables.iter().find_map(|name| variable(name)).or_else(|| profile.get(key).cloned())
        };

        // A profile or file named in the URL overrides the environment, like the AWS CLI's `--profile`.
        let is_named = address.profile.is_some() || address.credentials_file.is_some();
        let of_variables = credentials(|key| variable(&key.to_uppercase())).filter(|_| !is_named);
        let credentials = of_variables.or_else(|| credentials(|key| profile.get(key).cloned()));
        let credentials = credentials.ok_or(SettingsError::NoCredentials { profile: name, file: secrets })?;

        let region = address.region.clone().or_else(|| told(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region"));
        let region = region.unwrap_or_else(|| "us-east-1".to_owned());
        let own = address.endpoint.as_ref().map(Uri::to_string);
        let own = own.or_else(|| told(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"], "endpoint_url"));
        // Amazon's certificates do not cover bucket names with dots, and other servers rarely have per-bucket
        // hostnames.
        let is_path = own.is_some() || address.bucket.contains('.');
        let addressing = address.addressing.or_else(|| Addressing::parse(profile.get("addressing_style")?));
        let addressing = addressing.unwrap_or(if is_path { Addressing::Path } else { Addressing::Virtual });
        let server = endpoint(&own.unwrap_or_else(|| amazon(&region))).ok_or(SettingsError::Endpoint)?;
        let public = address.public_endpoint.as_ref().unwrap_or(&server);
        Ok(Settings {
            server: server.to_string().trim_end_matches('/').to_owned(),
            base: base(&server, &address.bucket, addressing),
            public_base: base(public, &address.bucket, addressing),
            region,
            ca: address.ca.clone().or_else(|| told(&["AWS_CA_BUNDLE"], "ca_bundle").map(PathBuf::from)),
            credentials,
        })
    }
}

fn credentials(value: impl Fn(&str) -> Option<String>) -> Option<Credentials> {
    let (key, secret) = (value("aws_access_key_id")?, value("aws_secret_access_key")?);
    Some(Credentials { key, secret, token: value("aws_session_token") })
}

fn amazon(region: &str) -> String {
    let country = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("https://s3.{region}.amazonaws.com{country}")
}

fn base(server: &Uri, bucket: &str, addressing: Addressing) -> String {
    let (scheme, path) = (server.scheme_str().unwrap_or_default(), server.path().trim_end_matches('/'));
    let host = server.authority().map_or("", |authority| authority.as_str());
    match addressing {
        Addressing::Path => format!("{scheme}://{host}{path}/{bucket}/"),
        Addressing::Virtual => format!("{scheme}://{bucket}.{host}{path}/"),
    }
}

/// Reads a profile's settings from an AWS settings file, treating a missing file as empty. Service-specific
/// settings are ignored unless they are nested under `s3 =`.
fn section(path: &Path, profile: &str) -> Result<HashMap<String, String>, SettingsError> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        other => other.map_err(|error| SettingsError::File(path.to_owned(), error))?,
    };
    let (mut keys, mut is_wanted, mut is_of_other_service) = (HashMap::new(), false, false);
    for line in text.lines().filter(|line| !line.trim_start().starts_with(['#', ';'])) {
        if let Some((head, _)) = line.trim().strip_prefix('[').and_then(|head| head.split_once(']')) {
            is_wanted = head.strip_prefix("profile ").unwrap_or(head).trim() == profile;
            is_of_other_service = false;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_wanted) {
            let (key, value) = (key.trim().to_lowercase(), value.trim());
            if !line.starts_with([' ', '\t']) {
                is_of_other_service = value.is_empty() && key != "s3";
            }
            if !is_of_other_service && !value.is_empty() {
                keys.insert(key, value.to_owned());
            }
        }
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "[default]\nregion = eu-west-1\nec2 =\n  endpoint_url = https://other\n\
        [profile own]\nendpoint_url = https://store.example/s3/\ns3 =\n  addressing_style = virtual\n";
    const SECRETS: &str = "[default]\naws_access_key_id = A\naws_secret_access_key = geheim=\n\
        # aws_session_token = old\n[own]\naws_access_key_id=B\naws_secret_access_key=anders\naws_session_token=T\n";

    fn found(address: &str, variables: &[(&str, &str)]) -> Result<Settings, SettingsError> {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        std::fs::write(home.path().join(".aws/config"), CONFIG).unwrap();
        std::fs::write(home.path().join(".aws/credentials"), SECRETS).unwrap();
        let all = [variables, &[("HOME", home.path().to_str().unwrap())]].concat();
        let variable = |name: &str| all.iter().find(|(known, _)| *known == name).map(|it| it.1.to_owned());
        Settings::find(&Address::parse(address).unwrap(), variable)
    }

    #[test]
    fn the_files_of_the_aws_tools_are_read() {
        let usual = found("s3://b/k", &[]).unwrap();
        assert_eq!(usual.base, "https://b.s3.eu-west-1.amazonaws.com/");
        assert_eq!(usual.credentials, Credentials { key: "A".into(), secret: "geheim=".into(), token: None });
        assert!(!format!("{usual:?}").contains("geheim"));
        assert_eq!(found("s3://b.c", &[]).unwrap().base, "https://s3.eu-west-1.amazonaws.com/b.c/");
        let own = found("s3://b", &[("AWS_PROFILE", "own")]).unwrap();
        assert_eq!((own.base.as_str(), own.region.as_str()), ("https://b.store.example/s3/", "us-east-1"));
        assert_eq!(own.credentials.token.as_deref(), Some("T"));
        let none = found("s3://b?profile=none", &[]).unwrap_err().to_string();
        assert!(none.contains("[none]") && none.ends_with(".aws/credentials"), "{none}");
    }

    #[test]
    fn the_address_goes_before_variables_and_those_before_files() {
        let variables = [
            ("AWS_ACCESS_KEY_ID", "C"),
            ("AWS_SECRET_ACCESS_KEY", "drittes"),
            ("AWS_ENDPOINT_URL", "http://all"),
            ("AWS_ENDPOINT_URL_S3", "http://h:9000"),
            ("AWS_DEFAULT_REGION", "r"),
        ];
        let told = found("s3://b", &variables).unwrap();
        assert_eq!((told.base.as_str(), told.region.as_str()), ("http://h:9000/b/", "r"));
        assert_eq!(told.credentials.key, "C");
        let address =
            "s3://b?endpoint=http://i&public-endpoint=https://p&region=q&profile=own&addressing=path";
        let own = found(address, &variables).unwrap();
        assert_eq!((own.base.as_str(), own.public_base.as_str()), ("http://i/b/", "https://p/b/"));
        assert_eq!((own.region.as_str(), own.credentials.key.as_str()), ("q", "B"));
    }
}
