//! `GET /images/search`: searches a registry.

use crate::daemon::Shared;
use gantry_executor::pull::registry_auth;
use gantry_http_server::{ApiError, Reply, RequestContext, stream};
use gantry_images::client::SearchResult;
use serde::Serialize;

/// The default number of results.
const DEFAULT_LIMIT: u32 = 25;

/// A search result in Docker's format.
#[derive(Serialize)]
struct SearchHit {
    star_count: i64,
    is_official: bool,
    name: String,
    /// Always false, because registries no longer offer automated builds.
    is_automated: bool,
    description: String,
}

pub(super) async fn search(daemon: Shared, call: RequestContext) -> Reply {
    let filters = call.query.filters()?.only(&["is-automated", "is-official", "stars"])?;
    let limit = match call.query.text("limit").filter(|text| !text.is_empty()) {
        None => DEFAULT_LIMIT,
        Some(text) => text.parse().map_err(|_| ApiError::bad_request(format!("invalid limit: {text:?}")))?,
    };
    if !(1..=100).contains(&limit) {
        return Err(ApiError::bad_request(format!("limit {limit} is outside the range of [1, 100]")));
    }
    let bad = |text: &str| ApiError::bad_request(format!("invalid filter 'stars={text}'"));
    let stars: Result<Vec<i64>, ApiError> =
        filters.values("stars").map(|text| text.parse().map_err(|_| bad(text))).collect();
    let stars = stars?.into_iter().max().unwrap_or(0);
    let (official, automated) = (filters.flag("is-official")?, filters.flag("is-automated")?);
    let term = call.query.required("term")?;
    let auth = call.auth().map(registry_auth);
    let found = gantry_images::client::search(term, limit, auth.as_ref(), daemon.puller.registries()).await;
    let found = found.map_err(gantry_images::Error::from)?;
    let wanted = |result: &SearchResult| {
        result.star_count >= stars
            && official.is_none_or(|official| result.is_official == official)
            && automated != Some(true)
    };
    let answer = found.into_iter().filter(wanted).map(
        |SearchResult { name, description, star_count, is_official }| SearchHit {
            star_count,
            is_official,
            name,
            is_automated: false,
            description,
        },
    );
    stream::json(&answer.collect::<Vec<_>>())
}
