//! The permission that each endpoint requires. Unlisted endpoints are restricted to administrators.

use crate::resource::ResourceParam;
use gantry_rbac::Verb::{Create, Delete, Exec, Logs, Operate, Read, Update, Use};
use gantry_rbac::{Kind, Verb};
use http::Method;
use std::collections::HashMap;
use std::sync::LazyLock;

/// The permission check that runs before a handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    /// No check. Any authenticated client may call the endpoint.
    Nothing,
    /// The handler checks permissions itself, and the request is audited.
    Handler,
    /// Requires the verb on the resource named in the path.
    On(Verb, ResourceParam),
    /// Requires at least one grant for the verb on this resource kind. A grant that covers only some
    /// resources is enough. The handler must therefore filter its results or make further checks.
    Any(Verb, Kind),
    /// Requires the verb on all resources of the kind.
    All(Verb, Kind),
    /// Requires all permissions.
    Everything,
}

use Requirement::{All, Any, Everything, Handler, Nothing, On};

/// The permission that each route requires. Each key lists an HTTP method (`*` for any method) and then one
/// or more path patterns, separated by spaces.
const TABLE: &[(&str, Requirement)] = &[
    ("GET /_ping /version /info /gantry/openapi.json /gantry/schedule /gantry/whoami /gantry/can-i", Nothing),
    // Events are filtered individually, and a tunnel's target node does its own authorization.
    ("GET /events", Nothing),
    ("POST /gantry/nodes/{id}/connect /gantry/login /gantry/login/begin /gantry/login/finish", Nothing),
    ("POST /gantry/login/invitation", Nothing),
    ("GET /containers/json /gantry/pods/containers", Any(Read, Kind::Container)),
    ("POST /containers/create /gantry/services/containers", Any(Create, Kind::Container)),
    // The body carries its own secrets, and the container goes through normal admission.
    ("POST /gantry/services/containers/forwarded", Any(Create, Kind::Container)),
    ("POST /containers/prune", Any(Delete, Kind::Container)),
    (
        "GET /containers/{id}/json /containers/{id}/top /containers/{id}/stats /containers/{id}/changes",
        On(Read, ResourceParam::Container),
    ),
    ("GET /containers/{id}/{alias}/json", Nothing),
    ("POST /containers/{id}/wait", On(Read, ResourceParam::Container)),
    // The guard requires `exec` instead if stdin is attached.
    ("* /containers/{id}/logs /containers/{id}/attach", On(Logs, ResourceParam::Container)),
    (
        "POST /containers/{id}/start /containers/{id}/stop /containers/{id}/restart /containers/{id}/kill",
        On(Operate, ResourceParam::Container),
    ),
    (
        "POST /containers/{id}/pause /containers/{id}/unpause /containers/{id}/resize",
        On(Operate, ResourceParam::Container),
    ),
    (
        "* /containers/{id}/exec /containers/{id}/export /containers/{id}/archive /containers/{id}/attach/ws",
        On(Exec, ResourceParam::Container),
    ),
    (
        "* /exec/{id}/start /exec/{id}/resize /gantry/exec/{id}/terminal /exec/{id}/json",
        On(Exec, ResourceParam::Exec),
    ),
    ("GET /gantry/containers/{id}/bundle", On(Exec, ResourceParam::Container)),
    ("POST /gantry/containers/{id}/forward", On(Exec, ResourceParam::Container)),
    ("POST /containers/{id}/update", Handler),
    ("* /containers/{id}/rename /containers/{id}/{alias}", On(Update, ResourceParam::Container)),
    ("DELETE /containers/{id}", On(Delete, ResourceParam::Container)),
    (
        "GET /images/json /images/search /distribution/{*rest} /gantry/signatures /gantry/artifacts",
        Any(Read, Kind::Image),
    ),
    ("POST /auth", Any(Read, Kind::Image)),
    ("GET /images/get", Any(Use, Kind::Image)),
    ("POST /gantry/artifacts", Any(Use, Kind::Image)),
    ("GET /images/{*rest}", Nothing),
    ("POST /images/{*rest}", Any(Use, Kind::Image)),
    ("DELETE /images/{*rest}", Any(Delete, Kind::Image)),
    ("POST /images/prune", Any(Delete, Kind::Image)),
    ("POST /images/create /commit", Any(Create, Kind::Image)),
    // An archive can contain arbitrary names and labels.
    ("POST /images/load", All(Create, Kind::Image)),
    // Each build is admitted and audited individually, because buildx does not show why a connection was
    // rejected.
    ("POST /build /build/cancel /grpc /session /gantry/build /gantry/build/archive", Nothing),
    ("GET /gantry/builder", Nothing),
    ("POST /build/prune", Handler),
    ("GET /volumes", Any(Read, Kind::Volume)),
    ("POST /volumes/create", Any(Create, Kind::Volume)),
    ("POST /volumes/prune", Any(Delete, Kind::Volume)),
    ("GET /volumes/{*name}", On(Read, ResourceParam::Volume)),
    ("DELETE /volumes/{*name}", On(Delete, ResourceParam::Volume)),
    // Draining a cluster volume stops its users, and is the first step of its removal.
    ("PUT /volumes/{*name}", Any(Delete, Kind::Volume)),
    ("GET /gantry/volumes/{name}/snapshots", On(Read, ResourceParam::Volume)),
    ("POST /gantry/volumes/{name}/snapshots /gantry/volumes/{name}/clone", On(Use, ResourceParam::Volume)),
    // A quota counts the size in a service's mount, not that of the volume.
    ("POST /gantry/volumes/{name}/resize", Everything),
    ("DELETE /gantry/volumes/{name}/snapshots/{snapshot}", On(Delete, ResourceParam::Volume)),
    ("POST /gantry/volumes/{name}/snapshots/{snapshot}/restore", On(Delete, ResourceParam::Volume)),
    // A backup can contain arbitrary labels and options.
    ("GET /networks", Any(Read, Kind::Network)),
    ("POST /networks/create", Any(Create, Kind::Network)),
    ("POST /networks/prune", Any(Delete, Kind::Network)),
    ("GET /networks/{id}", On(Read, ResourceParam::Network)),
    ("DELETE /networks/{id}", On(Delete, ResourceParam::Network)),
    ("POST /networks/{id}/connect /networks/{id}/disconnect", Any(Update, Kind::Container)),
    // These also cover jobs, so the handlers determine which kind applies.
    ("GET /services /tasks /gantry/hosts /gantry/ingress/dashboard", Nothing),
    ("POST /services/create /services/{id}/update", Handler),
    ("GET /services/{id}", On(Read, ResourceParam::Service)),
    ("GET /services/{id}/logs", On(Logs, ResourceParam::Service)),
    ("GET /gantry/logs", Any(Logs, Kind::Service)),
    ("DELETE /services/{id}", On(Delete, ResourceParam::Service)),
    ("POST /gantry/services/{id}/promote /gantry/services/{id}/abort", On(Update, ResourceParam::Service)),
    ("GET /gantry/plans /gantry/backups /gantry/images", Any(Read, Kind::Service)),
    (
        "GET /gantry/services/{id}/members /gantry/services/{id}/plans /gantry/services/{id}/backups",
        On(Read, ResourceParam::Service),
    ),
    ("POST /gantry/services/{id}/pull", On(Operate, ResourceParam::Service)),
    ("POST /gantry/services/{id}/plans/{name}/{command}", On(Operate, ResourceParam::Service)),
    ("POST /gantry/services/{id}/members/{member}/replace", On(Update, ResourceParam::Service)),
    ("POST /gantry/services/{id}/backups/confirm", On(Update, ResourceParam::Service)),
    ("POST /gantry/services/{id}/backups/verify", On(Operate, ResourceParam::Service)),
    // The handler checks whose backup it is.
    ("POST /gantry/services/{id}/restore", On(Update, ResourceParam::Service)),
    ("GET /gantry/addons /gantry/addons/{name}", Any(Read, Kind::Service)),
    ("POST /gantry/addons/{name}/url", Any(Exec, Kind::Container)),
    ("POST /gantry/backups/init /gantry/backups/recover /gantry/backups/recovery", Everything),
    ("GET /tasks/{id}", On(Read, ResourceParam::Task)),
    ("GET /tasks/{id}/logs", On(Logs, ResourceParam::Task)),
    ("POST /gantry/tasks/{id}/move", On(Operate, ResourceParam::Task)),
    // Read-only. The handler checks the permissions that each real write would need.
    ("POST /gantry/applications/{name}/check", Any(Read, Kind::Service)),
    // An upgrade runs the scripts of the package as root.
    ("PUT /gantry/host/package /gantry/host/actions/{id}", Everything),
    // Reveals which files and devices exist on the host.
    ("POST /gantry/tasks/check", Everything),
    // Can fetch any image from other nodes under any name.
    ("POST /gantry/tasks/images", Everything),
    // Removes any container or volume.
    ("POST /gantry/tasks/cleanup", Everything),
    // These have dry runs. The handlers check the permissions for each write.
    ("POST /gantry/applications/{name}/down /gantry/applications/{name}/rollback", Any(Read, Kind::Service)),
    ("POST /gantry/applications/{name}/stop /gantry/applications/{name}/start", Any(Operate, Kind::Service)),
    (
        "POST /gantry/applications/{name}/restart /gantry/applications/{name}/redeploy",
        Any(Operate, Kind::Service),
    ),
    ("POST /gantry/applications/{name}/transfer", Everything),
    ("GET /gantry/removals/{name}", Any(Read, Kind::Service)),
    ("POST /gantry/settled", Any(Read, Kind::Service)),
    ("GET /gantry/applications/{name}/snapshots", Any(Read, Kind::Service)),
    ("GET /gantry/applications/{name}/releases/{number}/files", Any(Read, Kind::Service)),
    ("GET /gantry/applications/{name} /gantry/applications/{name}/secret-key", Any(Read, Kind::Service)),
    (
        "POST /gantry/applications/{name}/deploy /gantry/applications/{name}/cancel",
        Any(Operate, Kind::Service),
    ),
    ("GET /gantry/jobs", Any(Read, Kind::Job)),
    ("GET /gantry/jobs/{id} /gantry/jobs/{id}/next /gantry/jobs/{id}/runs", On(Read, ResourceParam::Job)),
    ("GET /gantry/jobs/{id}/runs/{run} /gantry/jobs/{id}/runs/{run}/graph", On(Read, ResourceParam::Job)),
    ("GET /gantry/jobs/{id}/runs/{run}/logs", On(Logs, ResourceParam::Job)),
    (
        "POST /gantry/jobs/{id}/run /gantry/jobs/{id}/stop /gantry/jobs/{id}/pause /gantry/jobs/{id}/resume",
        On(Operate, ResourceParam::Job),
    ),
    ("DELETE /gantry/jobs/{id}", On(Delete, ResourceParam::Job)),
    ("GET /secrets", Any(Read, Kind::Secret)),
    ("POST /secrets/create /configs/create", Handler),
    ("GET /secrets/{id}", On(Read, ResourceParam::Secret)),
    ("POST /secrets/{id}/update", On(Update, ResourceParam::Secret)),
    ("DELETE /secrets/{id}", On(Delete, ResourceParam::Secret)),
    ("GET /configs", Any(Read, Kind::Config)),
    ("GET /configs/{id}", On(Read, ResourceParam::Config)),
    ("POST /configs/{id}/update", On(Update, ResourceParam::Config)),
    ("DELETE /configs/{id}", On(Delete, ResourceParam::Config)),
    // Service commands need the full node list, so name and label selectors do not apply.
    ("GET /nodes /nodes/{id}", Any(Read, Kind::Node)),
    ("POST /nodes/{id}/update", Handler),
    ("DELETE /nodes/{id}", All(Delete, Kind::Node)),
    (
        "GET /gantry/classes /gantry/classes/{name} /gantry/quotas /gantry/quotas/{owner}",
        Any(Read, Kind::Setting),
    ),
    ("GET /gantry/maintenance /gantry/maintenance/{name}", Any(Read, Kind::Setting)),
    ("POST /gantry/ingress/check", All(Update, Kind::Setting)),
    ("POST /gantry/classes /gantry/quotas /gantry/maintenance", All(Create, Kind::Setting)),
    (
        "PUT /gantry/classes/{name} /gantry/quotas/{owner} /gantry/maintenance/{name}",
        All(Update, Kind::Setting),
    ),
    (
        "DELETE /gantry/classes/{name} /gantry/quotas/{owner} /gantry/maintenance/{name}",
        All(Delete, Kind::Setting),
    ),
    // Each kind of resource has its own RBAC kind.
    ("GET /gantry/resources /gantry/resources/{kind} /gantry/resources/{kind}/{name}", Nothing),
    ("GET /gantry/operations /gantry/operations/{operation_type}/{name}", Nothing),
    ("PUT /gantry/resources/{kind}/{name}", Handler),
    ("DELETE /gantry/resources/{kind}/{name}", Handler),
    ("POST /gantry/upgrade/finalize", All(Update, Kind::Swarm)),
    // External schedulers can launch arbitrary tasks.
    (
        "* /gantry/schedulers/{name}/subscribe /gantry/schedulers/{name}/accept /gantry/schedulers/{name}/decline",
        Everything,
    ),
    (
        "* /gantry/schedulers/{name}/tasks /gantry/schedulers/{name}/tasks/{task} /gantry/schedulers/{name}/tasks/{task}/kill",
        Everything,
    ),
    ("GET /metrics /system/df /gantry/connections /gantry/gc", All(Read, Kind::System)),
    // Without `system`, the handlers answer only for the workloads that the client may read.
    ("GET /gantry/alerts /gantry/status /gantry/timeline /gantry/history /gantry/history/routes", Nothing),
    ("POST /gantry/channels/{name}/test", Handler),
    ("GET /gantry/volumes", All(Read, Kind::System)),
    ("POST /gantry/diagnostics/network", Everything),
    ("POST /gantry/gc", All(Delete, Kind::System)),
    ("GET /gantry/registry", All(Read, Kind::Repository)),
    ("POST /gantry/registry/prune", All(Delete, Kind::Repository)),
    ("GET /gantry/faults/{name} /gantry/faults/{name}/report /gantry/injections", All(Read, Kind::Fault)),
    // Most clients get an empty list.
    ("GET /gantry/faults", Nothing),
    ("POST /gantry/faults", All(Create, Kind::Fault)),
    ("POST /gantry/faults/{name}/stop /gantry/injections/stop", All(Operate, Kind::Fault)),
    ("DELETE /gantry/faults/{name}", All(Delete, Kind::Fault)),
    // Internal endpoints that managers call on nodes.
    ("* /gantry/tasks/logs", Everything),
    ("PUT /gantry/injections", Everything),
    ("* /gantry/injections/survey /gantry/injections/records/{id} /gantry/moves/{container}", Everything),
    ("GET /plugins /plugins/privileges", All(Read, Kind::Plugin)),
    // `docker inspect` tries this route for every name and relies on a 404.
    ("GET /plugins/{*rest}", Nothing),
    ("POST /plugins/pull /plugins/create", All(Create, Kind::Plugin)),
    ("POST /plugins/{*rest}", All(Update, Kind::Plugin)),
    ("DELETE /plugins/{*rest}", All(Delete, Kind::Plugin)),
    (
        "GET /swarm /swarm/unlockkey /gantry/store /gantry/store/key /gantry/store/backup /gantry/migration",
        All(Read, Kind::Swarm),
    ),
    ("POST /swarm/init", Nothing),
    ("POST /swarm/join /swarm/leave /swarm/update /swarm/unlock", All(Update, Kind::Swarm)),
    ("POST /gantry/store/move /gantry/store/restore /gantry/store/repair", All(Update, Kind::Swarm)),
    (
        "POST /gantry/migration /gantry/migration/plan /gantry/migration/back /gantry/migration/finish",
        All(Update, Kind::Swarm),
    ),
    ("POST /gantry/dashboard/link", Handler),
    ("POST /gantry/dashboard/connect", Nothing),
    // Internal endpoint that managers call on each other.
    ("POST /gantry/dashboard/end", Everything),
    ("* /gantry/dashboard/setup", Everything),
    ("* /containers/{id}/checkpoints /containers/{id}/checkpoints/{name}", Nothing),
    ("GET /gantry/audit", All(Read, Kind::Audit)),
    ("GET /gantry/invitations", All(Read, Kind::Rights)),
    ("POST /gantry/invitations", All(Create, Kind::Rights)),
    ("DELETE /gantry/invitations/{name}", All(Delete, Kind::Rights)),
    ("POST /gantry/users/{name}/totp /gantry/users/{name}/totp/disable", Handler),
    ("GET /gantry/teams", All(Read, Kind::Rights)),
    ("GET /gantry/teams/{name}", Nothing),
    ("POST /gantry/teams", All(Create, Kind::Rights)),
    ("PUT /gantry/teams/{name}", All(Update, Kind::Rights)),
    ("DELETE /gantry/teams/{name}", All(Delete, Kind::Rights)),
    ("GET /gantry/users /gantry/groups /gantry/providers", All(Read, Kind::Rights)),
    ("GET /gantry/users/{name} /gantry/groups/{name} /gantry/providers/{name}", All(Read, Kind::Rights)),
    ("GET /gantry/roles /gantry/roles/{name} /gantry/tokens /gantry/sockets /gantry/sockets/{name}", Nothing),
    ("POST /gantry/users /gantry/groups /gantry/roles /gantry/providers", All(Create, Kind::Rights)),
    (
        "PUT /gantry/users/{name} /gantry/groups/{name} /gantry/roles/{name} /gantry/providers/{name}",
        All(Update, Kind::Rights),
    ),
    (
        "DELETE /gantry/users/{name} /gantry/groups/{name} /gantry/roles/{name} /gantry/providers/{name}",
        All(Delete, Kind::Rights),
    ),
    (
        "* /gantry/users/{name}/password /gantry/tokens /gantry/tokens/{name} /gantry/sockets /gantry/sockets/{name}",
        Handler,
    ),
];

/// `TABLE` indexed by path.
static REQUIREMENTS: LazyLock<HashMap<&str, Vec<(&str, Requirement)>>> = LazyLock::new(|| {
    let mut needs: HashMap<_, Vec<_>> = HashMap::new();
    for (text, need) in TABLE {
        let (method, paths) = text.split_once(' ').unwrap_or_default();
        paths.split(' ').for_each(|path| needs.entry(path).or_default().push((method, *need)));
    }
    needs
});

/// Returns the requirement for a method and matched route pattern.
pub fn requirement(method: &Method, route: &str) -> Requirement {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    let of_route = REQUIREMENTS.get(route).map(Vec::as_slice).unwrap_or_default();
    of_route.iter().find(|(known, _)| [method, "*"].contains(known)).map_or(Everything, |(_, need)| *need)
}

/// Returns the route patterns that have an explicit requirement.
pub fn paths() -> impl Iterator<Item = &'static str> {
    REQUIREMENTS.keys().copied()
}

/// Returns whether a path is accessible without authentication.
pub fn is_public(path: &str) -> bool {
    path == "/_ping" || path == "/gantry/login" || path.starts_with("/gantry/login/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_ask_only_for_rights_that_the_documents_list() {
        for (text, need) in TABLE {
            if let Any(verb, kind) | All(verb, kind) = need {
                assert!(kind.verbs().contains(verb), "{text}");
            }
        }
        assert_eq!(requirement(&Method::PATCH, "/containers/json"), Everything);
        assert_eq!(requirement(&Method::GET, "/new"), Everything);
    }
}
