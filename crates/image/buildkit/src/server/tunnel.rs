//! Tunnels a session connection through the messages of a `Control/Session` call.

use crate::proto::gantry::buildkit::BytesMessage;
use crate::session::{SessionHandshake, Sessions};
use bytes::Bytes;
use futures_util::{SinkExt as _, Stream, StreamExt as _, TryStreamExt as _, stream};
use std::io;
use tokio::sync::mpsc;
use tokio_util::io::{CopyToBytes, SinkWriter, StreamReader};
use tokio_util::sync::PollSender;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, Streaming};

/// Serves a session for the duration of the call and returns the stream of outgoing messages.
pub(super) fn serve(
    sessions: Sessions,
    offer: SessionHandshake,
    incoming: Streaming<BytesMessage>,
) -> impl Stream<Item = Result<BytesMessage, Status>> {
    let (sender, receiver) = mpsc::channel::<Bytes>(16);
    let read = StreamReader::new(incoming.map_ok(|message| message.data).map_err(io::Error::other));
    let write = PollSender::new(sender).sink_map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe));
    let connection = tokio::io::join(read, SinkWriter::new(CopyToBytes::new(write)));
    let session =
        AbortOnDropHandle::new(gantry_task::spawn(async move { sessions.serve(connection, offer).await }));
    stream::unfold((receiver, session), |(mut receiver, session)| async {
        let data = receiver.recv().await?;
        Some((Ok(BytesMessage { data }), (receiver, session)))
    })
    .fuse()
}
