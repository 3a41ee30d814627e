//! Bidirectional streaming calls to the client.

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

/// The sending half of a streaming gRPC call. If this value is dropped before `finish` is called, the call is
/// canceled. The client therefore never mistakes a truncated stream for a complete stream.
pub(super) struct Outgoing<M> {
    messages: mpsc::Sender<M>,
    cancel: Option<CancellationHandle>,
}

impl<M> Outgoing<M> {
    /// Sends a message, waiting for capacity. Returns `false` if the client has closed the call.
    pub(super) async fn send(&self, message: M) -> bool {
        self.messages.send(message).await.is_ok()
    }

    /// Sends a message without waiting. Returns `false` if the queue is full or closed.
    pub(super) fn try_send(&self, message: M) -> bool {
        self.messages.try_send(message).is_ok()
    }

    /// Closes the stream successfully.
    pub(super) fn finish(mut self) {
        self.cancel = None;
    }
}

impl<M> Drop for Outgoing<M> {
    fn drop(&mut self) {
        // Cancel before the sender is dropped, which alone would look like a successful end of stream.
        if let Some(cancel) = self.cancel.take() {
            cancel.cancel();
        }
    }
}

impl Session {
    /// Starts a streaming call. The returned future resolves when the client first responds, which might not
    /// happen until all requests have been sent.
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

    /// Fails unless the client advertises `method`.
    pub(super) fn require(&self, operation: &str, method: &str) -> Result<(), SessionError> {
        if self.offers(method) {
            return Ok(());
        }
        let message = format!("{method} is not available in this session");
        Err(SessionError::Client { operation: operation.to_owned(), message })
    }
}
