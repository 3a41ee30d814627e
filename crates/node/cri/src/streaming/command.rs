//! Exec and attach sessions, which connect a process to the streams of Kubernetes' remote command protocol.

use super::Stdio;
use super::multiplex::{Acceptor, OPEN_TIMEOUT, Output, Stream};
use super::spdy::Headers;
use super::transport::Channel;
use bytes::Bytes;
use futures_util::StreamExt;
use gantry_engine::{
    AttachOptions, Attachment, Containers, ExecSpec, ExecStart, Processes, ResultStream, StdStream,
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::future::pending;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// How long an exec waits for the size of its terminal, which many programs read only when they start.
const FIRST_SIZE_TIMEOUT: Duration = Duration::from_millis(250);
/// How long the input that has already arrived is still delivered after a client has detached.
const DETACH_DELAY: Duration = Duration::from_secs(1);
/// The maximum size of an incomplete resize message, in bytes.
const MAX_SIZE_LEN: usize = 1024;

/// The values of the `streamtype` header, in the order of their WebSocket channels.
const STREAM_TYPES: [&str; 5] = ["stdin", "stdout", "stderr", "error", "resize"];

/// Returns which of [`STREAM_TYPES`] a session has.
fn wanted(stdio: Stdio) -> [bool; 5] {
    [stdio.stdin, stdio.stdout, stdio.stderr && !stdio.tty, true, stdio.tty]
}

/// Returns the channels of a WebSocket session.
pub(super) fn channels(stdio: Stdio) -> Vec<Channel> {
    let wanted = wanted(stdio);
    // An empty message on the first output channel tells the client that the connection is ready.
    let first_output = (1..wanted.len()).find(|index| wanted[*index]);
    let channel = |index: usize| Channel {
        number: index as u8,
        headers: Headers::from([("streamtype".to_owned(), STREAM_TYPES[index].to_owned())]),
        greeting: (Some(index) == first_output).then(Vec::new),
    };
    (0..wanted.len()).filter(|index| wanted[*index]).map(channel).collect()
}

/// Runs a command. If the client disconnects, the command's input ends and its output is discarded.
pub(super) async fn exec(
    acceptor: Acceptor,
    processes: &Processes,
    container: &str,
    command: Vec<String>,
    stdio: Stdio,
) {
    let Some((client, mut inputs)) = accept(acceptor, stdio).await else { return };
    let spec = ExecSpec {
        cmd: command,
        tty: stdio.tty,
        attach_stdin: stdio.stdin,
        attach_stdout: stdio.stdout,
        attach_stderr: stdio.stderr,
        ..ExecSpec::default()
    };
    let run = async {
        let first_size = timeout(FIRST_SIZE_TIMEOUT, inputs.sizes.next()).await.ok().flatten();
        let console_size = first_size.map(|size| (size.height, size.width));
        let id = processes.create(container, spec).await?;
        if let Some(attachment) = processes.start(&id, ExecStart::Attached { console_size }).await? {
            let resize = |size: Size| processes.resize(&id, size.height, size.width);
            client.relay(inputs, attachment, resize).await?;
        }
        processes.wait(&id).await
    };
    let result = run.await;
    client.finish(result).await;
}

/// Attaches to a container until it exits or the client disconnects.
pub(super) async fn attach(
    acceptor: Acceptor,
    containers: &Containers,
    processes: &Processes,
    container: &str,
    stdio: Stdio,
) {
    let Some((client, inputs)) = accept(acceptor, stdio).await else { return };
    let options = AttachOptions {
        stdin: stdio.stdin,
        stdout: stdio.stdout,
        stderr: stdio.stderr,
        logs: false,
        stream: true,
        detach_keys: Some(Vec::new()),
    };
    let run = async {
        let attachment = processes.attach(container, options).await?;
        let resize = |size: Size| containers.resize(container, size.height, size.width);
        client.relay(inputs, attachment, resize).await
    };
    let detached = async {
        client.status.closed().await;
        sleep(DETACH_DELAY).await;
    };
    let result = tokio::select! {
        // The protocol reports exit codes only for exec.
        result = run => result.map(|()| 0),
        () = detached => return,
    };
    client.finish(result).await;
}

/// The streams to the client.
struct Client {
    stdout: Option<Output>,
    stderr: Option<Output>,
    status: Output,
    /// The sending halves of the input streams, which keep those open.
    _unused: Vec<Output>,
}

/// The streams from the client.
struct Inputs {
    stdin: Option<mpsc::Receiver<Bytes>>,
    sizes: Sizes,
}

/// Waits for the streams of a session. Returns `None` if the client disconnects or takes too long.
async fn accept(mut acceptor: Acceptor, stdio: Stdio) -> Option<(Client, Inputs)> {
    let (mut missing, mut streams) = (wanted(stdio), <[Option<Stream>; 5]>::default());
    let collect = async {
        while missing.contains(&true) {
            let stream = acceptor.accept().await?;
            if let Some(index) = STREAM_TYPES.iter().position(|kind| *kind == stream.header("streamtype"))
                && std::mem::take(&mut missing[index])
            {
                streams[index] = Some(stream);
            }
        }
        Some(())
    };
    timeout(OPEN_TIMEOUT, collect).await.ok()??;
    let [stdin, stdout, stderr, status, resize] = streams;
    let (stdin, stdin_output) = stdin.map(|stream| (stream.input, stream.output)).unzip();
    let (resize, resize_output) = resize.map(|stream| (stream.input, stream.output)).unzip();
    let client = Client {
        stdout: stdout.map(|stream| stream.output),
        stderr: stderr.map(|stream| stream.output),
        status: status?.output,
        _unused: stdin_output.into_iter().chain(resize_output).collect(),
    };
    Some((client, Inputs { stdin, sizes: Sizes { input: resize, buffer: Vec::new() } }))
}

impl Client {
    /// Copies all streams until the process's output ends.
    async fn relay<F: Future<Output = gantry_engine::Result<()>>>(
        &self,
        inputs: Inputs,
        attachment: Attachment,
        resize: impl Fn(Size) -> F,
    ) -> gantry_engine::Result<()> {
        let Inputs { stdin, mut sizes } = inputs;
        let Attachment { input, output, .. } = attachment;
        let resizes = async {
            while let Some(size) = sizes.next().await {
                if let Err(error) = resize(size).await {
                    tracing::debug!(error = error.full_message(), "failed to resize the terminal");
                }
            }
        };
        let inputs = async {
            tokio::join!(copy_input(stdin, input), resizes);
            pending().await
        };
        tokio::select! {
            result = self.copy_output(output) => result,
            result = inputs => result,
        }
    }

    async fn copy_output(&self, mut output: ResultStream<gantry_engine::Frame>) -> gantry_engine::Result<()> {
        while let Some(frame) = output.next().await {
            let frame = frame?;
            let stream = match frame.stream {
                StdStream::Stdout => &self.stdout,
                StdStream::Stderr => &self.stderr,
            };
            if let Some(stream) = stream {
                stream.send(frame.bytes).await;
            }
        }
        Ok(())
    }

    /// Ends the output, and reports the exit code or the error.
    async fn finish(self, result: gantry_engine::Result<i32>) {
        for stream in [&self.stdout, &self.stderr].into_iter().flatten() {
            stream.finish().await;
        }
        let status = status(result).to_string();
        self.status.send(status.into()).await;
        self.status.finish().await;
    }
}

async fn copy_input(from: Option<mpsc::Receiver<Bytes>>, to: Option<Box<dyn AsyncWrite + Send + Unpin>>) {
    let (Some(mut from), Some(mut to)) = (from, to) else { return };
    while let Some(bytes) = from.recv().await {
        // A process may exit without reading its input.
        if to.write_all(&bytes).await.is_err() {
            return;
        }
    }
    let _ = to.shutdown().await;
}

/// Returns the `Status` object of Kubernetes' API for an exit code or an error.
fn status(result: gantry_engine::Result<i32>) -> Value {
    match result {
        Ok(0) => json!({"metadata": {}, "status": "Success"}),
        Ok(code) => json!({
            "metadata": {},
            "status": "Failure",
            "message": format!("command terminated with exit code {code}"),
            "reason": "NonZeroExitCode",
            "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
        }),
        Err(error) => json!({
            "metadata": {},
            "status": "Failure",
            "message": error.full_message(),
            "reason": "InternalError",
            "code": 500,
        }),
    }
}

/// The size of a terminal. Go ignores the case of field names, so clients use both spellings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
struct Size {
    #[serde(alias = "Width")]
    width: u16,
    #[serde(alias = "Height")]
    height: u16,
}

/// The resize stream, a sequence of JSON objects. Sizes stay queued until the process has started.
struct Sizes {
    input: Option<mpsc::Receiver<Bytes>>,
    buffer: Vec<u8>,
}

impl Sizes {
    /// Returns the next size, or `None` at the end of the stream. Skips invalid messages. Cancel safe.
    async fn next(&mut self) -> Option<Size> {
        loop {
            let bytes = self.input.as_mut()?.recv().await?;
            self.buffer.extend_from_slice(&bytes);
            let mut sizes = serde_json::Deserializer::from_slice(&self.buffer).into_iter::<Size>();
            let (mut latest, mut consumed) = (None, self.buffer.len());
            while let Some(size) = sizes.next() {
                match size {
                    Ok(size) => latest = Some(size),
                    Err(error) => {
                        if error.is_eof() && consumed - sizes.byte_offset() <= MAX_SIZE_LEN {
                            consumed = sizes.byte_offset();
                        }
                        break;
                    }
                }
            }
            self.buffer.drain(..consumed);
            if latest.is_some() {
                return latest;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::multiplex::{self, OnStall};
    use super::*;

    #[tokio::test]
    async fn sizes_are_read_across_messages_and_after_invalid_ones() {
        let (sender, input) = mpsc::channel(8);
        let messages = [
            "{\"Width\":100,\"Height\":30}\n{\"Wid",
            "th\":1,\"Height\":2}",
            "?",
            "{\"height\":4,\"width\":3}",
        ];
        for message in messages {
            sender.try_send(Bytes::from(message)).unwrap();
        }
        drop(sender);
        let mut sizes = Sizes { input: Some(input), buffer: Vec::new() };
        for (width, height) in [(100, 30), (1, 2), (3, 4)] {
            assert_eq!(sizes.next().await, Some(Size { width, height }));
        }
        assert_eq!(sizes.next().await, None);
    }

    #[tokio::test]
    async fn a_session_starts_only_with_all_its_streams() {
        let stdio = Stdio { stdin: true, stdout: true, stderr: true, tty: true };
        for (kinds, complete) in
            [(["error", "stdin", "stdout", "resize"], true), (["error", "stdin", "stdout", "stdout"], false)]
        {
            let (mut router, _outbox, acceptor) = multiplex::new(OnStall::Wait);
            for (id, kind) in (1..).zip(kinds) {
                router.open(id, Headers::from([("streamtype".to_owned(), kind.to_owned())])).await;
            }
            router.stop_opening();
            assert_eq!(accept(acceptor, stdio).await.is_some(), complete);
        }
    }
}
