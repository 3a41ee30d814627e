//! Registry credentials for pulling base images and pushing build results.

use crate::auth::ConfigFile;
use gantry_api::auth::AuthConfig;
use gantry_model::reference::registry_at;
use std::collections::BTreeMap;

/// Returns the stored credentials, keyed by registry.
///
/// `mentioned` holds the text of the Dockerfile, the arguments and the image names. Credential helpers are
/// slow, so a helper is queried only if its registry is Docker Hub or appears in that text.
pub fn logins(
    config: &ConfigFile,
    mentioned: &[&str],
    warn: impl Fn(String),
) -> BTreeMap<String, AuthConfig> {
    let mut logins = BTreeMap::new();
    for server in &config.servers() {
        let name = registry_at(server);
        let is_wanted = name == "docker.io" || mentioned.iter().any(|text| text.contains(name));
        if config.helper(server).is_some() && !is_wanted {
            continue;
        }
        match config.credentials(server) {
            Ok(Some(credentials)) => {
                let login = AuthConfig {
                    username: credentials.user,
                    password: credentials.password,
                    identitytoken: credentials.token,
                    serveraddress: server.to_owned(),
                    ..AuthConfig::default()
                };
                logins.insert(name.to_owned(), login);
            }
            Ok(None) => {}
            // Not fatal: the images may be public.
            Err(error) => warn(format!("no credentials for {name}: {}", error.sentence())),
        }
    }
    logins
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_helper_is_asked_only_about_registries_that_are_mentioned() {
        let dir = tempfile::tempdir().unwrap();
        let text = r#"{"auths":{"https://index.docker.io/v1/":{"auth":"YTpi"},"x.io:5000":{"auth":"Yzpk"}},
            "credHelpers":{"y.io":"no-such-helper-here"}}"#;
        std::fs::write(dir.path().join("config.json"), text).unwrap();
        let config = ConfigFile::read(dir.path()).unwrap();
        let logins = logins(&config, &["FROM z.io/a"], |warning| panic!("{warning}"));
        let users: Vec<_> =
            logins.iter().map(|(name, login)| (name.as_str(), login.username.as_str())).collect();
        assert_eq!(users, [("docker.io", "a"), ("x.io:5000", "c")]);
    }
}
