//! Loads `docker save` archives from before Docker 1.10 (2016).
//!
//! They contain a directory and config per layer, and list names in `repositories`. Legacy image IDs are
//! random and cannot be kept. A modern image config is built from the layer configs, and its digest becomes
//! the new ID.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use serde::Deserialize;

use super::{Files, LoadedImage, OPERATION, missing, parse};
use crate::attestation::Statements;
use crate::create::{DigestPolicy, LayerSource};
use crate::error::{Error, Result};
use crate::oci::{History, ImageConfig, MAX_LAYERS, RootFs, RunConfig};
use crate::store::Store;

/// The `repositories` file: legacy IDs by repository and tag.
type Names = BTreeMap<String, BTreeMap<String, String>>;

/// Metadata of one layer in a legacy archive. The legacy format stores an image config with every layer.
struct Step {
    origin: Origin,
    image: ImageConfig,
}

/// The fields of `<id>/json` that are not part of the image config.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Origin {
    parent: Option<String>,
    container_config: Option<RunConfig>,
}

impl Store {
    /// Loads a legacy archive, or returns `None` if the archive is not in that format.
    pub(super) fn load_old(self: &Arc<Self>, files: &Files) -> Result<Option<Vec<LoadedImage>>> {
        let steps: BTreeSet<&str> = files.names().filter_map(|path| path.strip_suffix("/json")).collect();
        let names: Names = match files.document(self, "repositories")? {
            Some(text) => parse(&text, "repositories")?,
            None => Names::new(),
        };
        if steps.is_empty() && names.is_empty() {
            return Ok(None);
        }
        let mut tops: BTreeMap<String, Vec<Reference>> = BTreeMap::new();
        for (name, tags) in names {
            for (tag, id) in tags {
                tops.entry(id).or_default().push(Reference::parse(&name)?.with_tag(&tag)?);
            }
        }
        if tops.is_empty() {
            // Images saved by ID have no names; their top layers are those without children.
            let read = |id: &&str| self.read_step(files, id);
            let parents: BTreeSet<String> = steps
                .iter()
                .map(read)
                .collect::<Result<Vec<Step>>>()?
                .into_iter()
                .filter_map(|s| s.origin.parent)
                .collect();
            let ends = steps.iter().filter(|id| !parents.contains(**id));
            tops.extend(ends.map(|id| ((*id).to_owned(), Vec::new())));
        }
        let load = |(id, names)| self.load_old_image(files, id, names);
        tops.into_iter().map(load).collect::<Result<_>>().map(Some)
    }

    fn read_step(&self, files: &Files, id: &str) -> Result<Step> {
        let path = format!("{id}/json");
        let text = files.document(self, &path)?.ok_or_else(|| missing(&path))?;
        Ok(Step { origin: parse(&text, &path)?, image: parse(&text, &path)? })
    }

    fn load_old_image(&self, files: &Files, top: String, names: Vec<Reference>) -> Result<LoadedImage> {
        let mut steps = Vec::new();
        let mut next = Some(top);
        while let Some(id) = next {
            if steps.len() == MAX_LAYERS {
                return Err(Error::archive(OPERATION, format!("an image has more than {MAX_LAYERS} layers")));
            }
            let step = self.read_step(files, &id)?;
            next = step.origin.parent.clone().filter(|parent| !parent.is_empty());
            steps.push((id, step));
        }
        let mut config = steps[0].1.image.clone();
        let (mut layers, mut history) = (Vec::new(), Vec::new());
        for (id, step) in steps.into_iter().rev() {
            let path = format!("{id}/layer.tar");
            let blob = files.find(&path).ok_or_else(|| missing(&path))?;
            let below: Vec<Digest> =
                layers.iter().map(|layer: &crate::catalog::LayerRef| layer.diff_id).collect();
            let file = self.content.open_blob(&blob.digest)?;
            layers.push(self.create_layer(LayerSource::Tar(Box::new(file)), &below, DigestPolicy::Named)?);
            history.push(step.history());
        }
        config.rootfs =
            RootFs { diff_ids: layers.iter().map(|layer| layer.diff_id).collect(), ..RootFs::default() };
        config.history = Some(history);
        // Old archives may omit the platform, because only linux/amd64 existed at the time.
        let host = Platform::new("linux", "amd64", None);
        for (known, default) in [(&mut config.os, host.os), (&mut config.architecture, host.architecture)] {
            if known.is_empty() {
                *known = default;
            }
        }
        let image = self.record_image(&config, layers.clone(), None, None, &Statements::default())?;
        for name in &names {
            self.tag(&image.to_string(), name)?;
        }
        Ok(LoadedImage { image, names: names.iter().map(Reference::familiar).collect() })
    }
}

impl Step {
    fn history(self) -> History {
        let command =
            self.origin.container_config.and_then(|config| config.cmd).unwrap_or_default().join(" ");
        History {
            created: self.image.created,
            author: self.image.author,
            created_by: Some(command).filter(|text| !text.is_empty()),
            comment: self.image.comment.filter(|text| !text.is_empty()),
            empty_layer: None,
        }
    }
}
