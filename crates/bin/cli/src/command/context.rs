//! `gantry context`: manages named daemon endpoints. These commands never contact a daemon.

mod change;
mod list;

use crate::auth::{self, ConfigFile};
use crate::endpoint::{self, DEFAULT, EndpointOptions, archive};
use crate::error::{Error, Result};
use crate::table;
use clap::Subcommand;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};

/// Subcommands of `gantry context`.
#[derive(Debug, Subcommand)]
pub enum Contexts {
    /// Create a context
    Create(change::Create),
    /// Export a context, including its TLS keys, to a tar archive
    Export {
        /// Context to export
        context: String,
        /// Output file, or - for STDOUT [default: CONTEXT.dockercontext]
        file: Option<PathBuf>,
    },
    /// Import a context from a tar archive
    Import {
        /// Name of the new context
        context: String,
        /// Archive to read, or - for STDIN
        file: PathBuf,
    },
    /// Display detailed information on one or more contexts
    Inspect(list::Inspect),
    /// List contexts
    #[command(alias = "list")]
    Ls(crate::table::ListOptions),
    /// Remove one or more contexts
    #[command(alias = "remove")]
    Rm {
        /// Force the removal of a context in use, and ignore missing contexts
        #[arg(short, long)]
        force: bool,
        /// Contexts to remove
        #[arg(required = true, value_name = "CONTEXT")]
        contexts: Vec<String>,
    },
    /// Print the name of the current context
    Show,
    /// Update a context
    Update(change::Update),
    /// Set the current context
    Use {
        /// Context to use
        context: String,
    },
}

impl Contexts {
    /// Runs the command.
    pub fn run(self, choice: &EndpointOptions) -> Result<()> {
        match self {
            Contexts::Create(arguments) => change::create(&arguments, choice),
            Contexts::Export { context, file } => export(&context, file, choice),
            Contexts::Import { context, file } => import(&context, &file, choice),
            Contexts::Inspect(arguments) => list::inspect(arguments, choice),
            Contexts::Ls(arguments) => list::run(&arguments, choice),
            Contexts::Rm { force, contexts } => {
                let removed = contexts.iter().map(|name| remove(name, force, choice));
                match removed
                    .filter_map(Result::err)
                    .inspect(|error| eprintln!("{}", error.sentence()))
                    .count()
                {
                    0 => Ok(()),
                    failed => Err(Error::Several(failed)),
                }
            }
            Contexts::Show => {
                table::line(&choice.current());
                Ok(())
            }
            Contexts::Update(arguments) => change::update(&arguments, choice),
            Contexts::Use { context } => switch(&context, choice),
        }
    }
}

/// Prints the context name to stdout and a confirmation to stderr.
fn done(operation: &str, name: &str) {
    table::line(name);
    eprintln!("Successfully {operation} context {name:?}");
}

fn export(name: &str, file: Option<PathBuf>, choice: &EndpointOptions) -> Result<()> {
    let packed = archive::pack(&choice.entry(name)?).map_err(Error::io(format!("pack context {name:?}")))?;
    let file = file.unwrap_or_else(|| format!("{name}.dockercontext").into());
    if file == Path::new("-") {
        let mut out = std::io::stdout();
        if out.is_terminal() {
            return Err(Error::invalid(
                "refusing to write an archive to a terminal. Specify an output file instead",
            ));
        }
        return out
            .write_all(&packed)
            .and_then(|()| out.flush())
            .map_err(Error::printing("write the archive"));
    }
    if file.exists() {
        return Err(Error::invalid(format!(
            "cannot export context {name:?}: {} already exists",
            file.display()
        )));
    }
    auth::replace(&Path::new(".").join(&file), &packed)?;
    eprintln!("Written file {file:?}");
    Ok(())
}

fn import(name: &str, file: &Path, choice: &EndpointOptions) -> Result<()> {
    let read = match file.to_str() {
        Some("-") => archive::unpack(std::io::stdin()),
        _ => std::fs::File::open(file).and_then(archive::unpack),
    };
    let mut entry = read.map_err(Error::io(format!("import a context from {}", file.display())))?;
    name.clone_into(&mut entry.name);
    choice.store().add(&entry)?;
    done("imported", name);
    Ok(())
}

fn remove(name: &str, force: bool, choice: &EndpointOptions) -> Result<()> {
    let mut config = ConfigFile::read(&choice.config_dir)?;
    let is_configured = config.setting(endpoint::CURRENT_CONTEXT_KEY) == Some(name);
    let refusal = match () {
        () if name == DEFAULT => Some("cannot be removed"),
        () if force => None,
        () if !choice.store().has(name) => Some("does not exist"),
        () if is_configured || choice.current() == name => Some("is in use, set -f flag to force remove"),
        () => None,
    };
    if let Some(refusal) = refusal {
        return Err(Error::invalid(format!("context {name:?} {refusal}")));
    }
    if is_configured {
        config.set(endpoint::CURRENT_CONTEXT_KEY, None)?;
    }
    if choice.saved_connection().as_deref() == Some(name) {
        choice.set_connected(None)?;
    }
    choice.store().remove(name)?;
    table::line(name);
    Ok(())
}

fn switch(name: &str, choice: &EndpointOptions) -> Result<()> {
    choice.entry(name)?;
    ConfigFile::read(&choice.config_dir)?
        .set(endpoint::CURRENT_CONTEXT_KEY, Some(name).filter(|name| *name != DEFAULT))?;
    if crate::name::get() == crate::name::Name::Gantry {
        choice.set_connected(None)?;
    }
    table::line(name);
    eprintln!("Current context is now {name:?}");
    if choice.current() != name {
        eprintln!(
            "Warning: an environment variable (DOCKER_HOST, GANTRY_HOST or DOCKER_CONTEXT) overrides the \
             current context. To use this context, unset the variable or pass --context."
        );
    }
    Ok(())
}
