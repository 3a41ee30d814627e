//! Streams logs after `gantry up` has deployed an application. If the user interrupts the log stream, the
//! application keeps running.

use super::logs;
use crate::context::Context;
use crate::error::{Error, Result};
use clap::Args;
use gantry_compose::Project;
use std::collections::BTreeSet;

/// Flags that select and format container logs. Setting any of these flags enables log streaming.
#[derive(Debug, Default, Args)]
#[group(skip)]
pub struct Output {
    /// Stream this service's logs after deploying (interrupting leaves the application running)
    #[arg(long, value_name = "SERVICE", conflicts_with = "detach")]
    attach: Vec<String>,
    /// Also stream the logs of the attached services' dependencies
    #[arg(long, conflicts_with = "detach")]
    attach_dependencies: bool,
    /// Stream logs from all services except this one
    #[arg(long, value_name = "SERVICE")]
    no_attach: Vec<String>,
    /// Stream logs with timestamps
    #[arg(long)]
    timestamps: bool,
    /// Stream logs without the container name prefix
    #[arg(long)]
    no_log_prefix: bool,
}

impl Output {
    /// Returns whether any flag enables log streaming.
    pub fn is_asked(&self) -> bool {
        let chooses = !self.attach.is_empty() || !self.no_attach.is_empty() || self.attach_dependencies;
        chooses || self.timestamps || self.no_log_prefix
    }

    /// Returns the services to attach to. Services with `attach: false` are included only if selected
    /// explicitly.
    pub fn services(&self, project: &Project) -> Result<Vec<String>> {
        let named = self.attach.iter().map(|name| ("--attach", name));
        let named = named.chain(self.no_attach.iter().map(|name| ("--no-attach", name)));
        if let Some((flag, name)) = named.into_iter().find(|(_, name)| !project.services.contains_key(*name))
        {
            return Err(Error::invalid(format!("{flag}: no such service: {name}")));
        }
        let mut chosen: BTreeSet<&String> = self.attach.iter().collect();
        let mut waiting: Vec<&String> = self.attach.iter().filter(|_| self.attach_dependencies).collect();
        while let Some(service) = waiting.pop().and_then(|name| project.services.get(name)) {
            waiting.extend(service.depends_on.keys().filter(|name| chosen.insert(name)));
        }
        if self.attach.is_empty() {
            let speaks = project.services.iter().filter(|(_, service)| service.attach != Some(false));
            chosen.extend(speaks.map(|(name, _)| name));
        }
        let writes = |name: &&&String| {
            let service = project.services.get(**name);
            service.is_some_and(|service| service.provider.is_none()) && !self.no_attach.contains(name)
        };
        Ok(chosen.iter().filter(writes).map(|name| (*name).clone()).collect())
    }

    /// Returns the `logs` arguments for following `services`.
    pub fn lines(&self, services: Vec<String>) -> Result<logs::Arguments> {
        if services.is_empty() {
            return Err(Error::invalid("no services left to attach to"));
        }
        Ok(logs::Arguments::following(services, self.timestamps, self.no_log_prefix))
    }

    /// Streams the logs of `services` until the command is interrupted or the application is removed.
    pub async fn follow(&self, name: &str, services: Vec<String>, context: &Context) -> Result<()> {
        logs::until(name, &self.lines(services)?, std::future::pending::<Result<()>>(), context)
            .await
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_compose::Service;
    use gantry_compose::model::Dependency;

    #[test]
    fn services_are_shown_unless_they_are_silent_or_left_out() {
        let quiet = Service { attach: Some(false), ..Service::default() };
        let needs = [("db".to_owned(), Dependency::default())].into();
        let web = Service { depends_on: needs, ..Service::default() };
        let services = [("db", Service::default()), ("metrics", quiet), ("web", web)];
        let services = services.map(|(name, service)| (name.to_owned(), service)).into();
        let project = Project { services, ..Project::default() };
        let names = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let all = Output::default();
        assert_eq!(all.services(&project).unwrap(), ["db", "web"]);
        let one = Output { attach: names(&["web"]), ..Output::default() };
        assert_eq!(one.services(&project).unwrap(), ["web"]);
        let both = Output { attach_dependencies: true, ..one };
        assert_eq!(both.services(&project).unwrap(), ["db", "web"]);
        let other = Output { no_attach: names(&["db"]), ..Output::default() };
        assert_eq!(other.services(&project).unwrap(), ["web"]);
        let unknown = Output { no_attach: names(&["wbe"]), ..Output::default() };
        assert!(unknown.services(&project).is_err());
    }
}
