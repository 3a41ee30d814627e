//! `gantry compose run`: runs a command in a one-off container with a service's configuration.

use super::images::{self, ImageOptions};
use super::{Files, resources, up};
use crate::command::container::run;
use crate::command::container::settings::Settings;
use crate::command::job;
use crate::context::Context;
use crate::error::{Error, Result, start_status};
use crate::session::{self, Streams};
use crate::table;
use crate::terminal::{stdin_is_terminal, stdout_is_terminal};
use clap::Args;
use gantry_compose::application::service_name;
use gantry_deploy::project;
use gantry_deploy::up::Options;
use gantry_endpoints::applications::{CreateOneOffContainer, OneOffContainer};
use gantry_endpoints::docker::{InspectService, StartContainer};
use gantry_endpoints::images::PullServiceImage;
use gantry_model::pull_auth::PullAuth;
use gantry_model::secret::ENVIRONMENT_DIR;
use gantry_model::service::{FileTarget, PortConfig, PublishMode, ServiceSpec};
use gantry_resources::application::{LABEL_DIR, stored_dependencies};
use gantry_resources::release::Release;
use std::collections::BTreeMap;

/// The label that every entry of the top-level `jobs` section has.
const MANUAL_LABEL: &str = "gantry.job.manual";

/// Arguments of `gantry compose run`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Run container in background and print container ID
    #[arg(short, long)]
    detach: bool,
    /// Disable pseudo-TTY allocation
    #[arg(short = 'T', long = "no-TTY", alias = "no-tty")]
    no_tty: bool,
    /// Don't start the service's dependencies
    #[arg(long)]
    no_deps: bool,
    /// Build image before starting container
    #[arg(long)]
    build: bool,
    /// Pull image before running: always, missing or never [default: the service's pull_policy]
    #[arg(long, value_name = "WHEN")]
    pull: Option<String>,
    /// Remove services not defined in the Compose file
    #[arg(long)]
    remove_orphans: bool,
    /// Use the service's network aliases in the networks the container connects to
    #[arg(long)]
    use_aliases: bool,
    /// Publish the service's ports on this node
    #[arg(short = 'P', long)]
    service_ports: bool,
    /// Automatically remove the container when it exits
    #[arg(long)]
    rm: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    /// Pull without printing progress information
    #[arg(long)]
    quiet_pull: bool,
    /// Suppress the build output
    #[arg(long)]
    quiet_build: bool,
    /// Override the entrypoint of the image
    #[arg(long)]
    entrypoint: Option<String>,
    /// Set environment variables
    #[arg(short, long)]
    env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long, value_name = "FILE")]
    env_from_file: Vec<String>,
    /// Add Linux capabilities
    #[arg(long, value_name = "NAME")]
    cap_add: Vec<String>,
    /// Drop Linux capabilities
    #[arg(long, value_name = "NAME")]
    cap_drop: Vec<String>,
    /// Add labels to the container
    #[arg(short, long)]
    label: Vec<String>,
    /// Assign a name to the container
    #[arg(long)]
    name: Option<String>,
    /// Publish a container's port(s) to the host
    #[arg(short, long)]
    publish: Vec<String>,
    /// Run as specified username or UID
    #[arg(short, long)]
    user: Option<String>,
    /// Bind mount a volume
    #[arg(short, long)]
    volume: Vec<String>,
    /// Working directory inside the container
    #[arg(short, long)]
    workdir: Option<String>,
    /// Accepted for compatibility; STDIN is always attached
    #[arg(short, long, hide = true)]
    interactive: bool,
    /// Accepted for compatibility; a pseudo-TTY is allocated by default
    #[arg(short, long, hide = true)]
    tty: bool,
    /// Service name, followed by the command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "SERVICE [COMMAND] [ARG...]")]
    service_and_command: Vec<String>,
}

/// Runs the one-off command and propagates its exit status.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let (service, command) =
        arguments.service_and_command.split_first().ok_or_else(|| Error::invalid("no service specified"))?;
    let context = &context.quiet(arguments.quiet);
    let release = if arguments.build { None } else { files.deployed_release(context).await };
    let (application, mut spec) = match release {
        Some((name, release)) => (name.clone(), from_release(&name, release, service, context).await?),
        None => from_files(&arguments, files, service, context).await?,
    };
    if is_compose_job(&spec) {
        let needed =
            if arguments.no_deps { Vec::new() } else { needed_jobs(&application, &spec, context).await? };
        check_manual(
            needed
                .iter()
                .chain([&spec])
                .filter(|job| job.labels[MANUAL_LABEL] == "false")
                .map(|job| &job.name),
        )?;
        for job in needed {
            job::run::run(job::run::Arguments::new(job.name, false), context).await?;
        }
        if !arguments.changes_container() {
            return job::run::run(job::run::Arguments::new(spec.name, arguments.detach), context).await;
        }
    }
    if let Some(container) = &mut spec.task_template.container_spec {
        container.pull_auth = context.config()?.header_for(&container.image)?.map(PullAuth::new);
    }
    let is_interactive =
        !arguments.detach && !arguments.no_tty && stdin_is_terminal() && stdout_is_terminal();
    let settings = arguments.settings(&spec, command, is_interactive);
    let container = settings.request(!arguments.detach)?;
    // A secret variable would take precedence over the one that the user has set.
    if let Some(container) = &mut spec.task_template.container_spec {
        let names = Vec::from_iter(arguments.env.iter().filter_map(|it| it.split('=').next()));
        let is_kept = |file: &Option<FileTarget>| {
            file.as_ref()
                .and_then(|it| it.name.strip_prefix(ENVIRONMENT_DIR))
                .is_none_or(|it| !names.contains(&it))
        };
        container.secrets.retain(|it| is_kept(&it.file));
        container.configs.retain(|it| is_kept(&it.file));
    }
    let mut random = [0; 3];
    getrandom::fill(&mut random)
        .map_err(|error| Error::Stream(format!("failed to generate a container name: {error}")))?;
    let [a, b, c] = random;
    let usual = || format!("{application}-{service}-run-{a:02x}{b:02x}{c:02x}");
    let name = Some(arguments.name.clone().unwrap_or_else(usual));
    let body = OneOffContainer { service: spec, container, use_aliases: arguments.use_aliases };
    let created = context.client.call(CreateOneOffContainer { name, body }).await?;
    created.warnings.iter().for_each(|warning| message!("WARNING: {warning}"));
    let elsewhere = created.node_id.as_ref().map(|node| context.on_node(node.as_str()));
    let names_host = !arguments.volume.is_empty() || !arguments.publish.is_empty() || arguments.service_ports;
    if elsewhere.is_some() && names_host {
        message!(
            "WARNING: the container runs on the node that stores the data for {service}, which is not the \
             node that you are connected to. Paths given with --volume and published ports refer to the \
             node that runs the container"
        );
    }
    let context = elsewhere.as_ref().unwrap_or(context);
    if arguments.detach {
        context.client.call(StartContainer { id: created.id.clone() }).await.map_err(start_status)?;
        table::line(&created.id);
        return Ok(());
    }
    let streams = Streams {
        tty: is_interactive,
        stdin: true,
        stdout: true,
        stderr: true,
        detach_keys: crate::terminal::configured_detach_keys(None, context)?,
    };
    let proxy = (!is_interactive).then(|| session::proxy_signals(context.client.clone(), created.id.clone()));
    let result = run::run_attached(&created.id, streams, arguments.rm, context).await;
    if let Some(task) = proxy {
        task.abort();
    }
    result
}

/// Returns whether a service is an entry of the top-level `jobs` section.
fn is_compose_job(spec: &ServiceSpec) -> bool {
    spec.labels.contains_key(MANUAL_LABEL)
}

/// Fails for the first of the jobs that cannot be run manually.
fn check_manual<'j>(mut refused: impl Iterator<Item = &'j String>) -> Result<()> {
    refused.next().map_or(Ok(()), |job| {
        Err(Error::invalid(format!("cannot run job {job}: its triggers have `manual: false`")))
    })
}

/// Returns the deployed jobs that `job` depends on, each after its own dependencies.
async fn needed_jobs(application: &str, job: &ServiceSpec, context: &Context) -> Result<Vec<ServiceSpec>> {
    let mut jobs = BTreeMap::new();
    for service in project::services(application, context).await? {
        let entry = (project::key(&service).to_owned(), service.spec);
        jobs.extend(Some(entry).filter(|(_, spec)| is_compose_job(spec)));
    }
    fn visit(job: &ServiceSpec, left: &mut BTreeMap<String, ServiceSpec>, order: &mut Vec<ServiceSpec>) {
        for key in stored_dependencies(job).keys() {
            if let Some(needed) = left.remove(key) {
                visit(&needed, left, order);
                order.push(needed);
            }
        }
    }
    let mut order = Vec::new();
    visit(job, &mut jobs, &mut order);
    Ok(order)
}

/// Returns a service's spec in the release that runs. Its dependencies are running already.
async fn from_release(
    name: &str,
    mut release: Release,
    service: &str,
    context: &Context,
) -> Result<ServiceSpec> {
    let number = release.number;
    let missing = || {
        Error::invalid(format!(
            "release {number} of {name} has no service {service}. To use a Compose file, add --file"
        ))
    };
    let spec = release.services.remove(service).ok_or_else(missing)?;
    context.progress(format!("using release {number} of {name}"));
    // Another manager may have built the image. If this fails, so does the creation, with the cause.
    drop(context.client.call(PullServiceImage { id: spec.name.clone() }).await);
    Ok(spec)
}

/// Starts a service's dependencies. Returns the application's name, and the service's spec in the Compose
/// files.
async fn from_files(
    arguments: &Arguments,
    files: Files,
    service: &str,
    context: &Context,
) -> Result<(String, ServiceSpec)> {
    let mut project = files.clone().load(vec![service.to_owned()], context).await?;
    if arguments.remove_orphans {
        resources::remove_orphans(&files.clone().load(Vec::new(), context).await?, context).await?;
    }
    let options = ImageOptions {
        build: arguments.build,
        pull: images::policy(arguments.pull.as_deref())?,
        quiet_pull: arguments.quiet_pull,
        quiet_build: arguments.quiet_build,
        ..ImageOptions::default()
    };
    if project.services.get(service).is_some_and(|it| it.triggers.is_some()) {
        // A deployment would start the schedule.
        let is_refused = |(key, job): &(&String, &gantry_compose::Service)| {
            (*key == service || !arguments.no_deps)
                && job.triggers.as_ref().is_some_and(|it| it.manual == Some(false))
        };
        check_manual(project.services.iter().filter(is_refused).map(|(key, _)| key))?;
        // The managers run a job, so they need its current definition.
        let (name, services) = (project.name.clone(), vec![service.to_owned()]);
        up::deploy(
            project,
            Options { services, images: options, no_deps: arguments.no_deps, ..Options::default() },
            context,
        )
        .await?;
        let deployed = context.client.call(InspectService { id: service_name(&name, service) }).await?;
        return Ok((name, deployed.spec));
    }
    let needs: Vec<String> = project
        .services
        .get(service)
        .map(|found| found.depends_on.keys().cloned().collect())
        .unwrap_or_default();
    if !arguments.no_deps && !needs.is_empty() {
        let project = files.load(needs.clone(), context).await?;
        up::deploy(project, Options { services: needs, ..Options::default() }, context).await?;
    }
    // Keep provider services, which supply this service's connection variables.
    project.services.retain(|name, other| name == service || other.provider.is_some());
    let mut application = gantry_deploy::up::prepare(&mut project, &options, context).await?;
    let mut spec = application.services.remove(service).unwrap_or_default();
    // This label makes the bind mounts' node pinning apply. The pinned node may need credentials to pull the
    // image.
    spec.labels.insert(LABEL_DIR.to_owned(), project.dir.clone());
    Ok((project.name, spec))
}

impl Arguments {
    /// Returns whether the container differs from those of the service.
    fn changes_container(&self) -> bool {
        let lists = [
            &self.env,
            &self.env_from_file,
            &self.cap_add,
            &self.cap_drop,
            &self.label,
            &self.publish,
            &self.volume,
        ];
        self.service_and_command.len() > 1
            || self.service_ports
            || self.use_aliases
            || lists.iter().any(|list| !list.is_empty())
            || [&self.entrypoint, &self.user, &self.workdir, &self.name].iter().any(|it| it.is_some())
    }

    /// Converts the flags to those of `gantry run`.
    fn settings(&self, spec: &ServiceSpec, command: &[String], is_interactive: bool) -> Settings {
        let is_published =
            |port: &&PortConfig| port.publish_mode == PublishMode::Ingress || port.published_port > 0;
        let ports = spec.ports().iter().filter(|port| self.service_ports && is_published(port)).map(|port| {
            let host = match port.host_ip {
                Some(ip) => std::net::SocketAddr::new(ip, port.published_port).to_string(),
                None => port.published_port.to_string(),
            };
            format!("{host}:{}/{}", port.target_port, port.protocol)
        });
        let image = spec.task_template.container_spec.as_ref().map(|spec| spec.image.clone());
        Settings {
            rm: self.rm,
            tty: is_interactive,
            interactive: !self.detach,
            env: self.env.clone(),
            env_file: self.env_from_file.iter().map(Into::into).collect(),
            cap_add: self.cap_add.clone(),
            cap_drop: self.cap_drop.clone(),
            label: [&self.label[..], &["com.docker.compose.oneoff=True".to_owned()]].concat(),
            publish: self.publish.iter().cloned().chain(ports).collect(),
            volume: self.volume.clone(),
            entrypoint: self.entrypoint.clone(),
            user: self.user.clone().unwrap_or_default(),
            workdir: self.workdir.clone().unwrap_or_default(),
            restart: "no".to_owned(),
            image_and_command: [&[image.unwrap_or_default()], command].concat(),
            ..Settings::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Line;

    #[test]
    fn service_ports_keep_their_host_address() {
        let ports = ["127.0.0.1", "::1", ""]
            .map(|ip| serde_json::json!({"TargetPort": 80, "PublishedPort": 8080, "GantryHostIP": ip}));
        let spec = serde_json::from_value(serde_json::json!({"EndpointSpec": {"Ports": ports}})).unwrap();
        let Line::<Arguments> { arguments } = clap::Parser::parse_from(["run", "--service-ports", "web"]);
        let published = arguments.settings(&spec, &[], false).publish;
        assert_eq!(published, ["127.0.0.1:8080:80/tcp", "[::1]:8080:80/tcp", "8080:80/tcp"]);
    }
}
