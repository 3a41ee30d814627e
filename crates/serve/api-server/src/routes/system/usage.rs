//! `/system/df`: disk usage.

use crate::daemon::Shared;
use crate::routes::{build, containers, images, volumes};
use gantry_api::container::ContainerSummary;
use gantry_api::image::ImageSummary;
use gantry_api::system::{BuildCacheRecord, DiskUsage};
use gantry_api::volume::{VolumeInfo, VolumeUsage};
use gantry_http_server::{ApiError, Reply, RequestContext, stream};
use serde::Serialize;

/// The values that `GET /system/df` accepts for its `type` parameter.
const KINDS: [&str; 4] = ["container", "image", "volume", "build-cache"];

pub(super) async fn disk_usage(daemon: Shared, call: RequestContext) -> Reply {
    let kinds: Vec<&str> = call.query.all("type").collect();
    if let Some(unknown) = kinds.iter().find(|kind| !KINDS.contains(kind)) {
        return Err(ApiError::bad_request(format!("unknown object type: {unknown}")));
    }
    let wanted = |kind: &str| kinds.is_empty() || kinds.contains(&kind);
    let used = daemon.engine.disk_usage().await?;
    let mut answer = DiskUsage::default();
    if wanted("build-cache") {
        answer.build_cache = Some(build::usage(&daemon).await?);
    }
    if wanted("container") {
        let list = used.containers.iter().map(|(container, size)| {
            let mut item = containers::summary(&daemon, container);
            (item.size_rw, item.size_root_fs) = (Some(size.rw), Some(size.root_fs));
            item
        });
        answer.containers = Some(list.collect());
    }
    if wanted("volume") {
        let list = used.volumes.iter().map(|(volume, size, users)| {
            let mut info = volumes::info(volume);
            let ref_count = i64::try_from(*users).unwrap_or(i64::MAX);
            info.usage_data = Some(VolumeUsage { ref_count, size: *size });
            info
        });
        answer.volumes = Some(list.collect());
    }
    if wanted("image") {
        let (list, size) = images::usage(&daemon, &call).await?;
        (answer.images, answer.layers_size) = (Some(list), size);
    }
    if !call.since(52) {
        return stream::json(&answer);
    }
    stream::json(&UsageByType::new(&answer, call.query.flag("verbose")))
}

/// The response since API 1.52, in which the daemon computes the totals.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct UsageByType<'a> {
    /// Docker's changelog says that API 1.53 drops these fields. Its daemon still sends them unless `verbose`
    /// is set, and clients that request the latest version depend on that.
    #[serde(flatten)]
    legacy: Option<&'a DiskUsage>,
    #[serde(skip_serializing_if = "Option::is_none")]
    image_usage: Option<Usage<'a, ImageSummary>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    container_usage: Option<Usage<'a, ContainerSummary>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    volume_usage: Option<Usage<'a, VolumeInfo>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    build_cache_usage: Option<Usage<'a, BuildCacheRecord>>,
}

impl<'a> UsageByType<'a> {
    fn new(all: &'a DiskUsage, verbose: bool) -> Self {
        let images = Usage::new(all.images.as_deref(), verbose, |image| {
            (image.containers > 0, image.size - image.shared_size)
        });
        Self {
            legacy: (!verbose).then_some(all),
            image_usage: images.map(|usage| Usage { total_size: all.layers_size, ..usage }),
            container_usage: Usage::new(all.containers.as_deref(), verbose, |container| {
                let is_active = matches!(container.state.as_str(), "running" | "paused" | "restarting");
                (is_active, container.size_rw.unwrap_or(0))
            }),
            volume_usage: Usage::new(all.volumes.as_deref(), verbose, |volume| {
                volume.usage_data.as_ref().map_or((false, 0), |usage| (usage.ref_count > 0, usage.size))
            }),
            build_cache_usage: Usage::new(all.build_cache.as_deref(), verbose, |record| {
                (record.in_use, if record.shared { 0 } else { record.size })
            }),
        }
    }
}

/// The disk usage of one type of object. Sizes are in bytes.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Usage<'a, T> {
    active_count: usize,
    total_count: usize,
    reclaimable: i64,
    total_size: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    items: Option<&'a [T]>,
}

impl<'a, T> Usage<'a, T> {
    /// `measure` returns whether an item is in use, and its unshared size, which is negative if unknown.
    fn new(items: Option<&'a [T]>, verbose: bool, measure: fn(&T) -> (bool, i64)) -> Option<Self> {
        let items = items?;
        let measured = || items.iter().map(measure);
        Some(Self {
            active_count: measured().filter(|(is_active, _)| *is_active).count(),
            total_count: items.len(),
            reclaimable: measured().filter(|(is_active, _)| !is_active).map(|(_, size)| size.max(0)).sum(),
            total_size: measured().map(|(_, size)| size.max(0)).sum(),
            items: verbose.then_some(items),
        })
    }
}
