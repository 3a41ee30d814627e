//! The Dockerfile language: everything that a builder can know of a build without touching files.
//!
//! It follows the newest stable syntax of `docker/dockerfile` 1. A builder that uses it has to fetch, copy and run.
//!
//! # The way of a Dockerfile
//!
//! ```text
//! text ── parse ──► Dockerfile ── Plan::new(Options) ──► Plan ── missing / provide ──► base images known
//!                                                         └──── evaluate(stage) ─────► EvaluatedStage { steps, program, … }
//! ```
//!
//! ```
//! use gantry_dockerfile::{Base, Operation, Options, Plan, parse};
//! use gantry_model::platform::Platform;
//!
//! let file = parse(b"FROM alpine\nARG V=1\nRUN make $V")?;
//! let mut plan = Plan::new(file, Options::new(Platform::new("linux", "amd64", None)))?;
//! while let Some((stage, _image)) = plan.missing().first().copied() {
//!     // A builder reads the image's configuration here. Its ONBUILD triggers may need further stages.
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
//! # Map
//!
//! | module | what it holds | main items |
//! |---|---|---|
//! | `parse`, [`instruction`] | text to instructions | [`parse()`], [`Dockerfile`] |
//! | `expand` | variables and quotes of a word | [`expand()`], [`Style`] |
//! | `options`, `global_scope` | build options, global arguments, sources of stages | [`Options`], [`Base`] |
//! | `plan` | needed stages and their order | [`Plan`] |
//! | `evaluate`, `step` | instructions to steps, history, configuration | [`EvaluatedStage`], [`Step`], [`Operation`], [`Source`] |
//! | `changes` | `--change` of `docker commit` and `docker import` | [`apply_changes`] |
//! | `key`, `required_paths` | what a cache key and a transfer of files need | [`Operation::key`], [`RequiredPaths::for_source`] |
//! | [`ignore`], [`glob`] | `.dockerignore`, `--exclude`, wildcards | [`ignore::Patterns`], [`glob::Glob`] |
//! | `mode`, `git` | values of `--chmod` and git URLs | [`Mode`], [`Git`] |
//! | `lint` | rules of `docker build --check` | [`Warning`], [`Plan::warnings`] |
//! | [`error`](mod@error), `source` | messages of BuildKit, with lines | [`Error`], [`excerpt`] |
//!
//! # Promises
//!
//! - No I/O, no clock, no async: equal input gives equal output.
//! - A Dockerfile is foreign input. Parsing is linear in its size; all later work has a limit (`budget::Budget`).

mod boolean;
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
mod suggest;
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
