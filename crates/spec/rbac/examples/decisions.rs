//! Benchmarks authorization, including user lookup, with 1,000 users and 10,000 grants. Run with
//! `cargo xtask bench decisions`.

use gantry_rbac::record::{Entry, Group, Record, User};
use gantry_rbac::{Grant, Identity, Kind, Labels, Operation, Policy, Verb};
use jiff::Timestamp;
use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

const USERS: usize = 1000;
const GRANTS: usize = 10_000;

fn grants(numbers: Range<usize>) -> Vec<Grant> {
    let text = |number: usize| match number % 3 {
        0 => format!("deployer,label=env=prod,label=team={number}"),
        1 => format!("read,logs,exec,kind=container,name=app{number}-*"),
        _ => format!("operator,name=box{number}"),
    };
    numbers.map(|number| text(number).parse().expect("a grant")).collect()
}

fn measure(title: &str, records: impl Iterator<Item = Record>) {
    let entry = |record: Record| {
        Arc::new(Entry { key: record.key(), version: 1, created_at: Timestamp::UNIX_EPOCH, record })
    };
    let (entries, begun): (Vec<_>, _) = (records.map(entry).collect(), Instant::now());
    let policy = Policy::new(entries);
    let compiled = begun.elapsed();
    let mut allowed = 0;
    let decide = |round: usize| {
        // Half of these numbers match no grant.
        let number = round * 7919 % (2 * GRANTS);
        let others = (0..10).map(|other| (format!("com.example.label{other}"), "value".to_owned()));
        let labels: Labels =
            others.chain([("env".into(), "prod".into()), ("team".into(), number.to_string())]).collect();
        let (name, user) =
            (format!("app{number}-web"), Identity::User(format!("user{}", number / 10 % USERS)));
        let begun = Instant::now();
        let rights = policy.permissions(black_box(&user), Timestamp::UNIX_EPOCH).expect("a user");
        allowed += usize::from(rights.allow(&Operation::new(Verb::Exec, Kind::Container, &name, &labels)));
        begun.elapsed()
    };
    let mut times: Vec<_> = (0..200_000).map(decide).collect();
    times.sort_unstable();
    let (median, slow) = (times[times.len() / 2], times[times.len() * 99 / 100]);
    println!(
        "{title}: median {median:?}, p99 {slow:?} (goal: 20 µs), {allowed} of {} requests allowed; \
         compiling the policy takes {compiled:.1?}",
        times.len()
    );
}

fn main() {
    let user = |number: usize| User { name: format!("user{number}"), ..User::default() };
    measure(
        "ten grants for each user",
        (0..USERS).map(|at| User { grants: grants(at * 10..at * 10 + 10), ..user(at) }.into()),
    );
    let group = Group { name: "all".into(), grants: grants(0..GRANTS), ..Group::default() };
    let members = (0..USERS).map(|at| User { groups: ["all".to_owned()].into(), ..user(at) }.into());
    measure("all grants for all users", members.chain([group.into()]));
}
