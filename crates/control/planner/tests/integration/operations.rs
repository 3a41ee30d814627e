//! The common status of long operations.

use crate::world::{World, replicated};
use gantry_model::operation_status::{OperationState, OperationStatus, OperationType};
use gantry_model::service::ServiceMode;
use gantry_planner::operations;

fn status(world: &World, r#type: OperationType, name: &str) -> OperationStatus {
    operations::find(&world.state, r#type, name, world.now).expect("an operation").1
}

#[test]
fn a_change_of_the_scale_succeeds_when_its_tasks_run() {
    let mut world = World::new(2);
    let web = world.create(replicated("web", 1));
    world.until("it runs", |world| world.running(&web).len() == 1);
    world.update(&web, |spec| spec.mode = ServiceMode::Replicated { replicas: 3 });
    let begun = status(&world, OperationType::ServiceUpdate, "web");
    assert_eq!(begun.state, OperationState::Running);
    assert_eq!(begun.progress.map(|it| (it.current, it.total)), Some((1, 3)));
    world.until("all run", |world| world.running(&web).len() == 3);
    assert_eq!(status(&world, OperationType::ServiceUpdate, "web").state, OperationState::Succeeded);
}

#[test]
fn an_update_that_cannot_proceed_says_why() {
    let mut world = World::new(2);
    let web = world.create(replicated("web", 2));
    world.until("it runs", |world| world.running(&web).len() == 2);
    world.update(&web, |spec| spec.task_template.placement.constraints = vec!["node.hostname==none".into()]);
    world.steps(10);
    let [(_, listed)] = &operations::in_progress(&world.state, world.now)[..] else { panic!("not listed") };
    assert!(listed.message.contains("no suitable node"), "{listed:?}");
}
