//! The endpoint from which the kubelet's built-in cAdvisor gets the names and labels of containers.
//!
//! cAdvisor knows only a fixed set of runtimes. For any other, `/metrics/cadvisor` has no container labels
//! and no pod network series. It needs the least from CRI-O: two HTTP requests on a fixed socket.

use crate::runtime::Runtime;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};
use std::sync::Arc;

/// The path that cAdvisor connects to.
pub const SOCKET: &str = "/var/run/crio/crio.sock";

pub fn router(runtime: Arc<Runtime>) -> Router {
    Router::new()
        .route("/info", get(async || Json(json!({}))))
        .route("/containers/{id}", get(container))
        .with_state(runtime)
}

async fn container(
    State(runtime): State<Arc<Runtime>>,
    Path(id): Path<String>,
) -> Result<Json<Value>, StatusCode> {
    let (pid, image, labels) = match (runtime.container(&id), runtime.pod(&id)) {
        (Ok((container, view)), _) => {
            (view.state.pid, view.spec.image.clone(), container.config.labels.clone())
        }
        (_, Ok(pod)) => {
            // cAdvisor reads a pod's network counters through the process of the container with this name. It
            // asks again while the PID is 0, and after the process has exited.
            let name = ("io.kubernetes.container.name".to_owned(), "POD".to_owned());
            // Common dashboards drop the series that have no image.
            (
                runtime.pid_in(&pod),
                "pause".to_owned(),
                pod.config.labels.clone().into_iter().chain([name]).collect(),
            )
        }
        _ => return Err(StatusCode::NOT_FOUND),
    };
    Ok(Json(json!({"name": format!("k8s_{id}"), "pid": pid, "image": image, "labels": labels})))
}
