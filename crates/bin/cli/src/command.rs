//! Subcommands and their shared helpers.

pub mod addon;
pub mod alert;
pub mod backup;
pub mod build;
pub mod builder;
pub mod buildx;
pub mod catalog;
pub mod channel;
pub mod cluster;
pub mod cluster_data;
pub mod completion;
pub mod compose;
pub mod connect;
pub mod container;
pub mod context;
pub mod dashboard;
pub mod deploy;
pub mod doctor;
pub mod each;
pub mod fault;
pub mod git;
pub mod image;
pub mod ingress;
pub mod inspect;
pub mod job;
pub mod live_migrate;
pub mod maintenance;
pub mod manual;
pub mod member;
pub mod migrate;
pub mod network;
pub mod node;
pub mod operation;
pub mod plan;
#[cfg(feature = "server")]
pub mod playground;
pub mod plugin;
mod port_forward;
pub mod prompt;
pub mod prune;
pub mod qos_class;
pub mod quota;
pub mod rbac;
pub mod resource;
pub mod service;
pub mod settings;
pub mod setup;
pub mod status;
pub mod swarm;
pub mod system;
pub mod tasks;
pub mod timeline;
pub mod volume;

use crate::context::Context;
use crate::error::Result;
use clap::Subcommand;

/// A top-level subcommand.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create and run a new container from an image
    #[command(override_usage = "gantry run [OPTIONS] IMAGE [COMMAND] [ARG...]")]
    Run(container::run::Arguments),
    #[command(flatten)]
    ContainerShortcut(container::Shortcut),
    /// List containers
    Ps(container::ps::Arguments),
    /// Build an image from a Dockerfile
    #[command(override_usage = "gantry build [OPTIONS] PATH | URL | -")]
    Build(Box<build::Arguments>),
    /// Create or update an application from Compose files
    Up(Box<compose::Up>),
    /// Remove an application
    Down(compose::Down),
    /// Build and run an application from a directory or Git repository
    Deploy(deploy::Arguments),
    /// List the releases of an application
    Releases(compose::Releases),
    /// Roll back an application to an earlier release
    Rollback(compose::Rollback),
    /// Manage applications defined in Compose files
    Compose(Box<compose::Arguments>),
    /// Download an image from a registry
    Pull(image::pull::Arguments),
    /// Upload an image to a registry
    Push(image::push::Arguments),
    /// List images
    Images(image::list::Arguments),
    /// Authenticate to a registry, or to the daemon with --cluster
    Login(system::login::Arguments),
    /// Log out from a registry, or from the daemon with --cluster
    Logout(system::logout::Arguments),
    /// Show the current user and their grants
    Whoami(rbac::whoami::Arguments),
    /// Check whether an action is allowed
    CanI(rbac::can_i::Arguments),
    /// Show the audit log, including denied requests
    Audit(rbac::audit::Arguments),
    /// Show the version information
    Version(system::version::Arguments),
    /// Display system-wide information
    Info(system::info::Arguments),
    /// Show current problems, their causes and suggested next steps
    Status(status::Arguments),
    /// Check the host and cluster for missing requirements
    Doctor(doctor::Arguments),
    /// Migrate this host's workloads from Docker, or back to Docker
    Migrate(migrate::Arguments),
    /// Migrate a running task to another node, preserving its memory
    LiveMigrate(live_migrate::Arguments),
    /// Show the alerts, deployments, restarts, node losses and backups of the last 30 days
    Timeline(timeline::Arguments),
    /// Use a server over SSH from now on
    Connect(connect::Arguments),
    /// Serve the dashboard for an hour, to set up a new server from a browser
    Setup(setup::Arguments),
    /// Open the dashboard in a browser
    Dashboard(dashboard::Arguments),
    /// Forward local ports to a service or an add-on
    PortForward(port_forward::Arguments),
    /// Run a multi-node test cluster on this machine
    #[cfg(feature = "server")]
    Playground(playground::Arguments),
    /// List and silence alerts
    #[command(subcommand)]
    Alert(alert::Alert),
    /// Manage the channels that receive notifications
    #[command(subcommand)]
    Channel(channel::Channels),
    /// Manage containers
    #[command(subcommand)]
    Container(container::Container),
    /// Manage contexts
    #[command(subcommand)]
    Context(context::Contexts),
    /// Manage images
    #[command(subcommand)]
    Image(image::Image),
    /// Manage the build cache
    #[command(subcommand)]
    Builder(builder::Builder),
    /// Build images with the daemon's builder, if the Buildx plugin is not installed
    #[command(hide = true)]
    Buildx(buildx::Arguments),
    /// Manage networks
    #[command(subcommand)]
    Network(network::Network),
    /// Manage plugins
    #[command(subcommand)]
    Plugin(plugin::Plugin),
    /// Manage volumes
    #[command(subcommand)]
    Volume(volume::Volume),
    /// Manage Gantry
    #[command(subcommand)]
    System(system::System),
    /// Manage the cluster
    #[command(subcommand)]
    Swarm(swarm::Swarm),
    /// Upgrade or reboot all nodes, one at a time
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// Manage cluster nodes
    #[command(subcommand)]
    Node(node::Node),
    /// Manage cluster services
    #[command(subcommand)]
    Service(service::Service),
    /// Manage HTTP ingress: defaults for all routes, shared middlewares and trusted proxies
    #[command(subcommand)]
    Ingress(ingress::Ingress),
    /// Manage QoS classes: guarantees and limits for network, disk, CPU and memory
    #[command(subcommand)]
    QosClass(qos_class::QosClass),
    /// Manage cluster users
    #[command(subcommand)]
    User(rbac::user::Users),
    /// Manage teams, which own objects
    #[command(subcommand)]
    Team(rbac::team::Teams),
    /// Manage user groups
    #[command(subcommand)]
    Group(rbac::group::Groups),
    /// Manage roles (named sets of grants)
    #[command(subcommand)]
    Role(rbac::role::Roles),
    /// Manage OpenID Connect identity providers
    #[command(subcommand)]
    Provider(rbac::provider::Providers),
    /// Manage tokens and sessions
    #[command(subcommand)]
    Token(rbac::token::Tokens),
    /// Manage scoped sockets, which give containers restricted API access
    #[command(subcommand)]
    Socket(rbac::socket::Sockets),
    /// Manage per-owner resource quotas and fair shares
    #[command(subcommand)]
    Quota(quota::Quota),
    /// List, inspect and remove Gantry-specific cluster objects
    #[command(subcommand)]
    Resource(resource::Resource),
    /// List and follow long operations, such as deployments and volume moves
    #[command(subcommand)]
    Operation(operation::Operation),
    /// Manage maintenance windows (scheduled node drains)
    #[command(subcommand)]
    Maintenance(maintenance::Maintenance),
    /// Inject faults and observe their effects
    #[command(subcommand)]
    Fault(fault::Fault),
    /// Manage jobs that run on a schedule, after other jobs or on demand
    #[command(subcommand)]
    Job(job::Job),
    /// Create databases and message brokers from templates
    #[command(subcommand)]
    Addon(addon::Addon),
    /// Install applications from templates
    #[command(subcommand)]
    Catalog(catalog::Catalog),
    /// Deploy each new commit of a Git repository
    #[command(subcommand)]
    Git(git::Git),
    /// Manage the members of stateful services
    #[command(subcommand)]
    Member(member::Member),
    /// Manage plans (ordered operations on the replicas of a service)
    #[command(subcommand)]
    Plan(plan::Plan),
    /// Back up and restore the data of services
    #[command(subcommand)]
    Backup(backup::Backup),
    /// Manage cluster secrets
    #[command(subcommand)]
    Secret(cluster_data::Secret),
    /// Manage cluster configs
    #[command(subcommand)]
    Config(cluster_data::Config),
    /// Create a new container
    #[command(override_usage = "gantry create [OPTIONS] IMAGE [COMMAND] [ARG...]")]
    Create(container::create::Arguments),
    /// Get real time events from the server
    Events(system::events::Arguments),
    /// Show the history of an image
    History(image::history::Arguments),
    /// Import the contents from a tarball to create a filesystem image
    Import(image::import::Arguments),
    /// Return low-level information on Gantry objects
    Inspect(inspect::Arguments),
    /// Load an image from a tar archive or STDIN
    Load(image::load::Arguments),
    /// Remove one or more containers
    Rm(container::rm::Arguments),
    /// Remove one or more images
    Rmi(image::rm::Arguments),
    /// Save one or more images to a tar archive (streamed to STDOUT by default)
    Save(image::save::Arguments),
    /// Create a tag TARGET_IMAGE that refers to SOURCE_IMAGE
    Tag(image::tag::Arguments),
    /// Generate a shell completion script
    Completion(completion::Arguments),
    /// Write the man pages to a directory
    #[command(hide = true)]
    Manual(manual::Arguments),
}

impl Command {
    /// Runs a command that talks to the daemon.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Command::Run(arguments) => container::run::run(arguments, context).await,
            Command::ContainerShortcut(command) => command.run(context).await,
            Command::Ps(arguments) => container::ps::run(arguments, context).await,
            Command::Build(arguments) => build::run(*arguments, context).await,
            Command::Up(arguments) => arguments.run(context).await,
            Command::Down(arguments) => arguments.run(context).await,
            Command::Deploy(arguments) => deploy::run(arguments, context).await,
            Command::LiveMigrate(arguments) => live_migrate::run(arguments, context).await,
            Command::Releases(arguments) => arguments.run(context).await,
            Command::Rollback(arguments) => arguments.run(context).await,
            Command::Compose(arguments) => compose::run(*arguments, context).await,
            Command::Pull(arguments) => image::pull::run(arguments, context).await,
            Command::Push(arguments) => image::push::run(arguments, context).await,
            Command::Images(arguments) => image::list::run(arguments, context).await,
            Command::Login(arguments) => system::login::run(arguments, context).await,
            Command::Logout(arguments) => system::logout::run(arguments, context).await,
            Command::Whoami(arguments) => rbac::whoami::run(arguments, context).await,
            Command::CanI(arguments) => rbac::can_i::run(arguments, context).await,
            Command::Audit(arguments) => rbac::audit::run(arguments, context).await,
            Command::Version(arguments) => system::version::run(arguments, context).await,
            Command::Info(arguments) => system::info::run(arguments, context).await,
            Command::Status(arguments) => status::run(arguments, context).await,
            Command::Doctor(arguments) => doctor::run(arguments, context).await,
            Command::Migrate(arguments) => migrate::run(arguments, context).await,
            Command::PortForward(arguments) => port_forward::run(arguments, context).await,
            Command::Setup(arguments) => setup::run(arguments, context).await,
            Command::Dashboard(arguments) => dashboard::run(arguments, context).await,
            #[cfg(feature = "server")]
            Command::Playground(arguments) => playground::run(arguments),
            Command::Completion(_) | Command::Manual(_) | Command::Connect(_) => {
                unreachable!("`app::run` handles this command, because the command needs more than a context")
            }
            Command::Context(_) => {
                unreachable!(
                    "`app::run` handles this command, because the command must work without a valid daemon \
                     endpoint"
                )
            }
            Command::Alert(command) => command.run(context).await,
            Command::Channel(command) => command.run(context).await,
            Command::Timeline(arguments) => timeline::run(arguments, context).await,
            Command::Container(command) => command.run(context).await,
            Command::Image(command) => command.run(context).await,
            Command::Builder(command) => command.run(context).await,
            Command::Buildx(arguments) => buildx::run(arguments, context).await,
            Command::Network(command) => command.run(context).await,
            Command::Plugin(command) => command.run(context).await,
            Command::Volume(command) => command.run(context).await,
            Command::System(command) => command.run(context).await,
            Command::Swarm(command) => command.run(context).await,
            Command::Cluster(command) => command.run(context).await,
            Command::Node(command) => command.run(context).await,
            Command::Ingress(command) => command.run(context).await,
            Command::QosClass(command) => command.run(context).await,
            Command::User(command) => command.run(context).await,
            Command::Team(command) => command.run(context).await,
            Command::Group(command) => command.run(context).await,
            Command::Role(command) => command.run(context).await,
            Command::Provider(command) => command.run(context).await,
            Command::Token(command) => command.run(context).await,
            Command::Socket(command) => command.run(context).await,
            Command::Resource(command) => command.run(context).await,
            Command::Operation(command) => command.run(context).await,
            Command::Quota(command) => command.run(context).await,
            Command::Maintenance(command) => command.run(context).await,
            Command::Fault(command) => command.run(context).await,
            Command::Job(command) => command.run(context).await,
            Command::Addon(command) => command.run(context).await,
            Command::Catalog(command) => command.run(context).await,
            Command::Git(command) => command.run(context).await,
            Command::Member(command) => command.run(context).await,
            Command::Plan(command) => command.run(context).await,
            Command::Backup(command) => command.run(context).await,
            Command::Service(command) => command.run(context).await,
            Command::Secret(command) => command.run(context).await,
            Command::Config(command) => command.run(context).await,
            Command::Create(arguments) => container::create::run(arguments, context).await,
            Command::Events(arguments) => system::events::run(arguments, context).await,
            Command::History(arguments) => image::history::run(arguments, context).await,
            Command::Import(arguments) => image::import::run(arguments, context).await,
            Command::Inspect(arguments) => inspect::run(arguments, context).await,
            Command::Load(arguments) => image::load::run(arguments, context).await,
            Command::Rm(arguments) => container::rm::run(arguments, context).await,
            Command::Rmi(arguments) => image::rm::run(arguments, context).await,
            Command::Save(arguments) => image::save::run(arguments, context).await,
            Command::Tag(arguments) => image::tag::run(arguments, context).await,
        }
    }
}

/// Wrapper for parsing one command's arguments in tests.
#[cfg(test)]
#[derive(clap::Parser)]
#[command(disable_help_flag = true)]
pub struct Line<A: clap::Args> {
    /// The parsed arguments.
    #[command(flatten)]
    pub arguments: A,
}
