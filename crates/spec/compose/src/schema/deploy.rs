//! Schema of `deploy` and device requests.

use super::shape::{AMOUNT, COUNT, Keys, NOTHING, PAIRS, SET, Shape, TEXT, TEXTS};

pub const DEPLOY: Shape = Shape::Either(&[
    NOTHING,
    Shape::Keys(&Keys::new(&[
        ("mode", TEXT),
        ("endpoint_mode", TEXT),
        ("replicas", COUNT),
        ("labels", PAIRS),
        ("rollback_config", UPDATE),
        ("update_config", UPDATE),
        ("resources", Shape::Keys(&RESOURCES)),
        ("restart_policy", Shape::Keys(&RESTART)),
        ("placement", Shape::Keys(&PLACEMENT)),
    ])),
]);

const UPDATE: Shape = Shape::Keys(&Keys::new(&[
    ("parallelism", COUNT),
    ("delay", TEXT),
    ("failure_action", TEXT),
    ("monitor", TEXT),
    ("max_failure_ratio", AMOUNT),
    ("order", Shape::Word(&["start-first", "stop-first"])),
]));

const RESOURCES: Keys = Keys::new(&[
    ("limits", Shape::Keys(&Keys::new(&[("cpus", AMOUNT), ("memory", TEXT), ("pids", COUNT)]))),
    (
        "reservations",
        Shape::Keys(&Keys::new(&[
            ("cpus", AMOUNT),
            ("memory", TEXT),
            ("generic_resources", Shape::List(&GENERIC)),
            ("devices", Shape::List(&Shape::Keys(&DEVICE.require(&["capabilities"])))),
        ])),
    ),
]);

const GENERIC: Shape = Shape::Keys(&Keys::new(&[(
    "discrete_resource_spec",
    Shape::Keys(&Keys::new(&[("kind", TEXT), ("value", AMOUNT)])),
)]));

const DEVICE: Keys = Keys::new(&[
    ("capabilities", SET),
    ("count", COUNT),
    ("device_ids", SET),
    ("driver", TEXT),
    ("options", PAIRS),
]);

pub const GPUS: Shape = Shape::Either(&[Shape::Word(&["all"]), Shape::List(&Shape::Keys(&DEVICE))]);

const RESTART: Keys =
    Keys::new(&[("condition", TEXT), ("delay", TEXT), ("max_attempts", COUNT), ("window", TEXT)]);

const PLACEMENT: Keys = Keys::new(&[
    ("constraints", TEXTS),
    ("preferences", Shape::List(&Shape::Keys(&Keys::new(&[("spread", TEXT)])))),
    ("max_replicas_per_node", COUNT),
]);
