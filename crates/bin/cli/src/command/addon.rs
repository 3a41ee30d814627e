//! `gantry addon …`: deploys a backing service from a template.
//!
//! A template is an ordinary Compose project. This module only copies its files, creates its secrets and runs
//! `gantry up`.

use super::backup::{new_password, read_password};
use super::compose::project::ensure_cluster;
use super::compose::{Files, up};
use super::parse;
use crate::client::Call;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::table;
use clap::{Args, Subcommand, ValueEnum};
use gantry_compose::application::url_secret;
use gantry_model::secret::DataSpec;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// The label that holds the kind of add-on on its secrets.
const LABEL: &str = "gantry.addon";
/// Leaves room for suffixes such as `_sentinel-primary` in a DNS label.
const MAX_NAME_LEN: usize = 40;
/// The number of nodes that an add-on needs to survive the loss of one.
const HA_NODES: i64 = 3;

/// Subcommands of `gantry addon`.
#[derive(Debug, Subcommand)]
pub enum Addon {
    /// Write the Compose project of a database or message broker to a directory, and deploy it
    Create(Arguments),
}

/// Arguments of `gantry addon create`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Take daily backups (requires `gantry backup init`)
    #[arg(long)]
    backup: bool,
    /// Directory for the Compose project [default: ./NAME]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Run several members, so that the add-on survives the loss of a node
    #[arg(long)]
    ha: bool,
    /// Only write the project and create its secrets, so that you can edit it before you run `gantry up`
    #[arg(long)]
    no_deploy: bool,
    /// File with the password for applications [default: a random password]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Give each member a btrfs volume of this size, such as 20g [default: a directory without a limit]
    #[arg(long, value_parser = crate::units::parse_bytes)]
    size: Option<i64>,
    /// Whether the directory is deleted afterward.
    #[arg(skip)]
    pub is_temporary: bool,
    /// The kind of add-on
    kind: Kind,
    /// The add-on's name, which is also the name of its application
    name: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    Postgres,
    Valkey,
    Rabbitmq,
    Etcd,
    Cassandra,
}

/// Returns the name and description of each kind of add-on.
pub fn kinds() -> impl Iterator<Item = (String, String)> {
    Kind::value_variants().iter().filter_map(|kind| {
        let description = match kind {
            Kind::Postgres => "PostgreSQL, a relational database",
            Kind::Valkey => "Valkey, a key-value store for Redis clients",
            Kind::Rabbitmq => "RabbitMQ, a message broker",
            Kind::Etcd => "etcd, a consistent key-value store",
            Kind::Cassandra => "Cassandra, a wide-column database (untested, and without authentication)",
        };
        Some((kind.to_possible_value()?.get_name().to_owned(), description.to_owned()))
    })
}

/// A template's files, as pairs of path and content.
type Template = &'static [(&'static str, &'static str)];

macro_rules! template {
    ($kind:literal: $($file:literal),+) => {
        &[$(($file, include_str!(concat!("addon/", $kind, "/", $file)))),+]
    };
}

/// The file with the differences of the highly available form. Compose merges it into `compose.yaml`.
const HA_FILE: &str = "compose.override.yaml";

/// How each template declares the volume with the database's data.
const DATA_VOLUME: &str = "\nvolumes:\n  data:\n";

impl Kind {
    fn template(self) -> Template {
        match self {
            Self::Postgres => {
                template!("postgres": "compose.yaml", "compose.override.yaml", "Dockerfile", "member")
            }
            Self::Valkey => {
                template!("valkey": "compose.yaml", "compose.override.yaml", "Dockerfile", "member")
            }
            Self::Rabbitmq => {
                template!("rabbitmq": "compose.yaml", "compose.override.yaml", "Dockerfile", "member")
            }
            Self::Etcd => template!("etcd": "compose.yaml", "compose.override.yaml", "Dockerfile", "member"),
            Self::Cassandra => {
                template!("cassandra": "compose.yaml", "compose.override.yaml", "Dockerfile", "member")
            }
        }
    }

    fn url(self, name: &str, password: &str) -> String {
        match self {
            Self::Postgres => format!("postgresql://app:{password}@{name}-primary:5432/app"),
            Self::Valkey => format!("redis://default:{password}@{name}-primary:6379"),
            Self::Rabbitmq => format!("amqp://app:{password}@{name}:5672/%2F"),
            Self::Etcd => format!("http://root:{password}@{name}:2379"),
            Self::Cassandra => format!("cassandra://{name}:9042"),
        }
    }

    fn variable(self) -> &'static str {
        match self {
            Self::Postgres => "DATABASE_URL",
            Self::Valkey => "REDIS_URL",
            Self::Rabbitmq => "AMQP_URL",
            Self::Etcd => "ETCD_URL",
            Self::Cassandra => "CASSANDRA_URL",
        }
    }
}

impl Addon {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        let Self::Create(arguments) = self;
        let Arguments { kind, name, ha, .. } = &arguments;
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let is_label = name.starts_with(|c: char| c.is_ascii_lowercase()) && !name.ends_with('-');
        if !is_label || !name.bytes().all(is_plain) || name.len() > MAX_NAME_LEN {
            return Err(Error::invalid(format!(
                "invalid name {name:?}: use up to {MAX_NAME_LEN} lowercase letters, digits and -, starting with a letter"
            )));
        }
        let dir = arguments.dir.clone().unwrap_or_else(|| name.into());
        if std::fs::read_dir(&dir).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Error::invalid(format!(
                "directory {} is not empty. To deploy the add-on in it, run `gantry up` there. Otherwise, use --dir",
                dir.display()
            )));
        }
        ensure_cluster(context).await?;
        check_unused(name, context).await?;
        create_secrets(&arguments, context).await?;
        write_project(&arguments, &dir)?;
        if *kind == Kind::Cassandra {
            eprintln!(
                "WARNING: the Cassandra template has not been tested, and does not enable authentication"
            );
        }
        if *ha && context.client.get::<Value>("/info").await?.int("Swarm.Nodes") < HA_NODES {
            eprintln!(
                "WARNING: with fewer than {HA_NODES} nodes, the add-on does not survive the loss of a node"
            );
        }
        if !arguments.no_deploy {
            let deployed = up::run(parse(Vec::new())?, Files::of_dir(&dir, name.clone()), context).await;
            deployed.inspect_err(|_| match arguments.is_temporary {
                true => eprintln!(
                    "To try again, remove the application {name} if it exists, and install it again"
                ),
                false => eprintln!("To try again, run `gantry up` in {}", dir.display()),
            })?;
        }
        table::line(&format!(
            "To connect a service, add this to its Compose file:\n\n    x-gantry:\n      addons: {{{}: {name}}}",
            kind.variable()
        ));
        Ok(())
    }
}

/// Fails if an application has this name, because deploying the template would replace its services.
async fn check_unused(name: &str, context: &Context) -> Result<()> {
    let services: Vec<gantry_model::service::Service> = context.client.get("/services").await?;
    match services
        .iter()
        .any(|it| it.spec.labels.get(gantry_model::service::LABEL_STACK).is_some_and(|it| it == name))
    {
        true => {
            Err(Error::invalid(format!("an application named {name} already exists. Choose another name")))
        }
        false => Ok(()),
    }
}

/// Creates the add-on's secrets. They do not belong to its application, so they outlive `gantry down` like
/// its volumes, and a new add-on with the same name reuses them.
async fn create_secrets(
    Arguments { kind, name, password_file, .. }: &Arguments,
    context: &Context,
) -> Result<()> {
    let word = kind.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
    let names = [format!("{name}_password"), format!("{name}_internal"), url_secret(name)];
    let stored: Vec<gantry_model::secret::Secret> = context.client.get("/secrets").await?;
    let existing: Vec<&DataSpec> =
        stored.iter().map(|it| &it.spec).filter(|it| names.contains(&it.name)).collect();
    if existing.len() == names.len()
        && password_file.is_none()
        && existing.iter().all(|it| it.labels.get(LABEL) == Some(&word))
    {
        return Ok(());
    }
    if !existing.is_empty() {
        let existing = Vec::from_iter(existing.iter().map(|it| it.name.as_str())).join(" ");
        return Err(Error::invalid(format!(
            "cannot create the secrets of add-on {name}. Choose another name, or run `gantry secret rm {existing}`"
        )));
    }
    let password = password_file.as_deref().map_or_else(new_password, read_password)?;
    // The templates put the password into URLs, configuration files and SQL without escaping it.
    if password.is_empty()
        || !password.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    {
        return Err(Error::invalid("the password may contain only letters, digits, -, _ and ."));
    }
    let url = kind.url(name, &password);
    for (name, value) in names.into_iter().zip([password, new_password()?, url]) {
        let (labels, data) = ([(LABEL.to_owned(), word.clone())].into(), DataSpec::encoded(value.as_bytes()));
        context
            .client
            .execute(Call::post("/secrets/create").json(&DataSpec {
                name,
                labels,
                data,
                ..DataSpec::default()
            }))
            .await?;
    }
    Ok(())
}

fn write_project(Arguments { kind, name, ha, backup, size, .. }: &Arguments, dir: &Path) -> Result<()> {
    let write = |path: PathBuf, content: &str| {
        let created = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        created
            .and_then(|()| std::fs::write(&path, content))
            .map_err(Error::io(format!("write {}", path.display())))
    };
    let options = size.map_or_else(String::new, |bytes| {
        format!("    driver_opts: {{filesystem: btrfs, size: {}m}}\n", bytes >> 20)
    });
    for (file, content) in kind.template().iter().filter(|(file, _)| *ha || *file != HA_FILE) {
        write(dir.join(file), &content.replace(DATA_VOLUME, &format!("{DATA_VOLUME}{options}")))?;
    }
    if *ha && *kind == Kind::Postgres {
        // Patroni elects its primary through etcd.
        for (file, content) in Kind::Etcd.template().iter().filter(|(file, _)| !file.ends_with(".yaml")) {
            write(dir.join("etcd").join(file), content)?;
        }
    }
    write(dir.join(".env"), &format!("COMPOSE_PROJECT_NAME={name}\nBACKUP={backup}\n"))
}
