//! Writes the job trace to PostgreSQL. All managers can write the same events to one table. The event ID is
//! the primary key, so each event is stored only once.

use super::Event;
use std::io;
use std::time::Duration;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, Config, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::task::AbortOnDropHandle;

/// How long the database may take for one write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// SQL that creates the table if the table is missing. `CREATE TABLE IF NOT EXISTS` is not used, because that
/// statement fails for a database user who has only the `INSERT` privilege, even if the table exists.
const CREATE: &str = "DO $$ BEGIN IF to_regclass('gantry_job_events') IS NULL THEN
    CREATE TABLE gantry_job_events (
        id text PRIMARY KEY, time timestamptz NOT NULL, job text NOT NULL, run bigint NOT NULL, due timestamptz NOT NULL,
        kind text NOT NULL, state text NOT NULL, started timestamptz, shard text, attempt integer, node text,
        exit_code bigint, reason text NOT NULL);
    CREATE INDEX ON gantry_job_events (job, time);
END IF; END $$";
/// Inserts events in key order to avoid deadlocks between managers.
const INSERT: &str = "INSERT INTO gantry_job_events
    SELECT * FROM json_populate_recordset(NULL::gantry_job_events, $1::text::json) ORDER BY id ON CONFLICT DO NOTHING";

type Connection = (Client, AbortOnDropHandle<Result<(), tokio_postgres::Error>>);

/// A sink that inserts events into the `gantry_job_events` table.
pub(super) struct PostgresSink {
    config: Box<Config>,
    connection: Option<Connection>,
}

impl PostgresSink {
    pub fn new(config: Box<Config>) -> Self {
        Self { config, connection: None }
    }

    /// Inserts events. After an error, the next call reconnects.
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
            .map_err(|_| io::Error::other("the database did not respond in time"))?
    }
}

/// Connects to the database and ensures that the table exists.
///
/// With `sslmode=require`, the connection uses TLS, and the server's certificate is verified against the
/// host's CAs. With any other mode, the connection does not use TLS. Attempting TLS would fail with a default
/// Debian installation of PostgreSQL, which presents a self-signed certificate.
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
    made.map(|(tls, _)| tls).map_err(|_| io::Error::other("no trusted CA certificates found on this host"))
}
