//! Tests of the controller driver: backoff, panics and the end of a term.

use crate::lab::{Machine, Store, WAIT_TIMEOUT, three, until};
use gantry_cluster::controller::{Controller, Step, Term, Watched};
use gantry_cluster::{Error, Result};
use gantry_planner::State;
use jiff::Timestamp;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

/// Flags and counters shared between a test and its controller.
#[derive(Default)]
struct Shared {
    fails: AtomicBool,
    panics: AtomicBool,
    /// Whether `apply` hangs, like an order sent to an unresponsive ACME server.
    hangs: AtomicBool,
    applies: AtomicUsize,
    instances: AtomicUsize,
}

struct Probe(Arc<Shared>);

impl Drop for Probe {
    fn drop(&mut self) {
        self.0.instances.fetch_sub(1, SeqCst);
    }
}

impl Controller for Probe {
    const NAME: &'static str = "probe";
    type Observation = ();
    type Effect = ();

    async fn observe(&mut self, _: &Term) -> Result<()> {
        if self.0.fails.load(SeqCst) { Err(Error::unavailable("no answer")) } else { Ok(()) }
    }

    fn plan(&mut self, _: &State, (): (), now: Timestamp) -> Step<()> {
        assert!(!self.0.panics.load(SeqCst), "the test asks for a panic");
        Step::polling(vec![()], now, Duration::from_millis(20))
    }

    async fn apply(&mut self, _: &Term, _: Vec<()>) -> Result<()> {
        self.0.applies.fetch_add(1, SeqCst);
        if self.0.hangs.load(SeqCst) { std::future::pending().await } else { Ok(()) }
    }

    fn watches(&self) -> &'static [Watched] {
        &[]
    }
}

fn register(machine: &Machine, shared: Shared) -> Arc<Shared> {
    let shared = Arc::new(shared);
    let own = Arc::clone(&shared);
    machine.cluster.controllers().register(move |_| {
        own.instances.fetch_add(1, SeqCst);
        Probe(Arc::clone(&own))
    });
    shared
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_and_panics_are_reported_until_a_step_succeeds() {
    let one = Machine::init("one", Store::Raft).await;
    let probe = register(&one, Shared::default());
    let failure = || one.cluster.controllers().failures().into_iter().find(|it| it.controller == Probe::NAME);
    for (switch, message) in [(&probe.fails, "no answer"), (&probe.panics, "the controller panicked")] {
        switch.store(true, SeqCst);
        until(message, WAIT_TIMEOUT, || async { failure().is_some_and(|it| it.error.contains(message)) })
            .await;
        switch.store(false, SeqCst);
        until("it recovers", WAIT_TIMEOUT, || async { failure().is_none() }).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_leader_runs_controllers_and_a_deposed_one_abandons_its_effects() {
    let (one, two, three) = three(Store::Raft).await;
    let [leader, follower] =
        [&one, &two].map(|machine| register(machine, Shared { hangs: true.into(), ..Shared::default() }));
    until("the effect has begun", WAIT_TIMEOUT, || async { leader.applies.load(SeqCst) == 1 }).await;
    assert_eq!((leader.instances.load(SeqCst), follower.instances.load(SeqCst)), (1, 0));
    two.stop().await;
    three.stop().await;
    until("the controller is dropped", WAIT_TIMEOUT, || async { leader.instances.load(SeqCst) == 0 }).await;
}
