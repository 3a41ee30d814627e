//! Runs a credential helper (github.com/docker/docker-credential-helpers).

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use gantry_linux::process::finish_within;
use gantry_model::reference::DEFAULT_DOMAIN;
use serde::Deserialize;

use crate::client::RegistryAuth;
use crate::error::{Error, Result};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The address under which helpers know Docker Hub.
const HUB_ADDRESS: &str = "https://index.docker.io/v1/";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    username: String,
    secret: String,
}

/// Asks the helper `program` for the credentials of a registry. Blocking.
pub(super) fn credentials_from(program: &Path, registry: &str) -> Result<RegistryAuth> {
    let failed = |reason: String| Error::CredentialHelper {
        program: program.to_owned(),
        registry: registry.to_owned(),
        reason,
    };
    let run = || {
        let mut command = Command::new(program);
        let mut child =
            command.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let address = if registry == DEFAULT_DOMAIN { HUB_ADDRESS } else { registry };
        // The exit status says more than a broken pipe.
        let _ = child.stdin.as_mut().map(|stdin| stdin.write_all(address.as_bytes()));
        finish_within(&mut child, TIMEOUT)
    };
    // The full error of a timeout would repeat the output, which may hold the secret.
    let output = run().map_err(|error: std::io::Error| failed(error.kind().to_string()))?;
    match serde_json::from_slice(&output.stdout) {
        Ok(Answer { .. }) if !output.status.success() => Err(failed(output.status.to_string())),
        Ok(Answer { username, secret }) if username == "<token>" => {
            Ok(RegistryAuth { identity_token: secret, ..RegistryAuth::default() })
        }
        Ok(Answer { username, secret }) => Ok(RegistryAuth::basic(username, secret)),
        Err(_) if output.status.success() => {
            Err(failed("its output is not JSON with Username and Secret".to_owned()))
        }
        // The protocol has helpers print their errors on stdout.
        Err(_) => {
            let text = String::from_utf8_lossy(&output.stdout);
            let line = text.lines().next().filter(|line| !line.contains('{')).unwrap_or_default();
            Err(failed(
                format!("{} {}", output.status, line.chars().take(200).collect::<String>())
                    .trim_end()
                    .to_owned(),
            ))
        }
    }
}
