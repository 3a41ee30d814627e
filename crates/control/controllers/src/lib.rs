//! Controllers that need more than the cluster state: an ACME server, the nodes' APIs, a database or a collector.

pub mod acme;
pub mod faults;
pub mod job_trace;
pub mod update_spans;
