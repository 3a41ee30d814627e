//! The task counts that lists show for services.

use crate::world::{World, global, node, replicated, set_image};
use gantry_model::service::{RestartCondition, ServiceMode, ServiceStatus, TaskRestartPolicy};
use gantry_planner::status::service_status;

#[test]
fn a_list_shows_how_many_tasks_run_and_how_many_shall() {
    let mut world = World::new(2);
    world.short.insert("short:1".into());
    let mut job = replicated("job", 1);
    job.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 3 };
    set_image(&mut job, "short:1");
    let (web, agent, job) =
        (world.create(replicated("web", 3)), world.create(global("agent")), world.create(job));
    world.steps(30);
    let counts = |world: &World, id| {
        let ServiceStatus { running_tasks, desired_tasks, completed_tasks, .. } =
            service_status(&world.state, &world.service(id));
        (running_tasks, desired_tasks, completed_tasks)
    };
    assert_eq!(
        (counts(&world, &web), counts(&world, &agent), counts(&world, &job)),
        ((3, 3, 0), (2, 2, 0), (0, 1, 3))
    );
    assert_eq!(service_status(&world.state, &world.service(&job)).finished_tasks, 1);
    world.lose(2);
    let left = world.running(&web).iter().filter(|task| task.node_id == node(1)).count() as u64;
    assert_eq!(counts(&world, &web), (left, 3, 0), "nobody knows how the others are");
}

#[test]
fn a_task_that_has_succeeded_is_finished_unless_it_is_restarted() {
    for (condition, finished) in [(RestartCondition::Never, 2), (RestartCondition::Any, 0)] {
        let mut world = World::new(1);
        world.short.insert("short:1".into());
        let mut spec = replicated("migrate", 2);
        set_image(&mut spec, "short:1");
        spec.task_template.restart_policy =
            Some(TaskRestartPolicy { condition: Some(condition), ..TaskRestartPolicy::default() });
        let id = world.create(spec);
        world.steps(30);
        let status = service_status(&world.state, &world.service(&id));
        assert!(status.completed_tasks >= 2, "{}", world.table());
        assert_eq!(status.finished_tasks, finished, "{}", world.table());
    }
}
