//! The files that a build reads and writes.
//!
//! | module | what it holds |
//! |---|---|
//! | [`contexts`] | the files that clients send |
//! | [`copy`] | `COPY` and `ADD` |
//! | [`digest`] | whether files are those of an earlier build |
//! | [`selection`] | the files of a tree that a source, `--exclude` and `--parents` mean |
//! | `stat_cache` | files of the host that were read before |
//! | `times` | times that equal builds must have in common |
//! | [`tree`] | what is read: layers as overlayfs would merge them, a context, a folder of the host |
//! | `index`, `attributes`, `copy_pool` | what is known of a context's files; owner, mode and time of a file; links on all processors |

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
