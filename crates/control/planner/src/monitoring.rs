//! The history of the cluster, and the notifications about it.

mod alerts;
mod events;
pub mod history;
pub mod notification;
mod pages;
