//! The roles that always exist, and the table of what they may do.

use crate::record::Role;
use crate::rules::{Roles, Rules};
use crate::{Grant, Kind, Operation, Verb};
use std::fmt::Write;
use std::sync::Arc;

/// The role that may do everything.
pub const ADMINISTRATOR: &str = "administrator";

/// The built-in roles. Each may do all that the one before may.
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
        role("viewer", "looks, and reads logs", grant(&[Verb::Read, Verb::Logs], &[])),
        role(
            "operator",
            "also starts, stops, scales and enters what is there",
            grant(&[Verb::Read, Verb::Logs, Verb::Operate, Verb::Exec], &[]),
        ),
        role("deployer", "also creates, changes and removes it", grant(Verb::ALL, &[])),
        role(ADMINISTRATOR, "may do everything, as root", grant(Verb::ALL, Kind::ALL)),
    ]
}

/// These roles and the built-in ones, made ready for decisions.
pub(crate) fn compiled<'r>(own: impl IntoIterator<Item = &'r Role>) -> Roles {
    let one = |role: &Role| (role.name.clone(), Arc::new(Rules::from_grants(&role.grants, &Roles::new())));
    let mut roles: Roles = own.into_iter().map(one).collect();
    roles.extend(built_in().iter().map(one));
    roles
}

/// The tables of docs/rights.md: the verbs, and for each kind and verb the first built-in role that has the right.
pub fn table() -> String {
    let mut text = "| verb | what it allows |\n|---|---|\n".to_owned();
    for verb in Verb::ALL {
        let _infallible = writeln!(text, "| `{verb}` | {} |", verb.meaning());
    }
    let head: String = Verb::ALL.iter().map(|verb| format!(" {verb} |")).collect();
    let _infallible =
        writeln!(text, "\n| kind |{head} what it is |\n|{}", "---|".repeat(Verb::ALL.len() + 2));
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
