//! The cluster state, its objects and indexes, and the changes that modify it.

pub mod change;
pub mod ids;
pub mod index;
pub mod init;
pub mod object;
pub mod resource;
pub mod settings;
pub mod state;
pub mod watch;
