//! Attaches clients to a container's stdio and reads the container's log. A client can attach before the
//! container starts.

use super::Processes;
use super::logs::{self, EndReason, Log};
use crate::container::{Container, LifecycleState};
use crate::error::{Conflict, Error, Result, io};

use crate::monitor::{Client, ClientOptions, ClientStreams, DEFAULT_DETACH_KEYS, JoinOptions};
use crate::record::LogChoice;
use crate::request::{AttachOptions, Attachment, Frame, LogLine, LogOptions, ResultStream};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use gantry_model::container::ContainerStatus;
use std::sync::Arc;
use tokio_stream::wrappers::ReceiverStream;

impl Processes {
    /// Attaches to a container's stdio. If the container is not running, the client is attached during the
    /// container's next start, before the process runs, so no output is missed.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, is paused or is restarting, if the requested log cannot be
    /// read, or if the monitor is unreachable.
    pub async fn attach(&self, reference: &str, options: AttachOptions) -> Result<Attachment> {
        let container = self.index.find(reference)?;
        let (tty, close_stdin, open_stdin) = {
            let record = container.record();
            (record.spec.tty, record.spec.stdin_once, record.spec.open_stdin)
        };
        match container.status() {
            ContainerStatus::Paused => {
                return Err(Error::Paused(container.id.short().to_owned(), "attach"));
            }
            ContainerStatus::Restarting if options.stream => {
                return Err(Conflict::Restarting(container.id.clone()).into());
            }
            _ => {}
        }
        let past = if options.logs { Some(self.past_output(&container, &options).await?) } else { None };
        let (input, live) = if options.stream {
            let keys = options.detach_keys.clone().unwrap_or_else(|| DEFAULT_DETACH_KEYS.to_vec());
            let (client, ends) = Client::new(ClientOptions {
                stdin: options.stdin && open_stdin,
                stdout: options.stdout,
                stderr: options.stderr,
                close_stdin,
                detach_keys: (tty && !container.is_in_pod).then_some(keys),
            });
            self.join(&container, client).await?;
            let ClientStreams { input, output } = ends;
            (input, Some(output))
        } else {
            (None, None)
        };
        self.index.event(&container, "attach", &[]);
        let empty = || -> ResultStream<Frame> { Box::pin(futures_util::stream::empty()) };
        let output: ResultStream<Frame> =
            Box::pin(past.unwrap_or_else(empty).chain(live.unwrap_or_else(empty)));
        Ok(Attachment { tty, input, output })
    }

    async fn join(&self, container: &Arc<Container>, client: Client) -> Result<()> {
        // Snapshot the exit count before reading the run, so that this run's exit is not missed.
        let joining = self.joining(container, false);
        let Some(run) = container.run() else {
            container.pending.lock().push(client);
            return Ok(());
        };
        match client.join(&run.dir, joining).await {
            Ok(()) => Ok(()),
            // The process just exited. The client's streams will report EOF.
            Err(_) if !container.life.borrow().running || !run.dir.join("attach.sock").exists() => Ok(()),
            Err(error) => Err(io("attach to monitor in", &run.dir)(error)),
        }
    }

    /// Returns the options for attaching a client to a running or starting container. Set `own` if the client
    /// attached before the container started.
    pub(crate) fn joining(&self, container: &Arc<Container>, own: bool) -> JoinOptions {
        let mut life = container.life.subscribe();
        let seen = life.borrow().exits;
        let (directory, attached, closing) =
            (Arc::clone(&self.index), Arc::clone(container), self.context.closing.clone());
        JoinOptions {
            detached: Box::new(move || directory.event(&attached, "detach", &[])),
            recorded: Box::pin(async move {
                tokio::select! {
                    _ = life.wait_for(|now| now.removed || now.exits > seen) => {}
                    () = closing.cancelled() => {}
                }
            }),
            own,
        }
    }

    async fn past_output(
        &self,
        container: &Container,
        options: &AttachOptions,
    ) -> Result<ResultStream<Frame>> {
        let wanted = LogOptions { stdout: options.stdout, stderr: options.stderr, ..LogOptions::default() };
        let lines = self.logs(container.id.as_str(), wanted).await?;
        Ok(Box::pin(lines.map(|line| line.map(|line| Frame { stream: line.stream, bytes: line.bytes }))))
    }

    /// Streams a container's log. With `follow`, continues until the container exits.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, its log driver does not support reading, or the log files
    /// cannot be opened.
    pub fn logs<'a>(
        &'a self,
        reference: &'a str,
        mut options: LogOptions,
    ) -> BoxFuture<'a, Result<ResultStream<LogLine>>> {
        Box::pin(async move {
            let container = self.index.find(reference)?;
            let choice = container.record().log.clone();
            let LogChoice::JsonFile { max_file, .. } = choice else {
                return self.logs_of_plugin(&container, options).await;
            };
            let mut life = container.life.subscribe();
            let seen: LifecycleState = life.borrow_and_update().clone();
            let created = !seen.running && !seen.restarting && container.status() == ContainerStatus::Created;
            options.follow &= seen.running || seen.restarting || created;
            let log = Log {
                path: self.context.log_path(&container.id),
                max_file,
                monitor: options.follow.then(|| self.context.run_dir(&container.id)),
            };
            let closing = self.context.closing.clone();
            let begun = {
                let mut life = life.clone();
                async move {
                    life.wait_for(|now| now.removed || now.running || now.exits > seen.exits).await.is_ok()
                }
            };
            let ended = async move {
                let over =
                    |now: &LifecycleState| now.removed || now.exits > seen.exits || !(now.running || created);
                tokio::select! {
                    _ = life.wait_for(over) => EndReason::Over,
                    () = closing.cancelled() => EndReason::Closing,
                }
            };
            // Open the files before responding, so that they stay readable if the container is removed.
            let reader = if options.follow && created { None } else { Some(log.open(&options).await?) };
            let lines = logs::stream(options.clone(), ended, async move {
                match reader {
                    Some(reader) => Ok(reader),
                    None => {
                        begun.await;
                        log.open(&options).await
                    }
                }
            });
            Ok(Box::pin(ReceiverStream::new(lines).flat_map(futures_util::stream::iter)))
        })
    }
}
