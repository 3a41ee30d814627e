//! Writes a built image to the `--output` destinations. The daemon produces the archives.

use super::output::{ExportFormat, Output};
use crate::client::frames;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::output_file::write_out;
use crate::unpack::{Owners, unpack};
use gantry_api::build::BuiltImage;
use gantry_client::build::layout;
use gantry_endpoints::docker::SaveImages;
use std::io;
use std::path::Path;
use tokio_util::io::SyncIoBridge;

/// Exports the image to each destination.
pub async fn export(image: &BuiltImage, outputs: &[Output], context: &Context) -> Result<()> {
    for Output { form, path, names } in outputs {
        let request = SaveImages {
            names: [&image.id].into_iter().chain(&image.others).cloned().collect(),
            new_names: names.clone(),
            index: form.is_image(),
            rootfs: !form.is_image(),
            ..Default::default()
        };
        let archive = frames::reader(context.client.send(request).await?);
        let (form @ (ExportFormat::Layout | ExportFormat::Dir), Some(dir)) = (*form, path.clone()) else {
            if let Some(dir) = path.as_deref().and_then(Path::parent) {
                std::fs::create_dir_all(dir).map_err(Error::io(format!("create {}", dir.display())))?;
            }
            write_out(archive, path.as_deref()).await?;
            continue;
        };
        let (archive, operation) =
            (SyncIoBridge::new(archive), format!("write to directory {}", dir.display()));
        let written = gantry_task::spawn_blocking(move || {
            std::fs::create_dir_all(&dir)?;
            match form {
                ExportFormat::Layout => layout::write(archive, &dir),
                _ => unpack(archive, &dir, Owners::Caller, Path::to_owned).map(drop),
            }
        });
        written.await.map_err(io::Error::other).flatten().map_err(Error::io(operation))?;
    }
    Ok(())
}
