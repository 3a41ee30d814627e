//! Built-in roles and their permission table.

use crate::record::Role;
use crate::rules::{Roles, Rules};
use crate::{Grant, Kind, Operation, Verb};
use std::fmt::Write;
use std::sync::Arc;

/// Name of the role that has all permissions.
pub const ADMINISTRATOR: &str = "administrator";

/// Returns the built-in roles. Each includes all permissions of the previous one.
pub fn built_in() -> [Role; 4] {
    let grant = |verbs: &[Verb], kinds: &[Kind]| Grant {
        verbs: verbs.iter().copied().collect(),
        kinds: kinds.iter().copied().collect(),
        ..Grant::default()
    };
    let role = |name: &str, description: &str, grant| Role {
        name: name.to_owned(),
        description: description.to_owned(),
        grants: vec![grant],
    };
    [
        role("viewer", "view objects and read logs", grant(&[Verb::Read, Verb::Logs], &[])),
        role(
            "operator",
            "view, start, stop, scale and exec into workloads",
            grant(&[Verb::Read, Verb::Logs, Verb::Operate, Verb::Exec], &[]),
        ),
        role("deployer", "operate, create, update and remove workloads", grant(Verb::ALL, &[])),
        role(ADMINISTRATOR, "full access, equivalent to root", grant(Verb::ALL, Kind::ALL)),
    ]
}

/// Compiles the given roles and the built-in roles.
pub(crate) fn compiled<'r>(own: impl IntoIterator<Item = &'r Role>) -> Roles {
    let one = |role: &Role| (role.name.clone(), Arc::new(Rules::from_grants(&role.grants, &Roles::new())));
    let mut roles: Roles = own.into_iter().map(one).collect();
    roles.extend(built_in().iter().map(one));
    roles
}

/// Renders the Markdown tables in docs/reference/permissions.md: the verbs, and the least privileged built-in
/// role for each kind and verb.
pub fn table() -> String {
    let mut text = "| Verb | Allows |\n|---|---|\n".to_owned();
    for verb in Verb::ALL {
        let _infallible = writeln!(text, "| `{verb}` | {} |", verb.meaning());
    }
    let head: String = Verb::ALL.iter().map(|verb| format!(" {verb} |")).collect();
    let _infallible = writeln!(text, "\n| Kind |{head} Covers |\n|{}", "---|".repeat(Verb::ALL.len() + 2));
    let (roles, rules) = (built_in(), compiled([]));
    for kind in Kind::ALL {
        let cell = |verb: &Verb| {
            let operation = Operation::on_all(*verb, *kind);
            let first =
                roles.iter().find(|role| kind.verbs().contains(verb) && rules[&role.name].allows(&operation));
            first.map_or(" |".to_owned(), |role| format!(" {} |", role.name))
        };
        let cells: String = Verb::ALL.iter().map(cell).collect();
        let _infallible = writeln!(text, "| `{kind}` |{cells} {} |", kind.meaning());
    }
    text
}
