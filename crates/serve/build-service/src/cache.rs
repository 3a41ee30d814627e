//! Build cache queries for `docker buildx du`, `docker builder prune` and `docker system df`.

use gantry_builder::{Builder, CacheRecord, CacheRecordKind, PruneRequest, StorageLimits};
use gantry_buildkit::{Failure, Prune, Usage};
use jiff::Timestamp;

/// Returns BuildKit's name for a cache record type.
pub fn word(kind: CacheRecordKind) -> &'static str {
    match kind {
        CacheRecordKind::Step => "regular",
        CacheRecordKind::CacheMount => "exec.cachemount",
        CacheRecordKind::Context => "source.local",
    }
}

fn usage_of(part: CacheRecord) -> Usage {
    Usage {
        id: part.id,
        parents: part.parents,
        kind: word(part.kind).to_owned(),
        description: part.description,
        size: part.size,
        mutable: part.kind == CacheRecordKind::CacheMount,
        in_use: part.is_busy,
        shared: part.is_shared,
        uses: part.uses,
        created: part.created,
        last_used: Some(part.used),
    }
}

/// Cache record filters in containerd syntax, such as `type==regular,id!=abc`.
///
/// A record matches if it satisfies all comma-separated conditions of at least one filter.
#[derive(Debug, Default)]
pub struct Filter(Vec<Vec<Condition>>);

#[derive(Debug)]
struct Condition {
    field: Field,
    is_wanted: bool,
    is_part: bool,
    value: String,
}

#[derive(Debug, Clone, Copy)]
enum Field {
    Id,
    Kind,
    Description,
    Busy,
    Shared,
    Private,
    Mutable,
}

/// A filter on a field that cache records do not have.
#[derive(Debug, thiserror::Error)]
#[error(
    "invalid build cache filter {name:?}: expected id, type, description, inuse, shared, private or mutable"
)]
pub struct UnknownField {
    name: String,
}

impl Filter {
    /// Parses filter expressions. An empty list matches every record.
    ///
    /// # Errors
    ///
    /// Returns [`UnknownField`] if a condition names an unsupported field.
    pub fn parse(filters: &[String]) -> Result<Filter, UnknownField> {
        let all =
            |text: &String| text.split(',').filter(|text| !text.is_empty()).map(Condition::parse).collect();
        filters.iter().map(all).collect::<Result<_, _>>().map(Filter)
    }

    /// Returns whether a record matches the filter.
    pub fn has(&self, part: &CacheRecord) -> bool {
        self.0.is_empty() || self.0.iter().any(|all| all.iter().all(|condition| condition.holds(part)))
    }
}

impl Condition {
    fn parse(text: &str) -> Result<Condition, UnknownField> {
        let forms = [("==", true, false), ("!=", false, false), ("~=", true, true), ("=", true, false)];
        let found =
            forms.iter().find_map(|(sign, wanted, part)| Some((text.split_once(sign)?, *wanted, *part)));
        let ((field, value), is_wanted, is_part) = found.unwrap_or(((text, "true"), true, false));
        let field = match field.trim().to_ascii_lowercase().as_str() {
            "id" => Field::Id,
            "type" => Field::Kind,
            "description" => Field::Description,
            "inuse" => Field::Busy,
            "shared" => Field::Shared,
            "private" => Field::Private,
            "mutable" => Field::Mutable,
            other => return Err(UnknownField { name: other.to_owned() }),
        };
        Ok(Condition { field, is_wanted, is_part, value: value.trim_matches('"').to_owned() })
    }

    fn holds(&self, part: &CacheRecord) -> bool {
        let flag = |value: bool| value.to_string();
        let actual = match self.field {
            Field::Id => part.id.clone(),
            Field::Kind => word(part.kind).to_owned(),
            Field::Description => part.description.clone(),
            Field::Busy => flag(part.is_busy),
            Field::Shared => flag(part.is_shared),
            Field::Private => flag(!part.is_shared),
            Field::Mutable => flag(part.kind == CacheRecordKind::CacheMount),
        };
        let is_equal = if self.is_part { actual.contains(&self.value) } else { actual == self.value };
        is_equal == self.is_wanted
    }
}

/// Lists the cache records that match `filters`.
pub(crate) async fn usage(builder: &Builder, filters: &[String]) -> Result<Vec<Usage>, Failure> {
    let filter = Filter::parse(filters).map_err(|error| Failure::from_error(&error))?;
    let parts = builder.cache_records().await.map_err(|error| Failure::new(error.whole()))?;
    Ok(parts.into_iter().filter(|part| filter.has(part)).map(usage_of).collect())
}

/// Handles a BuildKit prune request and returns the removed records.
pub(crate) async fn prune(builder: &Builder, prune: Prune) -> Result<Vec<Usage>, Failure> {
    let filter = Filter::parse(&prune.filters).map_err(|error| Failure::from_error(&error))?;
    let removal = PruneRequest {
        unused_since: (!prune.keep.is_zero()).then(|| Timestamp::now() - prune.keep),
        with_shared: prune.all,
        limits: StorageLimits {
            reserved: prune.reserved_space,
            max_used: prune.max_used_space,
            min_free: prune.min_free_space,
        },
        ..PruneRequest::default()
    };
    let removed = remove(builder, removal, &filter).await;
    Ok(removed.map_err(|error| Failure::new(error.whole()))?.into_iter().map(usage_of).collect())
}

/// Prunes the cache records that match `filter` and returns them. Overrides `removal.ids`.
///
/// # Errors
///
/// Fails if free disk space cannot be determined, or if records cannot be listed or removed.
pub async fn remove(
    builder: &Builder,
    removal: PruneRequest,
    filter: &Filter,
) -> gantry_builder::Result<Vec<CacheRecord>> {
    let meant: Vec<String> = builder
        .cache_records()
        .await?
        .into_iter()
        .filter(|part| filter.has(part))
        .map(|part| part.id)
        .collect();
    if meant.is_empty() {
        // An empty ID list would select every record.
        return Ok(Vec::new());
    }
    builder.prune(PruneRequest { ids: meant, ..removal }).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(description: &str, kind: CacheRecordKind) -> CacheRecord {
        let (created, used) = (Timestamp::UNIX_EPOCH, Timestamp::UNIX_EPOCH);
        let description = description.to_owned();
        CacheRecord {
            id: "abc".to_owned(),
            kind,
            description,
            size: 1,
            created,
            used,
            uses: 1,
            is_busy: false,
            is_shared: false,
            parents: Vec::new(),
        }
    }

    #[test]
    fn filters_choose_parts() {
        let has = |filters: &[&str], part: &CacheRecord| {
            let filters: Vec<String> = filters.iter().map(|&text| text.to_owned()).collect();
            Filter::parse(&filters).unwrap().has(part)
        };
        let (step, mount) =
            (part("RUN make", CacheRecordKind::Step), part("/root/.cache", CacheRecordKind::CacheMount));
        assert!(has(&[], &step));
        assert!(has(&["type==exec.cachemount"], &mount) && !has(&["type==exec.cachemount"], &step));
        assert!(has(&["type=regular,description~=make"], &step));
        assert!(!has(&["type=regular,description~=make,id!=abc"], &step));
        assert!(has(&["shared", "private"], &step) && !has(&["shared"], &step));
        assert!(Filter::parse(&["color==red".to_owned()]).is_err());
    }
}
