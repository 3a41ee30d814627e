//! `--cache-from` and `--cache-to`: registry, local directory and inline build caches.

use super::direct::Dirs;
use super::layout::{self, TAG, digest_in};
use crate::context::Context;
use crate::csv;
use crate::error::{Error, Result};
use gantry_api::build::{BuildBody, Cache};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Adds cache imports and exports to the build request. For each local cache, also opens the cache directory
/// so that the daemon can access it.
pub fn add(
    from: &[String],
    to: &[String],
    dirs: &mut Dirs,
    order: &mut BuildBody,
    context: &Context,
) -> Result<()> {
    let mut imports = Vec::new();
    for text in from {
        let mut cache = parse("--cache-from", text)?;
        if cache.kind == "local" {
            let dir = local_dir(&cache, "src", text)?;
            // A missing cache is not an error: this may be the first build.
            let Some(digest) = digest_in(&dir, cache.attributes.get("tag").map_or(TAG, String::as_str))
            else {
                context.warn(format!("--cache-from: no cache found in {}", dir.display()));
                continue;
            };
            cache.attributes.entry("digest".to_owned()).or_insert(digest);
            order.caches.insert(dir.display().to_string(), dirs.open(&dir)?);
        }
        imports.push(json!({"Type": cache.kind, "Attrs": cache.attributes}));
    }
    if !imports.is_empty() {
        order.options.insert("cache-imports".to_owned(), Value::from(imports).to_string());
    }
    for text in to {
        let cache = parse("--cache-to", text)?;
        if cache.kind == "local" {
            let dir = local_dir(&cache, "dest", text)?;
            let made = std::fs::create_dir_all(&dir);
            made.map_err(Error::io(format!("create directory {}", dir.display())))?;
            order.caches.insert(dir.display().to_string(), dirs.open(&dir)?);
        }
        order.cache_to.push(cache);
    }
    Ok(())
}

/// Adds the manifest of each exported local cache to the `index.json` file in the cache directory.
/// `manifests` maps each directory path to its manifest descriptor.
pub fn finish(order: &[Cache], manifests: &BTreeMap<String, Value>) -> Result<()> {
    let listed = |cache: &Cache| Some((cache.clone(), manifests.get(cache.attributes.get("dest")?)?));
    for (cache, manifest) in order.iter().filter_map(listed) {
        let dir = cache.attributes.get("dest").map(PathBuf::from).unwrap_or_default();
        let tag = cache.attributes.get("tag").map_or(TAG, String::as_str);
        let added = layout::add(&dir, manifest, tag);
        added.map_err(Error::io(format!("write the cache index in {}", dir.display())))?;
    }
    Ok(())
}

/// Parses a `--cache-from` or `--cache-to` value: either `type=TYPE,key=value,…` or an image reference.
fn parse(flag: &str, text: &str) -> Result<Cache> {
    let fields = csv::fields(text)?;
    if let [name] = fields.as_slice()
        && !name.contains('=')
    {
        let attributes = BTreeMap::from([("ref".to_owned(), name.clone())]);
        return Ok(Cache { kind: "registry".to_owned(), attributes });
    }
    let pairs = fields.iter().map(|field| field.split_once('=')).collect::<Option<Vec<_>>>();
    let bad =
        || Error::invalid(format!("invalid {flag} {text:?}: expected an image or type=TYPE,NAME=VALUE,…"));
    let pairs = pairs.ok_or_else(bad)?.into_iter();
    let mut attributes: BTreeMap<String, String> =
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let kind = attributes.remove("type").ok_or_else(bad)?;
    Ok(Cache { kind, attributes })
}

fn local_dir(cache: &Cache, attribute: &str, text: &str) -> Result<PathBuf> {
    let given = cache.attributes.get(attribute).filter(|path| !path.is_empty());
    let missing = || Error::invalid(format!("invalid cache {text:?}: {attribute}= must specify a directory"));
    given.map(PathBuf::from).ok_or_else(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cache_is_an_image_or_has_a_type() {
        let read = |text: &str| parse("--cache-from", text).map(|cache| (cache.kind, cache.attributes.len()));
        assert_eq!(read("x.io/app").unwrap(), ("registry".to_owned(), 1));
        assert_eq!(read("type=local,src=/a,tag=b").unwrap(), ("local".to_owned(), 2));
        assert!(read("ref=x").is_err() && read("type=local,src").is_err());
    }

    #[test]
    fn a_directory_has_one_cache_for_each_tag() {
        let dir = tempfile::tempdir().unwrap();
        let place = dir.path().display();
        let write = |tag: &str, digest: &str| {
            let cache = parse("--cache-to", &format!("type=local,dest={place}{tag}")).unwrap();
            let manifests = BTreeMap::from([(place.to_string(), json!({"digest": digest}))]);
            finish(&[cache], &manifests).unwrap();
        };
        write("", "a");
        write(",tag=x", "b");
        write("", "c");
        let found = |tag: &str| digest_in(dir.path(), tag);
        assert_eq!([found(TAG), found("x"), found("y")], [Some("c".to_owned()), Some("b".to_owned()), None]);
    }
}
