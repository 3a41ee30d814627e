//! Tests of the crate's public interface: whole clusters in memory, with agents that only pretend to run
//! containers.

mod handover;
mod jobs;
mod maintenance;
mod moving;
mod networks;
mod offers;
mod quotas;
mod reference;
mod refusals;
mod release;
mod runs;
mod scheduling;
mod services;
mod shares;
mod silence;
mod simulation;
mod status;
mod store;
mod storm;
mod teams;
mod throughput;
mod updates;
mod world;
