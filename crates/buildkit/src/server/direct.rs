//! Builds that are ordered over HTTP: `POST /build?version=2`. Such a client has a session, but calls nothing on `/grpc`.

use super::{Server, control};
use crate::backend::Backend;
use crate::failure::Failure;
use crate::proto::moby::buildkit::v1::{Exporter, SolveRequest};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use gantry_model::reference::Reference;
use prost::Message as _;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What such a client orders.
#[derive(Debug, Clone, Default)]
pub struct Direct {
    /// The build's id.
    pub id: String,
    /// Id of the client's session.
    pub session: String,
    /// Options under BuildKit's names.
    pub options: BTreeMap<String, String>,
    /// Names for the image.
    pub names: Vec<Reference>,
}

/// What such a client reads.
#[derive(Debug)]
pub enum Told {
    /// A message of the type `moby.buildkit.v1.StatusResponse`.
    Status(Vec<u8>),
    /// The end: what the exporter answered.
    End(Result<BTreeMap<String, String>, Failure>),
}

impl<B: Backend> Server<B> {
    /// Runs a build. Dropping the stream stops it.
    pub fn order(&self, direct: Direct) -> impl Stream<Item = Told> + Send + use<B> {
        let stopped = self.0.space.stop.child_token();
        let stop = stopped.clone().drop_guard();
        let names: Vec<String> = direct.names.iter().map(ToString::to_string).collect();
        let attrs = BTreeMap::from([("name".to_owned(), names.join(","))]);
        let request = SolveRequest {
            r#ref: direct.id.clone(),
            session: direct.session,
            frontend: "dockerfile.v0".to_owned(),
            frontend_attrs: direct.options,
            exporters: vec![Exporter { r#type: "moby".to_owned(), attrs }],
            ..SolveRequest::default()
        };
        let build = self.0.space.tasks.spawn(Arc::clone(&self.0).build(request, stopped));
        let news = stream::once(control::watch(Arc::clone(&self.0), direct.id)).try_flatten();
        let news = news.filter_map(async |message| Some(Told::Status(message.ok()?.encode_to_vec())));
        let end = stream::once(async move {
            let _stop = stop;
            Told::End(build.await.unwrap_or_else(|_| Err(Failure::canceled())))
        });
        news.chain(end)
    }
}
