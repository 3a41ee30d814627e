//! Image list filters.

use gantry_api::filters::Filters;
use gantry_api::time::parse_bound;
use gantry_http_server::ApiError;
use gantry_images::{Store, Summary};
use gantry_model::reference::Reference;
use gantry_rbac::Policy;
use jiff::Timestamp;
use std::cmp::Ordering;

/// The supported filter names.
const FILTERS: [&str; 7] = ["before", "dangling", "label", "label!", "reference", "since", "until"];

/// Returns the images that match the filters, newest first. Their labels name the team that has them now.
pub fn select(images: &Store, policy: &Policy, filters: &Filters) -> Result<Vec<Summary>, ApiError> {
    let filters = filters.clone().only(&FILTERS)?;
    let dangling = filters.flag("dangling")?;
    let made = |name: &str| -> Result<Option<Timestamp>, ApiError> {
        let Some(name) = filters.one(name) else { return Ok(None) };
        Ok(Some(images.get(name)?.created().unwrap_or(Timestamp::UNIX_EPOCH)))
    };
    // Summaries have one-second precision, so break ties with the image's exact creation time.
    let against = |image: &Summary, bound: Timestamp| match image.created.cmp(&bound.as_second()) {
        Ordering::Equal => {
            let exact = images.get(&image.id.to_string()).ok().and_then(|image| image.created());
            exact.unwrap_or(Timestamp::UNIX_EPOCH).cmp(&bound)
        }
        decided => decided,
    };
    let (before, since) = (made("before")?, made("since")?);
    let until = parse_bound(filters.one("until").unwrap_or(""), Timestamp::now())?;
    let fits = |image: &Summary| {
        dangling.is_none_or(|wanted| image.repo_tags.is_empty() == wanted)
            && before.is_none_or(|bound| against(image, bound).is_lt())
            && since.is_none_or(|bound| against(image, bound).is_gt())
            && until.is_none_or(|bound| against(image, bound).is_lt())
            && filters.labels(&image.labels)
    };
    let mut found = images.list();
    for image in &mut found {
        image.labels = policy.image_labels(&image.id.to_string(), std::mem::take(&mut image.labels));
    }
    found.retain(fits);
    if filters.has("reference") {
        let wanted = |name: &String| filters.values("reference").any(|pattern| names(pattern, name));
        for image in &mut found {
            image.repo_tags.retain(wanted);
            image.repo_digests.retain(wanted);
        }
        found.retain(|image| !image.repo_tags.is_empty() || !image.repo_digests.is_empty());
    }
    found.sort_by_key(|image| std::cmp::Reverse(image.created));
    Ok(found)
}

/// Returns whether `pattern` matches `name`, with or without its tag.
fn names(pattern: &str, name: &str) -> bool {
    let Ok(reference) = Reference::parse(name) else { return false };
    let forms = [reference.familiar(), reference.familiar_name(), reference.name()];
    // The pattern may be fully qualified, such as docker.io/library/busybox.
    let familiar = Reference::parse(pattern).map(|pattern| pattern.familiar()).ok();
    forms
        .iter()
        .any(|form| glob(pattern, form) || familiar.as_deref().is_some_and(|pattern| glob(pattern, form)))
}

/// Matches a glob in which `*` and `?` do not match a slash, like Go's `path.Match` without character
/// classes.
fn glob(pattern: &str, text: &str) -> bool {
    fn rest(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern.split_first(), text.split_first()) {
            (None, None) => true,
            (Some((b'*', after)), _) => {
                let reach = text.iter().position(|byte| *byte == b'/').unwrap_or(text.len());
                (0..=reach).any(|skip| rest(after, &text[skip..]))
            }
            (Some((b'?', after)), Some((byte, tail))) => *byte != b'/' && rest(after, tail),
            (Some((wanted, after)), Some((byte, tail))) => wanted == byte && rest(after, tail),
            _ => false,
        }
    }
    // Matching is exponential in the number of stars, and no reasonable pattern has many.
    pattern.bytes().filter(|byte| *byte == b'*').count() <= 8 && rest(pattern.as_bytes(), text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_names() {
        for (pattern, name) in [
            ("busybox", "busybox:latest"),
            ("busybox:latest", "busybox:latest"),
            ("busy*", "busybox:latest"),
            ("docker.io/library/busybox", "busybox:latest"),
            ("*:1", "web:1"),
            ("r:5000/*", "r:5000/web:1"),
        ] {
            assert!(names(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [("busybox:1", "busybox:latest"), ("busy", "busybox:latest"), ("*", "a/b:1")] {
            assert!(!names(pattern, name), "{pattern} {name}");
        }
    }
}
