//! Integration tests of the kernel interfaces, in private namespaces. They need root.

mod network;
mod overlay;
