//! `gantry swarm store …` and the shared etcd credential flags.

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

/// Subcommands of `gantry swarm store`.
#[derive(Debug, Subcommand)]
pub enum Store {
    /// Show the state store and each manager's replication status
    Inspect {
        /// Format the output with "json" or a Go template
        #[arg(short, long)]
        format: Option<String>,
    },
    /// Print the key that decrypts swarm backups and the swarm state stored in etcd
    Key,
    /// Move the swarm state to another store without stopping services
    Move {
        /// Destination store: "embedded" or etcd://HOST:PORT,…[/PREFIX]
        store: String,
        /// Only check that every manager can use the store
        #[arg(long)]
        dry_run: bool,
        /// Credentials for the destination store
        #[command(flatten)]
        access: Access,
    },
}

/// Credentials that the managers use to connect to etcd. The CLI reads the credential files and sends their
/// contents to the managers, which store them.
#[derive(Debug, Args)]
pub struct Access {
    /// Trust only etcd certificates signed by this CA
    #[arg(long, value_name = "FILE")]
    store_cacert: Option<PathBuf>,
    /// TLS client certificate that managers present to etcd
    #[arg(long, value_name = "FILE", requires = "store_key")]
    store_cert: Option<PathBuf>,
    /// Private key for --store-cert
    #[arg(long, value_name = "FILE", requires = "store_cert")]
    store_key: Option<PathBuf>,
    /// Username that managers use for etcd
    #[arg(long, value_name = "NAME", requires = "store_password_file")]
    store_user: Option<String>,
    /// File containing the password for --store-user
    #[arg(long, value_name = "FILE", requires = "store_user")]
    store_password_file: Option<PathBuf>,
}

/// Reads a file into a string.
pub fn text_of(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).map_err(Error::io(format!("read {}", path.display())))
}

impl Access {
    /// Builds the store spec for `url`, reading the credential files.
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

    /// Builds the store spec if `--store` was given. Fails if credential flags were given without `--store`.
    pub fn to_option(&self, url: Option<&str>) -> Result<Option<StoreSpec>> {
        let is_given = self.store_cacert.is_some() || self.store_cert.is_some() || self.store_user.is_some();
        match url {
            Some(url) => self.to(url).map(Some),
            None if is_given => {
                Err(Error::invalid("etcd credentials require an etcd URL. Specify the URL with --store"))
            }
            None => Ok(None),
        }
    }
}

/// If `error` is a connection error, adds a note that the outcome is unknown. The daemon may have changed the
/// store before the connection failed.
pub fn in_doubt(error: Error) -> Error {
    let Error::Http { source, .. } = error else { return error };
    let operation = "the outcome is unknown because the daemon did not respond. To see which store is now in use, run `gantry swarm store inspect`. Connection error";
    Error::Http { operation: operation.into(), source }
}

/// Text that reminds the user to save the store key. The text ends in the middle of a sentence. The caller
/// completes the sentence by naming the data that the key decrypts.
pub const STORE_KEY_HINT: &str = "Keep the output of `gantry swarm store key` in a password manager. If all managers are lost,\nthis key is the only way to decrypt";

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
                    (frames::reader(client.send(GetStoreKey {}).await?), String::new());
                answer.read_to_string(&mut key).await.map_err(Error::io("read the store key"))?;
                table::line(&key);
            }
            Store::Move { store, dry_run, access } => {
                let now =
                    client.call(MoveStore { dry_run, body: access.to(&store)? }).await.map_err(in_doubt)?;
                if dry_run {
                    table::line(&format!(
                        "Every manager can use {store}. This was a dry run, so the cluster state was not \
                         moved."
                    ));
                    return Ok(());
                }
                table::line(
                    "The state was moved to the new store. Every manager has verified the moved state.\n",
                );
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
