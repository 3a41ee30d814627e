//! Runs periodic health checks and derives the health status from their exit codes.

use super::Containers;
use crate::container::Container;
use crate::request::{ExecSpec, ExecStart};
use crate::run::Run;
use crate::view::{Health, HealthResult, HealthStatus};
use futures_util::StreamExt;
use gantry_model::container::{HealthCheck, HealthTest};
use jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of results in the health log.
const MAX_RESULTS: usize = 5;
/// Maximum output stored per check.
const MAX_OUTPUT_BYTES: usize = 4096;

/// A health check with defaults applied.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Check {
    command: Vec<String>,
    interval: Duration,
    timeout: Duration,
    start_period: Duration,
    start_interval: Duration,
    retries: u32,
}

impl Check {
    /// Applies defaults to a health check configuration. Returns `None` if the check is disabled or has no
    /// command.
    fn new(check: &HealthCheck, shell: Option<&[String]>) -> Option<Check> {
        let command = match check.test.as_ref()? {
            HealthTest::Exec(words) if !words.is_empty() => words.clone(),
            HealthTest::Shell(line) => {
                let default = ["/bin/sh".to_owned(), "-c".to_owned()];
                let mut words = shell.unwrap_or(&default).to_vec();
                words.push(line.clone());
                words
            }
            HealthTest::Off | HealthTest::Exec(_) => return None,
        };
        Some(Check {
            command,
            interval: check.interval.unwrap_or(Duration::from_secs(30)),
            timeout: check.timeout.unwrap_or(Duration::from_secs(30)),
            start_period: check.start_period.unwrap_or_default(),
            start_interval: check.start_interval.unwrap_or(Duration::from_secs(5)),
            retries: check.retries.unwrap_or(3),
        })
    }

    /// Returns the delay before the next check.
    fn pause(&self, health: &Health, since_start: Duration) -> Duration {
        if health.status == HealthStatus::Starting && since_start < self.start_period {
            // Run a check as soon as the start period ends and failures begin to count.
            self.start_interval.min(self.start_period - since_start)
        } else {
            self.interval
        }
    }
}

/// Returns the health state updated with a new result.
fn apply_result(
    check_retries: u32,
    start_period_over: bool,
    mut health: Health,
    result: HealthResult,
) -> Health {
    if result.exit_code == 0 {
        health.status = HealthStatus::Healthy;
        health.failing_streak = 0;
    } else if health.status != HealthStatus::Starting || start_period_over {
        health.failing_streak += 1;
        if health.failing_streak >= check_retries {
            health.status = HealthStatus::Unhealthy;
        }
    }
    health.log.push(result);
    if health.log.len() > MAX_RESULTS {
        health.log.remove(0);
    }
    health
}

impl Containers {
    /// Spawns a task that runs health checks until the run ends.
    pub(crate) fn start_health(&self, container: &Arc<Container>, run: &Run) {
        let check = {
            let mut record = container.record();
            let shell = record.spec.program.shell.clone();
            let check =
                record.spec.program.health.as_ref().and_then(|config| Check::new(config, shell.as_deref()));
            match &check {
                // A container recovered after an engine restart keeps its status.
                Some(_) => drop(record.state.health.get_or_insert_default()),
                None => record.state.health = None,
            }
            check
        };
        let Some(check) = check else { return };
        let (this, container, run) = (self.clone(), Arc::clone(container), run.clone());
        gantry_task::spawn(async move {
            tokio::select! {
                () = this.check_forever(&container, &check) => {}
                () = run.over.cancelled() => {}
                () = this.context.closing.cancelled() => {}
            }
        });
    }

    async fn check_forever(&self, container: &Arc<Container>, check: &Check) {
        loop {
            let (health, since_start) = {
                let record = container.record();
                (record.state.health.clone().unwrap_or_default(), since_start(record.state.started_at))
            };
            tokio::time::sleep(check.pause(&health, since_start)).await;
            if container.status() != gantry_model::container::ContainerStatus::Running {
                continue;
            }
            let result = self.check_once(container, check).await;
            // Discard the result if the container was paused during the check.
            if container.status() == gantry_model::container::ContainerStatus::Running {
                self.record_health(container, check, result);
            }
        }
    }

    fn record_health(&self, container: &Arc<Container>, check: &Check, result: HealthResult) {
        let (old, new, has_new_report) = {
            let mut record = container.record();
            let over = since_start(record.state.started_at) >= check.start_period;
            let health = record.state.health.take().unwrap_or_default();
            let (old, role, report) = (health.status, health.role().map(str::to_owned), health.report());
            let judged = apply_result(check.retries, over, health, result);
            let new = judged.status;
            let has_new_report = judged.role() != role.as_deref() || judged.report() != report;
            record.state.health = Some(judged);
            (old, new, has_new_report)
        };
        if old != new {
            self.index.save_soon(container);
            self.index.event(container, &format!("health_status: {}", new.as_str()), &[]);
        }
        if old != new || has_new_report {
            // Wake tasks that are waiting for the container to become healthy or to report something else.
            container.life.send_modify(|_| {});
        }
    }

    async fn check_once(&self, container: &Arc<Container>, check: &Check) -> HealthResult {
        let start = Timestamp::now();
        let mut output = Vec::new();
        let (exit_code, problem) = match self.run_check(container, check, &mut output).await {
            Ok(Some(code)) => (code, None),
            Ok(None) => {
                let time = gantry_model::duration::format(check.timeout);
                (-1, Some(format!("Health check exceeded timeout ({time})")))
            }
            Err(error) => (-1, Some(error.full_message())),
        };
        let output = report(problem, &output);
        HealthResult { start, end: Timestamp::now(), exit_code, output }
    }

    /// Runs one check. Returns its exit code, or `None` on timeout.
    async fn run_check(
        &self,
        container: &Arc<Container>,
        check: &Check,
        output: &mut Vec<u8>,
    ) -> crate::error::Result<Option<i32>> {
        let spec = ExecSpec {
            cmd: check.command.clone(),
            attach_stdout: true,
            attach_stderr: true,
            ..ExecSpec::default()
        };
        let exec = self.processes.create(container.id.as_str(), spec).await?;
        let finished = async {
            let attachment = self.processes.start(&exec, ExecStart::Attached { console_size: None }).await?;
            if let Some(mut attachment) = attachment {
                while let Some(frame) = attachment.output.next().await {
                    // Keep draining excess output so that the command does not block.
                    if output.len() <= MAX_OUTPUT_BYTES {
                        output.extend_from_slice(&frame?.bytes);
                    }
                }
            }
            self.processes.wait(&exec).await
        };
        if let Ok(code) = tokio::time::timeout(check.timeout, finished).await {
            return code.map(Some);
        }
        self.processes.kill(&exec);
        Ok(None)
    }
}

/// Formats an entry for the health check log. If `problem` holds an error or timeout message, the entry
/// starts with that message. The command's output follows and is truncated to [`MAX_OUTPUT_BYTES`].
fn report(problem: Option<String>, output: &[u8]) -> String {
    let (kept, more) =
        if output.len() > MAX_OUTPUT_BYTES { (&output[..MAX_OUTPUT_BYTES], "...") } else { (output, "") };
    let printed = format!("{}{more}", String::from_utf8_lossy(kept));
    match problem {
        None => printed,
        Some(problem) if printed.is_empty() => problem,
        Some(problem) => format!("{problem}: {printed}"),
    }
}

fn since_start(started: Option<Timestamp>) -> Duration {
    let started = started.unwrap_or_else(Timestamp::now);
    Duration::try_from(Timestamp::now().duration_since(started)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(exit_code: i32) -> HealthResult {
        let now = Timestamp::UNIX_EPOCH;
        HealthResult { start: now, end: now, exit_code, output: String::new() }
    }

    #[test]
    fn failures_in_a_row_make_it_unhealthy_and_one_success_healthy() {
        let mut health = Health::default();
        for expected in [HealthStatus::Starting, HealthStatus::Starting, HealthStatus::Unhealthy] {
            health = apply_result(3, true, health, result(1));
            assert_eq!(health.status, expected);
        }
        health = apply_result(3, true, health, result(0));
        assert_eq!((health.status, health.failing_streak), (HealthStatus::Healthy, 0));
        for _ in 0..9 {
            health = apply_result(3, true, health, result(0));
        }
        assert_eq!(health.log.len(), MAX_RESULTS);
    }

    #[test]
    fn failures_in_the_start_period_do_not_count() {
        let mut health = Health::default();
        for _ in 0..9 {
            health = apply_result(1, false, health, result(1));
        }
        assert_eq!((health.status, health.failing_streak), (HealthStatus::Starting, 0));
        assert_eq!(apply_result(1, true, health, result(1)).status, HealthStatus::Unhealthy);
    }

    #[test]
    fn the_end_of_the_start_period_brings_a_check() {
        let config = HealthCheck {
            test: Some(HealthTest::Exec(vec!["true".into()])),
            interval: Some(Duration::from_secs(60)),
            start_period: Some(Duration::from_secs(3)),
            start_interval: Some(Duration::from_secs(20)),
            ..HealthCheck::default()
        };
        let check = Check::new(&config, None).unwrap();
        let starting = Health::default();
        assert_eq!(check.pause(&starting, Duration::from_secs(1)), Duration::from_secs(2));
        assert_eq!(check.pause(&starting, Duration::from_secs(3)), Duration::from_secs(60));
    }

    #[test]
    fn what_a_check_printed_is_kept_with_what_went_wrong() {
        assert_eq!(report(None, b"fine\n"), "fine\n");
        assert_eq!(report(Some("too slow".into()), b""), "too slow");
        assert_eq!(report(Some("too slow".into()), b"asking"), "too slow: asking");
        let long = report(None, &[b'x'; MAX_OUTPUT_BYTES + 1]);
        assert!(long.len() == MAX_OUTPUT_BYTES + 3 && long.ends_with("x..."));
    }

    #[test]
    fn commands_and_times_come_from_the_specification() {
        let config = HealthCheck {
            test: Some(HealthTest::Shell("exit 0".into())),
            interval: Some(Duration::from_secs(2)),
            ..HealthCheck::default()
        };
        let check = Check::new(&config, None).unwrap();
        assert_eq!(check.command, ["/bin/sh", "-c", "exit 0"]);
        assert_eq!((check.interval.as_secs(), check.timeout.as_secs(), check.retries), (2, 30, 3));
        let none = HealthCheck { test: Some(HealthTest::Off), ..HealthCheck::default() };
        assert_eq!(Check::new(&none, None), None);
    }
}
