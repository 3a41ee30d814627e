//! Remote build contexts, as in `docker build https://…`.

use super::{git, web};
use crate::Builder;
use crate::error::{Cause, Error, Result, blocking};
use crate::files::contexts::Context;
use crate::files::copy::is_archive;
use crate::inputs::Inputs;
use crate::material::{Material, bare};
use crate::progress::ProgressWriter;
use gantry_dockerfile::Git;
use gantry_model::url::without_secrets;
use std::sync::Arc;

/// Prefix of GitHub repository URLs, which for historical reasons may omit the scheme.
const GITHUB: &str = "github.com/";
/// File name given to a downloaded context that is not an archive.
const DOCKERFILE: &str = "Dockerfile";

impl Builder {
    /// Fetches a remote context: a Git repository, an archive or a single Dockerfile.
    ///
    /// `keeps_git_dir` is the default for Git URLs that do not set the option themselves.
    ///
    /// # Errors
    ///
    /// Fails if the URL is invalid, the policy denies access to it, the download or checkout fails, or the
    /// archive cannot be unpacked.
    pub async fn remote_context(
        &self,
        url: &str,
        keeps_git_dir: bool,
        inputs: &dyn Inputs,
        progress: &ProgressWriter,
    ) -> Result<Arc<Context>> {
        let whole = if url.starts_with(GITHUB) { format!("https://{url}") } else { url.to_owned() };
        let parsed = Git::parse(&whole).map_err(|error| Error::from(Cause::Client(error.to_string())))?;
        // The `.git` suffix is optional for GitHub repositories.
        let parsed = parsed.or_else(|| {
            let (remote, rest) = whole.split_once('#').unwrap_or((&whole, ""));
            url.starts_with(GITHUB).then(|| Git::parse(&format!("{remote}.git#{rest}")).ok().flatten())?
        });
        let Some(mut git) = parsed else {
            let entry = progress.begin("[internal] load remote build context", url);
            let got = web::get(self, url, None, inputs, &entry.reporter()).await;
            let unfolded = async {
                let file = got?;
                let material = Material { uri: bare(url), algorithm: "sha256", digest: file.digest.hex() };
                Ok(self
                    .unfold(&inputs.policy().tenant().key(&without_secrets(url)), file)
                    .await?
                    .with_material(material))
            };
            return entry.done(unfolded.await);
        };
        git.keeps_git_dir.get_or_insert(keeps_git_dir);
        let entry = progress.begin("[internal] load git source", url);
        let files = async {
            let commit = git::find(self, &git, inputs).await?;
            let material = Material { uri: bare(&git.remote), algorithm: "sha1", digest: commit.id.clone() };
            Ok(commit.files(self).await?.with_material(material))
        };
        entry.done(files.await)
    }

    /// Downloads a single file without unpacking it.
    ///
    /// # Errors
    ///
    /// Fails if the policy denies access to the host, the request fails or times out, or the file cannot be
    /// stored.
    pub async fn remote_file(
        &self,
        url: &str,
        inputs: &dyn Inputs,
        progress: &ProgressWriter,
    ) -> Result<std::fs::File> {
        let entry = progress.begin("[internal] load remote build context", url);
        let got = web::get(self, url, None, inputs, &entry.reporter()).await;
        entry.done(got.and_then(|file| file.open()))
    }

    async fn unfold(&self, key: &str, file: web::File) -> Result<Arc<Context>> {
        let (contexts, key) = (self.contexts().clone(), format!("{key} {}", file.digest));
        blocking("unpacking a context", move || {
            let content = file.open()?;
            let failed =
                |source| Error::from(Cause::Io { operation: "read", path: key.as_str().into(), source });
            if is_archive(&content).map_err(failed)? {
                return contexts.unpack(content);
            }
            let place = contexts.begin(&key)?;
            let copied = std::fs::File::create(place.files().join(DOCKERFILE));
            copied.and_then(|mut copy| std::io::copy(&mut &content, &mut copy)).map_err(failed)?;
            place.done()
        })
        .await
    }
}
