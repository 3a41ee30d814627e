//! Finds the permission that a request requires. Undeclared endpoints are restricted to administrators.

pub use gantry_endpoints::permission::Requirement;
use http::Method;
use std::collections::HashMap;
use std::sync::LazyLock;

/// The requirements by route and method.
static REQUIREMENTS: LazyLock<HashMap<(&str, &str), Requirement>> = LazyLock::new(|| {
    gantry_endpoints::operations().map(|it| ((it.route(), it.method), it.requirement)).collect()
});

/// Returns the requirement for a method and matched route pattern.
pub fn requirement(method: &Method, route: &str) -> Requirement {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    REQUIREMENTS.get(&(route, method)).copied().unwrap_or(Requirement::Everything)
}

/// Returns the route patterns that have an explicit requirement.
pub fn paths() -> impl Iterator<Item = &'static str> {
    std::collections::BTreeSet::from_iter(REQUIREMENTS.keys().map(|(route, _)| *route)).into_iter()
}

/// Returns whether a path is accessible without authentication.
pub fn is_public(path: &str) -> bool {
    path == "/_ping" || path == "/gantry/login" || path.starts_with("/gantry/login/")
}

#[cfg(test)]
mod tests {
    use super::Requirement::{All, Any, Everything};
    use super::*;

    #[test]
    fn endpoints_ask_only_for_rights_that_the_documents_list() {
        for operation in gantry_endpoints::operations() {
            if let Any(verb, kind) | All(verb, kind) = operation.requirement {
                assert!(kind.verbs().contains(&verb), "{}", operation.id);
            }
            // Several endpoints can share a route.
            let found = requirement(&operation.method.parse().unwrap(), operation.route());
            assert_eq!(found, operation.requirement, "{}", operation.id);
        }
        assert_eq!(requirement(&Method::PATCH, "/containers/json"), Everything);
        assert_eq!(requirement(&Method::GET, "/new"), Everything);
    }
}
