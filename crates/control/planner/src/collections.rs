//! Persistent data structures, which make a copy of the state cheap.

pub mod number_set;
pub mod radix;
pub mod table;
