//! Image errors. Messages that Docker clients match use Docker's wording.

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

/// An error from an image operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no such image.
    #[error("No such image: {0}")]
    NoSuchImage(String),
    /// The ID prefix matches multiple images.
    #[error("image ID {0:?} is ambiguous: it matches multiple images")]
    Ambiguous(String),
    /// No other node has provided an image. The reason is that of the last node that was tried.
    #[error("failed to get image {image} from another node: {reason}")]
    NoPeer {
        /// The image's ID, or its name and digest.
        image: String,
        /// What went wrong.
        reason: String,
    },
    /// Other nodes were tried for an image, and then its registry.
    #[error("failed to get the image from other nodes ({reason}), and from the registry")]
    NoSource {
        /// What went wrong with the last node.
        reason: String,
        /// What went wrong with the registry.
        source: Box<Error>,
    },
    /// A credential helper has failed.
    #[error("failed to get credentials for {registry} from {}: {reason}", program.display())]
    CredentialHelper {
        /// The helper's executable.
        program: PathBuf,
        /// The registry's host.
        registry: String,
        /// What went wrong.
        reason: String,
    },
    /// The image reference is invalid.
    #[error(transparent)]
    Reference(#[from] InvalidReference),
    /// Signature verification failed or the signature policy is invalid.
    #[error(transparent)]
    Signature(#[from] SignatureError),
    /// A digest reference was given where a tag is required.
    #[error("refusing to create a tag with a digest reference: {0}")]
    TagWithDigest(String),
    /// A reference cannot be removed because a container uses its image.
    #[error(
        "conflict: unable to remove repository reference \"{reference}\" (must force) - container {container} is \
         using its referenced image {image}"
    )]
    NameInUse {
        /// The reference to remove.
        reference: String,
        /// Short ID of the container.
        container: String,
        /// Short ID of the image.
        image: String,
    },
    /// An image cannot be deleted because it is in use or has multiple names.
    #[error("conflict: unable to delete {image} ({}) - {reason}", if *.forcible { "must be forced" } else { "cannot be forced" })]
    ImageInUse {
        /// Short ID of the image.
        image: String,
        /// Whether a forced removal would succeed.
        forcible: bool,
        /// Description of the conflict.
        reason: String,
    },
    /// A registry request failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// All tags of a repository were requested, but it has none.
    #[error("repository {0} has no tags")]
    NoTags(String),
    /// The index has no manifest for the requested platform.
    #[error(
        "no matching manifest for {wanted} in the manifest list entries of {reference}: it has {offered}"
    )]
    NoMatchingPlatform {
        /// The requested image.
        reference: String,
        /// The requested platform.
        wanted: String,
        /// The available platforms, separated by commas.
        offered: String,
    },
    /// The local image is for another platform.
    #[error(
        "image with reference {reference} was found but its platform ({found}) does not match the \
         specified platform ({wanted})"
    )]
    OtherPlatform {
        /// The requested image.
        reference: String,
        /// The platform of the image.
        found: String,
        /// The requested platform.
        wanted: String,
    },
    /// A manifest, index or config is invalid.
    #[error("{document} of {image} is not valid: {what}")]
    Document {
        /// The kind of document: `manifest`, `index` or `configuration`.
        document: &'static str,
        /// The image that the document belongs to.
        image: String,
        /// Description of the problem.
        what: String,
    },
    /// A layer could not be unpacked or verified.
    #[error("layer {layer}")]
    Layer {
        /// The layer's digest, or a description of its source.
        layer: String,
        /// The underlying error.
        #[source]
        source: LayerError,
    },
    /// An archive is invalid or could not be read or written.
    #[error("{operation}: {what}")]
    Archive {
        /// The operation that failed.
        operation: &'static str,
        /// Description of the problem.
        what: String,
        /// The underlying error, if any.
        #[source]
        source: Option<Box<dyn StdError + Send + Sync>>,
    },
    /// The content store failed.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The catalog failed.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// Both the blob and the directory of a layer are missing.
    #[error("layer {0} of image {1} is missing on disk; pull the image again")]
    LayerMissing(Digest, ImageId),
    /// An unpacked layer was modified on disk, and its original blob is not in the store.
    #[error("layer {} was changed on disk (directory {})", .0, .1.display())]
    LayerChanged(Digest, PathBuf),
    /// A layer of an image was removed before the image was recorded.
    #[error("layer {0} was removed by a concurrent operation")]
    NoLayer(Digest),
    /// The store has no root file system for the container.
    #[error("container {0} has no root file system")]
    NoRootfs(String),
    /// A container has a root file system already.
    #[error("container {0} already has a root file system")]
    RootfsExists(String),
    /// The string is not a container ID and is unsafe to use as a directory name.
    #[error("invalid container ID {0:?}")]
    ContainerId(String),
    /// Another process has the store open.
    #[error("image store {} is in use by another process", .0.display())]
    Locked(PathBuf),
    /// A file system operation failed.
    #[error("{operation} {}", path.display())]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// A background task panicked or was canceled during shutdown.
    #[error("{0} was interrupted")]
    Interrupted(&'static str),
}

/// The category of an error, which determines the API status code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The object does not exist (404).
    NotFound,
    /// The operation conflicts with the current state (409).
    Conflict,
    /// The request is invalid (400).
    Invalid,
    /// The registry rejected the credentials. Docker's API reports this failure of a pull with status 500
    /// rather than 401, so clients recognize the failure by its error message.
    Unauthorized,
    /// The registry is unreachable. The API returns 500, so clients identify this case by the error message.
    Unavailable,
    /// Anything else (500).
    Internal,
}

impl Error {
    /// Returns the error's category.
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
            Error::NoSource { source, .. } => source.kind(),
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
    /// Returns the error's category.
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
