//! The files that a build reads and writes.
//!
//! | module | what it holds |
//! |---|---|
//! | [`contexts`] | the files that clients send |
//! | [`copy`] | `COPY` and `ADD` |
//! | [`digest`] | whether files are those of an earlier build |
//! | [`selection`] | the files of a tree that a source, `--exclude` and `--parents` mean |
//! | `seen` | files of the host that were read before |
//! | `times` | times that equal builds must have in common |
//! | [`tree`] | what is read: layers as overlayfs would merge them, a context, a folder of the host |
//! | `index`, `attributes`, `crew` | what is known of a context's files; owner, mode and time of a file; links on all processors |

mod attributes;
pub mod contexts;
pub mod copy;
mod crew;
pub mod digest;
mod index;
mod seen;
pub mod selection;
pub(crate) mod times;
pub mod tree;
