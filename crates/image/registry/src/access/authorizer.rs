//! Interface for external sources of users and permissions. The daemon implements it for the cluster's users.

use std::fmt::Debug;
use std::net::IpAddr;

use futures_util::future::BoxFuture;
use http::StatusCode;

use crate::problem::Problem;

/// An external source of users and permissions. If the registry's own settings do not decide whether a
/// request is allowed, the authorizer decides. If the registry's settings do decide, the authorizer is only
/// notified of the request.
pub trait ExternalAuthorizer: Debug + Send + Sync {
    /// Returns whether the external authorizer has any users. Without users, only the registry's own
    /// authentication settings apply.
    fn has_users(&self) -> bool;

    /// Authorizes a request, or returns the reason for denying it.
    fn admit<'a>(
        &'a self,
        knock: AccessRequest<'a>,
    ) -> BoxFuture<'a, Result<Box<dyn Authorization>, Problem>>;
}

/// The permissions of an authorized request.
pub trait Authorization: Send + Sync {
    /// Returns whether the client may read `repository`.
    fn sees(&self, repository: &str) -> bool;

    /// Records the response status once the request completes.
    fn end(&self, status: StatusCode);
}

/// Full access, for requests that bypass the external authorizer.
pub(crate) struct Unrestricted;

impl Authorization for Unrestricted {
    fn sees(&self, _: &str) -> bool {
        true
    }

    fn end(&self, _: StatusCode) {}
}

/// A request submitted to an [`ExternalAuthorizer`].
pub struct AccessRequest<'a> {
    /// The client's IP address.
    pub peer: IpAddr,
    /// The HTTP method and path.
    pub request: String,
    /// The requested action.
    pub action: AccessAction<'a>,
    /// The client's credentials.
    pub client: Client,
}

/// A requested action, with the repository name where one applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessAction<'a> {
    /// Verify credentials.
    LogIn,
    /// List repositories.
    List,
    /// Read manifests, blobs or tags.
    Pull(&'a str),
    /// Upload a blob.
    Upload(&'a str),
    /// Upload a manifest, which completes a push.
    Push(&'a str),
    /// Delete a manifest or a blob.
    Delete(&'a str),
}

/// The credentials that a client presented.
pub enum Client {
    /// No credentials.
    Anonymous,
    /// A password or token for the external authorizer to verify.
    Password {
        /// The username, which may be empty for a token.
        user: String,
        /// The password or token.
        password: String,
    },
    /// Credentials that the registry has already checked against its own settings.
    Own {
        /// The username, or empty if unknown.
        user: String,
        /// The method that checked the credentials: `htpasswd` or `issuer`.
        by: &'static str,
        /// The reason for denial, or `None` if access was granted.
        refusal: Option<Problem>,
    },
}
