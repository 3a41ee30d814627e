//! Data structures. The persistent ones make a copy of the state cheap.

pub mod number_set;
pub mod radix;
pub mod relation;
pub mod table;
