//! Schema of the top-level sections: networks, volumes, secrets, configs, models and includes.

use super::service::SERVICE;
use super::shape::{
    AMOUNT, BOOL, COUNT, INTEGER, Keys, Kinds, NOTHING, OPTIONS, PAIRS, STRING, SWITCH, Shape, TEXT,
    TEXT_OR_SET, TEXTS,
};

pub const FILE: Shape = Shape::Keys(&Keys::new(&[
    ("version", TEXT),
    ("name", TEXT),
    ("include", Shape::List(&INCLUDE)),
    ("services", Shape::Names(&SERVICE)),
    ("models", Shape::Map(&MODEL)),
    ("networks", Shape::Map(&NETWORK)),
    ("volumes", Shape::Names(&VOLUME)),
    ("secrets", Shape::Names(&SECRET)),
    ("configs", Shape::Names(&CONFIG)),
]));

const INCLUDE: Shape = Shape::Either(&[
    TEXT,
    Shape::Keys(&Keys::closed(&[
        ("path", TEXT_OR_SET),
        ("env_file", TEXT_OR_SET),
        ("project_directory", TEXT),
    ])),
]);

const EXTERNAL: Shape =
    Shape::Either(&[Shape::Scalar(Kinds(BOOL | STRING)), Shape::Keys(&Keys::new(&[("name", TEXT)]))]);

const NETWORK: Shape = Shape::Either(&[
    NOTHING,
    Shape::Keys(&Keys::new(&[
        ("name", TEXT),
        ("driver", TEXT),
        ("driver_opts", OPTIONS),
        ("ipam", Shape::Keys(&IPAM)),
        ("external", EXTERNAL),
        ("internal", SWITCH),
        ("enable_ipv4", SWITCH),
        ("enable_ipv6", SWITCH),
        ("attachable", SWITCH),
        ("labels", PAIRS),
    ])),
]);

const IPAM: Keys = Keys::new(&[
    ("driver", TEXT),
    ("config", Shape::List(&Shape::Keys(&POOL))),
    ("options", Shape::Map(&TEXT)),
]);

const POOL: Keys = Keys::new(&[
    ("subnet", TEXT),
    ("ip_range", TEXT),
    ("gateway", TEXT),
    ("aux_addresses", Shape::Map(&TEXT)),
]);

const VOLUME: Shape = Shape::Either(&[
    NOTHING,
    Shape::Keys(&Keys::new(&[
        ("name", TEXT),
        ("driver", TEXT),
        ("driver_opts", OPTIONS),
        ("external", EXTERNAL),
        ("labels", PAIRS),
    ])),
]);

const SECRET: Shape = Shape::Keys(&Keys::new(&[
    ("name", TEXT),
    ("environment", TEXT),
    ("file", TEXT),
    ("external", EXTERNAL),
    ("labels", PAIRS),
    ("driver", TEXT),
    ("driver_opts", OPTIONS),
    ("template_driver", TEXT),
]));

const CONFIG: Shape = Shape::Keys(&Keys::new(&[
    ("name", TEXT),
    ("content", TEXT),
    ("environment", TEXT),
    ("file", TEXT),
    ("external", EXTERNAL),
    ("labels", PAIRS),
    ("template_driver", TEXT),
]));

const MODEL: Shape = Shape::Keys(
    &Keys::new(&[
        ("name", TEXT),
        ("model", TEXT),
        ("context_size", Shape::Scalar(Kinds(INTEGER))),
        ("runtime_flags", TEXTS),
    ])
    .require(&["model"]),
);

/// Schema of a service's `secrets` and `configs`, and of `build.secrets`.
pub const FILES: Shape = Shape::List(&Shape::Either(&[
    TEXT,
    Shape::Keys(&Keys::new(&[
        ("source", TEXT),
        ("target", TEXT),
        ("uid", TEXT),
        ("gid", TEXT),
        ("mode", AMOUNT),
    ])),
]));

pub const ULIMITS: Shape = Shape::Map(&Shape::Either(&[
    COUNT,
    Shape::Keys(&Keys::new(&[("hard", COUNT), ("soft", COUNT)]).require(&["soft", "hard"])),
]));
