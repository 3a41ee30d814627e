//! Refuses the keys of an untrusted project that would act on the client itself, where the server cannot see
//! them. The server decides about everything that is deployed (`auth::admission::confinement`).

use crate::error::{Error, Result};
use gantry_compose::Project;
use gantry_compose::application::filter_files;

/// Fails if deploying the project would run a program on the client, or send its files or sockets. `subject`
/// names the project in the error, as in "a template".
pub fn check(project: &Project, subject: &str) -> Result<()> {
    let refuse = |key: &str| Err(Error::invalid(format!("{key}: {subject} may not use this key")));
    for (name, service) in &project.services {
        let keys = [
            ("provider", service.provider.is_some()),
            ("models", !service.models.is_empty()),
            // The user's registry credentials would become a secret.
            ("use_api_socket", service.use_api_socket),
            // It can forward any socket, such as that of the API.
            ("build.ssh", service.build.as_ref().is_some_and(|build| !build.ssh.0.is_empty())),
        ];
        if let Some((key, _)) = keys.iter().find(|(_, is_set)| *is_set) {
            return refuse(&format!("services.{name}.{key}"));
        }
    }
    if filter_files(project).is_empty() { Ok(()) } else { refuse("security_opt") }
}

/// Loads a Compose file as the application `app`.
#[cfg(test)]
pub fn load(text: &str) -> Project {
    crate::template::load(text, "app", Default::default()).unwrap().project
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_untrusted_project_does_nothing_on_the_client() {
        let check = |keys: &str| check(&load(&format!("services: {{a: {{image: i, {keys}}}}}")), "it");
        check("build: .").unwrap();
        for keys in [
            "provider: {type: x}",
            "use_api_socket: true",
            "build: {context: ., ssh: [default]}",
            "security_opt: [seccomp=f.json]",
        ] {
            assert!(check(keys).is_err(), "{keys}");
        }
    }
}
