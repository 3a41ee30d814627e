//! `gantry addon …`: installs a built-in template, and keeps its project in a directory.

use super::backup::read_password;
use crate::context::Context;
use crate::error::{Error, Result};
use clap::{Args, Subcommand};
use gantry_deploy::catalog::built_in::BuiltIn;
use gantry_deploy::catalog::install::{self, ProjectDir};
use std::path::PathBuf;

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
    /// Only write the project, so that you can edit it before you run `gantry up`
    #[arg(long)]
    no_deploy: bool,
    /// File with the password for applications [default: a random password]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Give each member a btrfs volume of this size, such as 20g [default: a directory without a limit]
    #[arg(long, value_parser = crate::units::parse_bytes)]
    size: Option<i64>,
    /// The kind of add-on
    #[arg(value_parser = BuiltIn::ALL.map(|it| it.definition().name))]
    kind: String,
    /// The add-on's name, which is also the name of its application
    name: String,
}

impl Addon {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        let Self::Create(Arguments { backup, dir, ha, no_deploy, password_file, size, kind, name }) = self;
        let path = dir.unwrap_or_else(|| name.clone().into());
        if std::fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Error::invalid(format!(
                "directory {} is not empty. To deploy the add-on in it, run `gantry up` there. Otherwise, use --dir",
                path.display()
            )));
        }
        let password = password_file.as_deref().map(read_password).transpose()?;
        // The templates put the password into URLs, configuration files and SQL without escaping it.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if password.as_ref().is_some_and(|it| it.is_empty() || !it.bytes().all(is_plain)) {
            return Err(Error::invalid("the password may contain only letters, digits, -, _ and ."));
        }
        let size = size.map(|bytes| bytes.to_string()).unwrap_or_default();
        let values = [("ha", ha.to_string()), ("backup", backup.to_string()), ("size", size)];
        let values = values.map(|(name, value)| (name.to_owned(), value)).into();
        let dir = ProjectDir { path, password, deploys: !no_deploy };
        install::install(
            &gantry_deploy::catalog::find(&kind, context).await?,
            &name,
            &values,
            Some(dir),
            context,
        )
        .await
    }
}
