//! Integration tests of the planner: whole clusters in memory, with simulated agents.

mod calendar;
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
