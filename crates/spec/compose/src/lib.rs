//! Loads, validates and prints Compose files, and converts projects to cluster objects.
//!
//! [`load()`] turns a [`Request`] into a [`Project`]. Results match `docker compose config` 2.40, as verified
//! by the recorded cases in `tests/cases`, which also explain each intentional difference.
//!
//! # Examples
//!
//! ```
//! use gantry_compose::{Host, Request, ReadError, Variables, load};
//!
//! struct Memory;
//!
//! impl Host for Memory {
//!     fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
//!         let text = "services: {web: {image: 'nginx:${TAG:-1}', ports: ['8080:80']}}";
//!         if path == "/shop/compose.yaml" { Ok(text.into()) } else { Err(ReadError::Missing) }
//!     }
//!
//!     fn variables(&self) -> Variables {
//!         Variables::new()
//!     }
//! }
//!
//! let request = Request { dir: "/shop".to_owned(), ..Request::default() };
//! let project = load(&request, &Memory)?.project;
//! assert_eq!(project.name, "shop");
//! assert_eq!(project.services["web"].image, "nginx:1");
//! assert_eq!(project.services["web"].ports[0].target, 80);
//! # Ok::<(), gantry_compose::Error>(())
//! ```
//!
//! # Loading pipeline
//!
//! ```text
//! Request ── project_env ───► files, directory, variables
//!   each file: yaml ─► interpolate ─► extends ─► include ─► merge ─► dedup ─► schema ─► canonical
//!   then: defaults ─► resolve ─► normalize ─► model ─► select ─► consistency ─► Project ─► output
//! ```
//!
//! - `project_env`, `dotenv`: file discovery and `.env` parsing.
//! - `yaml`, `tree`, `position`: YAML trees with source positions and Go-compatible scalar types.
//! - `template`, `interpolate`: variable substitution and type coercion.
//! - `load`, `load::extends`, `load::include`: loading of referenced files.
//! - `merge`, `dedup`: per-key rules for merging files.
//! - `schema`: known keys and their types.
//! - `canonical`, `ports`, `mounts`, `defaults`: short syntax expansion and default values.
//! - `resolve`, `normalize`: paths, environment values and project-wide implicit settings.
//! - [`model`]: the typed project model.
//! - `select`, `consistency`, `files`: profiles, reference checks, `env_file` and `label_file`.
//! - [`locations`](Locations): source locations of keys, for later diagnostics.
//! - [`application`]: conversion to cluster objects.
//! - `portable`: export as a single file for use on other hosts.
//! - `output`, `raw`: YAML and JSON output, with or without interpolation.
//!
//! # Invariants
//!
//! - The crate performs no I/O. Files and environment variables come from the caller's [`Host`].
//! - Input is untrusted. Nesting is limited, and the expansion of aliases, variables, port ranges and
//!   referenced files is charged to a shared [size budget](Limit::Size), so a small file cannot exhaust
//!   memory.

pub mod application;
mod budget;
mod canonical;
mod consistency;
mod dedup;
mod defaults;
mod dotenv;
mod duration;
mod error;
mod files;
mod interpolate;
mod jobs;
pub mod labels;
mod load;
mod locations;
mod merge;
pub mod model;
mod mounts;
mod normalize;
mod number;
mod output;
mod path;
mod portable;
mod ports;
mod position;
mod project;
mod project_env;
mod raw;
mod request;
mod resolve;
mod schema;
mod select;
mod shell;
mod template;
mod tree;
mod yaml;

#[cfg(test)]
extern crate self as gantry_compose;
#[cfg(test)]
#[path = "../tests/recorded/mod.rs"]
mod recorded;

pub use dotenv::Variables;
pub use error::{
    Cause, Contradiction, Error, InvalidEnvLine, InvalidMount, InvalidPort, Limit, Location, ReadError,
    TemplateError,
};
pub use gantry_model::suggest::Hint;
pub use locations::Locations;
pub use model::{Project, Service};
pub use portable::{Portable, portable};
pub use project::{LoadedProject, load};
pub use raw::{Raw, Variable, raw};
pub use request::{Host, Request, Skip, UnusedResources};
pub use schema::{json_schema, keys};
