//! A pipe from blocking archive code to an async reader.
//!
//! If the writer fails, the reader gets an error instead of EOF, so a truncated archive is never mistaken for
//! a complete one.

use crate::error::{Error, Result};
use bytes::Bytes;
use futures_util::stream::poll_fn;
use std::io::{self, BufWriter, Write};
use tokio::io::AsyncRead;
use tokio::sync::mpsc::{Sender, channel};
use tokio_util::io::StreamReader;

/// Write buffer size in bytes.
const CHUNK_SIZE: usize = 128 << 10;
/// Maximum number of chunks buffered before the writer blocks.
const MAX_QUEUED_CHUNKS: usize = 8;

/// A handle to the writer thread.
pub struct Writer(gantry_task::Blocking<Result<()>>);

impl Writer {
    /// Waits for the writer thread and returns the thread's result. If the thread stopped because the reader
    /// was dropped early, returns `Ok`.
    pub async fn end(self) -> Result<()> {
        self.0.await.unwrap_or_else(|e| Err(Error::Stream(format!("failed to write an archive: {e}"))))
    }
}

/// Runs `write` on a blocking thread and returns a stream of its output, plus a handle to the thread.
pub fn pipe<F>(write: F) -> (impl AsyncRead + Send + Sync + Unpin + 'static, Writer)
where
    F: FnOnce(&mut dyn Write) -> Result<()> + Send + 'static,
{
    let (pieces, mut received) = channel::<io::Result<Bytes>>(MAX_QUEUED_CHUNKS);
    let writer = gantry_task::spawn_blocking(move || {
        let mut to = BufWriter::with_capacity(CHUNK_SIZE, ChunkWriter(pieces.clone()));
        let written = write(&mut to).and_then(|()| to.flush().map_err(Error::io("write an archive")));
        if pieces.is_closed() {
            return Ok(());
        }
        if written.is_err() {
            let _ = pieces.blocking_send(Err(io::Error::other("the archive could not be written")));
        }
        written
    });
    (StreamReader::new(poll_fn(move |context| received.poll_recv(context))), Writer(writer))
}

struct ChunkWriter(Sender<io::Result<Bytes>>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;

    #[tokio::test]
    async fn a_failed_writer_gives_no_end_but_an_error() {
        let (mut reader, writer) = pipe(|to| to.write_all(b"all").map_err(Error::io("write")));
        let mut text = String::new();
        reader.read_to_string(&mut text).await.unwrap();
        writer.end().await.unwrap();
        assert_eq!(text, "all");

        let (mut reader, writer) = pipe(|to| {
            to.write_all(b"half").map_err(Error::io("write"))?;
            Err(Error::invalid("no more"))
        });
        assert!(reader.read_to_string(&mut text).await.is_err());
        assert_eq!(writer.end().await.unwrap_err().sentence(), "no more");
    }

    #[tokio::test]
    async fn a_reader_that_has_gone_is_no_failure_of_the_writer() {
        let (reader, writer) = pipe(|to| {
            let piece = vec![0; CHUNK_SIZE];
            loop {
                to.write_all(&piece).map_err(Error::io("write"))?;
            }
        });
        drop(reader);
        writer.end().await.unwrap();
    }
}
