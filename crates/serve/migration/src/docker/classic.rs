//! Docker's classic (graph driver) image store, with metadata in `image/DRIVER` and layer contents in
//! `DRIVER`.
//!
//! Docker stores each layer's files unpacked and keeps the tar headers and padding separately, in tar-split
//! format. Combining the two reproduces the original tarball and its digest.

use super::data_root::DataRoot;
use super::store::{Content, Image, Layer, configuration};
use crate::error::{Result, on};
use crate::files;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_linux::root::{Links, Root};
use gantry_model::digest::{Digest, ImageId};
use gantry_model::reference::Reference;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, BufReader, Read};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

pub struct Classic {
    records: PathBuf,
    /// Root directory of the layers, or `None` if the driver is not `overlay2`.
    overlay: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Repositories {
    /// Image IDs by repository and reference.
    repositories: BTreeMap<String, BTreeMap<String, String>>,
}

impl Classic {
    pub fn open(dir: &DataRoot, driver: &str) -> Option<Self> {
        let records = dir.root.join("image").join(driver);
        let overlay = (driver == "overlay2").then(|| dir.root.join(driver));
        records.join("imagedb").exists().then_some(Self { records, overlay })
    }

    pub fn images(&self, unreadable: &mut Vec<(String, String)>) -> Result<Vec<Image>> {
        let named: Repositories = files::json(&self.records.join("repositories.json"))?;
        let mut names: BTreeMap<String, Vec<Reference>> = BTreeMap::new();
        for (name, id) in named.repositories.into_values().flatten() {
            names.entry(id).or_default().extend(Reference::parse(&name));
        }
        let mut images = Vec::new();
        for config in files::list(&self.records.join("imagedb/content/sha256"))? {
            let Some(id) = Digest::parse_hex(&files::name(&config)).map(ImageId::new) else { continue };
            let names = names.remove(&id.to_string()).unwrap_or_default();
            let layers = configuration(&config)
                .and_then(|(_, chains)| chains.into_iter().map(|chain| self.layer(chain)).collect());
            match layers {
                Ok(layers) => images.push(Image {
                    docker_id: id.to_string(),
                    id,
                    config,
                    manifest: None,
                    names,
                    layers,
                }),
                Err(error) => {
                    unreadable.extend(
                        names.first().map(|name| (name.familiar(), gantry_model::error::chain(&error))),
                    );
                }
            }
        }
        Ok(images)
    }

    fn layer(&self, chain: Digest) -> Result<Layer> {
        let record = self.records.join("layerdb/sha256").join(chain.hex());
        let content = match &self.overlay {
            Some(overlay) => Content::Split {
                headers: record.join("tar-split.json.gz"),
                files: overlay.join(files::line(&record.join("cache-id"))?).join("diff"),
            },
            None => Content::Hidden,
        };
        Ok(Layer { chain, size: files::line(&record.join("size"))?.parse().unwrap_or(0), content })
    }

    pub fn upper(&self, container: &str) -> Option<PathBuf> {
        let id = files::line(&self.records.join("layerdb/mounts").join(container).join("mount-id")).ok()?;
        Some(self.overlay.as_ref()?.join(id).join("diff"))
    }
}

/// A tar-split entry. Byte strings are base64-encoded.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    /// Entry type: 1 for file contents, 2 for the raw bytes in `payload`.
    r#type: u8,
    name: String,
    /// Used instead of `name` if the name is not valid UTF-8.
    name_raw: Option<String>,
    size: u64,
    payload: Option<String>,
}

enum TarSegment {
    Bytes(Vec<u8>),
    File(PathBuf, u64),
}

fn pieces(headers: &Path) -> io::Result<impl Iterator<Item = io::Result<TarSegment>> + use<>> {
    let text = BufReader::new(flate2::read::GzDecoder::new(std::fs::File::open(headers)?));
    let decode = |text: String| STANDARD.decode(text).map_err(io::Error::other);
    Ok(serde_json::Deserializer::from_reader(text).into_iter().map(move |entry| {
        let entry: Entry = entry?;
        Ok(match (entry.r#type, entry.name_raw) {
            (1, Some(raw)) => TarSegment::File(OsString::from_vec(decode(raw)?).into(), entry.size),
            (1, None) => TarSegment::File(entry.name.into(), entry.size),
            _ => TarSegment::Bytes(decode(entry.payload.unwrap_or_default())?),
        })
    }))
}

/// Reassembles a layer tarball and returns its length and a reader.
pub fn assemble(headers: &Path, files: &Path) -> Result<(u64, Box<dyn Read>)> {
    let length = |piece: TarSegment| match piece {
        TarSegment::Bytes(bytes) => bytes.len() as u64,
        TarSegment::File(_, size) => size,
    };
    let total = pieces(headers).and_then(|all| all.map(|piece| piece.map(length)).sum());
    let tar = Tar {
        pieces: pieces(headers).map_err(on("read", headers))?,
        root: Root::open(files).map_err(on("open", files))?,
        piece: Box::new(io::empty()),
    };
    Ok((total.map_err(on("read", headers))?, Box::new(tar)))
}

struct Tar<P> {
    pieces: P,
    /// The directory that holds the layer's files. File paths come from an untrusted image, so they must be
    /// resolved without leaving this directory.
    root: Root,
    piece: Box<dyn Read>,
}

impl<P: Iterator<Item = io::Result<TarSegment>>> Read for Tar<P> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.piece.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            self.piece = match self.pieces.next().transpose()? {
                None => return Ok(0),
                Some(TarSegment::Bytes(bytes)) => Box::new(io::Cursor::new(bytes)),
                Some(TarSegment::File(_, 0)) => continue,
                Some(TarSegment::File(path, size)) => {
                    let file = self.root.open_regular(&path, Links::Keep).map_err(io::Error::other)?;
                    if file.metadata()?.len() != size {
                        return Err(io::Error::other(format!(
                            "the size of {} in Docker's image store does not match the layer metadata",
                            path.display()
                        )));
                    }
                    Box::new(file)
                }
            };
        }
    }
}
