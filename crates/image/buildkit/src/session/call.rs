//! A call is one exchange of streams with the client.

use super::{Session, SessionError, channel};
use http::uri::PathAndQuery;
use prost::Message;
use std::future::Future;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::metadata::MetadataMap;
use tonic::{CancellationHandle, Request, Status, Streaming};
use tonic_prost::ProstCodec;

/// What goes to the client. Unless it is finished, dropping it breaks the call off, so that a part is never taken for the whole.
pub(super) struct Outgoing<M> {
    messages: mpsc::Sender<M>,
    cancel: Option<CancellationHandle>,
}

impl<M> Outgoing<M> {
    /// Sends a message. Waits while the client reads slowly. `false` when the client has ended the call.
    pub(super) async fn send(&self, message: M) -> bool {
        self.messages.send(message).await.is_ok()
    }

    /// Sends a message if there is room for it at once.
    pub(super) fn try_send(&self, message: M) -> bool {
        self.messages.try_send(message).is_ok()
    }

    /// Says that this was all.
    pub(super) fn finish(mut self) {
        self.cancel = None;
    }
}

impl<M> Drop for Outgoing<M> {
    fn drop(&mut self) {
        // Before the sender goes: the end of messages alone would be a regular end.
        if let Some(cancel) = self.cancel.take() {
            cancel.cancel();
        }
    }
}

impl Session {
    /// Calls a method. The client's stream comes with its first message, which may be after the last of ours.
    pub(super) fn call<M: Message + 'static, R: Message + Default + 'static>(
        &self,
        method: &'static str,
        metadata: MetadataMap,
        capacity: usize,
    ) -> (Outgoing<M>, impl Future<Output = Result<Streaming<R>, Status>> + Send + use<M, R>) {
        let (messages, receiver) = mpsc::channel(capacity);
        let mut request = Request::new(ReceiverStream::new(receiver));
        *request.metadata_mut() = metadata;
        let cancel = Some(request.cancellation_handle());
        let mut client = Grpc::with_origin(self.0.channel.clone(), channel::origin());
        let reply = async move {
            client.ready().await.map_err(|error| Status::from_error(error.into()))?;
            let codec = ProstCodec::<M, R>::default();
            Ok(client.streaming(request, PathAndQuery::from_static(method), codec).await?.into_inner())
        };
        (Outgoing { messages, cancel }, reply)
    }

    /// An error unless the client answers this method.
    pub(super) fn require(&self, operation: &str, method: &str) -> Result<(), SessionError> {
        if self.offers(method) {
            return Ok(());
        }
        let message = format!("{method} is not offered in this session");
        Err(SessionError::Client { operation: operation.to_owned(), message })
    }
}
