//! `GET /gantry/gc`: what a collection would remove, what stays, and why. `POST` collects. With `all=1` the disk
//! counts as full.

use crate::daemon::{Daemon, Shared};
use crate::routing::{Routes, get};
use gantry_gc::{Disposition, GcError, Kind, ReclaimTarget, Report, Verdict};
use gantry_http_server::{ApiError, Reply, RequestContext, stream};
use gantry_model::error::chain;
use jiff::Timestamp;
use serde::Serialize;
use std::sync::Arc;

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default().route("/gantry/gc", get(forecast).post(collect))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct GcResponse {
    enabled: bool,
    disk_size: u64,
    disk_used: u64,
    high: u64,
    low: u64,
    things: Vec<Entry>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    kind: Kind,
    #[serde(rename = "ID")]
    id: String,
    name: String,
    size: u64,
    last_used: Timestamp,
    fate: &'static str,
    #[serde(rename = "Why")]
    reason: String,
}

async fn forecast(daemon: Shared, call: RequestContext) -> Reply {
    answer(&daemon, gantry_gc::forecast(&daemon.collector, reclaim_target(&daemon, &call)).await)
}

async fn collect(daemon: Shared, call: RequestContext) -> Reply {
    answer(&daemon, gantry_gc::collect(Arc::clone(&daemon.collector), reclaim_target(&daemon, &call)).await)
}

fn reclaim_target(daemon: &Daemon, call: &RequestContext) -> ReclaimTarget {
    if call.query.flag("all") { ReclaimTarget::Everything } else { gantry_gc::watermarks(&daemon.collector) }
}

fn answer(daemon: &Daemon, report: Result<Report, GcError>) -> Reply {
    let Report { disk, verdicts } = report.map_err(|error| ApiError::internal(chain(&error)))?;
    let settings = daemon.collector.settings();
    stream::json(&GcResponse {
        enabled: settings.is_enabled,
        disk_size: disk.size,
        disk_used: disk.used(),
        high: settings.high,
        low: settings.low,
        things: verdicts.into_iter().map(entry).collect(),
    })
}

fn entry(Verdict { resource, fate, bytes }: Verdict) -> Entry {
    let word = match fate {
        Disposition::Goes(_) => "goes",
        Disposition::CouldGo => "could go",
        Disposition::Stays(_) => "stays",
    };
    Entry {
        kind: resource.kind,
        id: resource.id,
        name: resource.name,
        size: bytes,
        last_used: resource.used,
        fate: word,
        reason: fate.reason(),
    }
}
