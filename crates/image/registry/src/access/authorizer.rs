//! The warden: somebody else who has users and rights for the registry. The daemon is one, for the users of its cluster.

use std::fmt::Debug;
use std::net::IpAddr;

use futures_util::future::BoxFuture;
use http::StatusCode;

use crate::problem::Problem;

/// Decides about the requests that the registry's own settings leave open, and hears of the others.
pub trait ExternalAuthorizer: Debug + Send + Sync {
    /// Whether it has users now. Without them, the registry's own settings alone decide.
    fn has_users(&self) -> bool;

    /// Lets a request in, or says why not.
    fn admit<'a>(
        &'a self,
        knock: AccessRequest<'a>,
    ) -> BoxFuture<'a, Result<Box<dyn Authorization>, Problem>>;
}

/// A request that was let in.
pub trait Authorization: Send + Sync {
    /// Whether its client may read a repository.
    fn sees(&self, repository: &str) -> bool;

    /// Hears how it has ended.
    fn end(&self, status: StatusCode);
}

/// The pass of a request that no warden has to know about.
pub(crate) struct Unrestricted;

impl Authorization for Unrestricted {
    fn sees(&self, _: &str) -> bool {
        true
    }

    fn end(&self, _: StatusCode) {}
}

/// A request, as a warden sees it.
pub struct AccessRequest<'a> {
    /// Where it comes from.
    pub peer: IpAddr,
    /// Its method and path.
    pub request: String,
    /// What it wants.
    pub action: AccessAction<'a>,
    /// Who wants that.
    pub client: Client,
}

/// What a request wants, with the name of its repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessAction<'a> {
    /// To learn whether its credentials are right.
    LogIn,
    /// The names of repositories.
    List,
    /// Manifests, blobs or tags.
    Pull(&'a str),
    /// To send a blob.
    Upload(&'a str),
    /// To send a manifest, which ends a push.
    Push(&'a str),
    /// To remove a manifest or a blob.
    Delete(&'a str),
}

/// What a client has shown.
pub enum Client {
    /// Nothing.
    Anonymous,
    /// A password or a token for the warden. A token needs no user.
    Password {
        /// The name that it gives.
        user: String,
        /// The secret.
        password: String,
    },
    /// Credentials about which the registry's own settings have decided.
    Own {
        /// Its name, if the settings know that.
        user: String,
        /// Which setting: `htpasswd` or `issuer`.
        by: &'static str,
        /// Why it is refused, if it is.
        refusal: Option<Problem>,
    },
}
