//! Tests of gantry-runtime under Debian's dockerd, containerd and Podman. The tests start private instances
//! and do not touch the host's.
//!
//! `ENGINES_RUNTIME=/usr/sbin/runc` runs the same tests with another runtime. A test that also fails there
//! indicates a bug in the engine rather than in gantry-runtime.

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

/// The engines under test, each started on first use.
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

    /// Returns dockerd, starting it if necessary.
    pub fn dockerd(&self) -> &Engine {
        self.dockerd.get_or_init(|| Engine::dockerd(&self.runtime))
    }

    /// Returns Podman, setting it up if necessary.
    pub fn podman(&self) -> &Engine {
        self.podman.get_or_init(|| Engine::podman(&self.runtime))
    }

    /// Returns rootless Podman, setting it up if necessary.
    pub fn rootless(&self) -> &Engine {
        self.rootless.get_or_init(|| Engine::rootless(&self.runtime))
    }

    /// Returns containerd, starting it if necessary.
    pub fn containerd(&self) -> &Containerd {
        self.containerd.get_or_init(|| Containerd::new(&self.runtime))
    }
}

/// Returns the path of the static `gantry-runtime` built by `cargo xtask build`.
pub fn gantry_runtime() -> PathBuf {
    std::env::var_os("GANTRY_RUNTIME")
        .map_or_else(|| panic!("GANTRY_RUNTIME is not set: run this with cargo xtask test"), PathBuf::from)
}

/// Registers each test for both dockerd and Podman, whose CLIs are compatible.
macro_rules! for_both {
    ($($name:ident),* $(,)?) => {
        /// The tests in this module.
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
