//! Multipart uploads and server-side copies.

use futures_util::{StreamExt, TryStreamExt, stream};
use http::header::ETAG;
use rusty_s3::Method;

use crate::bucket::{Bucket, text};
use crate::error::{Cause, Error, Result, unless_missing};
use crate::transport::{Payload, Request, encoded};
use crate::xml;

/// S3's limit on the number of parts per upload.
const MAX_PARTS: u64 = 10_000;
/// Number of parts copied concurrently.
const COPY_CONCURRENCY: usize = 8;

/// An in-progress multipart upload. Its parts consume storage until it is completed or aborted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Multipart {
    /// The key that the object will have.
    pub key: String,
    id: String,
}

impl Multipart {
    fn request(&self, operation: &'static str, method: Method) -> Request<'_> {
        Request::new(operation, method, &self.key).query("uploadId", &self.id)
    }
}

impl Bucket {
    pub(crate) async fn begin(&self, key: &str) -> Result<Multipart> {
        let request = Request::new("start the upload of", Method::Post, key).query("uploads", "");
        let answer = self.transport.call(&request).await?;
        let id = xml::read(&answer.body, "InitiateMultipartUploadResult", |node| xml::text(node, "UploadId"));
        Ok(Multipart { key: key.to_owned(), id: id.map_err(|cause| self.failed(&request, cause))? })
    }

    /// Uploads part `number` (1-based) and returns its ETag.
    pub(crate) async fn put_part(&self, upload: &Multipart, number: usize, part: Payload) -> Result<String> {
        let request =
            upload.request("write a part of", Method::Put).query("partNumber", number).payload(part);
        let answer = self.transport.call(&request).await.map_err(as_loss)?;
        let receipt = text(&answer.headers, ETAG).map(str::to_owned);
        receipt.ok_or_else(|| {
            self.failed(
                &request,
                Cause::Protocol("the server returned no ETag for an uploaded part".to_owned()),
            )
        })
    }

    /// Completes the upload and verifies the size of the resulting object.
    pub(crate) async fn complete(&self, upload: &Multipart, receipts: &[String], size: u64) -> Result<()> {
        let parts = receipts.iter().zip(1..).map(|(receipt, number)| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>", xml::escaped(receipt))
        });
        let list =
            format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", parts.collect::<String>());
        let request = upload.request("complete the upload of", Method::Post).work();
        let request = request.payload(Payload::Bytes(list.into()));
        let before = self.head(&upload.key).await?;
        let unknown = match self.transport.call(&request).await {
            // An earlier attempt whose response was lost may have succeeded, in which case the object has
            // changed.
            Err(error) if error.has_code(&["NoSuchUpload"]) && error.attempts > 1 => Some(error),
            other => other.map(|_| None).map_err(as_loss)?,
        };
        let after = self.head(&upload.key).await?;
        match unknown {
            Some(error) if before == after => Err(as_loss(error)),
            _ => self.verify_size(&request, after.map(|object| object.size), size).await,
        }
    }

    /// Checks a new object's size and deletes the object on a mismatch.
    async fn verify_size(&self, request: &Request<'_>, found: Option<u64>, size: u64) -> Result<()> {
        if found == Some(size) {
            return Ok(());
        }
        self.delete(request.key).await?;
        let what = format!(
            "the stored object was {} bytes long, but {size} bytes were uploaded",
            found.unwrap_or_default()
        );
        Err(self.failed(request, Cause::Lost(what)))
    }

    /// Aborts an upload and frees its parts. An unknown upload is ignored.
    ///
    /// # Errors
    ///
    /// Fails if the server is unreachable or rejects the request.
    pub async fn abort(&self, upload: &Multipart) -> Result<()> {
        let request = upload.request("abort the upload of", Method::Delete);
        unless_missing(self.transport.call(&request).await).map(drop)
    }

    /// Aborts an upload on a best-effort basis, logging any error.
    pub(crate) async fn abandon(&self, upload: &Multipart) {
        if let Err(error) = self.abort(upload).await {
            tracing::warn!(
                error = gantry_model::error::chain(&error),
                "failed to abort a multipart upload, so the parts that were already uploaded remain in S3"
            );
        }
    }

    /// Lists the in-progress multipart uploads whose keys start with `prefix`.
    ///
    /// # Errors
    ///
    /// Fails if the server is unreachable, rejects the request or returns a malformed listing.
    pub async fn unfinished(&self, prefix: &str) -> Result<Vec<Multipart>> {
        let all = match self.uploads(prefix).await? {
            // MinIO treats the prefix as a full key, so retry without it. Ignore errors: the credentials may
            // be limited to the prefix.
            none if none.is_empty() && !prefix.is_empty() => self.uploads("").await.unwrap_or_default(),
            found => found,
        };
        Ok(all.into_iter().filter(|upload| upload.key.starts_with(prefix)).collect())
    }

    async fn uploads(&self, prefix: &str) -> Result<Vec<Multipart>> {
        let (mut all, mut after) = (Vec::new(), None::<Multipart>);
        loop {
            let mut request = Request::new("list the uploads of", Method::Get, "").query("uploads", "");
            request = request.query("prefix", prefix);
            if let Some(last) = &after {
                request = request.query("key-marker", &last.key).query("upload-id-marker", &last.id);
            }
            let answer = self.transport.call(&request).await?;
            let page = xml::read(&answer.body, "ListMultipartUploadsResult", |page| {
                for node in xml::all(page, "Upload") {
                    all.push(Multipart { key: xml::text(node, "Key")?, id: xml::text(node, "UploadId")? });
                }
                Some(xml::is_truncated(page))
            });
            if !page.map_err(|cause| self.failed(&request, cause))? || all.last() == after.as_ref() {
                return Ok(all);
            }
            after = all.last().cloned();
        }
    }

    /// Copies an object of `size` bytes on the server. The copy appears atomically.
    ///
    /// # Errors
    ///
    /// Fails if the server is unreachable or rejects a request. The cause is [`Cause::Lost`] if the copy is
    /// incomplete.
    pub async fn copy(&self, from: &str, to: &str, size: u64) -> Result<()> {
        let source = format!("/{}/{}", self.transport.address.bucket, encoded(from));
        let step = (4 * self.transport.address.part_size).max(size.div_ceil(MAX_PARTS));
        if size <= step {
            let request =
                Request::new("copy to", Method::Put, to).header("x-amz-copy-source", &source).work();
            self.transport.call(&request).await?;
            return self.verify_size(&request, self.head(to).await?.map(|object| object.size), size).await;
        }
        let upload = self.begin(to).await?;
        let parts = (0..size.div_ceil(step)).map(|index| {
            self.copy_part(&upload, index + 1, &source, index * step..size.min((index + 1) * step))
        });
        let done = match stream::iter(parts).buffered(COPY_CONCURRENCY).try_collect::<Vec<_>>().await {
            Ok(receipts) => self.complete(&upload, &receipts, size).await,
            Err(error) => Err(error),
        };
        if done.is_err() {
            self.abandon(&upload).await;
        }
        done
    }

    async fn copy_part(
        &self,
        upload: &Multipart,
        number: u64,
        source: &str,
        range: std::ops::Range<u64>,
    ) -> Result<String> {
        let request = upload.request("copy a part to", Method::Put).query("partNumber", number).work();
        let request = request.header("x-amz-copy-source", source);
        let request =
            request.header("x-amz-copy-source-range", format!("bytes={}-{}", range.start, range.end - 1));
        let answer = self.transport.call(&request).await.map_err(as_loss)?;
        let receipt = xml::read(&answer.body, "CopyPartResult", |node| xml::text(node, "ETag"));
        receipt.map_err(|cause| self.failed(&request, cause))
    }
}

/// Converts `InvalidPart` and `NoSuchUpload` errors to [`Cause::Lost`]. The server confirmed the part or
/// upload earlier, so these errors mean that the server has lost the data.
fn as_loss(error: Error) -> Error {
    match ["InvalidPart", "NoSuchUpload"].into_iter().find(|code| error.has_code(&[code])) {
        Some(code) => Error { cause: Cause::Lost(code.to_owned()), ..error },
        None => error,
    }
}
