//! Integration tests of the planner: whole clusters in memory, with simulated agents.

mod applications;
mod calendar;
mod compat;
mod failure_detector;
mod handover;
mod job_chaos;
mod jobs;
mod live_migration;
mod maintenance;
mod networks;
mod offers;
mod quotas;
mod reference;
mod resources;
mod runs;
mod scheduling;
mod services;
mod shares;
mod simulation;
mod status;
mod store;
mod teams;
mod throughput;
mod updates;
mod validation;
mod world;
