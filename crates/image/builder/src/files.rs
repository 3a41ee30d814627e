//! File handling for builds.
//!
//! | Module | Contents |
//! |---|---|
//! | [`contexts`] | Storage for build contexts |
//! | [`copy`] | `COPY` and `ADD` |
//! | [`digest`] | Content digests for cache keys |
//! | [`selection`] | Source matching, `--exclude` and `--parents` |
//! | [`tree`] | Read-only views of layers, contexts and host directories |
//! | `attributes` | File owner, mode, extended attributes and mtime |
//! | `copy_pool` | Parallel copying and hard linking |
//! | `index` | File index of a cached context |
//! | `stat_cache` | Digest cache for host files |
//! | `times` | Timestamp rewriting for reproducible builds |

mod attributes;
pub mod contexts;
pub mod copy;
mod copy_pool;
pub mod digest;
mod index;
pub mod selection;
mod stat_cache;
pub(crate) mod times;
pub mod tree;
