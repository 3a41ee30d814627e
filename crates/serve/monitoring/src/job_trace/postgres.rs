//! The trace as a table of PostgreSQL. An event's id is the key, so all managers can write to one table, and each event is there
//! once.

use super::Event;
use std::io;
use std::time::Duration;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, Config, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::task::AbortOnDropHandle;

/// How long the database may take for one write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// A user who may only insert can't even say `IF NOT EXISTS`.
const CREATE: &str = "DO $$ BEGIN IF to_regclass('gantry_job_events') IS NULL THEN
    CREATE TABLE gantry_job_events (
        id text PRIMARY KEY, time timestamptz NOT NULL, job text NOT NULL, run bigint NOT NULL, due timestamptz NOT NULL,
        kind text NOT NULL, state text NOT NULL, started timestamptz, shard text, attempt integer, node text,
        exit_code bigint, reason text NOT NULL);
    CREATE INDEX ON gantry_job_events (job, time);
END IF; END $$";
/// In the order of the keys, so that two managers can't lock each other.
const INSERT: &str = "INSERT INTO gantry_job_events
    SELECT * FROM json_populate_recordset(NULL::gantry_job_events, $1::text::json) ORDER BY id ON CONFLICT DO NOTHING";

type Connection = (Client, AbortOnDropHandle<Result<(), tokio_postgres::Error>>);

/// The table.
pub(super) struct PostgresSink {
    config: Box<Config>,
    connection: Option<Connection>,
}

impl PostgresSink {
    pub fn new(config: Box<Config>) -> Self {
        Self { config, connection: None }
    }

    /// After an error, the next write makes a new connection.
    pub async fn write(&mut self, events: &[Event<'_>]) -> io::Result<()> {
        let rows = serde_json::to_string(events)?;
        let insert = async {
            let connection = match self.connection.take() {
                Some(connection) => connection,
                None => connect(&self.config).await?,
            };
            connection.0.execute(INSERT, &[&rows]).await.map_err(io::Error::other)?;
            self.connection = Some(connection);
            Ok(())
        };
        tokio::time::timeout(WRITE_TIMEOUT, insert)
            .await
            .map_err(|_| io::Error::other("the database does not answer"))?
    }
}

/// With `sslmode=require`, one of the host's authorities must vouch for the server. Debian's servers offer a certificate that
/// nobody has signed, so TLS is not tried without that.
async fn connect(config: &Config) -> io::Result<Connection> {
    let opened = if config.get_ssl_mode() == SslMode::Require {
        config.connect(tls()?).await.map(|(client, connection)| (client, gantry_task::spawn(connection)))
    } else {
        config.connect(NoTls).await.map(|(client, connection)| (client, gantry_task::spawn(connection)))
    };
    let (client, task) = opened.map_err(io::Error::other)?;
    let task = AbortOnDropHandle::new(task);
    client.batch_execute(CREATE).await.map_err(io::Error::other)?;
    Ok((client, task))
}

fn tls() -> io::Result<MakeRustlsConnect> {
    let made = MakeRustlsConnect::with_native_certs();
    made.map(|(tls, _)| tls).map_err(|_| io::Error::other("this host trusts no authority for certificates"))
}
