//! `gantry plan …`

use super::inspect;
use crate::command::operation;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::{Args, Subcommand};
use gantry_endpoints::plans::{ControlPlan, ListPlans, ListServicePlans};
use gantry_model::operation_status::{OperationState, OperationStatus, OperationType};
use gantry_model::plan::{PlanCommand, PlanState, PlanView, StepState};
use gantry_model::time::Time;

/// Subcommands of `gantry plan`.
#[derive(Debug, Subcommand)]
pub enum Plan {
    /// End a plan, and start the replicas that it has stopped
    Cancel(Name),
    /// Show the phases and steps of a plan
    Inspect {
        /// Format output: 'json' or a Go template
        #[arg(short, long)]
        format: Option<String>,
        #[command(flatten)]
        name: Name,
    },
    /// List plans
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        listing: ListOptions,
        /// Service name or ID [default: all services]
        service: Option<String>,
    },
    /// Let a plan finish its current step, and start no further step
    Pause(Name),
    /// Continue a paused plan
    Resume(Name),
    /// Run the current step of a plan again
    Retry(Name),
    /// Skip the current step of a plan
    Skip(Name),
    /// Start a plan that the service defines
    Start {
        /// Exit immediately instead of waiting for the plan
        #[arg(short, long)]
        detach: bool,
        #[command(flatten)]
        name: Name,
    },
}

/// Identifies a plan.
#[derive(Debug, Args)]
pub struct Name {
    /// Service name or ID
    service: String,
    /// Plan name
    plan: String,
}

impl Plan {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        let (Name { service, plan }, command) = match self {
            Self::Ls { listing, service } => {
                let views = match service {
                    Some(id) => context.client.call(ListServicePlans { id }).await?,
                    None => context.client.call(ListPlans {}).await?,
                };
                return list(views).print(&listing);
            }
            Self::Inspect { format, name } => {
                let view = fetch(&name.service, &name.plan, context).await?;
                if format.is_some() {
                    return inspect::print(&[serde_json::json!(view)], &[], format.as_deref());
                }
                table::out(&details(&view));
                return Ok(());
            }
            Self::Start { detach, name } => return start(&name.service, &name.plan, detach, context).await,
            Self::Cancel(name) => (name, PlanCommand::Cancel),
            Self::Pause(name) => (name, PlanCommand::Pause),
            Self::Resume(name) => (name, PlanCommand::Resume),
            Self::Retry(name) => (name, PlanCommand::Retry),
            Self::Skip(name) => (name, PlanCommand::Skip),
        };
        context
            .client
            .call(ControlPlan { id: service, name: plan.clone(), command: command.to_string() })
            .await?;
        table::line(&plan);
        Ok(())
    }
}

/// Starts a plan and follows it.
pub async fn start(service: &str, name: &str, detach: bool, context: &Context) -> Result<()> {
    let command = PlanCommand::Start.to_string();
    context.client.call(ControlPlan { id: service.to_owned(), name: name.to_owned(), command }).await?;
    follow(service, name, detach, context).await
}

/// Returns the latest run of a plan.
pub async fn fetch(service: &str, name: &str, context: &Context) -> Result<PlanView> {
    let views = context.client.call(ListServicePlans { id: service.to_owned() }).await?;
    let found = views.into_iter().find(|view| view.plan.name == name);
    found.ok_or_else(|| Error::invalid(format!("service {service} has no plan {name}. See `gantry plan ls`")))
}

/// Prints a plan's progress until it ends, and succeeds only if it completes. With `detach`, only prints its
/// name.
pub async fn follow(service: &str, name: &str, detach: bool, context: &Context) -> Result<()> {
    if detach {
        table::line(name);
        return Ok(());
    }
    let last = operation::wait(OperationType::Plan, &format!("{service}/{name}"), context).await?;
    if last.state != OperationState::Succeeded {
        return Err(failure(service, &fetch(service, name, context).await?.plan, &last));
    }
    if !last.message.is_empty() {
        eprintln!("WARNING: {}", last.message);
    }
    table::line(&format!("Plan {name} of service {service} is complete"));
    Ok(())
}

/// Describes how a run has ended. `plan` may already be about the next run, so it gives only the advice.
fn failure(service: &str, plan: &gantry_model::plan::Plan, last: &OperationStatus) -> Error {
    let state = if last.state == OperationState::Canceled { PlanState::Canceled } else { PlanState::Failed };
    let (name, mut text) = (&plan.name, format!("plan {} {state}: {}", plan.name, last.message));
    if plan.state != state {
        return Error::Stream(text);
    }
    if !plan.warning.is_empty() {
        eprintln!("WARNING: {}", plan.warning);
    }
    if !plan.held.is_empty() {
        text += "\nThe replicas that the plan has stopped stay stopped.";
    }
    if plan.is_unfinished() {
        text +=
            &format!("\nTo continue, run `gantry plan retry {service} {name}`, or use `skip` or `cancel`.");
    }
    Error::Stream(text)
}

fn list(views: Vec<PlanView>) -> List {
    let columns = [
        ("SERVICE", "Service"),
        ("PLAN", "Name"),
        ("STATE", "State"),
        ("STEPS", "Steps"),
        ("LAST SUCCESS", "Succeeded"),
        ("NEXT RUN", "Next"),
        ("MESSAGE", "Message"),
    ];
    let mut list = List::new(&columns, "Name");
    for PlanView { service, step, plan, .. } in views {
        let message = match plan.state {
            PlanState::Running | PlanState::Paused => {
                format!("{step}: {}", plan.message).trim_end_matches([':', ' ']).to_owned()
            }
            _ => plan.message.clone(),
        };
        list.push([
            ("Service", service),
            ("Steps", format!("{}/{}", plan.current().unwrap_or(plan.steps.len()), plan.steps.len())),
            ("Name", plan.name),
            ("State", plan.state.to_string()),
            ("Succeeded", plan.succeeded_at.map(units::since).unwrap_or_default()),
            ("Next", plan.next_at.map(Time::timestamp).map(|at| format!("{at:.0}")).unwrap_or_default()),
            ("Message", message.replace('\n', " ")),
        ]);
    }
    list
}

fn details(PlanView { service, plan, .. }: &PlanView) -> String {
    let current = plan.current().filter(|_| plan.is_unfinished());
    let mut rows = vec![["PHASE", "STEP", "REPLICA", "STATE"].map(str::to_owned).to_vec()];
    for (index, step) in plan.steps.iter().enumerate() {
        let state = match step.state {
            StepState::Pending if Some(index) == current => plan.state.to_string(),
            state => state.to_string(),
        };
        let replica = if step.slot == 0 { "none".to_owned() } else { step.slot.to_string() };
        rows.push(vec![step.phase.clone(), step.action.to_string(), replica, state]);
    }
    let message = if plan.message.is_empty() { String::new() } else { format!(": {}", plan.message) };
    format!("Plan {} of service {service} is {}{message}\n\n{}", plan.name, plan.state, table::align(&rows))
}
