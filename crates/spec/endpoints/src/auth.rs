//! Users, teams, groups, roles, OpenID Connect providers, scoped sockets, tokens and the audit log
//! (docs/guides/access-control.md).

use crate::content::{Empty, Json};
use gantry_api::filters::Filters;
use gantry_rbac::api::{
    AcceptedInvitation, AccessReview, BothFactors, IssuedInvitation, IssuedToken, Login, NewInvitation,
    NewPassword, NewToken, NewTotp, NewUser, RecordView, Whoami,
};
use gantry_rbac::audit::AuditPage;
use gantry_rbac::record::{Group, Invitation, Provider, Role, Socket, Team, Token, User};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

endpoints! {
    /// Lists the users.
    ListUsers: GET "/gantry/users" {} -> 200 Json<Vec<RecordView<User>>>, requires All(Read, Rights);

    /// Creates a user.
    CreateUser: POST "/gantry/users" {} body(NewUser) -> 201 Empty, requires All(Create, Rights);

    /// Returns a user.
    InspectUser: GET "/gantry/users/{name}" {
        /// The name of the user.
        name: String,
    } -> 200 Json<RecordView<User>>, requires All(Read, Rights);

    /// Replaces a user.
    UpdateUser: PUT "/gantry/users/{name}" {
        /// The name of the user.
        name: String,
        /// Expected version of the user. The request fails on a mismatch.
        version: Option<u64>,
    } body(User) -> 204 Empty, requires All(Update, Rights);

    /// Removes a user.
    RemoveUser: DELETE "/gantry/users/{name}" {
        /// The name of the user.
        name: String,
        /// Allows removing the last user, which disables RBAC.
        force: bool,
    } -> 204 Empty, requires All(Delete, Rights);

    /// Sets or removes a user's password and revokes the user's sessions.
    SetPassword: PUT "/gantry/users/{name}/password" {
        /// The name of the user.
        name: String,
    } body(NewPassword) -> 204 Empty, requires Handler;

    /// Makes the caller's password login need a one-time code. Returns the recovery codes, only this once.
    EnableTotp: POST "/gantry/users/{name}/totp" {
        /// The name of the user.
        name: String,
    } body(NewTotp) -> 201 Json<Vec<String>>, requires Handler;

    /// Removes a user's second factor and recovery codes.
    DisableTotp: POST "/gantry/users/{name}/totp/disable" {
        /// The name of the user.
        name: String,
    } body(BothFactors) -> 204 Empty, requires Handler;

    /// Lists the invitations that are neither accepted nor expired.
    ListInvitations: GET "/gantry/invitations" {} -> 200 Json<Vec<RecordView<Invitation>>>, requires All(Read, Rights);

    /// Creates an invitation. Its token is returned only once, in this response.
    CreateInvitation: POST "/gantry/invitations" {} body(NewInvitation) -> 201 Json<IssuedInvitation>, requires All(Create, Rights);

    /// Revokes an invitation.
    RemoveInvitation: DELETE "/gantry/invitations/{name}" {
        /// The ID of the invitation.
        name: String,
    } -> 204 Empty, requires All(Delete, Rights);

    /// Uses up an invitation to create a user, and returns a session.
    AcceptInvitation: POST "/gantry/login/invitation" {} body(AcceptedInvitation) -> 200 Json<IssuedToken>, requires Nothing;

    /// Lists the teams, including `default`.
    ListTeams: GET "/gantry/teams" {} -> 200 Json<Vec<RecordView<Team>>>, requires All(Read, Rights);

    /// Creates a team.
    CreateTeam: POST "/gantry/teams" {} body(Team) -> 201 Empty, requires All(Create, Rights);

    /// Returns a team.
    InspectTeam: GET "/gantry/teams/{name}" {
        /// The name of the team.
        name: String,
    } -> 200 Json<RecordView<Team>>, requires Nothing;

    /// Replaces a team.
    UpdateTeam: PUT "/gantry/teams/{name}" {
        /// The name of the team.
        name: String,
        /// Expected version of the team. The request fails on a mismatch.
        version: Option<u64>,
    } body(Team) -> 204 Empty, requires All(Update, Rights);

    /// Removes a team. Fails while it owns a cluster object, or a grant names it.
    RemoveTeam: DELETE "/gantry/teams/{name}" {
        /// The name of the team.
        name: String,
    } -> 204 Empty, requires All(Delete, Rights);

    /// Lists the groups.
    ListGroups: GET "/gantry/groups" {} -> 200 Json<Vec<RecordView<Group>>>, requires All(Read, Rights);

    /// Creates a group.
    CreateGroup: POST "/gantry/groups" {} body(Group) -> 201 Empty, requires All(Create, Rights);

    /// Returns a group.
    InspectGroup: GET "/gantry/groups/{name}" {
        /// The name of the group.
        name: String,
    } -> 200 Json<RecordView<Group>>, requires All(Read, Rights);

    /// Replaces a group.
    UpdateGroup: PUT "/gantry/groups/{name}" {
        /// The name of the group.
        name: String,
        /// Expected version of the group. The request fails on a mismatch.
        version: Option<u64>,
    } body(Group) -> 204 Empty, requires All(Update, Rights);

    /// Removes a group.
    RemoveGroup: DELETE "/gantry/groups/{name}" {
        /// The name of the group.
        name: String,
    } -> 204 Empty, requires All(Delete, Rights);

    /// Lists the roles.
    ListRoles: GET "/gantry/roles" {} -> 200 Json<Vec<RecordView<Role>>>, requires Nothing;

    /// Creates a role.
    CreateRole: POST "/gantry/roles" {} body(Role) -> 201 Empty, requires All(Create, Rights);

    /// Returns a role.
    InspectRole: GET "/gantry/roles/{name}" {
        /// The name of the role.
        name: String,
    } -> 200 Json<RecordView<Role>>, requires Nothing;

    /// Replaces a role.
    UpdateRole: PUT "/gantry/roles/{name}" {
        /// The name of the role.
        name: String,
        /// Expected version of the role. The request fails on a mismatch.
        version: Option<u64>,
    } body(Role) -> 204 Empty, requires All(Update, Rights);

    /// Removes a role.
    RemoveRole: DELETE "/gantry/roles/{name}" {
        /// The name of the role.
        name: String,
    } -> 204 Empty, requires All(Delete, Rights);

    /// Lists the OpenID Connect providers.
    ListProviders: GET "/gantry/providers" {} -> 200 Json<Vec<RecordView<Provider>>>, requires All(Read, Rights);

    /// Creates an OpenID Connect provider.
    CreateProvider: POST "/gantry/providers" {} body(Provider) -> 201 Empty, requires All(Create, Rights);

    /// Returns an OpenID Connect provider.
    InspectProvider: GET "/gantry/providers/{name}" {
        /// The name of the OpenID Connect provider.
        name: String,
    } -> 200 Json<RecordView<Provider>>, requires All(Read, Rights);

    /// Replaces an OpenID Connect provider. Its name and its issuer cannot change.
    UpdateProvider: PUT "/gantry/providers/{name}" {
        /// The name of the OpenID Connect provider.
        name: String,
        /// Expected version of the provider. The request fails on a mismatch.
        version: Option<u64>,
    } body(Provider) -> 204 Empty, requires All(Update, Rights);

    /// Removes an OpenID Connect provider.
    RemoveProvider: DELETE "/gantry/providers/{name}" {
        /// The name of the OpenID Connect provider.
        name: String,
    } -> 204 Empty, requires All(Delete, Rights);

    /// Lists the scoped sockets.
    ListSockets: GET "/gantry/sockets" {} -> 200 Json<Vec<RecordView<Socket>>>, requires Nothing;

    /// Creates a scoped socket.
    CreateSocket: POST "/gantry/sockets" {} body(Socket) -> 201 Json<RecordView<Socket>>, requires Handler;

    /// Returns a scoped socket.
    InspectSocket: GET "/gantry/sockets/{name}" {
        /// The name of the scoped socket.
        name: String,
    } -> 200 Json<RecordView<Socket>>, requires Nothing;

    /// Replaces a scoped socket.
    UpdateSocket: PUT "/gantry/sockets/{name}" {
        /// The name of the scoped socket.
        name: String,
        /// Expected version of the scoped socket. The request fails on a mismatch.
        version: Option<u64>,
    } body(Socket) -> 204 Empty, requires Handler;

    /// Removes a scoped socket.
    RemoveSocket: DELETE "/gantry/sockets/{name}" {
        /// The name of the scoped socket.
        name: String,
    } -> 204 Empty, requires Handler;

    /// Lists the tokens and sessions that the client may see.
    ListTokens: GET "/gantry/tokens" {
        /// Lists only this user's tokens and sessions.
        user: Option<String>,
    } -> 200 Json<Vec<RecordView<Token>>>, requires Nothing;

    /// Creates a token. The secret is returned only once, in this response.
    CreateToken: POST "/gantry/tokens" {} body(NewToken) -> 201 Json<IssuedToken>, requires Handler;

    /// Revokes a token or a session.
    RemoveToken: DELETE "/gantry/tokens/{name}" {
        /// The ID of the token.
        name: String,
    } -> 204 Empty, requires Handler;

    /// Logs in with a password, and returns a session.
    PasswordLogin: POST "/gantry/login" {} body(Login) -> 200 Json<IssuedToken>, requires Nothing;

    /// Starts a login with an OpenID Connect provider.
    BeginLogin: POST "/gantry/login/begin" {} body(ProviderLogin) -> 200 Json<PendingLogin>, requires Nothing;

    /// Completes a login with an OpenID Connect provider and returns a session.
    FinishLogin: POST "/gantry/login/finish" {} body(LoginCallback) -> 200 Json<IssuedToken>, requires Nothing;

    /// Returns the caller's identity and grants.
    GetIdentity: GET "/gantry/whoami" {} -> 200 Json<Whoami>, requires Nothing;

    /// Checks whether access control would allow an operation, without performing it.
    ReviewAccess: GET "/gantry/can-i" {
        /// The verb, such as `update`.
        verb: String,
        /// The kind of object, such as `service`.
        kind: String,
        /// The name of the object.
        name: Option<String>,
        /// The object's labels, each as `KEY=VALUE`. Defaults to the labels of the existing object.
        label: Vec<String>,
        /// Checks this user's permissions instead of the caller's.
        user: Option<String>,
        /// Checks this scoped socket's permissions instead of the caller's.
        socket: Option<String>,
    } -> 200 Json<AccessReview>, requires Nothing;

    /// Returns the most recent audit log entries. On a manager, the result covers all nodes.
    ReadAuditLog: GET "/gantry/audit" {
        /// Returns only entries from this time onward. Accepts an RFC 3339 time, a Unix timestamp in seconds,
        /// or a relative duration such as `10m`.
        since: Option<String>,
        /// Returns only entries up to this time. Accepts the same formats as `since`.
        until: Option<String>,
        /// The maximum number of entries: 100 by default, and at most 100,000.
        limit: Option<usize>,
        /// Filters by `user`, `verb`, `kind`, `name`, `node` and `outcome`.
        filters: Filters,
        /// Returns only this node's entries.
        local: bool,
    } -> 200 Json<AuditPage>, requires All(Read, Audit);
}

/// A request to log in with an OpenID Connect provider.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProviderLogin {
    /// The name of the provider.
    pub provider: String,
    /// URI to which the provider redirects the browser: `http://127.0.0.1:PORT/…`.
    #[serde(rename = "RedirectURI")]
    pub redirect: String,
}

/// A login that is waiting for the provider's redirect.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PendingLogin {
    /// The URL to open in the browser.
    #[serde(rename = "URL")]
    pub url: String,
    /// Expected value of the redirect's `state` parameter.
    pub state: String,
    /// A secret that the client needs to finish the login.
    pub ticket: String,
}

/// A login ticket and the parameters from the provider's redirect.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct LoginCallback {
    /// The ticket that was returned when the login started.
    pub ticket: String,
    /// The redirect's `state` parameter.
    pub state: String,
    /// The redirect's `code` parameter.
    pub code: String,
    /// The redirect's `iss` parameter.
    pub issuer: String,
}
