//! HTTP downloads.
//!
//! Downloads are cached with their `ETag` and `Last-Modified` validators, so later builds send a conditional
//! request.

use super::{check, http_time};
use crate::Builder;
use crate::error::{Cause, Error, Result};
use crate::files::contexts::{Context, Incoming};
use crate::inputs::Inputs;
use crate::progress::{Meter, Reporter};
use gantry_http_client::{Config, ConnectError, Download, Error as HttpError, Version, fetch_newer};
use gantry_images::hasher::Hasher;
use gantry_linux::root::FileTime;
use gantry_model::build::{Entry, Kind};
use gantry_model::digest::Digest;
use gantry_model::url::{without_logins, without_secrets};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;

/// Name of the downloaded file within its context.
const CONTENT_FILE: &str = "content";
const METADATA_FILE: &str = "about";
const CHUNK_SIZE: usize = 128 * 1024;
/// Maximum time to wait for the next data from the server.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A downloaded file.
#[derive(Clone)]
pub(crate) struct File {
    context: Arc<Context>,
    /// Content digest.
    pub digest: Digest,
    /// The `Last-Modified` time, if the server sent one.
    pub modified: Option<FileTime>,
}

impl File {
    /// Opens the file for reading.
    pub fn open(&self) -> Result<std::fs::File> {
        Ok(self.context.tree().open(CONTENT_FILE)?)
    }
}

/// Metadata of a cached download, stored as three lines: digest, `ETag` and `Last-Modified`.
struct DownloadMetadata {
    digest: Digest,
    version: Version,
}

impl DownloadMetadata {
    fn from_context(context: &Context) -> Option<DownloadMetadata> {
        let text = String::from_utf8(context.tree().read(METADATA_FILE, 10_000).ok()??).ok()?;
        let mut lines = text.lines().map(str::to_owned);
        let digest = Digest::parse(&lines.next()?).ok()?;
        Some(DownloadMetadata { digest, version: Version { tag: lines.next()?, modified: lines.next()? } })
    }

    fn text(&self) -> String {
        format!("{}\n{}\n{}\n", self.digest, self.version.tag, self.version.modified)
    }
}

/// Downloads a file unless the cached copy is still valid.
pub(crate) async fn get(
    builder: &Builder,
    url: &str,
    checksum: Option<&Digest>,
    inputs: &dyn Inputs,
    reporter: &Reporter,
) -> Result<File> {
    // The key is stored on disk and the query may contain secrets, so include it only as a digest.
    let (shown, whole) = (without_secrets(url), Digest::from_content(without_logins(url).as_bytes()));
    let key = inputs.policy().tenant().key(&format!("{shown}\0{whole}"));
    let download = |newer| download(builder.contexts().receive(&key), &shown, newer, checksum, reporter);
    let kept = builder
        .contexts()
        .find(&key)
        .and_then(|context| Some((DownloadMetadata::from_context(&context)?, context)));
    let file = |about: DownloadMetadata, context| File {
        context,
        digest: about.digest,
        modified: http_time(&about.version.modified),
    };
    if let Some((about, context)) = kept {
        if checksum == Some(&about.digest) {
            return Ok(file(about, context));
        }
        return match ask(builder, url, &about.version, inputs).await? {
            Some(newer) => download(newer).await.map(|(a, c)| file(a, c)),
            None => check(&about.digest, checksum).map(|()| file(about, context)),
        };
    }
    let missing = || Error::from(Cause::Client(format!("{shown}: unexpected 304 Not Modified response")));
    let newer = ask(builder, url, &Version::default(), inputs).await?.ok_or_else(missing)?;
    download(newer).await.map(|(about, context)| file(about, context))
}

async fn ask(builder: &Builder, url: &str, known: &Version, inputs: &dyn Inputs) -> Result<Option<Download>> {
    let host = url.split('/').nth(2).unwrap_or_default();
    let secret = async |name: &str| -> Result<Option<String>> {
        let secret = inputs.secret(&format!("{name}_{host}")).await?;
        Ok(secret.map(|secret| String::from_utf8_lossy(&secret).trim().to_owned()))
    };
    let authorization = match secret("HTTP_AUTH_HEADER").await? {
        Some(header) => Some(header),
        None => secret("HTTP_AUTH_TOKEN").await?.map(|token| format!("Bearer {token}")),
    };
    let config = &builder.inner.config.registries.http;
    let ask = |config| fetch_newer(url, known, authorization.as_deref(), config);
    let is_public_only = !inputs.policy().tenant().is_owner();
    let first = Config { is_public_only, ..config.clone() };
    let asked = match ask(&first).await {
        Err(HttpError::Connect { source: ConnectError::NotPublic(host), .. }) => {
            inputs.policy().reach(&format!("{host} (not a public address)"))?;
            ask(config).await
        }
        asked => asked,
    };
    asked.map_err(|error| gantry_images::Error::from(error).into())
}

async fn download(
    mut incoming: Incoming,
    url: &str,
    download: Download,
    checksum: Option<&Digest>,
    reporter: &Reporter,
) -> Result<(DownloadMetadata, Arc<Context>)> {
    let failed = |source| Error::from(Cause::Io { operation: "download", path: url.into(), source });
    let Download { version, mut content } = download;
    let entry = |name: &str| Entry {
        path: name.into(),
        kind: Kind::File(0),
        mode: 0o600,
        uid: 0,
        gid: 0,
        // The current time ensures that the entry never matches an earlier download.
        modified: Timestamp::now(),
        xattrs: BTreeMap::new(),
    };
    // Entries must be added in name order, so the metadata file is declared first and written last.
    let about = incoming.entry(entry(METADATA_FILE)).map_err(failed)?;
    let file = incoming.entry(entry(CONTENT_FILE)).map_err(failed)?;
    let (Some(mut about_file), Some(mut file)) = (about, file) else {
        return Err(failed(std::io::ErrorKind::AlreadyExists.into()));
    };
    let (mut piece, mut hasher) = (vec![0; CHUNK_SIZE], Hasher::default());
    let mut meter = Meter::new(reporter.clone(), url);
    loop {
        let read = tokio::time::timeout(IDLE_TIMEOUT, content.read(&mut piece)).await;
        let count = read.map_err(|_| failed(std::io::ErrorKind::TimedOut.into()))?.map_err(failed)?;
        if count == 0 {
            break;
        }
        meter.add(count);
        hasher.update(&piece[..count]);
        incoming.write(&mut file, &piece[..count]).map_err(failed)?;
    }
    meter.report(true);
    incoming.finish(file).map_err(failed)?;
    let about = DownloadMetadata { digest: hasher.finish(), version };
    check(&about.digest, checksum)?;
    incoming.write(&mut about_file, about.text().as_bytes()).map_err(failed)?;
    incoming.finish(about_file).map_err(failed)?;
    Ok((about, incoming.done().map_err(failed)?))
}
