//! What keeps a container apart besides its other namespaces: shifted ids, and labels of SELinux.

use serde::{Deserialize, Serialize};

/// Which user namespace a container has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UserNamespace {
    /// The engine decides.
    #[default]
    Usual,
    /// That of the engine.
    Host,
    /// One whose ids no other running container has.
    Private,
}

/// The wishes for a container's label under SELinux. An empty part is left to the engine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LabelOptions {
    /// Whether it gets no label.
    pub disable: bool,
    /// User.
    pub user: String,
    /// Role of its processes.
    pub role: String,
    /// Type of its processes.
    pub process_type: String,
    /// Type of its files.
    pub file_type: String,
    /// Level, with categories: `s0:c1,c2`.
    pub level: String,
}
