//! Tests replication between registries.

use gantry_images::oci::OCI_INDEX;
use gantry_registry::{Remote, Role};

use super::*;
use crate::support::proxy::{Fault, Proxy};
use crate::support::{StorageKind, test_both_storages};

test_both_storages!(a_replica_gets_what_was_there_and_each_change, changes_outlast_outages_and_restarts);

fn to(remote: impl ToString) -> Role {
    Role::Origin(vec![Remote::parse(&remote.to_string()).expect("a remote")])
}

impl Server {
    async fn with_role(self, role: Role) -> Server {
        let setup = RegistryConfig { role, ..self.setup.clone() };
        self.restart(setup).await
    }

    async fn backlog(&self) -> usize {
        let registry = Arc::clone(&self.registry);
        tokio::task::spawn_blocking(move || registry.backlog()).await.expect("task").expect("backlog")[0].1
    }

    async fn has_sent_all(&self) {
        until("the outbox is empty", async || self.backlog().await == 0).await;
    }

    async fn gets(&self, path: &str) {
        until(&format!("{path} arrives"), async || self.get(path).await.status == 200).await;
    }
}

async fn a_replica_gets_what_was_there_and_each_change(on: StorageKind) {
    let (origin, replica) = (Server::on(on, RegistryConfig::default()).await, Server::start().await);
    let pinned = origin.push("team/a", "1", b"pinned").await;
    origin.push("team/a", "1", b"before").await;
    let origin = origin.with_role(to(format!("{}/copies", replica.address))).await;
    replica.gets("copies/team/a/manifests/1").await;
    replica.gets(&format!("copies/team/a/manifests/{pinned}")).await;
    replica.pull("copies/team/a", "1", b"before").await;
    replica.pull("copies/team/a", &pinned.to_string(), b"pinned").await;

    let child = origin.push("b", "child", b"child").await;
    let entry = json!({"mediaType": OCI_MANIFEST, "digest": child, "size": manifest(b"child").len()});
    let index = json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": [entry]}).to_string();
    origin.put_manifest("b", "all", OCI_INDEX, index.as_bytes()).await;
    origin.delete("b/manifests/child").await;
    origin.delete(&format!("team/a/manifests/{pinned}")).await;
    origin.has_sent_all().await;
    assert_eq!(replica.get("copies/b/tags/list").await.json()["tags"], json!(["all"]));
    replica.pull("copies/b", &child.to_string(), b"child").await;
    assert_eq!(replica.get(&format!("copies/team/a/manifests/{pinned}")).await.status, 404);

    // The replica has lost its content, so replicating an index must also send the children.
    let replica_path = |digest: Digest| format!("copies/b/manifests/{digest}");
    replica.delete(&replica_path(Digest::from_content(index.as_bytes()))).await;
    replica.delete(&replica_path(child)).await;
    origin.put_manifest("b", "again", OCI_INDEX, index.as_bytes()).await;
    origin.has_sent_all().await;
    assert_eq!(replica.get(&replica_path(child)).await.status, 200);
}

async fn changes_outlast_outages_and_restarts(on: StorageKind) {
    let replica = Server::start().await;
    let proxy = Proxy::before(replica.address).await;
    let origin =
        Server::on(on, RegistryConfig { role: to(proxy.address), ..RegistryConfig::default() }).await;
    origin.push("a", "gone", b"gone").await;
    origin.has_sent_all().await;

    proxy.set(|_| Fault::Drop);
    let first = origin.push("a", "1", b"first").await;
    origin.push("a", "1", b"second").await;
    origin.delete("a/manifests/gone").await;
    assert!(origin.backlog().await >= 3);
    let origin = origin.with_role(to(proxy.address)).await;
    let replica = replica.restart(RegistryConfig::default()).await;
    proxy.lead_to(replica.address);
    proxy.once(&["PUT", "/blobs/uploads/"], Fault::DropAnswer);
    origin.has_sent_all().await;
    replica.pull("a", "1", b"second").await;
    replica.pull("a", &first.to_string(), b"first").await;
    assert_eq!(replica.get("a/tags/list").await.json()["tags"], json!(["1"]));
}

#[tokio::test]
async fn a_refused_change_holds_up_no_other_and_a_former_replica_catches_up() {
    let replica = Server::start().await;
    let proxy = Proxy::before(replica.address).await;
    proxy.set(|line| match line {
        _ if line.contains("/v2/closed/") => Fault::Refuse(403, ""),
        _ if line.contains("/v2/broken/") => Fault::Refuse(501, ""),
        _ => Fault::None,
    });
    let origin =
        Server::on(StorageKind::Dir, RegistryConfig { role: to(proxy.address), ..RegistryConfig::default() })
            .await;
    origin.push("closed", "1", b"layer").await;
    origin.push("broken", "1", b"layer").await;
    origin.push("open", "1", b"layer").await;
    replica.gets("open/manifests/1").await;
    assert!(origin.backlog().await >= 2);

    let origin = origin.with_role(Role::default()).await;
    origin.push("unheard", "1", b"layer").await;
    proxy.heal();
    let _origin = origin.with_role(to(proxy.address)).await;
    replica.gets("unheard/manifests/1").await;
    replica.gets("closed/manifests/1").await;
}

#[tokio::test]
async fn two_registries_copy_to_each_other_without_an_echo() {
    let one = Server::start().await;
    let before_one = Proxy::before(one.address).await;
    let two = Server::on(
        StorageKind::Dir,
        RegistryConfig { role: to(before_one.address), ..RegistryConfig::default() },
    )
    .await;
    two.push("a", "two", b"two").await;
    two.has_sent_all().await;
    let one = one.with_role(to(two.address)).await;
    before_one.lead_to(one.address);
    // A change echoed back would queue here and later revert the tag.
    before_one.set(|_| Fault::Drop);
    two.has_sent_all().await;
    one.push("a", "one", b"one").await;
    one.has_sent_all().await;
    assert_eq!(two.backlog().await, 0);
    for server in [&one, &two] {
        assert_eq!(server.get("a/tags/list").await.json()["tags"], json!(["one", "two"]));
    }
}
