//! Code that the whole-system tests share: suites that clean up after themselves, the stock docker client,
//! sample images.
//!
//! A suite is one executable. It starts its nodes once and removes everything at the end, even if a case
//! fails. Before each case it resets the nodes to their initial state ([`restore`]), so a case relies on the
//! nodes but never on another case.

pub mod bench;
pub mod certificates;
pub mod cluster;
pub mod demo;
pub mod docker;
pub mod etcd;
pub mod guest;
pub mod http;
pub mod image;
pub mod layout;
pub mod machine;
pub mod made_registry;
pub mod newest;
pub mod nodes;
pub mod object_store;
pub mod packages;
pub mod pen;
pub mod players;
pub mod plugin;
pub mod private_registry;
pub mod programs;
pub mod random;
pub mod request;
pub mod restore;
pub mod service;
pub mod suite;
pub mod terminal;
pub mod traffic;
pub mod wait;
pub mod witness;
