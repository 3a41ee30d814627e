//! Why an operation on images failed, in Docker's words if Docker's clients know them.

use std::error::Error as StdError;
use std::path::PathBuf;

use gantry_http_client::Error as HttpError;
use gantry_model::digest::{Digest, ImageId};
use gantry_model::reference::InvalidReference;

use crate::catalog::CatalogError;
use crate::client::ClientError;
use crate::content::ContentError;
use crate::layer::LayerError;

mod signature;

pub(crate) use signature::{InvalidPolicy, KeyFileError, RuleError, UnsupportedKey};
pub use signature::{PolicyError, SignatureError};

/// Result of an operation on images.
pub type Result<T> = std::result::Result<T, Error>;

/// An operation on images that failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no such image.
    #[error("No such image: {0}")]
    NoSuchImage(String),
    /// An id prefix that several images share.
    #[error("image id {0:?} is ambiguous: several images start with it")]
    Ambiguous(String),
    /// Not an image reference.
    #[error(transparent)]
    Reference(#[from] InvalidReference),
    /// The image lacks a signature, or the rules for that can't be read.
    #[error(transparent)]
    Signature(#[from] SignatureError),
    /// A digest where a name is needed.
    #[error("refusing to create a tag with a digest reference: {0}")]
    TagWithDigest(String),
    /// A name can't be taken away.
    #[error(
        "conflict: unable to remove repository reference \"{reference}\" (must force) - container {container} is \
         using its referenced image {image}"
    )]
    NameInUse {
        /// The name.
        reference: String,
        /// The container, short.
        container: String,
        /// The image, short.
        image: String,
    },
    /// An image can't be deleted.
    #[error("conflict: unable to delete {image} ({}) - {reason}", if *.forcible { "must be forced" } else { "cannot be forced" })]
    ImageInUse {
        /// The image, short.
        image: String,
        /// Whether `force` would do it.
        forcible: bool,
        /// What uses it.
        reason: String,
    },
    /// A registry refused or failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// All tags of a repository were requested, but it has none.
    #[error("repository {0} has no tags")]
    NoTags(String),
    /// No image for the platform.
    #[error(
        "no matching manifest for {wanted} in the manifest list entries of {reference}: it has {offered}"
    )]
    NoMatchingPlatform {
        /// The reference.
        reference: String,
        /// The wanted platform.
        wanted: String,
        /// What there is.
        offered: String,
    },
    /// The local image is for another platform.
    #[error(
        "image with reference {reference} was found but its platform ({found}) does not match the specified platform ({wanted})"
    )]
    OtherPlatform {
        /// The reference.
        reference: String,
        /// The platform of the image.
        found: String,
        /// The wanted platform.
        wanted: String,
    },
    /// A document of an image is bad.
    #[error("{document} of {image} is not valid: {what}")]
    Document {
        /// Manifest, index or configuration.
        document: &'static str,
        /// Of what.
        image: String,
        /// What is wrong.
        what: String,
    },
    /// A layer is bad.
    #[error("layer {layer}")]
    Layer {
        /// The layer.
        layer: String,
        /// The cause.
        #[source]
        source: LayerError,
    },
    /// An archive to load or import is bad.
    #[error("{operation}: {what}")]
    Archive {
        /// What was tried.
        operation: &'static str,
        /// What is wrong.
        what: String,
        /// The cause, if another part failed.
        #[source]
        source: Option<Box<dyn StdError + Send + Sync>>,
    },
    /// The content store failed.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The catalog failed.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// A layer's blob and its folder are both gone.
    #[error("layer {0} of image {1} is missing on disk; pull the image again")]
    LayerMissing(Digest, ImageId),
    /// The folder of a layer that has no blob was changed.
    #[error("layer {} was changed on disk, in {}", .0, .1.display())]
    LayerChanged(Digest, PathBuf),
    /// A layer of an image was removed before the image was recorded.
    #[error("layer {0} was removed meanwhile")]
    NoLayer(Digest),
    /// A container has no root file system here.
    #[error("container {0} has no root file system")]
    NoRootfs(String),
    /// A container has a root file system already.
    #[error("container {0} has a root file system already")]
    RootfsExists(String),
    /// The text is not a container id, so it can't be a folder's name.
    #[error("{0:?} is not a container id")]
    ContainerId(String),
    /// Another process has the store open.
    #[error("image store {} is in use by another process", .0.display())]
    Locked(PathBuf),
    /// The file system refused.
    #[error("{operation} {}", path.display())]
    Io {
        /// What was tried.
        operation: &'static str,
        /// On what.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// A part of the work panicked or was ended with the program.
    #[error("{0} was interrupted")]
    Interrupted(&'static str),
}

/// The kind of refusal; the API chooses the status by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The object is not there (404).
    NotFound,
    /// The state of things forbids it (409).
    Conflict,
    /// The request is wrong (400).
    Invalid,
    /// The registry wants other credentials. For pulls, Docker's API answers 500 instead of 401, and clients
    /// read the message.
    Unauthorized,
    /// The registry can't be reached (500; clients read the message).
    Unavailable,
    /// Anything else (500).
    Internal,
}

impl Error {
    /// What kind of refusal it is.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Error::NoSuchImage(_) | Error::NoMatchingPlatform { .. } | Error::OtherPlatform { .. } => {
                ErrorKind::NotFound
            }
            Error::NoRootfs(_) | Error::NoTags(_) => ErrorKind::NotFound,
            Error::NameInUse { .. } | Error::ImageInUse { .. } | Error::RootfsExists(_) => {
                ErrorKind::Conflict
            }
            Error::Ambiguous(_)
            | Error::Reference(_)
            | Error::TagWithDigest(_)
            | Error::ContainerId(_)
            | Error::Archive { .. } => ErrorKind::Invalid,
            Error::Client(error) => error.kind(),
            Error::Content(ContentError::Missing(_)) => ErrorKind::NotFound,
            _ => ErrorKind::Internal,
        }
    }

    pub(crate) fn io(
        operation: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(std::io::Error) -> Error {
        let path = path.into();
        move |source| Error::Io { operation, path, source }
    }

    pub(crate) fn archive(operation: &'static str, what: impl Into<String>) -> Error {
        Error::Archive { operation, what: what.into(), source: None }
    }

    pub(crate) fn archive_because(
        operation: &'static str,
        what: impl Into<String>,
        source: impl Into<Box<dyn StdError + Send + Sync>>,
    ) -> Error {
        Error::Archive { operation, what: what.into(), source: Some(source.into()) }
    }
}

impl ClientError {
    /// What kind of refusal it is.
    pub fn kind(&self) -> ErrorKind {
        match self {
            ClientError::NotFound { .. } | ClientError::Denied { .. } | ClientError::NoBlob { .. } => {
                ErrorKind::NotFound
            }
            ClientError::Login { .. } => ErrorKind::Unauthorized,
            ClientError::Address(_) => ErrorKind::Invalid,
            ClientError::Http(
                HttpError::Connect { .. } | HttpError::Broken { .. } | HttpError::Timeout { .. },
            ) => ErrorKind::Unavailable,
            _ => ErrorKind::Internal,
        }
    }
}

impl From<HttpError> for Error {
    fn from(error: HttpError) -> Self {
        ClientError::from(error).into()
    }
}
