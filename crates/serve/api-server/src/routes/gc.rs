//! The endpoints for garbage collection.

use crate::daemon::{Daemon, Shared};
use crate::routing::Routes;
use gantry_endpoints::node::{GcDecision, GcEntry, GcReport, PreviewGc, RunGc};
use gantry_gc::{Disposition, GcError, ReclaimTarget, Report, Verdict};
use gantry_http_server::ApiError;
use gantry_model::error::chain;
use std::sync::Arc;

pub(super) fn routes() -> Routes {
    Routes::default().endpoint(forecast).endpoint(collect)
}

async fn forecast(daemon: Shared, PreviewGc { all }: PreviewGc) -> Result<GcReport, ApiError> {
    answer(&daemon, gantry_gc::forecast(&daemon.collector, reclaim_target(&daemon, all)).await)
}

async fn collect(daemon: Shared, RunGc { all }: RunGc) -> Result<GcReport, ApiError> {
    answer(&daemon, gantry_gc::collect(Arc::clone(&daemon.collector), reclaim_target(&daemon, all)).await)
}

fn reclaim_target(daemon: &Daemon, all: bool) -> ReclaimTarget {
    if all { ReclaimTarget::Everything } else { gantry_gc::watermarks(&daemon.collector) }
}

fn answer(daemon: &Daemon, report: Result<Report, GcError>) -> Result<GcReport, ApiError> {
    let Report { disk, verdicts } = report.map_err(|error| ApiError::internal(chain(&error)))?;
    let settings = daemon.collector.settings();
    Ok(GcReport {
        enabled: settings.is_enabled,
        disk_size: disk.size,
        disk_used: disk.used(),
        high: settings.high,
        low: settings.low,
        entries: verdicts.into_iter().map(entry).collect(),
    })
}

fn entry(Verdict { resource, fate, bytes }: Verdict) -> GcEntry {
    let decision = match fate {
        Disposition::Goes(_) => GcDecision::Remove,
        Disposition::CouldGo => GcDecision::Removable,
        Disposition::Stays(_) => GcDecision::Keep,
    };
    GcEntry {
        kind: resource.kind.as_str().to_owned(),
        id: resource.id,
        name: resource.name,
        size: bytes,
        last_used: resource.used,
        decision,
        reason: fate.reason(),
    }
}
