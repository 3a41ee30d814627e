//! Tests of authorization and edits through the crate's public API.

use gantry_rbac::edit::{self, EditError, Step};
use gantry_rbac::policy::AuthnError;
use gantry_rbac::record::{
    Entry, Group, Origin, Password, Provider, Record, Role, Socket, Team, Token, User,
};
use gantry_rbac::{Grant, Identity, Kind, Labels, Operation, Permissions, Policy, Verb, role};
use jiff::{SignedDuration, Timestamp};
use proptest::prelude::*;
use std::sync::Arc;

const NOW: Timestamp = Timestamp::UNIX_EPOCH;

fn grants(text: &str) -> Vec<Grant> {
    text.split_whitespace().map(|grant| grant.parse().unwrap()).collect()
}

fn labels(text: &str) -> Labels {
    text.split_whitespace()
        .filter_map(|pair| pair.split_once('='))
        .map(|(key, value)| (key.into(), value.into()))
        .collect()
}

fn user(name: &str, granted: &str) -> User {
    User { name: name.into(), grants: grants(granted), ..User::default() }
}

fn token(name: &str, user: &str, session: bool) -> Token {
    Token {
        name: name.into(),
        user: user.into(),
        session,
        expires_at: NOW + SignedDuration::from_hours(1),
        ..Token::default()
    }
}

/// An in-memory model of the leader's store.
struct Store {
    policy: Policy,
    index: u64,
    now: Timestamp,
}

impl Store {
    fn with(records: impl IntoIterator<Item = Record>) -> Self {
        let mut store = Self { policy: Policy::default(), index: 0, now: NOW };
        store
            .edit([user("admin", "administrator").into()].into_iter().chain(records).map(Step::Create))
            .unwrap();
        store
    }

    fn edit(&mut self, steps: impl IntoIterator<Item = Step>) -> Result<(), EditError> {
        let outcome = edit::apply(&self.policy, &Vec::from_iter(steps), self.now)?;
        let mut entries = self.policy.entries().clone();
        self.index += 1;
        entries.retain(|key, _| !outcome.remove.contains(key));
        entries.extend(
            outcome
                .put
                .into_iter()
                .map(|entry| (entry.key.clone(), Arc::new(Entry { version: self.index, ..entry }))),
        );
        self.policy = Policy::new(entries.into_values());
        Ok(())
    }

    fn refusal(&mut self, step: Step) -> String {
        self.edit([step]).unwrap_err().to_string()
    }

    fn permissions(&self, identity: Identity) -> Result<Permissions, AuthnError> {
        self.policy.permissions(&identity, self.now)
    }

    fn keys(&self) -> Vec<&str> {
        self.policy.entries().keys().map(String::as_str).collect()
    }
}

fn permissions(granted: &str) -> Permissions {
    Store::with([user("u", granted).into()]).permissions(Identity::User("u".into())).unwrap()
}

#[test]
fn the_table_of_the_documents_is_the_codes() {
    let table = role::table();
    assert!(
        include_str!("../../../../docs/reference/permissions.md").contains(&table),
        "docs/reference/permissions.md needs `gantry role table`:\n{table}"
    );
}

#[test]
fn only_an_administrator_has_anything_of_the_host_or_the_cluster() {
    for granted in ["deployer", "all", "all,label=team=a operator viewer"] {
        let rights = permissions(granted);
        for kind in Kind::ALL.iter().filter(|kind| !kind.is_workload()) {
            for verb in Verb::ALL {
                let is_shown =
                    *verb == Verb::Read && matches!(kind, Kind::Node | Kind::Setting | Kind::System);
                assert_eq!(rights.reach(*verb, *kind), is_shown, "{granted}: {verb} {kind}");
            }
        }
    }
}

fn team(name: &str, allow: &str) -> Record {
    Team { name: name.into(), allow: grants(allow), ..Team::default() }.into()
}

fn of_team(name: &str) -> Labels {
    if name == "default" { Labels::new() } else { labels(&format!("gantry.team={name}")) }
}

#[test]
fn a_role_in_a_team_covers_its_objects_and_nothing_that_spans_teams() {
    for own in ["default", "a"] {
        let member = user("u", &format!("administrator,team={own}"));
        let store = Store::with([team("a", ""), team("b", ""), member.into()]);
        let rights = store.permissions(Identity::User("u".into())).unwrap();
        for other in ["default", "a", "b"] {
            let labels = of_team(other);
            assert_eq!(rights.allow(&Operation::new(Verb::Delete, Kind::Volume, "v", &labels)), own == other);
        }
        assert!(Kind::ALL.iter().all(|kind| !rights.allow(&Operation::on_all(Verb::Update, *kind))));
        let pulled = |verb| rights.allow(&Operation::new(verb, Kind::Image, "postgres:17", &Labels::new()));
        assert_eq!([Verb::Use, Verb::Update].map(pulled), [true, false]);
    }
}

#[test]
fn a_team_uses_only_what_it_owns_or_is_allowed() {
    let allow = "use,kind=host-mount,name=/srv use,kind=network,team=default,name=proxy";
    let store = Store::with([team("a", allow), team("b", ""), user("u", "deployer,team=a").into()]);
    let member = store.permissions(Identity::User("u".into())).unwrap();
    for (kind, name, owner, expected) in [
        (Kind::HostMount, "/srv", "default", [true, true, false]),
        (Kind::HostMount, "/etc", "default", [true, false, false]),
        (Kind::Network, "proxy", "default", [true, true, false]),
        (Kind::Network, "proxy", "b", [false, false, true]),
        (Kind::Secret, "proxy", "default", [true, false, false]),
        (Kind::Secret, "key", "a", [false, true, false]),
        (Kind::Image, "pulled", "default", [true; 3]),
        (Kind::Image, "built", "b", [false, false, true]),
        (Kind::Image, "built", "of-another-cluster", [true; 3]),
    ] {
        let labels = of_team(owner);
        let operation = Operation::new(Verb::Use, kind, name, &labels);
        assert_eq!(
            ["default", "a", "b"].map(|it| store.policy.team_may(it, &operation)),
            expected,
            "{operation}"
        );
    }
    let on_proxy = |verb| member.allow(&Operation::new(verb, Kind::Network, "proxy", &Labels::new()));
    assert_eq!([Verb::Read, Verb::Use, Verb::Delete].map(on_proxy), [true, true, false]);
    assert!(!member.allow(&Operation::new(Verb::Use, Kind::HostMount, "/srv", &of_team("a"))));
}

#[test]
fn a_grant_names_only_a_team_that_exists_and_an_allowance_only_what_it_allows() {
    let mut store = Store::with([team("a", ""), user("u", "viewer,team=a").into()]);
    assert!(store.refusal(Step::Set(user("u", "viewer,team=typo").into())).starts_with("no such team: typo"));
    assert_eq!(
        store.refusal(Step::Remove("team/a".into())),
        "cannot remove team a: user u still refers to it, in viewer,team=a. Remove that first"
    );
    for allow in
        ["deployer", "use", "use,kind=secret", "delete,kind=volume,team=default", "use,kind=device,team=a"]
    {
        assert!(store.refusal(Step::Set(team("a", allow))).contains("a team can be allowed only"), "{allow}");
    }
}

#[test]
fn images_without_an_owner_are_shared_but_not_changed() {
    let rights = permissions("deployer,label=team=a");
    let may = |verb, has: &str| rights.allow(&Operation::new(verb, Kind::Image, "web:1", &labels(has)));
    assert_eq!(["", "team=a", "team=b"].map(|has| may(Verb::Use, has)), [true, true, false]);
    assert_eq!(["", "team=a", "team=b"].map(|has| may(Verb::Delete, has)), [false, true, false]);
    assert!(!rights.allow(&Operation::on_all(Verb::Use, Kind::Image)));
}

#[test]
fn a_new_thing_gets_the_labels_of_the_first_grant_that_fits_both_user_and_token() {
    let narrow =
        Token { only: grants("all,label=team=c all,label=team=b,label=env=ci"), ..token("t", "u", false) };
    let store = Store::with([user("u", "deployer,label=team=a deployer,label=team=b").into(), narrow.into()]);
    let complete = |identity, given| {
        store.permissions(identity).unwrap().complete(&Operation::new(
            Verb::Create,
            Kind::Volume,
            "v",
            &labels(given),
        ))
    };
    assert_eq!(complete(Identity::User("u".into()), "x=y"), Some(labels("x=y team=a")));
    assert_eq!(complete(Identity::User("u".into()), "team=b"), Some(labels("team=b")));
    assert_eq!(complete(Identity::User("u".into()), "team=c"), None);
    assert_eq!(complete(Identity::Token("t".into()), ""), Some(labels("env=ci team=b")));
    assert_eq!(complete(Identity::Token("t".into()), "team=a"), None);
}

#[test]
fn tokens_and_sockets_never_have_more_than_their_user_and_end_with_it() {
    let socket = Socket { name: "s".into(), user: "u".into(), only: grants("administrator") };
    let mut store = Store::with([user("u", "viewer").into(), token("t", "u", false).into(), socket.into()]);
    let both = [Identity::Token("t".into()), Identity::Socket("s".into())];
    for rights in both.clone().map(|identity| store.permissions(identity).unwrap()) {
        assert_eq!(
            [Verb::Read, Verb::Delete].map(|verb| rights.allow(&Operation::on_all(verb, Kind::Container))),
            [true, false]
        );
    }
    assert!(matches!(
        store.policy.permissions(&both[0], NOW + SignedDuration::from_hours(1)),
        Err(AuthnError::Expired(_))
    ));
    store.edit([Step::Set(User { disabled: true, ..user("u", "viewer") }.into())]).unwrap();
    assert!(
        both.into_iter().all(|identity| matches!(store.permissions(identity), Err(AuthnError::Disabled(_))))
    );
    store.edit([Step::Remove("user/u".into())]).unwrap();
    assert_eq!(store.keys(), ["user/admin"]);
}

#[test]
fn disabling_a_user_ends_their_sessions_for_good() {
    let tokens = [token("session", "u", true), token("token", "u", false), token("other", "admin", true)];
    let mut store = Store::with([user("u", "viewer").into()].into_iter().chain(tokens.map(Record::from)));
    for disabled in [true, false] {
        store.edit([Step::Set(User { disabled, ..user("u", "viewer") }.into())]).unwrap();
    }
    let works = |id: &str| store.permissions(Identity::Token(id.into())).is_ok();
    assert_eq!(["session", "token", "other"].map(works), [false, true, true]);
}

#[test]
fn no_edit_leaves_the_cluster_without_an_administrator_of_its_own() {
    let mut empty = Store { policy: Policy::default(), index: 0, now: NOW };
    assert!(empty.refusal(Step::Create(user("u", "viewer").into())).contains("needs an administrator first"));
    assert!(
        empty
            .refusal(Step::Create(Provider { name: "p".into(), ..Provider::default() }.into()))
            .contains("needs an administrator")
    );

    let keys = Role { name: "keys".into(), grants: grants("all,kind=rights"), ..Role::default() };
    let group = Group { name: "g".into(), grants: grants("keys"), ..Group::default() };
    let last = User { groups: ["g".to_owned()].into(), ..user("last", "") };
    let guest = User {
        origin: Some(Origin { provider: "p".into(), ..Origin::default() }),
        ..user("guest", "administrator")
    };
    let provider = Provider { name: "p".into(), ..Provider::default() };
    let mut store = Store::with([
        keys.clone().into(),
        group.clone().into(),
        last.clone().into(),
        provider.into(),
        guest.into(),
    ]);
    store.edit([Step::Remove("user/admin".into())]).unwrap();
    for step in [
        Step::Remove("user/last".into()),
        Step::Set(User { disabled: true, ..last }.into()),
        Step::Set(user("last", "administrator,label=team=a").into()),
        Step::Set(Group { grants: grants("viewer"), ..group }.into()),
        Step::Set(Role { grants: grants("read,kind=rights"), ..keys }.into()),
    ] {
        assert!(store.refusal(step.clone()).starts_with("last is the last administrator"), "{step:?}");
    }
    store.edit([Step::Remove("provider/p".into())]).unwrap();
    assert!(store.refusal(Step::Remove("user/last".into())).contains("use --force"));
    assert!(store.edit([Step::NoUsers]).is_err());
    store.edit([Step::Remove("user/last".into()), Step::Reopen]).unwrap();
    store.edit([Step::NoUsers]).unwrap();
    assert!(!store.policy.has_users());
}

#[test]
fn a_record_that_names_what_is_not_there_is_refused() {
    let mut store = Store::with([
        Role { name: "r".into(), grants: grants("read"), ..Role::default() }.into(),
        user("u", "r").into(),
    ]);
    for (step, reason) in [
        (Step::Create(user("v", "raed").into()), "raed is neither a role (viewer"),
        (Step::Remove("role/r".into()), "role r: it is still granted to user u"),
        (Step::Create(User { groups: ["g".to_owned()].into(), ..user("v", "") }.into()), "no such group: g"),
        (Step::Create(token("t", "nobody", false).into()), "no such user: nobody"),
        (Step::Create(user("u", "").into()), "already exists"),
        (Step::Replace(user("u", "").into(), 99), "was modified concurrently"),
        (Step::Create(user("Root", "").into()), "root account"),
        (
            Step::Create(Socket { name: "../x".into(), only: grants("read"), ..Socket::default() }.into()),
            "invalid socket name",
        ),
        (Step::Create(Role { name: "viewer".into(), ..Role::default() }.into()), "built-in role"),
    ] {
        let refusal = store.refusal(step);
        assert!(refusal.contains(reason), "{refusal}");
    }
}

#[test]
fn sessions_end_with_the_password_with_their_time_and_when_there_are_too_many() {
    let mut store = Store::with([token("api", "admin", false).into()]);
    (0..60).for_each(|number| {
        store.edit([Step::Create(token(&format!("s{number}"), "admin", true).into())]).unwrap()
    });
    assert_eq!(store.policy.all::<Token>().count(), 51);
    assert_eq!(["s9", "s10"].map(|id| store.policy.get::<Token>(id).is_some()), [false, true]);
    store.edit([Step::Set(Password { name: "admin".into(), hash: "h".into() }.into())]).unwrap();
    assert_eq!(store.keys(), ["password/admin", "token/api", "user/admin"]);
    store.now += SignedDuration::from_hours(2);
    store.edit([]).unwrap();
    assert_eq!(store.keys(), ["password/admin", "user/admin"]);
}

#[test]
fn a_providers_group_counts_only_where_a_group_names_it() {
    let origin = Origin {
        provider: "p".into(),
        claims: ["dev".to_owned(), "admins".to_owned()].into(),
        ..Origin::default()
    };
    let group = |name: &str, granted, claim: &str| {
        Group { name: name.into(), grants: grants(granted), claims: [claim.to_owned()].into() }.into()
    };
    let store = Store::with([
        Provider { name: "p".into(), ..Provider::default() }.into(),
        group("lookers", "viewer", "p:dev"),
        group("admins", "administrator", "other:admins"),
        User { origin: Some(origin), ..user("u", "") }.into(),
    ]);
    let rights = store.permissions(Identity::User("u".into())).unwrap();
    assert_eq!(
        [Verb::Read, Verb::Delete].map(|verb| rights.allow(&Operation::on_all(verb, Kind::Service))),
        [true, false]
    );
}

fn some_labels() -> impl Strategy<Value = Labels> {
    prop::collection::btree_map("[xy]", "[ab]", 0..3)
}

fn some_grant() -> impl Strategy<Value = Grant> {
    let verbs = prop::collection::btree_set(prop::sample::select(&[Verb::Read, Verb::Delete][..]), 1..3);
    let kinds = prop::collection::btree_set(prop::sample::select(&[Kind::Container, Kind::Image][..]), 0..2);
    let names = prop::collection::btree_set("[ab]{1,2}\\*?", 0..3);
    (verbs, kinds, names, some_labels()).prop_map(|(verbs, kinds, names, labels)| Grant {
        verbs,
        kinds,
        names,
        labels,
        ..Grant::default()
    })
}

proptest! {
    /// Compares the indexed lookup with a naive scan of all grants that follows the documentation.
    #[test]
    fn a_decision_is_that_of_a_plain_reading(
        granted in prop::collection::vec(some_grant(), 0..6),
        verb in prop::sample::select(&[Verb::Read, Verb::Delete][..]),
        kind in prop::sample::select(&[Kind::Container, Kind::Image][..]),
        name in "[ab]{1,3}",
        has in some_labels(),
    ) {
        let is_shared = (verb, kind) == (Verb::Read, Kind::Image);
        let fits = |grant: &Grant| {
            let is = |pattern: &String| pattern.strip_suffix('*').map_or(*pattern == name, |beginning| name.starts_with(beginning));
            grant.verbs.contains(&verb)
                && (grant.kinds.is_empty() || grant.kinds.contains(&kind))
                && (grant.names.is_empty() || grant.names.iter().any(is))
                && grant.labels.iter().all(|(key, value)| has.get(key).map_or(is_shared, |own| own == value))
        };
        let role = Role { name: "r".into(), grants: granted.clone(), ..Role::default() };
        let store = Store::with([role.into(), User { grants: granted.clone(), ..user("u", "") }.into(), user("v", "r").into()]);
        for who in ["u", "v"] {
            let (rights, operation) = (store.permissions(Identity::User(who.into())).unwrap(), Operation::new(verb, kind, &name, &has));
            prop_assert_eq!(rights.allow(&operation), granted.iter().any(fits));
            if let Some(labels) = rights.complete(&operation) {
                let is_allowed = rights.allow(&Operation { labels: &labels, ..operation });
                prop_assert!(is_allowed && has.iter().all(|(key, value)| labels[key] == *value));
            }
        }
    }
}
