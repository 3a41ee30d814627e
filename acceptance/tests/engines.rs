//! gantry-runtime in other engines: Debian's dockerd, containerd and Podman, each with its own client. The
//! test starts its own instances and does not touch the host's.
//!
//! `ENGINES_RUNTIME=/usr/sbin/runc` runs the same cases with another runtime. A case that fails there too
//! shows a fault of the engine, not of gantry-runtime.

mod containerd;
mod engine;
mod lifecycle;
mod limits;
mod podman;
mod privileges;
mod terminals;

use acceptance::suite::Suite;
use containerd::Containerd;
use engine::Engine;
use std::cell::OnceCell;
use std::path::PathBuf;

/// The engines. Each starts when a case first needs it.
pub struct Engines {
    runtime: PathBuf,
    dockerd: OnceCell<Engine>,
    podman: OnceCell<Engine>,
    rootless: OnceCell<Engine>,
    containerd: OnceCell<Containerd>,
}

impl Engines {
    fn new(runtime: PathBuf) -> Self {
        Self {
            runtime,
            dockerd: OnceCell::new(),
            podman: OnceCell::new(),
            rootless: OnceCell::new(),
            containerd: OnceCell::new(),
        }
    }

    /// Debian's dockerd.
    pub fn dockerd(&self) -> &Engine {
        self.dockerd.get_or_init(|| Engine::dockerd(&self.runtime))
    }

    /// Podman.
    pub fn podman(&self) -> &Engine {
        self.podman.get_or_init(|| Engine::podman(&self.runtime))
    }

    /// Podman of an unprivileged user.
    pub fn rootless(&self) -> &Engine {
        self.rootless.get_or_init(|| Engine::rootless(&self.runtime))
    }

    /// containerd with ctr.
    pub fn containerd(&self) -> &Containerd {
        self.containerd.get_or_init(|| Containerd::new(&self.runtime))
    }
}

/// The static `gantry-runtime`, built by `cargo xtask build`.
pub fn gantry_runtime() -> PathBuf {
    std::env::var_os("GANTRY_RUNTIME")
        .map_or_else(|| panic!("GANTRY_RUNTIME is not set: run this with cargo xtask test"), PathBuf::from)
}

/// Lists the cases that dockerd and Podman share, once for each engine. Both have the same command line.
macro_rules! for_both {
    ($($name:ident),* $(,)?) => {
        /// The cases.
        pub const CASES: &[acceptance::suite::Case<$crate::engines::Engines>] = &[
            $(
                acceptance::suite::full(concat!("dockerd_", stringify!($name)), |engines| $name(engines.dockerd())),
                acceptance::suite::full(concat!("podman_", stringify!($name)), |engines| $name(engines.podman())),
            )*
        ];
    };
}
use for_both;

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    let engines =
        || Engines::new(std::env::var_os("ENGINES_RUNTIME").map_or_else(gantry_runtime, PathBuf::from));
    suite.add(
        "engines",
        engines,
        &[
            lifecycle::CASES,
            terminals::CASES,
            limits::CASES,
            privileges::CASES,
            podman::CASES,
            containerd::CASES,
        ],
    );
}
