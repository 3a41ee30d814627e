//! Schema of `build` and `develop`.

use super::resources::{FILES, ULIMITS};
use super::service::HOOK;
use super::shape::{
    COUNT, HOSTS, Keys, NOTHING, PAIRS, STRICT_SWITCH, SWITCH, Shape, TEXT, TEXT_OR_SET, TEXTS,
};

pub const BUILD: Shape = Shape::Either(&[
    TEXT,
    Shape::Keys(&Keys::new(&[
        ("context", TEXT),
        ("dockerfile", TEXT),
        ("dockerfile_inline", TEXT),
        ("entitlements", TEXTS),
        ("args", PAIRS),
        ("ssh", PAIRS),
        ("labels", PAIRS),
        ("cache_from", TEXTS),
        ("cache_to", TEXTS),
        ("no_cache", SWITCH),
        ("no_cache_filter", TEXT_OR_SET),
        ("additional_contexts", PAIRS),
        ("network", TEXT),
        ("provenance", SWITCH),
        ("sbom", SWITCH),
        ("pull", SWITCH),
        ("target", TEXT),
        ("shm_size", COUNT),
        ("extra_hosts", HOSTS),
        ("isolation", TEXT),
        ("privileged", SWITCH),
        ("secrets", FILES),
        ("tags", TEXTS),
        ("ulimits", ULIMITS),
        ("platforms", TEXTS),
    ])),
]);

pub const DEVELOP: Shape =
    Shape::Either(&[NOTHING, Shape::Keys(&Keys::new(&[("watch", Shape::List(&Shape::Keys(&WATCH)))]))]);

const WATCH: Keys = Keys::new(&[
    ("ignore", TEXT_OR_SET),
    ("include", TEXT_OR_SET),
    ("path", TEXT),
    ("action", Shape::Word(&["rebuild", "sync", "restart", "sync+restart", "sync+exec"])),
    ("target", TEXT),
    ("exec", HOOK),
    ("initial_sync", STRICT_SWITCH),
])
.require(&["path", "action"]);
