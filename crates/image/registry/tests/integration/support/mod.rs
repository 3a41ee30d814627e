//! Test helpers: a loopback registry, temporary stores and BusyBox-based images.

pub mod certificates;
pub mod proxy;
pub mod s3;

use std::io::Read;
use std::net::SocketAddr;
use std::sync::Arc;

use gantry_images::oci::RunConfig;
use gantry_images::{LayerSource, NewImage, PullOptions, Store};
use gantry_model::digest::ImageId;
use gantry_model::reference::Reference;
use gantry_registry::problem::Problem;
use gantry_registry::{Options, Registry, RegistryConfig, ServeOptions};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The storage backend to test.
#[derive(Clone, Copy, Debug)]
pub enum StorageKind {
    Dir,
    Bucket,
}

/// Generates one test per storage backend for each function that takes a [`StorageKind`].
macro_rules! test_both_storages {
    ($($name:ident),* $(,)?) => {
        mod dir {
            $(#[tokio::test] async fn $name() { super::$name($crate::support::StorageKind::Dir).await })*
        }
        mod bucket {
            $(#[tokio::test] async fn $name() { super::$name($crate::support::StorageKind::Bucket).await })*
        }
    };
}
pub(crate) use test_both_storages;

pub struct Server {
    pub registry: Arc<Registry>,
    pub address: SocketAddr,
    pub setup: RegistryConfig,
    stop: DropGuard,
    task: JoinHandle<std::io::Result<()>>,
    _dir: TempDir,
    bucket: Option<s3::TestBucket>,
}

impl Server {
    pub async fn start() -> Server {
        Server::start_with(Options::default()).await
    }

    pub async fn start_with(options: Options) -> Server {
        Server::start_behind(options, ServeOptions::default()).await
    }

    pub async fn start_behind(options: Options, front: ServeOptions) -> Server {
        Server::open_in(scratch(), RegistryConfig { options, ..RegistryConfig::default() }, front)
            .await
            .expect("registry")
    }

    /// Starts a registry on fresh storage, with blob redirects disabled.
    pub async fn on(on: StorageKind, mut setup: RegistryConfig) -> Server {
        let bucket = match on {
            StorageKind::Dir => None,
            StorageKind::Bucket => Some(s3::TestBucket::new().await),
        };
        (setup.bucket, setup.options.redirect) = (bucket.as_ref().map(|bucket| bucket.address("")), false);
        Server { bucket, ..Server::open(setup).await.expect("registry") }
    }

    pub async fn open(setup: RegistryConfig) -> Result<Server, Problem> {
        Server::open_in(scratch(), setup, ServeOptions::default()).await
    }

    async fn open_in(dir: TempDir, setup: RegistryConfig, front: ServeOptions) -> Result<Server, Problem> {
        let (path, given) = (dir.path().to_owned(), setup.clone());
        let registry =
            tokio::task::spawn_blocking(move || Registry::open_with(path, given)).await.expect("task")?;
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        let address = listener.local_addr().expect("address");
        let stop = CancellationToken::new();
        let (served, stopped) = (Arc::clone(&registry), stop.clone());
        let task = tokio::spawn(async move { served.serve(listener, front, stopped).await });
        Ok(Server { registry, address, setup, stop: stop.drop_guard(), task, _dir: dir, bucket: None })
    }

    /// Stops the registry and waits for it to exit.
    pub async fn end(self) -> (TempDir, Option<s3::TestBucket>) {
        drop(self.stop);
        self.task.await.expect("task").expect("served");
        (self._dir, self.bucket)
    }

    /// Restarts the registry in the same directory on a new port.
    pub async fn restart(self, setup: RegistryConfig) -> Server {
        self.restart_behind(setup, ServeOptions::default()).await
    }

    pub async fn restart_behind(self, setup: RegistryConfig, front: ServeOptions) -> Server {
        let (dir, bucket) = self.end().await;
        Server { bucket, ..Server::open_in(dir, setup, front).await.expect("registry") }
    }

    pub fn dir(&self) -> &std::path::Path {
        self._dir.path()
    }

    /// Returns the number of in-progress uploads.
    pub fn unfinished(&self) -> usize {
        self.registry
            .open_uploads()
            .max(std::fs::read_dir(self._dir.path().join("tmp")).expect("tmp").count())
    }

    /// Returns the number of blobs in the storage backend.
    pub async fn blobs_stored(&self) -> usize {
        match &self.bucket {
            Some(bucket) => bucket.names("blobs/sha256").await.len(),
            None => self.blobs_on_disk(),
        }
    }

    /// Returns the number of blobs in the registry's directory.
    pub fn blobs_on_disk(&self) -> usize {
        std::fs::read_dir(self._dir.path().join("blobs/sha256")).expect("blobs").count()
    }

    pub fn reference(&self, rest: &str) -> Reference {
        Reference::parse(&format!("{}/{rest}", self.address)).expect("reference")
    }
}

pub fn scratch() -> TempDir {
    tempfile::Builder::new()
        .prefix(&format!("gty-{}-", std::process::id()))
        .tempdir()
        .expect("temporary folder")
}

pub fn store() -> (TempDir, Arc<Store>) {
    let dir = scratch();
    let store = Store::open(dir.path()).expect("store");
    (dir, store)
}

/// Builds a tar with BusyBox, a link to it and `filler` incompressible bytes.
pub fn busybox_tar(filler: usize) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    let busybox = std::fs::read("/bin/busybox").expect("busybox-static is installed");
    add(&mut builder, "bin/busybox", &busybox, 0o755);
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Symlink);
    header.set_size(0);
    header.set_mode(0o777);
    builder.append_link(&mut header, "bin/sh", "busybox").expect("link");
    add(&mut builder, "data/filler", &noise(filler), 0o644);
    builder.into_inner().expect("tar")
}

pub fn add(builder: &mut tar::Builder<Vec<u8>>, path: &str, content: &[u8], mode: u32) {
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(mode);
    header.set_mtime(1_700_000_000);
    builder.append_data(&mut header, path, content).expect("entry");
}

/// Returns `count` deterministic pseudorandom bytes.
pub fn noise(count: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15u64;
    let mut bytes = Vec::with_capacity(count + 8);
    while bytes.len() < count {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.truncate(count);
    bytes
}

/// Creates the image `name` from layer tars, base layer first.
pub async fn image(store: &Arc<Store>, tars: Vec<Vec<u8>>, name: &Reference) -> ImageId {
    let (store, name) = (Arc::clone(store), name.clone());
    tokio::task::spawn_blocking(move || {
        let config = RunConfig { cmd: Some(vec!["/bin/sh".to_owned()]), ..RunConfig::default() };
        let mut tars = tars.into_iter().map(|tar| LayerSource::Tar(Box::new(std::io::Cursor::new(tar))));
        let first = tars.next().expect("a layer");
        let mut image = NewImage::single_layer(first, config, jiff::Timestamp::now());
        for source in tars {
            let (created_by, comment) = Default::default();
            image.layers.push(gantry_images::NewLayer { source, created_by, comment });
        }
        image.name = Some(name);
        store.create(image).expect("image")
    })
    .await
    .expect("create")
}

pub async fn push(store: &Arc<Store>, name: &Reference) -> gantry_images::PushOutcome {
    store.push(name, None, None, &Default::default(), Arc::new(())).await.expect("push")
}

pub async fn pull(
    store: &Arc<Store>,
    name: &Reference,
) -> gantry_images::error::Result<gantry_images::PullOutcome> {
    store.pull(name, &PullOptions::default(), Arc::new(())).await
}

/// Reads a file from the topmost image layer that contains it.
pub fn read_in(store: &Store, image: &ImageId, path: &str) -> Vec<u8> {
    let image = store.image(image).expect("image");
    let found = image.layer_dirs.iter().map(|dir| dir.join(path)).find(|path| path.exists());
    let mut content = Vec::new();
    std::fs::File::open(found.expect("file in a layer"))
        .expect("open")
        .read_to_end(&mut content)
        .expect("read");
    content
}

/// A fully buffered HTTP response.
pub struct TestResponse {
    pub status: u16,
    pub headers: http::HeaderMap,
    pub body: Vec<u8>,
}

impl TestResponse {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("ASCII"))
    }

    /// Returns the first error code in the body.
    pub fn code(&self) -> String {
        let document: serde_json::Value = serde_json::from_slice(&self.body).unwrap_or_default();
        document["errors"][0]["code"].as_str().unwrap_or_default().to_owned()
    }

    /// Returns the first error message in the body.
    pub fn message(&self) -> String {
        let document: serde_json::Value = serde_json::from_slice(&self.body).unwrap_or_default();
        document["errors"][0]["message"].as_str().unwrap_or_default().to_owned()
    }

    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).expect("JSON")
    }
}

/// Sends a plain HTTP request on a new connection.
pub async fn send(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> TestResponse {
    use http_body_util::{BodyExt, Full};
    let stream = tokio::net::TcpStream::connect(address).await.expect("connect");
    let io = hyper_util::rt::TokioIo::new(stream);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.expect("handshake");
    tokio::spawn(connection);
    let path = path.strip_prefix(&format!("http://{}", address)).unwrap_or(path);
    let mut request = http::Request::builder().method(method).uri(path).header("Host", address.to_string());
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Full::new(bytes::Bytes::copy_from_slice(body))).expect("request");
    let answer = sender.send_request(request).await.expect("answer");
    let (parts, body) = answer.into_parts();
    let body = body.collect().await.expect("body").to_bytes().to_vec();
    TestResponse { status: parts.status.as_u16(), headers: parts.headers, body }
}

impl Server {
    pub async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> TestResponse {
        send(self.address, method, path, headers, body).await
    }

    pub async fn put_blob(&self, name: &str, content: &[u8]) -> gantry_model::digest::Digest {
        let digest = gantry_model::digest::Digest::from_content(content);
        let path = format!("/v2/{name}/blobs/uploads/?digest={digest}");
        let answer = self.send("POST", &path, &[], content).await;
        assert_eq!(answer.status, 201, "{}", String::from_utf8_lossy(&answer.body));
        digest
    }

    pub async fn has_blob(&self, name: &str, digest: &gantry_model::digest::Digest) -> bool {
        self.send("HEAD", &format!("/v2/{name}/blobs/{digest}"), &[], b"").await.status == 200
    }
}
