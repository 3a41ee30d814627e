//! Tests of the tracker: sources, authorization, prefetching and copies, and a simulation of large rollouts.

use crate::world::{World, global, node, replicated, set_image};
use gantry_model::digest::Digest;
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::image_transfer::Transfer;
use gantry_model::node::Availability;
use gantry_model::service::{ContainerSpec, ServiceSpec};
use gantry_planner::image_distribution::{Report, Tracker};
use jiff::SignedDuration;
use std::collections::{BTreeMap, BTreeSet};

fn id(version: u8) -> String {
    Digest::from_content(&[version]).to_string()
}

fn pinned(version: u8) -> String {
    format!("registry.test/app@{}", id(version))
}

fn set_built(spec: &mut ServiceSpec, version: u8) {
    spec.task_template.container_spec.as_mut().expect("a container").image_id = id(version);
}

struct Cluster {
    world: World,
    tracker: Tracker,
}

impl Cluster {
    /// Creates nodes that have reported no images.
    fn new(nodes: usize) -> Self {
        let mut cluster = Self { world: World::new(nodes), tracker: Tracker::default() };
        (1..=nodes).for_each(|number| cluster.has(number, &[]));
        cluster
    }

    /// Adds a global service with the image `pinned(1)`.
    fn with_service(nodes: usize) -> (Self, ServiceId) {
        let (mut cluster, mut spec) = (Self::new(nodes), global("web"));
        set_image(&mut spec, &pinned(1));
        let service = cluster.world.create(spec);
        cluster.world.settle();
        (cluster, service)
    }

    fn report(&mut self, number: usize, report: Report) {
        self.tracker.report(&node(number), report, self.world.now);
    }

    fn has(&mut self, number: usize, images: &[String]) {
        self.report(number, Report { images: Some(images.iter().cloned().collect()), ..Report::default() });
    }

    /// Ends all of a node's requests.
    fn finish(&mut self, number: usize, error: Option<&str>) {
        let names = self.tracker.requests(&node(number)).into_keys();
        let results = names.map(|name| (name, error.map(str::to_owned))).collect();
        self.report(number, Report { results, ..Report::default() });
    }

    /// Returns the source for a node's pull of `pinned(1)`, or 0 for the registry.
    fn locate(&mut self, number: usize, excluded: &[usize]) -> usize {
        let excluded: Vec<NodeId> = excluded.iter().copied().map(node).collect();
        let peer =
            self.tracker.locate(&self.world.state, &node(number), &pinned(1), &excluded, self.world.now);
        peer.map_or(0, |peer| peer.id.as_str()[1..].parse().expect("a number"))
    }

    fn advance(&mut self) -> Vec<NodeId> {
        let since = self.world.now - SignedDuration::from_hours(1);
        self.tracker.advance(&self.world.state, since, self.world.now).into_iter().collect()
    }

    /// Runs the planner together with the tracker, as the leader does. Returns the nodes with new requests.
    fn plan(&mut self) -> BTreeSet<NodeId> {
        let mut asked = BTreeSet::new();
        loop {
            self.advance();
            let Self { world, tracker } = self;
            world.planner.set_prefetched(tracker.prefetched(world.now));
            let changes = world.planner.plan(&world.state, world.now, &mut world.ids).changes;
            world.apply(&changes);
            let known = tracker.prefetched(world.now);
            for service in world.planner.take_prefetches() {
                asked.extend(tracker.prefetch(&world.state, &service, world.now));
            }
            if changes.is_empty() && known == tracker.prefetched(world.now) {
                return asked;
            }
        }
    }

    fn set_zone(&mut self, number: usize, zone: &str) {
        self.world.change_node(number, |node| drop(node.spec.labels.insert("zone".into(), zone.into())));
    }
}

#[test]
fn one_node_uses_the_registry_and_the_others_form_a_binary_tree() {
    let (mut cluster, _) = Cluster::with_service(8);
    assert_eq!(Vec::from_iter((1..=8).map(|number| cluster.locate(number, &[]))), [0, 1, 1, 2, 3, 2, 3, 4]);
}

#[test]
fn an_image_enters_each_zone_once() {
    let (mut cluster, _) = Cluster::with_service(30);
    (1..=30).for_each(|number| cluster.set_zone(number, &(number % 3).to_string()));
    let sources: Vec<_> = (1..=30).map(|number| (number, cluster.locate(number, &[]))).collect();
    let crossing = sources.iter().filter(|(number, source)| *source == 0 || number % 3 != source % 3);
    assert_eq!(Vec::from_iter(crossing.copied()), [(1, 0), (2, 1), (3, 1)]);
}

#[test]
fn a_node_never_gets_an_image_from_its_own_subtree() {
    let (mut cluster, _) = Cluster::with_service(7);
    (1..=7).for_each(|number| _ = cluster.locate(number, &[]));
    cluster.world.lose(1);
    // Every other receiver depends on the lost node or on this one.
    assert_eq!(cluster.locate(2, &[1]), 0);
    assert!([4, 6].contains(&cluster.locate(3, &[1])));
}

#[test]
fn after_three_failed_peers_a_pull_uses_the_registry() {
    let (mut cluster, _) = Cluster::with_service(6);
    (1..=4).for_each(|number| cluster.has(number, &[pinned(1)]));
    assert_eq!([&[][..], &[1], &[1, 2], &[1, 2, 3]].map(|failed| cluster.locate(5, failed)), [1, 2, 3, 0]);
    assert_eq!(cluster.locate(6, &[]), 4, "other pulls avoid the failed peers");
}

#[test]
fn a_receiver_that_stops_reporting_is_no_source() {
    let (mut cluster, _) = Cluster::with_service(2);
    cluster.locate(1, &[]);
    cluster.world.now += SignedDuration::from_secs(10);
    cluster.advance();
    assert_eq!(cluster.locate(2, &[]), 0);
}

#[test]
fn a_new_leader_learns_the_tree_from_reports() {
    let (mut cluster, _) = Cluster::with_service(3);
    for (number, source) in [(1, None), (2, Some(node(1)))] {
        let transfers = vec![Transfer { image: pinned(1), source, ..Transfer::default() }];
        cluster.report(number, Report { transfers, ..Report::default() });
    }
    assert_eq!(cluster.locate(3, &[]), 1);
    assert_eq!(cluster.locate(1, &[]), 0);
}

#[test]
fn a_worker_may_fetch_only_the_images_that_it_was_assigned() {
    let (mut cluster, mut spec) = (Cluster::new(3), replicated("web", 1));
    set_image(&mut spec, &pinned(1));
    spec.task_template.placement.constraints = vec!["node.hostname==host2".into()];
    let service = cluster.world.create(spec);
    cluster.world.steps(6);
    cluster.has(1, &[pinned(1), pinned(2)]);
    let may = |cluster: &Cluster, number, image: &str| {
        cluster.tracker.may_fetch(&cluster.world.state, &node(number), image)
    };
    assert!(may(&cluster, 2, &pinned(1)));
    for other in [pinned(2), id(1), format!("registry.test/other@{}", id(1))] {
        assert!(!may(&cluster, 2, &other), "{other}");
    }
    assert!(!may(&cluster, 3, &pinned(1)) && !may(&cluster, 4, &pinned(1)));
    assert_eq!([2, 3].map(|number| cluster.locate(number, &[])), [1, 0]);

    let one_off = ContainerSpec { image: pinned(2), ..ContainerSpec::default() };
    cluster.tracker.grant(node(3), &one_off, cluster.world.now);
    assert!(may(&cluster, 3, &pinned(2)));
    cluster.world.remove(&service);
    cluster.world.steps(6);
    cluster.world.now += SignedDuration::from_hours(1);
    cluster.advance();
    assert!(!may(&cluster, 2, &pinned(1)) && !may(&cluster, 3, &pinned(2)));
}

/// Starts an update of a global service on three nodes, of which the third has the new image already.
fn updating() -> (Cluster, impl Fn(&Cluster) -> bool) {
    let (mut cluster, service) = Cluster::with_service(3);
    cluster.world.until("all tasks run", |world| world.running(&service).len() == 3);
    cluster.has(3, &[pinned(2)]);
    cluster.world.update(&service, |spec| set_image(spec, &pinned(2)));
    assert_eq!(cluster.plan(), [node(1), node(2)].into());
    let has_begun = move |cluster: &Cluster| cluster.world.state.tasks_of_service(&service).count() > 3;
    assert!(!has_begun(&cluster));
    (cluster, has_begun)
}

#[test]
fn an_update_waits_until_all_its_nodes_have_tried_to_pull() {
    let (mut cluster, has_begun) = updating();
    assert!(cluster.tracker.may_fetch(&cluster.world.state, &node(2), &pinned(2)));
    cluster.finish(1, None);
    cluster.plan();
    assert!(!has_begun(&cluster));
    cluster.finish(2, Some("not found"));
    cluster.plan();
    assert!(has_begun(&cluster));
}

#[test]
fn an_update_does_not_wait_for_a_lost_or_drained_node_nor_for_ever() {
    let (mut cluster, has_begun) = updating();
    cluster.finish(1, None);
    cluster.world.lose(2);
    cluster.plan();
    assert!(has_begun(&cluster));

    let (mut cluster, _) = updating();
    cluster.finish(1, None);
    cluster.world.change_node(2, |node| node.spec.availability = Availability::Drain);
    cluster.plan();
    assert_eq!(cluster.tracker.prefetched(cluster.world.now).len(), 1);

    let (mut cluster, has_begun) = updating();
    cluster.world.now += SignedDuration::from_mins(10);
    cluster.plan();
    assert!(has_begun(&cluster));
}

#[test]
fn a_new_leader_starts_the_prefetch_again() {
    let (mut cluster, has_begun) = updating();
    (cluster.tracker, cluster.world.planner) = Default::default();
    (1..=3).for_each(|number| cluster.has(number, &[pinned(if number == 2 { 1 } else { 2 })]));
    assert_eq!(cluster.plan(), [node(2)].into());
    assert!(!has_begun(&cluster));
}

#[test]
fn an_update_that_keeps_its_images_does_not_wait() {
    let (mut cluster, service) = Cluster::with_service(2);
    cluster.world.until("all tasks run", |world| world.running(&service).len() == 2);
    cluster.world.update(&service, |spec| spec.task_template.force_update += 1);
    assert_eq!(cluster.plan(), BTreeSet::new());
    assert_eq!(cluster.world.state.tasks_of_service(&service).count(), 3);
}

/// Creates a service whose image `id(1)` is on the first of four nodes, and in no registry.
fn built() -> (Cluster, ServiceId) {
    let (mut cluster, mut spec) = (Cluster::new(4), replicated("web", 0));
    set_built(&mut spec, 1);
    let service = cluster.world.create(spec);
    cluster.has(1, &[id(1)]);
    (cluster, service)
}

#[test]
fn a_built_image_gets_a_copy_in_another_zone_and_again_after_a_loss() {
    let (mut cluster, _) = built();
    cluster.set_zone(3, "other");
    let lacks_copies = |cluster: &Cluster| cluster.tracker.status(&cluster.world.state, None)[0].lacks_copies;
    assert!(lacks_copies(&cluster));
    assert_eq!(cluster.advance(), [node(3)]);
    assert_eq!(cluster.advance(), []);
    cluster.has(3, &[id(1)]);
    cluster.finish(3, None);
    assert!(cluster.advance().is_empty() && !lacks_copies(&cluster));

    cluster.world.lose(1);
    assert_eq!(cluster.advance(), [node(2)]);
    cluster.finish(2, Some("no space left on device"));
    assert_eq!(cluster.tracker.status(&cluster.world.state, None)[0].error, "no space left on device");
    assert_eq!(cluster.advance(), [node(4)]);
    assert_eq!(cluster.tracker.status(&cluster.world.state, None)[0].error, "");
}

#[test]
fn a_node_that_is_about_to_pull_an_image_gets_the_copy() {
    let (mut cluster, mut spec) = (Cluster::new(4), replicated("web", 1));
    set_built(&mut spec, 1);
    spec.task_template.placement.constraints.push("node.hostname==host4".into());
    cluster.world.create(spec);
    cluster.world.settle();
    cluster.has(1, &[id(1)]);
    assert_eq!(cluster.advance(), [node(4)]);
}

#[test]
fn a_drained_node_hands_its_copies_over() {
    let (mut cluster, _) = built();
    cluster.has(2, &[id(1)]);
    assert_eq!(cluster.advance(), []);
    cluster.world.change_node(2, |node| node.spec.availability = Availability::Drain);
    assert_eq!(cluster.advance(), [node(3)]);
}

#[test]
fn the_image_for_a_rollback_is_copied_too() {
    let (mut cluster, service) = built();
    cluster.world.update(&service, |spec| set_built(spec, 2));
    cluster.has(1, &[id(1), id(2)]);
    assert_eq!(cluster.advance(), [node(2)]);
    assert_eq!(BTreeSet::from_iter(cluster.tracker.requests(&node(2)).into_keys()), [id(1), id(2)].into());
}

/// Simulates a rollout in steps of 10 ms, with the tracker choosing the sources. Returns the seconds that it
/// takes, and the copies that the registry sends.
///
/// The image has 80 MB. The registry's link carries 100 Mbit/s and a node's 1 Gbit/s, shared equally by those
/// that it sends to. Data reaches the next node 50 ms later. All nodes ask within the first second.
fn rollout(nodes: usize) -> (f64, usize) {
    const SIZE: f64 = 80e6;
    const DELAY: usize = 5;
    let bytes_per_step = |source| if source == 0 { 100e6 } else { 1e9 } / 8.0 / 100.0;
    let (mut cluster, _) = Cluster::with_service(nodes);
    let (mut sources, mut children) = (Vec::new(), BTreeMap::<usize, usize>::new());
    // For each step, what the registry and each node have.
    let mut history = vec![Vec::from_iter([SIZE].into_iter().chain(std::iter::repeat_n(0.0, nodes))); DELAY];
    while history[history.len() - 1].iter().any(|bytes| *bytes < SIZE) {
        while sources.len() < nodes.min(nodes * history.len() / 100) {
            sources.push(cluster.locate(sources.len() + 1, &[]));
            *children.entry(sources[sources.len() - 1]).or_default() += 1;
        }
        let (offered, mut next) = (&history[history.len() - DELAY], history[history.len() - 1].clone());
        for (bytes, source) in next[1..].iter_mut().zip(&sources) {
            *bytes = offered[*source].min(*bytes + bytes_per_step(*source) / children[source] as f64);
        }
        history.push(next);
    }
    // The first node asks later in a small cluster.
    let start = history.iter().position(|step| step[1] > 0.0).expect("a start");
    ((history.len() - start) as f64 / 100.0, children[&0])
}

#[test]
fn rollout_time_grows_with_the_logarithm_of_the_cluster_size() {
    let (alone, _) = rollout(1);
    for nodes in [8, 32, 125, 250, 500, 1000] {
        let (seconds, copies) = rollout(nodes);
        println!("{nodes} nodes: {seconds:.2} s, {:.3} of one pull", seconds / alone);
        assert_eq!(copies, 1);
        assert!(seconds <= alone + 0.06 * (nodes as f64).log2(), "{nodes} nodes take {seconds} s");
    }
}
