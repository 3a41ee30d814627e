//! `GET /gantry/collection`: what a collection would remove, what stays, and why. `POST` collects. With `all=1` the disk
//! counts as full.

use crate::collection::{self, CollectionError, Demand, Fate, Kind, Report, Verdict};
use crate::daemon::{Daemon, Shared};
use crate::http::error::chain;
use crate::http::routing::{Routes, get};
use crate::http::{ApiError, Call, Reply, stream};
use jiff::Timestamp;
use serde::Serialize;
use std::sync::Arc;

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default().route("/gantry/collection", get(forecast).post(collect))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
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
    why: String,
}

async fn forecast(daemon: Shared, call: Call) -> Reply {
    answer(&daemon, collection::forecast(&daemon, demand(&daemon, &call)).await)
}

async fn collect(daemon: Shared, call: Call) -> Reply {
    answer(&daemon, collection::collect(Arc::clone(&daemon), demand(&daemon, &call)).await)
}

fn demand(daemon: &Daemon, call: &Call) -> Demand {
    if call.query.flag("all") { Demand::Everything } else { collection::watermarks(daemon) }
}

fn answer(daemon: &Daemon, report: Result<Report, CollectionError>) -> Reply {
    let Report { disk, verdicts } = report.map_err(|error| ApiError::internal(chain(&error)))?;
    let settings = &daemon.settings.collection;
    stream::json(&Answer {
        enabled: settings.is_enabled,
        disk_size: disk.size,
        disk_used: disk.used(),
        high: settings.high,
        low: settings.low,
        things: verdicts.into_iter().map(entry).collect(),
    })
}

fn entry(Verdict { thing, fate, bytes }: Verdict) -> Entry {
    let word = match fate {
        Fate::Goes(_) => "goes",
        Fate::CouldGo => "could go",
        Fate::Stays(_) => "stays",
    };
    Entry {
        kind: thing.kind,
        id: thing.id,
        name: thing.name,
        size: bytes,
        last_used: thing.used,
        fate: word,
        why: fate.why(),
    }
}
