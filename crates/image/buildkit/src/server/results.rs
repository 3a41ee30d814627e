//! The handles that clients use to refer to solved images. A handle consists of an ID and an LLB graph. The
//! graph has a single source operation, which refers to the ID.
//!
//! Clients do not interpret the graph. When another build uses the image, the client sends the graph back to
//! the server.

use crate::backend::Image;
use crate::failure::Failure;
use crate::proto::pb::{Definition, FileActionCopy, Input, Op, OpMetadata, SourceOp, op};
use crate::source::Source;
use gantry_model::digest::Digest;
use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

const SCHEME: &str = "gantry-ref://";

/// The results of running builds, by ID.
pub(super) struct Results<O>(Mutex<HashMap<String, Arc<Image<O>>>>);

impl<O> Default for Results<O> {
    fn default() -> Results<O> {
        Results(Mutex::default())
    }
}

/// What an LLB graph sent by a client refers to.
pub(super) enum Graph<O> {
    /// A previously solved image.
    Image(Arc<Image<O>>),
    /// A remote Git or HTTP source.
    Source(Source),
}

impl<O> Results<O> {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, Arc<Image<O>>>> {
        self.0.lock()
    }

    /// Registers an image under an unguessable ID.
    pub(super) fn add(&self, image: Arc<Image<O>>) -> Result<String, Failure> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|error| Failure::from_error(&error))?;
        let id = format!("{:032x}", u128::from_be_bytes(random));
        self.lock().insert(id.clone(), image);
        Ok(id)
    }

    pub(super) fn remove(&self, ids: &[String]) {
        let mut images = self.lock();
        for id in ids {
            images.remove(id);
        }
    }

    /// Returns the image with this ID.
    pub(super) fn get(&self, id: &str) -> Result<Arc<Image<O>>, Failure> {
        let image = self.lock().get(id).cloned();
        image.ok_or_else(|| {
            Failure::new("the requested result is no longer available because its build has ended")
        })
    }

    /// Interprets an LLB graph sent by a client.
    pub(super) fn read(&self, graph: &Definition) -> Result<Graph<O>, Failure> {
        let (source, copies) = chain(graph).ok_or_else(|| {
            Failure::new(
                "unsupported LLB graph. This builder only builds Dockerfiles, so the builder accepts an \
                 LLB graph only if the graph consists of a single file source",
            )
        })?;
        match source.identifier.strip_prefix(SCHEME) {
            Some(id) if copies.is_empty() => self.get(id).map(Graph::Image),
            _ => Source::read(&source, &copies).map(Graph::Source),
        }
    }
}

/// Returns the LLB graph that refers to a result ID.
pub(super) fn graph(id: &str) -> Definition {
    let source = SourceOp { identifier: format!("{SCHEME}{id}"), attrs: BTreeMap::new() };
    let source = Op { op: Some(op::Op::Source(source)), ..Op::default() }.encode_to_vec();
    let digest = Digest::from_content(&source).to_string();
    let end =
        Op { inputs: vec![Input { digest: digest.clone(), index: 0 }], ..Op::default() }.encode_to_vec();
    let end_digest = Digest::from_content(&end).to_string();
    let metadata = [digest, end_digest].map(|digest| (digest, OpMetadata::default()));
    Definition { def: vec![source, end], metadata: metadata.into() }
}

/// Decodes an LLB graph that forms a simple chain. The chain must consist of one source operation, any number
/// of operations that copy to `/`, and a terminal operation. Returns `None` for any other graph.
fn chain(graph: &Definition) -> Option<(SourceOp, Vec<FileActionCopy>)> {
    let operations = graph.def.iter().map(|bytes| Op::decode(bytes.as_slice()).ok());
    let operations = operations.collect::<Option<Vec<Op>>>()?;
    let follows = |(before, operation): (&Vec<u8>, &Op)| matches!(operation.inputs.as_slice(), [input] if input.digest == Digest::from_content(before).to_string());
    let [Op { op: Some(op::Op::Source(source)), .. }, between @ .., _] = operations.as_slice() else {
        return None;
    };
    let copy = |operation: &Op| match &operation.op {
        Some(op::Op::File(file)) if file.actions.len() == 1 => {
            file.actions[0].copy.clone().filter(|copy| copy.to == "/")
        }
        _ => None,
    };
    let copies = between.iter().map(copy).collect::<Option<_>>()?;
    graph.def.iter().zip(&operations[1..]).all(follows).then(|| (source.clone(), copies))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(output: u32) -> Arc<Image<u32>> {
        Arc::new(Image { platform: None, config: Vec::new(), base_config: None, output })
    }

    #[test]
    fn a_graph_that_comes_back_is_its_image_as_long_as_that_is_there() {
        let results = Results::default();
        let id = results.add(image(7)).unwrap();
        assert!(matches!(results.read(&graph(&id)), Ok(Graph::Image(image)) if image.output == 7));
        results.remove(std::slice::from_ref(&id));
        assert!(results.read(&graph(&id)).is_err());
        assert!(results.read(&Definition::default()).is_err());
    }
}
