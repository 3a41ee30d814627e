//! The history of the cluster, the notifications about it, and the logs of its services.

mod alerts;
mod events;
pub mod history;
pub mod logs;
pub mod notification;
mod pages;
