//! Parses Dockerfiles and evaluates them into build steps.
//!
//! The crate implements the latest stable `docker/dockerfile:1` syntax. Fetching images, copying files and
//! running commands are left to the builder. [`parse()`] produces a [`Dockerfile`], a [`Plan`] selects the
//! required stages, and [`Plan::evaluate`] turns each into an [`EvaluatedStage`] made of [`Step`]s.
//!
//! # Examples
//!
//! ```
//! use gantry_dockerfile::{Base, Operation, Options, Plan, parse};
//! use gantry_model::platform::Platform;
//!
//! let file = parse(b"FROM alpine\nARG V=1\nRUN make $V")?;
//! let mut plan = Plan::new(file, Options::new(Platform::new("linux", "amd64", None)))?;
//! while let Some((stage, _image)) = plan.missing().first().copied() {
//!     // A builder would fetch the image config here. ONBUILD triggers can add more stages.
//!     plan.provide(stage, Base::default())?;
//! }
//! for stage in plan.order() {
//!     for step in &plan.evaluate(stage)?.steps {
//!         match &step.operation {
//!             Operation::Configure => {}
//!             Operation::MakeDir { .. } | Operation::Copy(_) => {}
//!             Operation::Run(run) => assert_eq!(run.arguments, ["/bin/sh", "-c", "make $V"]),
//!         }
//!     }
//! }
//! plan.check()?; // `# check=error=true`
//! # Ok::<(), gantry_dockerfile::Error>(())
//! ```
//!
//! # Modules
//!
//! - `parse`, [`instruction`]: the parser and syntax tree.
//! - `expand`: variable expansion and quote removal ([`expand()`], [`Style`]).
//! - `options`, `global_scope`: build options, global arguments and stage sources ([`Options`], [`Base`]).
//! - `plan`: stage dependencies and ordering.
//! - `evaluate`, `step`: steps, history and image config ([`Operation`], [`Source`]).
//! - `changes`: `--change` for `docker commit` and `docker import` ([`apply_changes`]).
//! - `key`, `required_paths`: inputs for caching and context transfer ([`Operation::key`],
//!   [`RequiredPaths::for_source`]).
//! - [`ignore`], [`glob`]: `.dockerignore`, `--exclude` and wildcards.
//! - `mode`, `git`: `--chmod` values and Git URLs ([`Mode`], [`Git`]).
//! - `lint`: the rules of `docker build --check` ([`Warning`], [`Plan::warnings`]).
//! - [`error`](mod@error), `source`: BuildKit-compatible errors and source excerpts ([`Error`], [`excerpt`]).
//!
//! # Invariants
//!
//! - The crate is deterministic and synchronous. It performs no I/O and does not read the clock.
//! - Dockerfiles are untrusted. Parsing takes linear time, and all later work is bounded by `budget::Budget`.

mod budget;
mod changes;
pub mod error;
mod evaluate;
mod expand;
mod git;
pub mod glob;
mod global_scope;
pub mod ignore;
pub mod instruction;
mod key;
mod lint;
mod mode;
mod options;
mod parse;
mod path;
mod plan;
mod quote;
mod required_paths;
mod source;
mod step;
mod variables;

pub use changes::{ChangeError, apply_changes};
pub use error::Error;
pub use evaluate::EvaluatedStage;
pub use expand::{Expanded, Style, expand};
pub use git::Git;
pub use instruction::{Device, Dockerfile, Network, Security};
pub use lint::{Checks, Rule, Warning};
pub use mode::Mode;
pub use options::{Base, Options, Scope};
pub use parse::{is_built_in, parse};
pub use plan::Plan;
pub use required_paths::RequiredPaths;
pub use source::{Lines, excerpt};
pub use step::*;
