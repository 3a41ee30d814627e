//! Exports a built image to the `--output` destinations.

use super::layers::{Target, merge};
use super::layout;
use super::output::{ExportFormat, Output};
use super::unpack::Unpacker;
use crate::client::{Call, Query, frames, image_path};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::output_file::write_out;
use crate::pipe::pipe;
use gantry_api::build::BuiltImage;
use gantry_linux::root::Root;
use gantry_model::reference::Reference;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;
use tar::{Builder, Entry, EntryType, Header};
use tokio::io::AsyncRead;
use tokio_util::io::SyncIoBridge;

/// Exports the image to a single `--output` destination.
pub async fn export(image: &BuiltImage, output: &Output, context: &Context) -> Result<()> {
    let query =
        Query::new().set("names", &image.id).set("index", "1").flag("stored", !output.form.is_image());
    let query = image.others.iter().fold(query, |query, id| query.set("names", id));
    let (call, names) = (Call::get("/images/get").query(query), &output.names);
    let answer = context.client.send(call).await?;
    let archive = frames::reader(answer);
    match (output.form, &output.path) {
        (ExportFormat::Layout, Some(path)) => {
            let (names, archive, path) = (names.to_vec(), SyncIoBridge::new(archive), path.clone());
            let operation = format!("write the image to directory {}", path.display());
            let written = gantry_task::spawn_blocking(move || layout::write(archive, &names, &path)).await;
            written.map_err(io::Error::other).flatten().map_err(Error::io(operation))
        }
        (ExportFormat::Image | ExportFormat::Layout, path) => {
            let (names, archive) = (names.to_vec(), SyncIoBridge::new(archive));
            let (named, writer) =
                pipe(move |to| name(archive, &names, to).map_err(Error::io("copy the image archive")));
            let written = write_out(named, path.as_deref()).await;
            writer.end().await?;
            written
        }
        (ExportFormat::Dir, Some(path)) => {
            let (archive, path) = (keep(archive).await?, path.clone());
            let unpacked = gantry_task::spawn_blocking(move || unpack(&archive, &path)).await;
            unpacked.map_err(|e| Error::Stream(format!("failed to unpack the image: {e}")))?
        }
        (ExportFormat::Archive | ExportFormat::Dir, path) => {
            let archive = keep(archive).await?;
            let (files, writer) = pipe(move |to| {
                let mut files = TarWriter(Builder::new(to));
                merge(&archive, &mut files)?;
                files.0.finish().map_err(Error::io("write the archive"))
            });
            let written = write_out(files, path.as_deref()).await;
            writer.end().await?;
            written
        }
    }
}

/// Copies an image archive to an anonymous temporary file. The image's layers must be read in reverse order,
/// which is not possible with a stream.
async fn keep(mut archive: impl AsyncRead + Unpin) -> Result<File> {
    let operation = "write the image archive to a temporary file";
    let file = tempfile::tempfile().map_err(Error::io(operation))?;
    let mut copy = tokio::fs::File::from_std(file);
    tokio::io::copy(&mut archive, &mut copy).await.map_err(Error::io(operation))?;
    copy.sync_data().await.map_err(Error::io(operation))?;
    Ok(copy.into_std().await)
}

fn unpack(archive: &File, dir: &Path) -> Result<()> {
    let operation = || format!("write to directory {}", dir.display());
    std::fs::create_dir_all(dir).map_err(Error::io(operation()))?;
    let root = Root::open(dir).map_err(|e| Error::io(operation())(e.into()))?;
    let mut unpacker = Unpacker::new(&root);
    merge(archive, &mut unpacker)?;
    unpacker.finish().map_err(Error::io(operation()))
}

/// A [`Target`] that writes the files to a tar archive.
struct TarWriter<'a>(Builder<&'a mut dyn Write>);

impl TarWriter<'_> {
    /// Writes the extended attributes of `entry` as a PAX header. Call this before writing `entry` itself,
    /// because a PAX header applies to the entry that follows it.
    fn put_attributes(&mut self, path: &Path, entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
        let Some(records) = entry.pax_extensions()? else { return Ok(()) };
        let records: Vec<_> = records.collect();
        if records.iter().any(io::Result::is_err) {
            // The `tar` crate splits PAX records at every line feed.
            eprintln!(
                "WARNING: skipping an extended attribute of {} because the attribute contains a line feed",
                path.display()
            );
        }
        let named =
            records.iter().flatten().filter_map(|record| Some((record.key().ok()?, record.value_bytes())));
        self.0.append_pax_extensions(named.filter(|(key, _)| key.starts_with("SCHILY.xattr.")))
    }
}

impl Target for TarWriter<'_> {
    fn put(&mut self, path: &Path, link: Option<&Path>, entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
        self.put_attributes(path, entry)?;
        let mut header = Header::new_gnu();
        let from = entry.header();
        header.set_entry_type(from.entry_type());
        header.set_mode(from.mode()?);
        header.set_uid(from.uid()?);
        header.set_gid(from.gid()?);
        header.set_mtime(from.mtime()?);
        header.set_size(0);
        if matches!(from.entry_type(), EntryType::Char | EntryType::Block) {
            header.set_device_major(from.device_major()?.unwrap_or_default())?;
            header.set_device_minor(from.device_minor()?.unwrap_or_default())?;
        }
        let symlink =
            if from.entry_type().is_symlink() { entry.link_name()?.map(|l| l.into_owned()) } else { None };
        if let Some(target) = link.map(Path::to_owned).or(symlink) {
            if link.is_some() {
                header.set_entry_type(EntryType::Link);
            }
            return self.0.append_link(&mut header, path, target);
        }
        header.set_size(entry.size());
        self.0.append_data(&mut header, path, entry)
    }
}

/// Copies an image archive, tagging the image with `names`.
fn name(archive: impl Read, names: &[String], to: &mut dyn Write) -> io::Result<()> {
    let mut copy = Builder::new(to);
    for entry in tar::Archive::new(archive).entries()? {
        let mut entry = entry?;
        let mut header = entry.header().clone();
        let path = entry.path()?.into_owned();
        let edit: fn(&mut Value, &[String]) = match path.to_str() {
            Some("manifest.json") => name_for_docker,
            Some("index.json") => name_for_oci,
            _ => {
                copy.append_data(&mut header, path, &mut entry)?;
                continue;
            }
        };
        let mut document: Value = serde_json::from_reader(&mut entry)?;
        edit(&mut document, names);
        let text = serde_json::to_vec(&document)?;
        header.set_size(text.len() as u64);
        copy.append_data(&mut header, path, text.as_slice())?;
    }
    copy.finish()
}

fn name_for_docker(manifest: &mut Value, names: &[String]) {
    let familiar =
        |name: &String| Reference::parse(name).map_or_else(|_| name.clone(), |name| name.familiar());
    for image in manifest.as_array_mut().into_iter().flatten() {
        image["RepoTags"] = names.iter().map(familiar).collect();
    }
}

/// Adds the image's `names` to an OCI index. Each name gets its own index entry, and all entries refer to the
/// same manifest. Does nothing if `names` is empty.
pub fn name_for_oci(index: &mut Value, names: &[String]) {
    let Some(plain) = index.list("manifests").first().cloned().filter(|_| !names.is_empty()) else { return };
    let named = |name: &String| {
        let tag = Reference::parse(name).ok().and_then(|name| name.tag().map(str::to_owned));
        let mut entry = plain.clone();
        entry["annotations"] =
            json!({ "io.containerd.image.name": name, "org.opencontainers.image.ref.name": tag });
        entry
    };
    index["manifests"] = names.iter().map(named).collect();
}

/// Returns the IDs of the images that the daemon has before the build. Pass the result to [`forget`], so that
/// those images are not removed after the export.
pub async fn known(context: &Context) -> Result<Vec<String>> {
    let images: Value = context.client.get("/images/json").await?;
    Ok(images.list("").iter().map(|image| image.text("Id").to_owned()).collect())
}

/// Removes an image that was built only to be exported. The image is kept if it existed before the build, has
/// a tag or is in use.
pub async fn forget(id: &str, known: &[String], context: &Context) {
    if known.iter().any(|image| image == id) {
        return;
    }
    let path = format!("/images/{}", image_path(id));
    let removed = async {
        let image: Value = context.client.get(format!("{path}/json")).await?;
        if !image.list("RepoTags").is_empty() {
            return Ok(());
        }
        context.client.execute(Call::delete(&path)).await
    };
    match removed.await {
        Err(error) if error.is_not_found() => {}
        Err(Error::Daemon { status: 409, .. }) | Ok(()) => {}
        Err(error) => eprintln!("WARNING: failed to remove temporary image {id}: {}", error.sentence()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::layers::tests::{image, tarball};
    use super::*;

    #[test]
    fn an_image_gets_its_names_in_the_archive() {
        let mut manifest = json!([{ "RepoTags": null, "Layers": [] }]);
        let names = ["docker.io/library/a:1".to_owned(), "x.io/b:2".to_owned()];
        name_for_docker(&mut manifest, &names);
        assert_eq!(manifest, json!([{ "RepoTags": ["a:1", "x.io/b:2"], "Layers": [] }]));
        let mut index = json!({ "manifests": [{ "digest": "d" }] });
        name_for_oci(&mut index, &names);
        assert_eq!(index["manifests"][1]["annotations"]["org.opencontainers.image.ref.name"], "2");
        assert_eq!(index["manifests"][1]["digest"], "d");

        let mut copy = Vec::new();
        name(image(&[tarball(&[("f", "1")])]).as_slice(), &names, &mut copy).unwrap();
        let mut archive = tar::Archive::new(copy.as_slice());
        let mut entries = archive.entries().unwrap().map(|entry| entry.unwrap());
        let entry = entries.find(|entry| entry.path().unwrap().ends_with("manifest.json")).unwrap();
        let manifest: Value = serde_json::from_reader(entry).unwrap();
        assert_eq!(manifest[0]["RepoTags"][0], "a:1");
    }

    #[test]
    fn the_files_of_all_layers_are_one_archive() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&image(&[
            tarball(&[("a", "1"), ("b -> a", "")]),
            tarball(&[("c/", ""), ("c/d", "2")]),
        ]))
        .unwrap();
        let mut bytes = Vec::new();
        let mut files = TarWriter(Builder::new(&mut bytes));
        merge(&file, &mut files).unwrap();
        files.0.finish().unwrap();
        drop(files);
        let mut archive = tar::Archive::new(bytes.as_slice());
        let entries = archive.entries().unwrap().map(|entry| entry.unwrap());
        let names: Vec<String> = entries.map(|entry| entry.path().unwrap().display().to_string()).collect();
        assert_eq!(names, ["c", "c/d", "a", "b"]);
    }

    #[test]
    fn extended_attributes_stay_with_their_file() {
        let mut layer = Builder::new(Vec::new());
        layer.append_pax_extensions([("SCHILY.xattr.user.k", b"v".as_slice())]).unwrap();
        let layer = [layer.get_ref().clone(), tarball(&[("a", "1")])].concat();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&image(&[layer])).unwrap();
        let mut bytes = Vec::new();
        merge(&file, &mut TarWriter(Builder::new(&mut bytes))).unwrap();
        let mut archive = tar::Archive::new(bytes.as_slice());
        let mut entry = archive.entries().unwrap().next().unwrap().unwrap();
        let record = entry.pax_extensions().unwrap().unwrap().next().unwrap().unwrap();
        assert_eq!((record.key(), record.value()), (Ok("SCHILY.xattr.user.k"), Ok("v")));
    }
}
