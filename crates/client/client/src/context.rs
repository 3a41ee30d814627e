//! State shared by all operations: the API client, the user's configuration and the frontend.

use crate::auth::ConfigFile;
use crate::client::{Call, Client, Stored};
use crate::error::{Error, Result};
use crate::event::{Event, Frontend, Operation, Status};
use gantry_endpoints::docker::PullImage;
use gantry_model::reference::Reference;
use gantry_resources::application::api::{DeployResponse, ObjectName, ServiceChange};
use std::path::PathBuf;
use std::sync::Arc;

/// The API client and configuration passed to each command.
#[derive(Clone)]
pub struct Context {
    /// API client for the selected daemon.
    pub client: Arc<Client>,
    /// Directory that contains `config.json`.
    pub config_dir: PathBuf,
    /// Name of the Docker context that selected the daemon.
    pub name: String,
    /// Shows the events of operations.
    pub frontend: Arc<dyn Frontend>,
    /// Whether progress is left out. Results, notices and warnings are still shown.
    pub is_quiet: bool,
    /// The memory limit of each step of the builds of Compose projects, in bytes.
    pub build_memory: Option<u64>,
}

impl Context {
    /// Returns a context that is also quiet if `is_quiet` is set.
    #[must_use]
    pub fn quiet(&self, is_quiet: bool) -> Context {
        Context { is_quiet: self.is_quiet || is_quiet, ..self.clone() }
    }

    /// Builds the request to pull an image.
    pub fn pull_request(&self, image: &str, platform: Option<&str>, private: Option<bool>) -> Result<Call> {
        let reference =
            Reference::parse(image).map_err(|e| Error::invalid(e.to_string()))?.with_default_tag();
        let (tag, platform) = (Some(reference.selector()), platform.map(str::to_owned));
        let request = PullImage { image: reference.familiar_name(), tag, platform, private };
        Ok(Call::from(request).with_auth(self.config()?.header_for(image)?))
    }

    /// Returns the resources that match the `name=value` filters, and warns about those that it cannot read.
    pub async fn resources<R>(&self, filters: &[String]) -> Result<Vec<Stored<R>>>
    where
        R: gantry_resources::Resource + serde::de::DeserializeOwned,
    {
        Ok(self
            .client
            .resources(R::KIND, filters)
            .await?
            .iter()
            .map(Stored::try_from)
            .filter_map(|it| it.inspect_err(|error| self.warn(error.sentence())).ok())
            .collect())
    }

    /// Shows a line of an operation's result.
    pub fn output(&self, line: impl AsRef<str>) {
        self.frontend.show(Event::Output(line.as_ref()));
    }

    /// Shows a notice, even if the context is quiet.
    pub fn notice(&self, text: impl AsRef<str>) {
        self.frontend.show(Event::Notice(text.as_ref()));
    }

    /// Shows a notice, unless the context is quiet.
    pub fn progress(&self, text: impl AsRef<str>) {
        if !self.is_quiet {
            self.notice(text);
        }
    }

    /// Shows a warning.
    pub fn warn(&self, text: impl AsRef<str>) {
        self.frontend.show(Event::Warning(text.as_ref()));
    }

    /// Warns if the source of a bind mount is one of the user's files, which a remote daemon cannot see.
    /// Paths outside the home and the working directory, such as `/etc`, are usually meant to be the
    /// server's.
    pub fn check_bind_source(&self, source: &str) {
        let own = [std::env::home_dir(), std::env::current_dir().ok()];
        let (path, mut own) = (std::path::Path::new(source), own.iter().flatten());
        if !self.client.is_local() && own.any(|dir| dir.parent().is_some() && path.starts_with(dir)) {
            self.warn(format!(
                "{source} is not copied to the server. The container gets the server's own {source}, which may \
                 be empty. Put the files into the image, or use `gantry cp`, a config or `gantry compose watch`"
            ));
        }
    }

    /// Returns a context whose requests are forwarded to another swarm node.
    pub fn on_node(&self, node: &str) -> Context {
        Context { client: Arc::new(self.client.on_node(node)), ..self.clone() }
    }

    /// Reads the user's `config.json`, and the credentials in `DOCKER_AUTH_CONFIG`.
    pub fn config(&self) -> Result<ConfigFile> {
        ConfigFile::read(&self.config_dir)?
            .with_overrides(&std::env::var("DOCKER_AUTH_CONFIG").unwrap_or_default())
    }

    /// Returns the output format. `given` is the value of the `--format` flag. If the flag was omitted, reads
    /// the format from the `config.json` key named by `setting`.
    pub fn format(&self, given: Option<&str>, setting: &str) -> Result<Option<String>> {
        match given {
            Some(format) => Ok(Some(format.to_owned())),
            None => Ok(self.config()?.setting(setting).map(str::to_owned)),
        }
    }
}

impl Operation {
    /// Reports an [`Event::Operation`].
    pub fn report(self, status: Status, kind: &str, name: &str, context: &Context) {
        context.frontend.show(Event::Operation { operation: self, status, kind, name });
    }

    /// Reports both events of an operation that is only known to change something once it has succeeded.
    pub fn report_completed(self, kind: &str, name: &str, context: &Context) {
        self.report(Status::Working, kind, name, context);
        self.report(Status::Done, kind, name, context);
    }

    /// Reports both events for a network or volume. Docker Compose has none for secrets and configs.
    pub fn report_object(self, object: &ObjectName, context: &Context) {
        match object {
            ObjectName::Network(name) => self.report_completed("Network", name, context),
            ObjectName::Volume(name) => self.report_completed("Volume", name, context),
            _ => {}
        }
    }

    /// Reports an event for each service that a deployment changes. `self` applies to existing services.
    pub fn report_services(self, status: Status, plan: &DeployResponse, context: &Context) {
        plan.removed.iter().for_each(|key| Self::Remove.report(status, "Service", key, context));
        for (key, change) in plan.services.iter().filter(|(_, change)| **change != ServiceChange::Keep) {
            let operation = if *change == ServiceChange::Create { Self::Create } else { self };
            operation.report(status, "Service", key, context);
        }
    }
}
