//! Where volumes are, and how they move.

pub mod cluster_volume;
pub mod volume;
pub mod volume_move;
pub mod volume_standby;
