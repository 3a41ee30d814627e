//! Builds that are ordered over HTTP: `POST /build?version=2`. Such a client may have a session, but calls nothing on `/grpc`.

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

/// What such a client orders.
pub struct HttpBuildRequest {
    /// The build's id.
    pub id: String,
    /// Id of the client's session.
    pub session: String,
    /// Options under BuildKit's names.
    pub options: BTreeMap<String, String>,
    /// Names for the image.
    pub names: Vec<Reference>,
    /// `--output`: the kind of each exporter, and its attributes. Without one, the result is an image.
    pub outputs: Vec<(String, BTreeMap<String, String>)>,
    /// Where the context is.
    pub origin: Origin,
}

/// Where the context of such a build is.
pub enum Origin {
    /// In a directory of the session.
    Session,
    /// Behind this address.
    Remote(String),
    /// In the request itself.
    Body(Archive),
    /// In a second request ([`Server::upload`]).
    Upload,
}

/// What such a client reads.
#[derive(Debug)]
pub enum HttpBuildEvent {
    /// A message of the type `moby.buildkit.v1.StatusResponse`.
    Status(Vec<u8>),
    /// The end: what the exporter answered.
    End(Result<BTreeMap<String, String>, Failure>),
}

impl<B: Backend> Server<B> {
    /// Runs a build. Dropping the stream stops it.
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

    /// Stops the build with this id, if there is one.
    pub fn cancel(&self, id: &str) {
        if let Some(running) = self.0.space.builds.get(id) {
            running.build.stopped().cancel();
        }
    }

    /// Gives a build its context. Returns whether one with this id has asked for it in time.
    pub async fn upload(&self, id: &str, archive: Archive) -> bool {
        self.0.space.uploads.wait(id).await.is_some_and(|build| build.try_send(archive).is_ok())
    }

    async fn await_upload(&self, id: &str) -> Result<Archive, Failure> {
        let failed = |reason: String| Failure::new(format!("get the context of build {id:?}: {reason}"));
        let (sender, mut receiver) = mpsc::channel(1);
        let _entry = self.0.space.uploads.add(id, sender).map_err(|refused| failed(refused.to_string()))?;
        let archive = tokio::time::timeout(WAIT_TIMEOUT, receiver.recv()).await.ok().flatten();
        archive.ok_or_else(|| failed(format!("no request has brought it within {WAIT_TIMEOUT:?}")))
    }
}
