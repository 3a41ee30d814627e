//! The endpoints for users, groups, roles, providers, tokens and scoped sockets (docs/rights.md).

mod access_review;
mod audit;
mod providers;
mod records;
mod sockets;
mod tokens;
mod users;

use crate::routing::{Routes, delete, get, post, put};
use gantry_rbac::record::{Group, Provider, Role, User};
use records::{create, inspect, list, remove, update};

/// The endpoints.
pub(super) fn routes() -> Routes {
    Routes::default()
        .route("/gantry/users", get(list::<User>).post(users::create))
        .route("/gantry/users/{name}", get(inspect::<User>).put(update::<User>).delete(users::remove))
        .route("/gantry/users/{name}/password", put(users::set_password))
        .route("/gantry/groups", get(list::<Group>).post(create::<Group>))
        .route(
            "/gantry/groups/{name}",
            get(inspect::<Group>).put(update::<Group>).delete(users::remove_group),
        )
        .route("/gantry/roles", get(list::<Role>).post(create::<Role>))
        .route("/gantry/roles/{name}", get(inspect::<Role>).put(update::<Role>).delete(remove::<Role>))
        .route("/gantry/providers", get(list::<Provider>).post(providers::create))
        .route(
            "/gantry/providers/{name}",
            get(inspect::<Provider>).put(providers::update).delete(remove::<Provider>),
        )
        .route("/gantry/sockets", get(sockets::list).post(sockets::create))
        .route("/gantry/sockets/{name}", get(sockets::inspect).put(sockets::update).delete(sockets::remove))
        .route("/gantry/tokens", get(tokens::list).post(tokens::create))
        .route("/gantry/tokens/{name}", delete(tokens::remove))
        .route("/gantry/login", post(tokens::login))
        .route("/gantry/login/begin", post(providers::begin))
        .route("/gantry/login/finish", post(providers::finish))
        .route("/gantry/whoami", get(access_review::whoami))
        .route("/gantry/can-i", get(access_review::can_i))
        .route("/gantry/audit", get(audit::read))
}
