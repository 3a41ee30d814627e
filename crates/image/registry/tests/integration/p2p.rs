//! Tests of peer-to-peer pulls between image stores in one process. Requires root to preserve file ownership
//! in layers.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::proxy::{Fault, Proxy};
use crate::support::{Server, add, image, noise, push, read_in, store};
use futures_util::future::BoxFuture;
use gantry_images::p2p::{Peers, Request, Stream};
use gantry_images::{PullOptions, Registries, RegistryAuth, Store};
use gantry_model::digest::ImageId;
use gantry_model::error::chain;
use gantry_model::id::NodeId;
use gantry_model::image_transfer::Peer;
use gantry_model::reference::Reference;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

const FILES: usize = 200;
const FILE_BYTES: usize = 20_000;
const LAYER_BYTES: usize = FILES * FILE_BYTES;

/// What happens to each of a node's responses after its first megabyte.
#[derive(Clone, Debug, Default)]
enum Defect {
    #[default]
    None,
    Corrupt,
    Close,
    Pause(CancellationToken),
}

struct Node {
    store: Arc<Store>,
    defect: Mutex<Defect>,
    /// Bytes.
    sent: AtomicUsize,
    _dir: tempfile::TempDir,
}

/// The peers of a pull, in the order of their use.
struct Sources(Vec<Arc<Node>>);

impl std::fmt::Debug for Sources {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sources")
    }
}

impl Peers for Sources {
    fn locate<'a>(&'a self, _: &'a str, excluded: &'a [NodeId]) -> BoxFuture<'a, Option<Peer>> {
        let peer =
            |index| Peer { id: NodeId::parse(&format!("n{index}")).expect("ID"), addr: format!("{index}") };
        Box::pin(async move { (0..self.0.len()).map(peer).find(|peer| !excluded.contains(&peer.id)) })
    }

    fn connect<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        let node = Arc::clone(&self.0[peer.addr.parse::<usize>().expect("index")]);
        let ((near, mut client), (mut server, mut far)) =
            (tokio::io::duplex(1 << 16), tokio::io::duplex(1 << 16));
        let (store, defect) = (Arc::clone(&node.store), node.defect.lock().expect("lock").clone());
        tokio::spawn(async move {
            let request = Request::read(&mut client).await?;
            tokio::spawn(async move { store.serve(request, &mut far).await });
            let (mut buffer, mut total) = (vec![0; 1 << 14], 0);
            while let count @ 1.. = server.read(&mut buffer).await? {
                total += count;
                match &defect {
                    _ if total < 1 << 20 => {}
                    Defect::None => {}
                    Defect::Corrupt => buffer[count / 2] ^= 1,
                    Defect::Close => break,
                    Defect::Pause(token) => token.cancelled().await,
                }
                node.sent.fetch_add(count, Relaxed);
                client.write_all(&buffer[..count]).await?;
            }
            io::Result::Ok(())
        });
        Box::pin(async move { Ok(Box::new(near) as Box<dyn Stream>) })
    }
}

fn nodes<const N: usize>() -> [Arc<Node>; N] {
    [(); N].map(|()| {
        let (dir, store) = store();
        Arc::new(Node { store, defect: Mutex::default(), sent: AtomicUsize::new(0), _dir: dir })
    })
}

fn from(sources: &[&Arc<Node>]) -> PullOptions {
    let peers = Arc::new(Sources(sources.iter().copied().cloned().collect()));
    PullOptions { peers: Some(peers), ..PullOptions::default() }
}

impl Node {
    async fn pull(&self, name: &Reference, options: PullOptions) -> Result<ImageId, String> {
        let pulled = self.store.pull(name, &options, Arc::new(())).await;
        pulled.map(|pulled| pulled.image).map_err(|error| chain(&error))
    }

    fn set(&self, defect: Defect) {
        *self.defect.lock().expect("lock") = defect;
    }

    fn take_sent(&self) -> usize {
        self.sent.swap(0, Relaxed)
    }

    async fn await_received(&self, bytes: u64) {
        let has_them = async {
            while self.store.transfers().iter().all(|transfer| transfer.received < bytes) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), has_them).await.expect("data arrives");
    }

    #[track_caller]
    fn assert_has(&self, image: &ImageId, version: usize) {
        for (path, content) in files(version) {
            assert!(read_in(&self.store, image, &path) == content, "{path}");
        }
    }
}

/// Returns incompressible files, of which two depend on the version.
fn files(version: usize) -> Vec<(String, Vec<u8>)> {
    let noise = noise(LAYER_BYTES);
    let file = |(index, content): (usize, &[u8])| {
        let mask = if index % 100 == 0 { version as u8 } else { 0 };
        (format!("lib/{index}"), content.iter().map(|byte| byte ^ mask).collect())
    };
    noise.chunks(FILE_BYTES).enumerate().map(file).collect()
}

fn layer(version: usize) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    files(version).iter().for_each(|(path, content)| add(&mut builder, path, content, 0o644));
    builder.into_inner().expect("tar")
}

struct Registry {
    server: Server,
    proxy: Proxy,
}

impl Registry {
    async fn start() -> Self {
        let server = Server::start().await;
        Self { proxy: Proxy::before(server.address).await, server }
    }

    /// Pushes an image, and returns its ID and its reference with a digest.
    async fn publish(&self, repository: &str, layers: Vec<Vec<u8>>) -> (ImageId, Reference) {
        let ((_dir, store), name) = (store(), self.server.reference(&format!("{repository}:1")));
        let id = image(&store, layers, &name).await;
        let pinned = format!("{}/{repository}@{}", self.proxy.address, push(&store, &name).await.digest);
        (id, Reference::parse(&pinned).expect("reference"))
    }

    fn requests(&self) -> usize {
        self.proxy.count(&[])
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_layer_is_forwarded_while_it_arrives() {
    let (registry, [first, second, third], resume) =
        (Registry::start().await, nodes(), CancellationToken::new());
    let (id, name) = registry.publish("app", vec![layer(1)]).await;
    let (token, mut blobs) = (resume.clone(), 0..);
    // The first blob is the config.
    registry.proxy.at(&["/blobs/"], move || match blobs.next() {
        Some(0) => Fault::None,
        _ => Fault::Pause(LAYER_BYTES / 2, token.clone()),
    });
    let after = async |source: &Arc<Node>, node: &Node| {
        source.await_received(1).await;
        node.pull(&name, from(&[source])).await
    };
    let release = async {
        third.await_received(LAYER_BYTES as u64 / 4).await;
        resume.cancel();
    };
    let pulled =
        tokio::join!(first.pull(&name, from(&[])), after(&first, &second), after(&second, &third), release);
    assert_eq!(pulled, (Ok(id), Ok(id), Ok(id), ()));
    third.assert_has(&id, 1);
    assert_eq!((registry.proxy.count(&["/blobs/"]), registry.proxy.count(&["/manifests/"])), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_defective_peer_costs_one_retry_elsewhere_and_finally_the_registry() {
    let (registry, [bad, good]) = (Registry::start().await, nodes());
    let (id, name) = registry.publish("app", vec![layer(1)]).await;
    for node in [&bad, &good] {
        node.pull(&name, from(&[])).await.expect("pull");
    }
    for defect in [Defect::Corrupt, Defect::Close] {
        bad.set(defect);
        let ([one, other], before) = (nodes(), registry.requests());
        assert_eq!(one.pull(&name, from(&[&bad, &good])).await, Ok(id));
        assert_eq!(registry.requests(), before);
        assert!(bad.take_sent() < LAYER_BYTES * 11 / 10);
        assert_eq!(other.pull(&name, from(&[&bad])).await, Ok(id));
        assert!(registry.requests() > before && bad.take_sent() > 0);
        one.assert_has(&id, 1);
        other.assert_has(&id, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_changed_files_travel_and_the_image_keeps_its_digests() {
    let (registry, [first, second, third, empty]) = (Registry::start().await, nodes());
    let (_, old) = registry.publish("app", vec![layer(1)]).await;
    let (id, name) = registry.publish("app", vec![layer(2)]).await;
    for node in [&first, &second, &third] {
        node.pull(&old, from(&[])).await.expect("pull");
    }
    first.pull(&name, from(&[])).await.expect("pull");
    registry.proxy.set(|_| Fault::Drop);
    for (source, node) in [(&first, &second), (&second, &third)] {
        assert_eq!(node.pull(&name, from(&[source])).await, Ok(id));
        assert!((2 * FILE_BYTES..LAYER_BYTES / 50).contains(&source.take_sent()));
        node.assert_has(&id, 2);
        assert_eq!(node.store.image(&id).expect("image").repo_digests, [name.familiar()]);
    }
    // The layer does not depend on the one that it was built from.
    third.store.remove(&old.to_string(), false, &|_| Vec::new()).expect("remove");
    third.store.gc().expect("garbage collection");
    assert_eq!(empty.pull(&name, from(&[&third])).await, Ok(id));
    empty.assert_has(&id, 2);
    let ([other], copy) = (nodes(), registry.server.reference("copy:1"));
    third.store.tag(&id.to_string(), &copy).expect("tag");
    push(&third.store, &copy).await;
    assert_eq!(other.pull(&copy, PullOptions::default()).await, Ok(id));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tar_that_its_files_do_not_reproduce_still_arrives() {
    let ([first, second], name) = (nodes(), Reference::parse("app:1").expect("reference"));
    let mut twice = tar::Builder::new(layer(2)[..layer(2).len() - 1024].to_vec());
    add(&mut twice, "twice", &noise(1000), 0o644);
    add(&mut twice, "twice", b"second", 0o644);
    for tar in [layer(1), twice.into_inner().expect("tar")] {
        let id = image(&first.store, vec![tar], &name).await;
        second.store.pull_by_id(id, Some(name.clone()), &from(&[&first])).await.expect("pull");
    }
    let id = first.store.resolve("app:1").expect("image");
    assert!(first.take_sent() < LAYER_BYTES * 11 / 10, "the second version is a delta");
    second.assert_has(&id, 2);
    assert_eq!(read_in(&second.store, &id, "twice"), b"second");
    let [third] = nodes();
    third.store.pull_by_id(id, None, &from(&[&second])).await.expect("pull");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_without_a_registry_is_verified_by_its_id() {
    let ([first, second], name) = (nodes(), Reference::parse("app:1").expect("reference"));
    let id = image(&first.store, vec![layer(1)], &name).await;
    first.set(Defect::Corrupt);
    let error = second.store.pull_by_id(id, None, &from(&[&first])).await.expect_err("wrong bytes");
    assert!(chain(&error).contains("node n0"), "{error}");
    assert!(second.store.image(&id).is_err());
    first.set(Defect::None);
    second.store.pull_by_id(id, Some(name), &from(&[&first])).await.expect("pull");
    second.assert_has(&id, 1);
    assert!(second.store.resolve("app:1").is_err(), "a service cannot set a tag");
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_collection_spares_what_is_being_served() {
    let ([first, second], name) = (nodes(), Reference::parse("app:1").expect("reference"));
    let (id, resume) = (image(&first.store, vec![layer(1)], &name).await, CancellationToken::new());
    first.set(Defect::Pause(resume.clone()));
    let collect = async {
        second.await_received(1).await;
        first.store.remove("app:1", true, &|_| Vec::new()).expect("remove");
        first.store.gc().expect("garbage collection");
        first.store.await_trash();
        resume.cancel();
    };
    let options = from(&[&first]);
    tokio::join!(second.store.pull_by_id(id, None, &options), collect).0.expect("pull");
    second.assert_has(&id, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn images_with_a_common_layer_can_travel_in_opposite_directions() {
    let registry = Registry::start().await;
    let (_, one) = registry.publish("one", vec![layer(1)]).await;
    let (_, other) = registry.publish("other", vec![layer(1), layer(2)]).await;
    for _ in 0..5 {
        let [left, right] = nodes();
        let pulls = async {
            tokio::try_join!(
                left.pull(&one, from(&[])),
                right.pull(&other, from(&[])),
                left.pull(&other, from(&[&right])),
                right.pull(&one, from(&[&left])),
            )
        };
        tokio::time::timeout(Duration::from_secs(60), pulls).await.expect("no deadlock").expect("pulls");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_tenants_a_digest_alone_gives_no_access() {
    let (registry, [first, second]) = (Registry::start().await, nodes());
    let (id, private) = registry.publish("private", vec![layer(1)]).await;
    let (_, own) = registry.publish("own", vec![layer(1)]).await;
    let registries = Arc::new(Registries::default());
    registries.has_tenants.store(true, Relaxed);
    let by = |user: &str, sources: &[&Arc<Node>]| PullOptions {
        auth: Some(RegistryAuth::basic(user, "password")),
        registries: Arc::clone(&registries),
        is_private: true,
        ..from(sources)
    };
    first.pull(&private, by("anna", &[])).await.expect("pull");

    // Bert's own registry names Anna's layer, but does not have it.
    let mut blobs = 0..;
    registry.proxy.at(&["/blobs/"], move || match blobs.next() {
        Some(0) => Fault::None,
        _ => Fault::Refuse(404, "BLOB_UNKNOWN"),
    });
    first.pull(&own, by("bert", &[])).await.expect_err("no layer");

    registry.proxy.set(|_| Fault::Refuse(403, "DENIED"));
    second.pull(&private, by("bert", &[&first])).await.expect_err("no access");
    assert!(first.take_sent() < FILE_BYTES);
    assert_eq!(second.pull(&private, by("anna", &[&first])).await, Ok(id));
    assert_eq!(["anna", "bert"].map(|user| second.store.is_private(&id, &by(user, &[]))), [false, true]);
}
