//! Tests that state files from version 0.1 are readable and that files from newer versions are rejected with
//! a clear error.
//!
//! `tests/release` is the state directory of a manager running a two-task service. It contains the log
//! (compressed, because it is mostly empty), a snapshot, the assignment, settings, certificate and data key.

use super::Layout;
use crate::agent::disk;
use crate::identity::files::NodeIdentity;
use crate::identity::keystore::Keystore;
use crate::raft::log::Log;
use crate::raft::state_machine::Disk;
use gantry_model::service::ServiceMode;
use gantry_model::task::TaskState;
use std::fs;
use std::path::Path;
use tempfile::TempDir;

/// Copies the 0.1 fixture into a temporary directory.
fn left_by_0_1() -> (TempDir, Layout) {
    let (from, to) = (
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/release"),
        tempfile::tempdir().expect("a directory"),
    );
    for dir in [".", "certificates", "raft", "agent"] {
        fs::create_dir_all(to.path().join(dir)).expect("a directory");
        for entry in fs::read_dir(from.join(dir)).expect("the fixture") {
            let file = entry.expect("a file").path();
            let name = Path::new(dir).join(file.file_name().expect("a name"));
            if file.is_file() {
                fs::copy(&file, to.path().join(name)).expect("a copy");
            }
        }
    }
    let packed = fs::read(from.join("raft/log.redb.zst")).expect("the log");
    fs::write(to.path().join("raft/log.redb"), zstd::decode_all(packed.as_slice()).expect("unpacked"))
        .expect("written");
    let layout = Layout(to.path().to_owned());
    (to, layout)
}

#[test]
fn the_files_of_0_1_are_read() {
    let (_dir, layout) = left_by_0_1();
    let settings = layout.load().expect("settings").expect("some");
    let keystore = Keystore::open(&layout.certificates(), None).expect("a data key");
    let identity =
        NodeIdentity::load(&layout.certificates(), &keystore).expect("a certificate").expect("one");
    assert_eq!(identity.subject.node_id, settings.node_id);

    let (meta, mut state) =
        Disk::new(&layout.0.join("raft"), keystore.clone()).read().expect("a snapshot").expect("one");
    let log = Log::open(&layout.0.join("raft").join("log.redb"), keystore.clone()).expect("a log");
    assert!(log.entries().last() >= meta.last_log_id);
    log.entries().apply_to(&mut state);
    let web = state.service_named("web").expect("the service");
    assert_eq!(web.spec.mode, ServiceMode::Replicated { replicas: 2 });
    assert!(state.tasks_of_service(&web.id).all(|task| task.status.state == TaskState::Running));

    let saved = disk::load(&layout.agent(), &keystore).expect("assignment").expect("some");
    assert_eq!(saved.assignment.task_ids().count(), 2);
    assert!(saved.statuses.values().all(|status| status.state == TaskState::Running));
}

#[test]
fn files_of_a_newer_program_are_refused_by_name() {
    let (_dir, layout) = left_by_0_1();
    let keystore = Keystore::open(&layout.certificates(), None).expect("a data key");
    let newer = br#"{"format":4,"all else":"is another"}"#;
    fs::write(layout.settings(), newer).expect("written");
    fs::write(layout.agent().join("agent.json"), newer).expect("written");
    let packed = zstd::encode_all(newer.as_slice(), 0).expect("packed");
    fs::write(layout.0.join("raft").join("snapshot.json.zst"), packed).expect("written");
    fs::write(layout.certificates().join("data-key.json"), newer).expect("written");
    for (refusal, known) in [
        layout.load().expect_err("refused").to_string(),
        disk::load(&layout.agent(), &keystore).expect_err("refused").to_string(),
        Disk::new(&layout.0.join("raft"), keystore).read().expect_err("refused").to_string(),
        Keystore::open(&layout.certificates(), None).expect_err("refused").to_string(),
    ]
    .into_iter()
    .zip([1, 1, 3, 1])
    {
        assert!(
            refusal.ends_with(&format!("format 4 is newer than this release supports (up to {known})")),
            "{refusal}"
        );
    }
}
