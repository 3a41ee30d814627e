//! Integration tests of the OCI runtime, with real containers. They need root.

mod attacks;
mod cgroups;
mod checkpoint;
mod devices;
mod exec;
mod harness;
mod hooks;
mod interrupted;
mod lease;
mod lifecycle;
mod monitor;
mod mounts;
mod mutations;
mod namespaces;
mod network_devices;
mod parsers;
mod process;
mod rootless;
mod seccomp_agent;
mod seccomp_differential;
mod security;
mod systemd;
