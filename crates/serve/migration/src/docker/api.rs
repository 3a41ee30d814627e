//! Minimal Docker Engine API client. Paths are unversioned, so Docker responds with its latest API version.

use super::data_root::DataRoot;
use super::swarm::{self, SwarmInfo};
use super::{Container, Inventory, Volume};
use crate::error::{Error, Result, failed};
use bytes::Bytes;
use futures_util::TryStreamExt;
use gantry_model::nullable;
use http::{Method, Response, StatusCode};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::AsyncRead;
use tokio::net::UnixStream;

/// Timeout for inspect and start requests.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Client for a Docker daemon's Unix socket.
#[derive(Debug, Clone)]
pub struct Api {
    socket: PathBuf,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Info {
    #[serde(rename = "ID")]
    id: String,
    server_version: String,
    docker_root_dir: PathBuf,
    driver: String,
    #[serde(deserialize_with = "nullable")]
    security_options: Vec<String>,
    swarm: SwarmInfo,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Volumes {
    #[serde(deserialize_with = "nullable")]
    volumes: Vec<Volume>,
}

impl Api {
    pub fn at(socket: &Path) -> Self {
        Self { socket: socket.to_owned() }
    }

    /// Returns whether the daemon responds to a ping.
    pub async fn answers(&self) -> bool {
        self.call(Method::GET, "/_ping", Duration::from_secs(5)).await.is_ok_and(|answer| answer.is_some())
    }

    /// Reads the inventory, or returns `None` if nothing is listening on the socket. `own` is the ID of this
    /// Gantry daemon.
    pub async fn inventory(&self, own: &str) -> Result<Option<Inventory>> {
        if UnixStream::connect(&self.socket).await.is_err() {
            return Ok(None);
        }
        let info: Info = self.get("/info").await?;
        let dir = DataRoot::at(&info.docker_root_dir);
        if info.id == own || !dir.is_dockers() {
            let (socket, root) = (self.socket.display(), dir.root.display());
            return Err(Error::Refused(match info.id == own {
                true => format!("{socket} is served by Gantry itself; specify Docker's socket with --from"),
                false => {
                    format!(
                        "the daemon at {socket} reports the data directory {root}, but no Docker data was \
                         found there"
                    )
                }
            }));
        }
        let shifts = |option: &String| option.contains("name=userns") || option.contains("name=rootless");
        let mut docker = Inventory {
            version: Some(info.server_version),
            dir,
            driver: info.driver,
            networks: self.get("/networks").await?,
            volumes: self.get::<Volumes>("/volumes").await?.volumes,
            shifts_users: info.security_options.iter().any(shifts),
            ..Inventory::default()
        };
        docker.networks.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
        docker.volumes.sort_by(|a, b| a.name.cmp(&b.name));
        self.read_containers(&mut docker).await?;
        swarm::read(self, info.swarm, &mut docker).await?;
        Ok(Some(docker))
    }

    async fn read_containers(&self, docker: &mut Inventory) -> Result<()> {
        for listed in self.get::<Vec<Value>>("/containers/json?all=1").await? {
            let id = listed["Id"].as_str().unwrap_or_default();
            let Some(found) = self.find::<Value>(&format!("/containers/{id}/json")).await? else { continue };
            match Container::deserialize(&found) {
                Ok(mut container) => {
                    docker.dir.add_stored_fields(&mut container);
                    docker.containers.push(container);
                }
                Err(error) => {
                    let name = found["Name"].as_str().unwrap_or(id).trim_start_matches('/');
                    docker.unreadable.push((name.to_owned(), error.to_string()));
                }
            }
        }
        Ok(())
    }

    /// Fetches a JSON document, treating 404 as an error.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.find(path).await?.ok_or_else(|| failed(format!("fetch {path} from Docker"))("not found"))
    }

    /// Fetches a JSON document, returning `None` on 404.
    pub async fn find<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>> {
        let body = self.call(Method::GET, path, REQUEST_TIMEOUT).await?;
        let read = body.map(|body| serde_json::from_slice(&body)).transpose();
        read.map_err(failed(format!("parse Docker's response to {path}")))
    }

    /// Sends a `start`, `stop` or `pause` request. Succeeds if the container is already in that state or no
    /// longer exists.
    pub async fn container_action(&self, container: &str, operation: &str, timeout: Duration) -> Result<()> {
        self.call(Method::POST, &format!("/containers/{container}/{operation}"), timeout).await.map(drop)
    }

    /// Streams an image archive in `docker save` format.
    pub async fn save(&self, image: &str) -> Result<impl AsyncRead + Send + Unpin + 'static + use<>> {
        let operation = format!("get image {image} from Docker");
        let answer =
            self.send(Method::GET, &format!("/images/{image}/get")).await.map_err(failed(&operation))?;
        let body = answer.ok_or_else(|| failed(&operation)("not found"))?.into_body();
        Ok(tokio_util::io::StreamReader::new(body.into_data_stream().map_err(io::Error::other)))
    }

    async fn call(&self, method: Method, path: &str, timeout: Duration) -> Result<Option<Bytes>> {
        let operation = format!("call Docker at {} ({method} {path})", self.socket.display());
        let whole = async {
            let Some(answer) = self.send(method, path).await? else { return Ok(None) };
            answer.into_body().collect().await.map(|body| Some(body.to_bytes())).map_err(io::Error::other)
        };
        let late = |_| io::Error::other(format!("no response within {} s", timeout.as_secs()));
        tokio::time::timeout(timeout, whole).await.map_err(late).flatten().map_err(failed(operation))
    }

    /// Sends a request and returns the successful response, or `None` on 404.
    async fn send(&self, method: Method, path: &str) -> io::Result<Option<Response<Incoming>>> {
        let stream = UnixStream::connect(&self.socket).await?;
        let request = http::Request::builder().method(method).uri(path).header(http::header::HOST, "docker");
        let request = request.body(Empty::<Bytes>::new()).map_err(io::Error::other)?;
        let answer = gantry_http_client::send_over(stream, request).await.map_err(io::Error::other)?;
        match answer.status() {
            StatusCode::NOT_FOUND => Ok(None),
            status if status.is_success() || status == StatusCode::NOT_MODIFIED => Ok(Some(answer)),
            status => {
                let body = answer.into_body().collect().await.map_err(io::Error::other)?.to_bytes();
                let told: Value = serde_json::from_slice(&body).unwrap_or_default();
                Err(io::Error::other(
                    told["message"].as_str().map_or_else(|| status.to_string(), str::to_owned),
                ))
            }
        }
    }
}
