//! Computes the part of a step's cache key that depends on the Dockerfile. Two operations that have the same
//! effect get the same key.
//!
//! To form the full cache key, the builder adds the parent image and the digests of the files that the step
//! copies or mounts.
//!
//! Keys are stored and exported, so every word in them is written out here. None comes from the name of a
//! Rust type or field.

use crate::git::Git;
use crate::instruction::{Network, Security};
use crate::mode::Mode;
use crate::path;
use crate::step::{Copy, Item, Mount, MountKind, Operation, Run, Selection};
use serde_json::{Value, json};

impl Operation {
    /// Returns the operation's cache key component, or `None` for config-only operations.
    ///
    /// The key excludes proxy variables, cache mount IDs, secret values and the origin of copied or mounted
    /// files.
    pub fn key(&self) -> Option<String> {
        let key = match self {
            Operation::Configure => return None,
            Operation::MakeDir { path, owner } => json!({"folder": path, "owner": owner}),
            Operation::Copy(copy) => of_copy(copy),
            Operation::Run(run) => of_run(run),
        };
        Some(key.to_string())
    }

    /// Describes which files the operation selects from each source, without naming the sources.
    pub fn selection_key(&self) -> String {
        let key = match self {
            Operation::Copy(copy) => {
                let files = copy.items.iter().map(|item| match item {
                    Item::Files { selection, unpack, .. } => json!([of_selection(selection), unpack]),
                    _ => Value::Null,
                });
                json!([Vec::from_iter(files), Vec::from_iter(copy.exclude.patterns())])
            }
            Operation::Run(run) => {
                Value::from_iter(run.mounts.iter().filter_map(|mount| match &mount.kind {
                    MountKind::Bind { path, .. } | MountKind::Cache { path, .. } => {
                        Some(json!([mount.target, path]))
                    }
                    _ => None,
                }))
            }
            Operation::Configure | Operation::MakeDir { .. } => Value::Null,
        };
        key.to_string()
    }
}

fn of_selection(selection: &Selection) -> Value {
    match selection {
        Selection::Path(path) => json!(["path", path]),
        Selection::Wildcard(wildcard) => json!(["wildcard", wildcard.path]),
        Selection::Tree { root, include, is_required } => {
            json!(["tree", root, Vec::from_iter(include.patterns()), is_required])
        }
    }
}

fn of_run(run: &Run) -> Value {
    let network = match run.network {
        Network::Default => "default",
        Network::None => "none",
        Network::Host => "host",
    };
    let security = match run.security {
        Security::Sandbox => "sandbox",
        Security::Insecure => "insecure",
    };
    json!({
        "run": run.arguments,
        "env": *run.env,
        "user": run.user,
        "folder": run.working_dir,
        "mounts": run.mounts.iter().map(of_mount).collect::<Vec<_>>(),
        "script": run.script,
        "network": network,
        "security": security,
        "devices": run.devices.iter().map(|device| &device.name).collect::<Vec<_>>(),
    })
}

fn of_mount(mount: &Mount) -> Value {
    let kind = match &mount.kind {
        MountKind::Bind { .. } => json!("bind"),
        MountKind::Cache { .. } => json!("cache"),
        MountKind::Tmpfs { size } => json!(["tmpfs", size]),
        MountKind::Secret { id, variable, .. } => json!(["secret", id, variable]),
        MountKind::Ssh { id, .. } => json!(["ssh", id]),
    };
    let access = &mount.access;
    json!([kind, mount.target, mount.read_only, access.uid, access.gid, access.mode])
}

fn of_copy(copy: &Copy) -> Value {
    let items = copy.items.iter().map(|item| match item {
        // The base name matters because a file copied into a directory keeps its name.
        Item::Files { selection: Selection::Path(path), unpack, .. } => {
            json!(["files", path::base(path), unpack])
        }
        Item::Files { unpack, .. } => json!(["files", null, unpack]),
        Item::Url { url, name, checksum, unpack } => {
            json!(["url", url, name, checksum.map(|digest| digest.to_string()), unpack])
        }
        Item::Git(Git {
            remote,
            reference,
            dir,
            checksum,
            keeps_git_dir,
            skips_submodules,
            has_commit_time,
        }) => {
            json!(["git", remote, reference, dir, checksum, keeps_git_dir, skips_submodules, has_commit_time])
        }
        Item::Text { name, content } => json!(["text", name, content]),
    });
    json!({
        "copy": items.collect::<Vec<_>>(),
        "target": copy.target,
        "owner": copy.owner,
        "mode": copy.mode.as_ref().map(Mode::key),
        "link": copy.link,
        "exclude": copy.exclude.patterns().collect::<Vec<_>>(),
    })
}
