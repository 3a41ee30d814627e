//! The endpoint from which the kubelet's built-in cAdvisor gets the names and labels of containers.
//!
//! cAdvisor knows only a fixed set of runtimes. For any other, `/metrics/cadvisor` has no container labels
//! and no pod network series. It needs the least from CRI-O: two HTTP requests on a fixed socket.
//!
//! Without `--cri-socket`, kubeadm takes that socket for the node's CRI. It therefore also serves the methods
//! with which `kubeadm reset` removes pods, and refuses all others with the name of the real socket. A
//! kubelet must not use it, because at this path it would expect CRI-O's storage layout for its statistics.

use crate::runtime::Runtime;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use serde_json::{Value, json};
use std::sync::Arc;
use tonic::Status;
use tonic::service::Routes;

/// The path that cAdvisor connects to.
pub const SOCKET: &str = "/var/run/crio/crio.sock";

/// The gRPC methods that `kubeadm reset` calls.
const RESET_METHODS: [&str; 6] = [
    "RuntimeService/Version",
    "RuntimeService/Status",
    "RuntimeService/ListPodSandbox",
    "RuntimeService/StopPodSandbox",
    "RuntimeService/RemovePodSandbox",
    "ImageService/ImageFsInfo",
];

/// `cri` has the methods that are served at `cri_socket`.
pub fn router(runtime: Arc<Runtime>, cri: Routes, cri_socket: &std::path::Path) -> Router {
    let message = format!(
        "{SOCKET} is Gantry's socket for cAdvisor. Its CRI is at unix://{}: pass that to kubeadm as --cri-socket",
        cri_socket.display()
    );
    let router = Router::new()
        .route("/info", get(async || Json(json!({}))))
        .route("/containers/{id}", get(container))
        .route(
            "/{service}/{method}",
            post(async move || Status::failed_precondition(message).into_http::<Body>()),
        )
        .with_state(runtime);
    RESET_METHODS
        .iter()
        .fold(router, |router, method| router.route_service(&format!("/runtime.v1.{method}"), cri.clone()))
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
