//! Endpoints for jobs and their runs (docs/guides/jobs.md). A job is a kind of service, so clients create and
//! update jobs through the service endpoints.

use crate::content::{Empty, Json, LogFrames};
use gantry_api::filters::Filters;
use gantry_model::job::{Job, Run, UpcomingTime};

endpoints! {
    /// Lists the jobs.
    ListJobs: GET "/gantry/jobs" {
        /// Filters by `id`, `label`, `name`, `state` and `trouble`.
        filters: Filters,
    } -> 200 Json<Vec<Job>>, requires Any(Read, Job);

    /// Returns a job with its service spec.
    InspectJob: GET "/gantry/jobs/{id}" {
        /// The name or ID of the job.
        id: String,
    } -> 200 Json<Job>, requires On(Read, Job);

    /// Removes a job and its runs.
    RemoveJob: DELETE "/gantry/jobs/{id}" {
        /// The name or ID of the job.
        id: String,
        /// Removes the job even if other jobs depend on it.
        force: bool,
    } -> 204 Empty, requires On(Delete, Job);

    /// Starts a run, and returns the runs that were started.
    RunJob: POST "/gantry/jobs/{id}/run" {
        /// The name or ID of the job.
        id: String,
        /// Retries only the failed shards of a run.
        failed: bool,
        /// If `failed` is set, selects the run to retry by its run number. Defaults to the latest run.
        run: Option<u64>,
        /// Runs the job without triggering its dependent jobs.
        alone: bool,
    } -> 200 Json<Vec<Run>>, requires On(Operate, Job);

    /// Stops unfinished runs and returns them.
    StopJob: POST "/gantry/jobs/{id}/stop" {
        /// The name or ID of the job.
        id: String,
        /// The number of the run to stop. Defaults to all unfinished runs.
        run: Option<u64>,
    } -> 200 Json<Vec<Run>>, requires On(Operate, Job);

    /// Pauses the schedule of a job.
    PauseJob: POST "/gantry/jobs/{id}/pause" {
        /// The name or ID of the job.
        id: String,
    } -> 200 Json<Vec<Run>>, requires On(Operate, Job);

    /// Resumes the schedule of a job.
    ResumeJob: POST "/gantry/jobs/{id}/resume" {
        /// The name or ID of the job.
        id: String,
    } -> 200 Json<Vec<Run>>, requires On(Operate, Job);

    /// Lists a job's upcoming scheduled times.
    NextJobTimes: GET "/gantry/jobs/{id}/next" {
        /// The name or ID of the job.
        id: String,
        /// The number of entries to list: 10 by default, and at most 1,000.
        count: Option<usize>,
        /// The time after which scheduled times are listed. Defaults to the current time. Accepts an RFC 3339
        /// time, a Unix timestamp in seconds, or a duration, which is subtracted from the current time.
        from: Option<String>,
    } -> 200 Json<Vec<UpcomingTime>>, requires On(Read, Job);

    /// Previews the upcoming times of a schedule without creating a job.
    PreviewSchedule: GET "/gantry/schedule" {
        /// The schedule, such as `0 3 * * *`. Separate multiple expressions with semicolons.
        schedule: String,
        /// The IANA time zone. The default is UTC.
        zone: Option<String>,
        /// The number of entries to list: 10 by default, and at most 1,000.
        count: Option<usize>,
        /// The time after which scheduled times are listed. Defaults to the current time. Accepts an RFC 3339
        /// time, a Unix timestamp in seconds, or a duration, which is subtracted from the current time.
        from: Option<String>,
    } -> 200 Json<Vec<UpcomingTime>>, requires Nothing;

    /// Lists the runs of a job, newest first.
    ListJobRuns: GET "/gantry/jobs/{id}/runs" {
        /// The name or ID of the job.
        id: String,
        /// Filters by `state` and `cause`.
        filters: Filters,
        /// The maximum number of runs.
        limit: Option<usize>,
    } -> 200 Json<Vec<Run>>, requires On(Read, Job);

    /// Returns a run.
    InspectJobRun: GET "/gantry/jobs/{id}/runs/{run}" {
        /// The name or ID of the job.
        id: String,
        /// The number of the run, or `last`.
        run: String,
    } -> 200 Json<Run>, requires On(Read, Job);

    /// Lists all runs in a run's dependency graph.
    JobRunGraph: GET "/gantry/jobs/{id}/runs/{run}/graph" {
        /// The name or ID of the job.
        id: String,
        /// The number of the run, or `last`.
        run: String,
    } -> 200 Json<Vec<Run>>, requires On(Read, Job);

    /// Streams the logs of a run. At least one of `stdout` and `stderr` is required.
    JobRunLogs: GET "/gantry/jobs/{id}/runs/{run}/logs" {
        /// The name or ID of the job.
        id: String,
        /// The number of the run, or `last`.
        run: String,
        /// Restricts the output to these shards.
        shard: Vec<String>,
        /// Prefixes each line with the shard, attempt and node that produced the line. If the run has only
        /// one attempt, no prefix is added.
        names: bool,
        /// Includes stdout.
        stdout: bool,
        /// Includes stderr.
        stderr: bool,
        /// Keeps streaming until the run ends.
        follow: bool,
        /// Prefixes each line with its timestamp.
        timestamps: bool,
        /// Prefixes each line with the IDs of its node, service and task.
        details: bool,
        /// The number of lines to show from the end of the logs, or `all`.
        tail: Option<String>,
        /// Returns only logs from this time onward. Accepts an RFC 3339 time, a Unix timestamp in seconds, or
        /// a relative duration such as `10m`.
        since: Option<String>,
        /// Returns only logs up to this time. Accepts the same formats as `since`.
        until: Option<String>,
    } -> 200 LogFrames, requires On(Logs, Job);
}
