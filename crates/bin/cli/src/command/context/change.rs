//! `gantry context create` and `update`

use crate::endpoint::EndpointOptions;
use crate::endpoint::store::{Entry, TlsFiles};
use crate::error::{Error, Result};
use crate::host::{Host, TlsFlags};
use clap::Args;
use std::collections::BTreeMap;
use std::path::PathBuf;

const KEYS: [&str; 6] = ["from", "host", "ca", "cert", "key", "skip-tls-verify"];

/// Arguments of `update`.
#[derive(Debug, Args)]
pub struct Update {
    /// Description of the context
    #[arg(long)]
    description: Option<String>,
    /// Set the daemon endpoint: host=ADDRESS,ca=FILE,cert=FILE,key=FILE,skip-tls-verify=BOOL, or from=CONTEXT
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    docker: Vec<String>,
    /// Name of the context
    context: String,
}

/// Arguments of `create`.
#[derive(Debug, Args)]
pub struct Create {
    /// Copy the settings of an existing context [default: the current context, unless --docker is given]
    #[arg(long, value_name = "CONTEXT", conflicts_with = "docker")]
    from: Option<String>,
    #[command(flatten)]
    settings: Update,
}

/// Adds a context.
pub fn create(Create { from, settings }: &Create, choice: &EndpointOptions) -> Result<()> {
    let mut entry = match settings.docker.is_empty() {
        true => choice.entry(&from.clone().unwrap_or_else(|| choice.current()))?,
        false => Entry::new(&settings.context),
    };
    entry.name.clone_from(&settings.context);
    settings.apply(&mut entry, choice)?;
    choice.store().add(&entry)?;
    super::done("created", &entry.name);
    Ok(())
}

/// Updates a context. If `--docker` is given, it replaces the entire endpoint configuration.
pub fn update(settings: &Update, choice: &EndpointOptions) -> Result<()> {
    let mut entry = choice.store().read(&settings.context)?;
    settings.apply(&mut entry, choice)?;
    choice.store().write(&entry)?;
    super::done("updated", &entry.name);
    Ok(())
}

impl Update {
    fn apply(&self, entry: &mut Entry, choice: &EndpointOptions) -> Result<()> {
        if let Some(text) = &self.description {
            entry.describe(text);
        }
        if self.docker.is_empty() {
            return Ok(());
        }
        let given = pairs(&self.docker)?;
        if let Some(other) = given.get("from") {
            entry.point_as(choice.entry(other)?);
            return Ok(());
        }
        let address = given.get("host").ok_or_else(|| Error::invalid("--docker needs host=ADDRESS"))?;
        Host::parse(address, &TlsFlags::default())?;
        let skips = match given.get("skip-tls-verify").map(|value| value.to_lowercase()).as_deref() {
            None | Some("false" | "f" | "0") => false,
            Some("true" | "t" | "1") => true,
            Some(other) => {
                return Err(Error::invalid(format!("skip-tls-verify={other}: expected true or false")));
            }
        };
        let file = |key: &str| given.get(key).map(PathBuf::from);
        if file("cert").is_some() != file("key").is_some() {
            return Err(Error::invalid("--docker: cert=FILE and key=FILE must be specified together"));
        }
        entry.point_at(address, skips, &TlsFiles { ca: file("ca"), identity: file("cert").zip(file("key")) })
    }
}

fn pairs(words: &[String]) -> Result<BTreeMap<&str, &str>> {
    let known =
        words.iter().map(|word| word.split_once('=').filter(|(key, _)| KEYS.contains(key)).ok_or(word));
    known.collect::<Result<_, _>>().map_err(|word| {
        Error::invalid(format!(
            "--docker {word}: expected KEY=VALUE, where KEY is one of {}",
            KEYS.join(", ")
        ))
    })
}
