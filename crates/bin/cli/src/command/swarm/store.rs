//! `gantry swarm store …`, and the flags that let managers into an etcd.

use crate::client::frames;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::{Args, Subcommand};
use gantry_endpoints::cluster::{GetStoreKey, InspectStore, MoveStore};
use gantry_model::store::{StoreInfo, StoreSpec};
use serde_json::json;
use std::path::{Path, PathBuf};
use tokio::io::AsyncReadExt;

/// The cluster's store.
#[derive(Debug, Subcommand)]
pub enum Store {
    /// Show where the swarm's state is kept, and what each manager has of it
    Inspect {
        /// Format the output with "json" or a Go template
        #[arg(short, long)]
        format: Option<String>,
    },
    /// Print the key that opens backups and the state in etcd
    Key,
    /// Move the swarm's state to another store, while its services run
    Move {
        /// "embedded", or etcd://HOST:PORT,…[/PREFIX]
        store: String,
        /// Only check that every manager can use the store
        #[arg(long)]
        dry_run: bool,
        /// What lets managers into it
        #[command(flatten)]
        access: Access,
    },
}

/// What lets managers into an etcd. The files are read here, and the managers keep their contents.
#[derive(Debug, Args)]
pub struct Access {
    /// Trust only etcd certificates signed by this CA
    #[arg(long, value_name = "FILE")]
    store_cacert: Option<PathBuf>,
    /// TLS certificate of the managers for etcd
    #[arg(long, value_name = "FILE", requires = "store_key")]
    store_cert: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", requires = "store_cert")]
    store_key: Option<PathBuf>,
    /// User of the managers in etcd
    #[arg(long, value_name = "NAME", requires = "store_password_file")]
    store_user: Option<String>,
    /// File with the password of that user
    #[arg(long, value_name = "FILE", requires = "store_user")]
    store_password_file: Option<PathBuf>,
}

/// The text of a file.
pub fn text_of(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).map_err(Error::io(format!("read {}", path.display())))
}

impl Access {
    /// A store as the API takes it.
    pub fn to(&self, url: &str) -> Result<StoreSpec> {
        let read = |path: &Option<PathBuf>| path.as_deref().map_or(Ok(String::new()), text_of);
        Ok(StoreSpec {
            url: url.to_owned(),
            ca_cert: read(&self.store_cacert)?,
            cert: read(&self.store_cert)?,
            key: read(&self.store_key)?,
            user: self.store_user.clone().unwrap_or_default(),
            password: read(&self.store_password_file)?.trim_end_matches(['\r', '\n']).to_owned(),
        })
    }

    /// The same for the flag `--store`, if it is given.
    pub fn to_option(&self, url: Option<&str>) -> Result<Option<StoreSpec>> {
        let is_given = self.store_cacert.is_some() || self.store_cert.is_some() || self.store_user.is_some();
        match url {
            Some(url) => self.to(url).map(Some),
            None if is_given => {
                Err(Error::invalid("certificates and users are for an etcd: name it with --store"))
            }
            None => Ok(None),
        }
    }
}

/// A daemon that dies before its answer may have changed the store, or not.
pub fn in_doubt(error: Error) -> Error {
    let Error::Http { source, .. } = error else { return error };
    let operation = "the outcome is not known, and `gantry swarm store inspect` says which store the swarm has: the daemon did not answer";
    Error::Http { operation: operation.into(), source }
}

/// Tells people to keep the store key.
pub const STORE_KEY_HINT: &str = "Keep the output of `gantry swarm store key` in a password manager. If all managers are lost,\n\
nothing else opens";

impl Store {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        let client = &context.client;
        match self {
            Store::Inspect { format } => {
                let store = client.call(InspectStore {}).await?;
                match format {
                    Some(format) => crate::command::inspect::print(&[json!(store)], &[], Some(&format))?,
                    None => show(&store),
                }
            }
            Store::Key => {
                let (mut answer, mut key) =
                    (frames::reader(client.send(GetStoreKey {}.into()).await?), String::new());
                answer.read_to_string(&mut key).await.map_err(Error::io("read the store key"))?;
                table::line(&key);
            }
            Store::Move { store, dry_run, access } => {
                let now =
                    client.call(MoveStore { dry_run, body: access.to(&store)? }).await.map_err(in_doubt)?;
                if dry_run {
                    table::line(&format!("Every manager can use {store}. Nothing was moved."));
                    return Ok(());
                }
                table::line("The state has moved. Every manager has read it back and found it the same.\n");
                show(&now);
                if !now.prefix.is_empty() {
                    table::line(&format!("\n{STORE_KEY_HINT} the state in etcd."));
                }
            }
        }
        Ok(())
    }
}

fn show(store: &StoreInfo) {
    table::line(&format!("Store:      {}", store.url));
    if !store.prefix.is_empty() {
        table::line(&format!("Keys:       {}", store.prefix));
    }
    table::line(&format!("Generation: {}\n", store.generation));
    let mut lines = vec![["MANAGER", "ADDRESS", "ROLE", "INDEX", "ERROR"].map(str::to_owned).to_vec()];
    for manager in &store.managers {
        let (role, index) = match manager.index {
            0 => ("", String::new()),
            index => (if manager.leader { "leader" } else { "follower" }, index.to_string()),
        };
        let cells = [&manager.hostname, &manager.addr, role, &index, &manager.error];
        lines.push(cells.map(str::to_owned).to_vec());
    }
    table::out(&table::align(&lines));
}
