//! Builds started with `POST /build?version=2`. These clients may open a session but do not use `/grpc`.

use super::{Server, control};
use crate::backend::Backend;
use crate::build::Archive;
use crate::failure::Failure;
use crate::options::context::UPLOAD_URL_PREFIX;
use crate::proto::moby::buildkit::v1::{Exporter, SolveRequest};
use crate::registry::WAIT_TIMEOUT;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use gantry_model::reference::Reference;
use prost::Message as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The parameters of `POST /build?version=2`.
pub struct HttpBuildRequest {
    /// Build ID.
    pub id: String,
    /// Session ID, or empty if the client has no session.
    pub session: String,
    /// BuildKit frontend attributes.
    pub options: BTreeMap<String, String>,
    /// Names for the image.
    pub names: Vec<Reference>,
    /// The type and attributes of each `--output` flag. If the list is empty, the image is saved in the local
    /// image store.
    pub outputs: Vec<(String, BTreeMap<String, String>)>,
    /// Location of the build context.
    pub origin: Origin,
}

/// The location of an HTTP build's context.
pub enum Origin {
    /// A directory in the client's session.
    Session,
    /// A remote URL.
    Remote(String),
    /// The request body.
    Body(Archive),
    /// A separate request ([`Server::upload`]).
    Upload,
}

/// An event in the response stream of an HTTP build.
#[derive(Debug)]
pub enum HttpBuildEvent {
    /// An encoded `moby.buildkit.v1.StatusResponse`.
    Status(Vec<u8>),
    /// The final event, with the exporter response or the failure.
    End(Result<BTreeMap<String, String>, Failure>),
}

impl<B: Backend> Server<B> {
    /// Starts a build and returns its events. Dropping the stream cancels the build.
    pub fn start_http_build(
        &self,
        direct: HttpBuildRequest,
    ) -> impl Stream<Item = HttpBuildEvent> + Send + use<B> {
        let stopped = self.0.space.stop.child_token();
        let stop = stopped.clone().drop_guard();
        let names: Vec<String> = direct.names.iter().map(ToString::to_string).collect();
        let HttpBuildRequest { id, session, mut options, mut outputs, origin, .. } = direct;
        if outputs.is_empty() {
            outputs.push(("moby".to_owned(), BTreeMap::new()));
        }
        let exporter = |(r#type, mut attrs): (String, BTreeMap<_, _>)| {
            attrs.entry("name".to_owned()).or_insert_with(|| names.join(","));
            Exporter { r#type, attrs }
        };
        let context = match &origin {
            Origin::Session => None,
            Origin::Remote(address) => Some(address.clone()),
            Origin::Body(_) | Origin::Upload => Some(UPLOAD_URL_PREFIX.to_owned()),
        };
        options.extend(context.map(|context| ("context".to_owned(), context)));
        let request = SolveRequest {
            r#ref: id.clone(),
            session,
            frontend: "dockerfile.v0".to_owned(),
            frontend_attrs: options,
            exporters: outputs.into_iter().map(exporter).collect(),
            ..SolveRequest::default()
        };
        let server = self.clone();
        let build = self.0.space.tasks.spawn(async move {
            let archive = match origin {
                Origin::Body(archive) => Some(archive),
                Origin::Upload => Some(server.await_upload(&request.r#ref).await?),
                Origin::Session | Origin::Remote(_) => None,
            };
            server.0.build(request, archive, stopped).await
        });
        let news = stream::once(control::watch(Arc::clone(&self.0), id)).try_flatten();
        let news =
            news.filter_map(async |message| Some(HttpBuildEvent::Status(message.ok()?.encode_to_vec())));
        let end = stream::once(async move {
            let _stop = stop;
            HttpBuildEvent::End(build.await.unwrap_or_else(|_| Err(Failure::canceled())))
        });
        news.chain(end)
    }

    /// Cancels the build with this ID, if it exists.
    pub fn cancel(&self, id: &str) {
        if let Some(running) = self.0.space.builds.get(id) {
            running.build.stopped().cancel();
        }
    }

    /// Delivers an uploaded context to build `id`. Returns `false` if no build with that ID asks for an
    /// upload before the timeout.
    pub async fn upload(&self, id: &str, archive: Archive) -> bool {
        self.0.space.uploads.wait(id).await.is_some_and(|build| build.try_send(archive).is_ok())
    }

    async fn await_upload(&self, id: &str) -> Result<Archive, Failure> {
        let failed =
            |reason: String| Failure::new(format!("failed to receive the context of build {id:?}: {reason}"));
        let (sender, mut receiver) = mpsc::channel(1);
        let _entry = self.0.space.uploads.add(id, sender).map_err(|refused| failed(refused.to_string()))?;
        let archive = tokio::time::timeout(WAIT_TIMEOUT, receiver.recv()).await.ok().flatten();
        archive.ok_or_else(|| failed(format!("no upload arrived within {WAIT_TIMEOUT:?}")))
    }
}
