//! Compose files: everything that can be known of a project without starting it.
//!
//! The answers are those of `docker compose config` 2.40. Recorded cases in `tests/cases` prove it, and say
//! why where they differ. The crate opens no file: whoever uses it gives a [`Host`] that reads files and
//! knows the variables.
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
//! # The way of a project
//!
//! ```text
//! Request ── project_env ───► files, folder, variables
//!   each file: yaml ─► interpolate ─► extends ─► include ─► merge ─► dedup ─► schema ─► canonical
//!   then: defaults ─► resolve ─► normalize ─► model ─► select ─► consistency ─► Project ─► output
//! ```
//!
//! | module | what it does |
//! |---|---|
//! | `project_env`, `dotenv` | finds the files, and reads `.env` |
//! | `yaml`, `tree`, `position` | YAML to trees whose nodes know their places; types as Go's library decides them |
//! | `template`, `interpolate` | variables and the types that they get |
//! | `load`, `load::extends`, `load::include` | other files |
//! | `merge`, `dedup` | the rule of each key when two files have it |
//! | `schema` | known keys and their types |
//! | `canonical`, `ports`, `mounts`, `defaults` | short forms to long ones, defaults of single values |
//! | `resolve`, `normalize` | paths, values of variables, and what follows from the whole project |
//! | [`model`] | the typed model, each key once: its name, its type, its meaning |
//! | `select`, `consistency`, `files` | profiles, references, `env_file` and `label_file` |
//! | [`locations`](Locations) | where each key stands, for what is found out later |
//! | [`application`] | what a cluster needs to run the project |
//! | `portable` | one file for other machines |
//! | `output`, `raw` | YAML and JSON, with values or with variables |
//!
//! Files are foreign input. Nesting has a limit, and what aliases, variables, ranges of ports and other files
//! add is paid from one [`budget`](Limit::Size), so small files cannot fill the memory.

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
mod suggest;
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
pub use locations::Locations;
pub use model::{Project, Service};
pub use portable::{Portable, portable};
pub use project::{LoadedProject, load};
pub use raw::{Raw, Variable, raw};
pub use request::{Host, Request, Skip, UnusedResources};
pub use schema::keys;
pub use suggest::Hint;
