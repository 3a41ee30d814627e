//! Connects a process started by `buildx debug` to its client.

use futures_util::{StreamExt, stream};
use gantry_buildkit::{Failure, ProcessInput};
use gantry_engine::{StdStream, Transient};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc::{Receiver, Sender};

/// Relays input and output until the process exits, and returns its exit code.
pub(crate) async fn attach(
    process: &mut Transient,
    mut input: Receiver<ProcessInput>,
    output: Sender<(u32, Vec<u8>)>,
) -> Result<u32, Failure> {
    let failed = |error: gantry_engine::Error| Failure::new(error.full_message());
    let mut frames = std::mem::replace(&mut process.attachment.output, Box::pin(stream::empty()));
    let (mut stdin, done) = (process.attachment.input.take(), process.done());
    let relay_output = async move {
        while let Some(frame) = frames.next().await.transpose().map_err(failed)? {
            let fd = if frame.stream == StdStream::Stderr { 2 } else { 1 };
            output.send((fd, frame.bytes.to_vec())).await.map_err(|_| Failure::canceled())?;
        }
        let exit = done.await;
        match exit.error {
            Some(reason) => Err(Failure::new(reason)),
            None => Ok(exit.code.unsigned_abs()),
        }
    };
    let relay_input = async move {
        while let Some(message) = input.recv().await {
            // Write errors are ignored, because a process may close its standard input.
            match (message, &mut stdin) {
                (ProcessInput::Stdin(data), Some(stdin)) => drop(stdin.write_all(&data).await),
                (ProcessInput::CloseStdin, Some(stdin)) => drop(stdin.shutdown().await),
                (ProcessInput::Resize(rows, columns), _) => process.resize(rows, columns).await,
                (ProcessInput::Signal(name), _) => process.signal(&name).map_err(failed)?,
                (_, None) => {}
            }
        }
        Err(Failure::canceled())
    };
    tokio::select! {
        exited = relay_output => exited,
        closed = relay_input => closed,
    }
}
