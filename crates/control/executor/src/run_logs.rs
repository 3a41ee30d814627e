//! Storage for job run logs. An attempt's container is removed when it exits, but its output is kept until
//! the run is pruned from the history.
//!
//! Each attempt with output has a file named `RUN.TASK`. Each record holds the Unix time in nanoseconds (16
//! bytes), the stream number (1 byte), the data length (4 bytes) and the data. Integers are little-endian.

use crate::container::{LABEL_RUN, LABEL_TASK_ID};
use crate::failure::Failure;
use futures_util::{StreamExt, stream};
use gantry_cluster::executor::{LogChunk, LogOptions, LogSource, LogStream, TaskError};
use gantry_engine::{ContainerView, Engine, ErrorKind, LogLine, StdStream};
use gantry_model::error::chain;
use gantry_model::job::RunId;
use gantry_model::task::Task;
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use tokio::fs::{DirBuilder, File};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, BufWriter};

/// The directory containing job run logs.
#[derive(Debug, Clone)]
pub struct RunLogs(PathBuf);

/// Writes the log of one attempt.
pub(crate) struct Writer(BufWriter<File>);

impl RunLogs {
    /// Creates a handle to the logs under `data_root`. The directory name includes the format version.
    pub fn new(data_root: &Path) -> Self {
        Self(data_root.join("run-logs.1"))
    }

    /// Returns the path of a task's log file.
    pub(crate) fn path(&self, task: &Task) -> PathBuf {
        self.0.join(format!("{}.{}", task.run_id().unwrap_or_default(), task.id))
    }

    pub(crate) async fn create(&self, path: &Path) -> io::Result<Writer> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0).await?;
        Ok(Writer(BufWriter::new(File::create(path).await?)))
    }

    /// Saves the output of a job run's container before the container is removed. Errors are only logged, so
    /// that a full disk does not block the removal.
    pub(crate) async fn keep(&self, engine: &Engine, view: &ContainerView) {
        let label = |key| view.spec.program.labels.get(key);
        // Validate the labels, which any user can set.
        let run = label(LABEL_RUN).and_then(|run| RunId::parse(run));
        let Some((run, task)) = run.zip(label(LABEL_TASK_ID).filter(|task| !task.contains('/'))) else {
            return;
        };
        if let Err(error) = self.copy(engine, view, &self.0.join(format!("{run}.{task}"))).await {
            tracing::warn!(container = view.name, error = chain(&error), "failed to save a run log");
        }
    }

    async fn copy(&self, engine: &Engine, view: &ContainerView, path: &Path) -> io::Result<()> {
        let options = LogOptions::default();
        let mut lines = match engine.processes.logs(view.id.as_str(), options).await {
            // The container's log driver does not support reading.
            Err(error) if error.kind() == ErrorKind::NotImplemented => return Ok(()),
            lines => lines.map_err(io::Error::other)?,
        };
        let Some(first) = lines.next().await else { return Ok(()) };
        let (mut writer, mut lines) = (self.create(path).await?, stream::iter([first]).chain(lines));
        while let Some(line) = lines.next().await {
            writer.write(&line.map_err(io::Error::other)?).await?;
        }
        writer.flush().await
    }

    /// Streams a task's saved log. Ignores `follow`.
    pub(crate) async fn read(&self, task: &Task, options: &LogOptions) -> Result<LogStream, TaskError> {
        let path = self.path(task);
        let skipped = match options.tail {
            Some(tail) => lines(&path, options.clone()).await?.count().await.saturating_sub(tail),
            None => 0,
        };
        Ok(lines(&path, options.clone()).await?.skip(skipped).boxed())
    }

    /// Returns the runs that have a log on this node. Performs blocking I/O.
    pub(crate) fn runs(&self) -> Vec<RunId> {
        self.files().map(|(run, _)| run).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Removes the logs of `runs`. Performs blocking I/O.
    pub(crate) fn forget(&self, runs: &BTreeSet<RunId>) {
        for (_, path) in self.files().filter(|(run, _)| runs.contains(run)) {
            if let Err(error) = std::fs::remove_file(&path) {
                tracing::warn!(path = %path.display(), %error, "failed to remove the log of a pruned job run");
            }
        }
    }

    fn files(&self) -> impl Iterator<Item = (RunId, PathBuf)> {
        let paths = std::fs::read_dir(&self.0).into_iter().flatten().flatten().map(|entry| entry.path());
        paths.filter_map(|path| Some((RunId::parse(path.file_stem()?.to_str()?)?, path)))
    }
}

impl Writer {
    pub async fn write(&mut self, line: &LogLine) -> io::Result<()> {
        self.0.write_i128_le(line.time.as_nanosecond()).await?;
        self.0.write_u8(if line.stream == StdStream::Stdout { 1 } else { 2 }).await?;
        self.0.write_u32_le(u32::try_from(line.bytes.len()).map_err(io::Error::other)?).await?;
        self.0.write_all(&line.bytes).await
    }

    pub async fn flush(&mut self) -> io::Result<()> {
        self.0.flush().await
    }
}

async fn lines(path: &Path, options: LogOptions) -> Result<LogStream, TaskError> {
    let failed = |error| TaskError::from(Failure::RunLog(error));
    let file = match File::open(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(stream::empty().boxed()),
        file => BufReader::new(file.map_err(failed)?),
    };
    let all = stream::try_unfold(file, move |mut file| async move {
        match line(&mut file).await {
            Ok(line) => Ok(Some((line, file))),
            // The last record may still be incomplete.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(failed(error)),
        }
    });
    let is_wanted = move |line: &LogChunk| {
        (if line.source == LogSource::Stdout { options.stdout } else { options.stderr })
            && options.since.is_none_or(|since| since <= line.time)
            && options.until.is_none_or(|until| line.time <= until)
    };
    Ok(all.filter(move |line| std::future::ready(line.as_ref().map_or(true, &is_wanted))).boxed())
}

async fn line(file: &mut BufReader<File>) -> io::Result<LogChunk> {
    let time = Timestamp::from_nanosecond(file.read_i128_le().await?).map_err(io::Error::other)?;
    let source = if file.read_u8().await? == 1 { LogSource::Stdout } else { LogSource::Stderr };
    let (length, mut data) = (file.read_u32_le().await?, Vec::new());
    if file.take(length.into()).read_to_end(&mut data).await? < length as usize {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(LogChunk { time, source, data: data.into() })
}
