//! An in-memory registry that serves synthetic images and counts downloads per blob.

use crate::nodes::Nodes;
use flate2::Compression;
use flate2::write::GzEncoder;
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use serde_json::json;
use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The listen address on each node. Daemons always allow plain HTTP for loopback registries.
const ADDRESS: &str = "127.0.0.1:5999";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// A layer blob and its digests.
#[derive(Debug, Clone)]
pub struct Layer {
    blob: Arc<[u8]>,
    digest: Digest,
    diff_id: Digest,
}

impl Layer {
    /// Creates an uncompressed layer from a tar archive.
    pub fn plain(tar: &[u8]) -> Layer {
        let digest = Digest::from_content(tar);
        Layer { blob: tar.into(), digest, diff_id: digest }
    }

    /// Creates a gzip-compressed layer from a tar archive.
    pub fn packed(tar: &[u8]) -> Layer {
        let mut packer = GzEncoder::new(Vec::new(), Compression::default());
        let blob = packer.write_all(tar).and_then(|()| packer.finish());
        Layer {
            diff_id: Digest::from_content(tar),
            ..Layer::plain(&blob.unwrap_or_else(|e| panic!("compress: {e}")))
        }
    }

    /// Creates an uncompressed layer containing one file of the given size.
    pub fn of_size(name: &str, bytes: usize) -> Layer {
        let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
        header.set_size(bytes as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        let content = vec![b'x'; bytes];
        let tar =
            archive.append_data(&mut header, name, content.as_slice()).and_then(|()| archive.into_inner());
        Layer::plain(&tar.unwrap_or_else(|e| panic!("write a layer: {e}")))
    }
}

#[derive(Default)]
struct RegistryState {
    /// One manifest per repository.
    manifests: HashMap<String, Arc<[u8]>>,
    blobs: HashMap<String, Arc<[u8]>>,
    /// Download count and most recently requested repository, keyed by blob digest.
    fetched: HashMap<String, (usize, String)>,
    /// Digest of the blob whose next download will stall.
    stalling: Option<String>,
}

/// A cloneable handle to the registry. The server threads run until the process exits.
#[derive(Clone, Default)]
pub struct FakeRegistry(Arc<Mutex<RegistryState>>);

impl FakeRegistry {
    /// Starts the registry on all nodes.
    pub fn start(nodes: &Nodes) -> FakeRegistry {
        let registry = FakeRegistry::default();
        for number in 1..=nodes.all().len() {
            let (listener, registry) = (nodes.listen_on(number, ADDRESS), registry.clone());
            std::thread::spawn(move || {
                for client in listener.incoming().flatten() {
                    let registry = registry.clone();
                    std::thread::spawn(move || registry.serve(&client));
                }
            });
        }
        registry
    }

    fn state(&self) -> MutexGuard<'_, RegistryState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an image and returns its reference.
    pub fn add(&self, repository: &str, layers: &[&Layer]) -> String {
        let diff_ids: Vec<Digest> = layers.iter().map(|layer| layer.diff_id).collect();
        let config = json!({
            "os": "linux",
            "architecture": Platform::host().architecture,
            "config": {"Env": ["PATH=/bin"], "Cmd": ["true"], "StopSignal": "SIGKILL"},
            "rootfs": {"type": "layers", "diff_ids": diff_ids},
        });
        let config = Layer::plain(config.to_string().as_bytes());
        let describe = |blob: &Layer, kind: &str| {
            let packed = if blob.digest == blob.diff_id { "" } else { "+gzip" };
            let kind = format!("application/vnd.oci.image.{kind}{packed}");
            json!({"mediaType": kind, "digest": blob.digest, "size": blob.blob.len()})
        };
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": describe(&config, "config.v1+json"),
            "layers": layers.iter().map(|layer| describe(layer, "layer.v1.tar")).collect::<Vec<_>>(),
        });
        let mut shelves = self.state();
        shelves.manifests.insert(repository.to_owned(), manifest.to_string().as_bytes().into());
        let blobs = layers.iter().copied().chain([&config]);
        shelves.blobs.extend(blobs.map(|layer| (layer.digest.to_string(), Arc::clone(&layer.blob))));
        format!("{ADDRESS}/{repository}:1")
    }

    /// Drops a layer's blob to free memory.
    pub fn forget(&self, layer: &Layer) {
        self.state().blobs.remove(&layer.digest.to_string());
    }

    /// Makes the layer's next download stall partway through, leaving the connection open.
    pub fn stall(&self, layer: &Layer) {
        self.state().stalling = Some(layer.digest.to_string());
    }

    /// Returns whether the download marked by [`Self::stall`] has yet to start.
    pub fn will_stall(&self) -> bool {
        self.state().stalling.is_some()
    }

    /// Returns the repositories of blobs that were downloaded more than once.
    pub fn fetched_twice(&self) -> Vec<String> {
        let shelves = self.state();
        shelves.fetched.values().filter(|(count, _)| *count > 1).map(|(_, name)| name.clone()).collect()
    }

    fn serve(&self, mut client: &TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        let mut requests = BufReader::new(client);
        // Clients try TLS first. Unlike an HTTP request, a TLS record does not start with a letter.
        while requests.fill_buf()?.first().is_some_and(u8::is_ascii_uppercase) {
            let lines = (&mut requests).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let mut words = head.first().into_iter().flat_map(|line| line.split(' '));
            let is_get = words.next() == Some("GET");
            let path = words.next().unwrap_or_default();
            let (status, headers, body) = match self.find(path, is_get) {
                Some((headers, body)) => ("200 OK", headers, body),
                None => ("404 Not Found", String::new(), Arc::default()),
            };
            client.write_all(
                format!("HTTP/1.1 {status}\r\n{headers}Content-Length: {}\r\n\r\n", body.len()).as_bytes(),
            )?;
            if self.state().stalling.take_if(|digest| is_get && path.ends_with(&**digest)).is_some() {
                client.write_all(&body[..body.len() / 2])?;
                return io::copy(&mut requests, &mut io::sink()).map(drop);
            }
            client.write_all(if is_get { &body } else { &[] })?;
        }
        client.write_all(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n")
    }

    /// Returns the response headers and body for a path.
    fn find(&self, path: &str, is_get: bool) -> Option<(String, Arc<[u8]>)> {
        let mut shelves = self.state();
        match path.split('/').collect::<Vec<_>>()[..] {
            ["", "v2", ""] => Some(Default::default()),
            ["", "v2", repository, "manifests", _] => {
                let manifest = Arc::clone(shelves.manifests.get(repository)?);
                let digest = Digest::from_content(&manifest);
                Some((format!("Content-Type: {MANIFEST}\r\nDocker-Content-Digest: {digest}\r\n"), manifest))
            }
            ["", "v2", repository, "blobs", digest] => {
                let blob = Arc::clone(shelves.blobs.get(digest)?);
                let fetched = shelves.fetched.entry(digest.to_owned()).or_default();
                *fetched = (fetched.0 + usize::from(is_get), repository.to_owned());
                Some((String::new(), blob))
            }
            _ => None,
        }
    }
}
