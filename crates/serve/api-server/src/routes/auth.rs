//! The endpoints for users, groups, roles, providers, tokens and scoped sockets
//! (docs/guides/access-control.md).

mod access_review;
mod audit;
mod invitations;
mod providers;
mod records;
mod sockets;
mod teams;
mod tokens;
mod users;

use crate::routing::Routes;
use gantry_endpoints::auth::{
    CreateGroup, CreateRole, InspectGroup, InspectProvider, InspectRole, InspectUser, ListGroups,
    ListProviders, ListRoles, ListUsers, RemoveInvitation, RemoveProvider, RemoveRole, UpdateGroup,
    UpdateRole, UpdateUser,
};
use gantry_rbac::record::{Group, Invitation, Provider, Role, User};
use records::{create, inspect, list, remove, update};

pub(super) fn routes() -> Routes {
    Routes::default()
        .endpoint(|daemon, _: ListUsers| list::<User>(daemon))
        .endpoint(users::create)
        .endpoint(|daemon, it: InspectUser| inspect::<User>(daemon, it.name))
        .endpoint(|daemon, audit, it: UpdateUser| update(daemon, audit, it.name, it.version, it.body))
        .endpoint(users::remove)
        .endpoint(users::set_password)
        .endpoint(users::enable_totp)
        .endpoint(users::disable_totp)
        .endpoint(invitations::list)
        .endpoint(invitations::create)
        .endpoint(|daemon, audit, it: RemoveInvitation| remove::<Invitation>(daemon, audit, it.name))
        .endpoint(invitations::accept)
        .endpoint(teams::list)
        .endpoint(teams::create)
        .endpoint(teams::inspect)
        .endpoint(teams::update)
        .endpoint(teams::remove)
        .endpoint(|daemon, _: ListGroups| list::<Group>(daemon))
        .endpoint(|daemon, audit, it: CreateGroup| create(daemon, audit, it.body))
        .endpoint(|daemon, it: InspectGroup| inspect::<Group>(daemon, it.name))
        .endpoint(|daemon, audit, it: UpdateGroup| update(daemon, audit, it.name, it.version, it.body))
        .endpoint(users::remove_group)
        .endpoint(|daemon, _: ListRoles| list::<Role>(daemon))
        .endpoint(|daemon, audit, it: CreateRole| create(daemon, audit, it.body))
        .endpoint(|daemon, it: InspectRole| inspect::<Role>(daemon, it.name))
        .endpoint(|daemon, audit, it: UpdateRole| update(daemon, audit, it.name, it.version, it.body))
        .endpoint(|daemon, audit, it: RemoveRole| remove::<Role>(daemon, audit, it.name))
        .endpoint(|daemon, _: ListProviders| list::<Provider>(daemon))
        .endpoint(providers::create)
        .endpoint(|daemon, it: InspectProvider| inspect::<Provider>(daemon, it.name))
        .endpoint(providers::update)
        .endpoint(|daemon, audit, it: RemoveProvider| remove::<Provider>(daemon, audit, it.name))
        .endpoint(sockets::list)
        .endpoint(sockets::create)
        .endpoint(sockets::inspect)
        .endpoint(sockets::update)
        .endpoint(sockets::remove)
        .endpoint(tokens::list)
        .endpoint(tokens::create)
        .endpoint(tokens::remove)
        .endpoint(tokens::login)
        .endpoint(providers::begin)
        .endpoint(providers::finish)
        .endpoint(access_review::whoami)
        .endpoint(access_review::can_i)
        .endpoint(audit::read)
}
