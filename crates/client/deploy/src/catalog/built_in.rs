//! The built-in templates, which are the add-ons (docs/guides/addons.md).
//!
//! Each is an ordinary Compose project. Unlike other templates they are trusted, and build their own images.

use super::template::{Kind, Parameter, Template};
use crate::error::{Error, Result};
use gantry_compose::Variables;
use std::path::{Path, PathBuf};

/// The file with the differences of the highly available form. Compose merges it into `compose.yaml`.
const HA_FILE: &str = "compose.override.yaml";
/// How each template declares the volume with the database's data.
const DATA_VOLUME: &str = "\nvolumes:\n  data:\n";
/// Leaves room for suffixes such as `_sentinel-primary` in a DNS label.
const MAX_NAME_LEN: usize = 40;

/// A built-in template.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum BuiltIn {
    Postgres,
    Valkey,
    Rabbitmq,
    Etcd,
    Cassandra,
}

/// What distinguishes one built-in template.
pub struct Definition {
    /// The template's name.
    pub name: &'static str,
    /// The variable in which clients usually expect the URL.
    pub variable: &'static str,
    description: &'static str,
    /// Pairs of path and content.
    files: [(&'static str, &'static str); 4],
}

macro_rules! definition {
    ($name:literal, $variable:literal, $description:literal) => {
        definition!($name, $variable, $description: "compose.yaml", "compose.override.yaml", "Dockerfile", "member")
    };
    ($name:literal, $variable:literal, $description:literal: $($file:literal),+) => {
        Definition {
            name: $name,
            variable: $variable,
            description: $description,
            files: [$(($file, include_str!(concat!("built_in/", $name, "/", $file)))),+],
        }
    };
}

impl BuiltIn {
    /// All built-in templates.
    pub const ALL: [Self; 5] = [Self::Postgres, Self::Valkey, Self::Rabbitmq, Self::Etcd, Self::Cassandra];

    /// Returns the template's name and files.
    pub fn definition(self) -> Definition {
        match self {
            Self::Postgres => definition!("postgres", "DATABASE_URL", "PostgreSQL, a relational database"),
            Self::Valkey => definition!("valkey", "REDIS_URL", "Valkey, a key-value store for Redis clients"),
            Self::Rabbitmq => definition!("rabbitmq", "AMQP_URL", "RabbitMQ, a message broker"),
            Self::Etcd => definition!("etcd", "ETCD_URL", "etcd, a consistent key-value store"),
            Self::Cassandra => definition!(
                "cassandra",
                "CASSANDRA_URL",
                "Cassandra, a wide-column database (untested, and without authentication)"
            ),
        }
    }

    /// Returns the template's description and parameters.
    pub fn template(self) -> Template {
        let parameter = |name: &str, kind, default, description: &str| Parameter {
            name: name.to_owned(),
            kind,
            default,
            description: description.to_owned(),
            ..Parameter::default()
        };
        let parameters = vec![
            parameter(
                "ha",
                Kind::Boolean,
                false.into(),
                "Run several members, to survive the loss of a node",
            ),
            parameter(
                "backup",
                Kind::Boolean,
                false.into(),
                "Take daily backups. Backups must be set up first",
            ),
            parameter("size", Kind::String, "".into(), "Size limit of each member's volume, such as 20g"),
        ];
        Template { description: self.definition().description.to_owned(), parameters }
    }

    /// Writes the project of the application `name` to `dir`. `values` are those of the parameters.
    pub fn write(self, name: &str, values: &Variables, dir: &Path) -> Result<()> {
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let is_label = name.starts_with(|c: char| c.is_ascii_lowercase()) && !name.ends_with('-');
        if !is_label || !name.bytes().all(is_plain) || name.len() > MAX_NAME_LEN {
            return Err(Error::invalid(format!(
                "invalid name {name:?}: use up to {MAX_NAME_LEN} lowercase letters, digits and -, starting with a letter"
            )));
        }
        let write = |path: PathBuf, content: &str| {
            let created = path.parent().map_or(Ok(()), std::fs::create_dir_all);
            created
                .and_then(|()| std::fs::write(&path, content))
                .map_err(Error::io(format!("write {}", path.display())))
        };
        let value = |name: &str| values.get(name).map_or("", String::as_str);
        let is_ha = value("ha") == "true";
        let options = match value("size") {
            "" => String::new(),
            size => format!(
                "    driver_opts: {{filesystem: btrfs, size: {}m}}\n",
                crate::units::parse_bytes(size)? >> 20
            ),
        };
        for (file, content) in self.definition().files.iter().filter(|(file, _)| is_ha || *file != HA_FILE) {
            write(dir.join(file), &content.replace(DATA_VOLUME, &format!("{DATA_VOLUME}{options}")))?;
        }
        if is_ha && self == Self::Postgres {
            // Patroni elects its primary through etcd.
            for (file, content) in
                Self::Etcd.definition().files.iter().filter(|(file, _)| !file.ends_with(".yaml"))
            {
                write(dir.join("etcd").join(file), content)?;
            }
        }
        write(dir.join(".env"), &format!("COMPOSE_PROJECT_NAME={name}\nBACKUP={}\n", value("backup")))
    }
}
