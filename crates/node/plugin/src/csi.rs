//! A client for drivers of the Container Storage Interface (CSI), version 1.
//!
//! A driver is a managed plugin, or a socket in the `csi` subdirectory of a plugin directory. Optional
//! methods are called only if the driver lists the capability, because drivers do not reliably answer
//! `UNIMPLEMENTED`.

mod messages;

use crate::client::Plugin;
use crate::error::{Error, Failure, Result};
use bytes::Bytes;
use gantry_model::cluster_volume::{
    ClusterVolume, CsiArguments, CsiDriverInfo, CsiVolume, Topology, VolumeScope, VolumeSharing,
};
use http::{HeaderMap, Request, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::{TokioExecutor, TokioIo};
use messages::Map;
use prost::Message;
use std::path::Path;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// A gRPC message starts with a compression flag and its length in four bytes.
const FRAME_HEADER_BYTES: usize = 5;
const NOT_FOUND: &str = "5";
const UNIMPLEMENTED: &str = "12";

/// A capability: the method that lists it, and its number.
type Capability = (&'static str, i32);
const CONTROLLER_SERVICE: Capability = ("Identity/GetPluginCapabilities", 1);
const ACCESSIBILITY_CONSTRAINTS: Capability = ("Identity/GetPluginCapabilities", 2);
const CREATE_DELETE: Capability = ("Controller/ControllerGetCapabilities", 1);
const PUBLISH_UNPUBLISH: Capability = ("Controller/ControllerGetCapabilities", 2);
const STAGE_UNSTAGE: Capability = ("Node/NodeGetCapabilities", 1);

/// A handle for calling a CSI driver.
///
/// Every method fails with [`Error::Call`] if the driver is unreachable, times out or reports an error.
pub struct Driver {
    plugin: Plugin,
    secrets: Map,
}

/// Where a volume is mounted, as the driver sees it.
#[derive(Debug, Clone, Copy)]
pub struct MountPaths<'p> {
    /// The driver's private mount.
    pub staging: &'p Path,
    /// The mount that containers use.
    pub target: &'p Path,
}

impl Driver {
    pub(crate) fn new(plugin: Plugin) -> Self {
        Self { plugin, secrets: Map::new() }
    }

    /// Returns the underlying plugin.
    pub fn plugin(&self) -> &Plugin {
        &self.plugin
    }

    /// Sends `secrets` with each call that takes them, and removes them from error messages.
    #[must_use]
    pub fn with_secrets(self, secrets: Map) -> Self {
        Self { secrets, ..self }
    }

    /// Asks the driver which services it has, and where this node is.
    ///
    /// # Errors
    ///
    /// Fails if a call fails or takes longer than `timeout`.
    pub async fn describe(&self, timeout: Duration) -> Result<CsiDriverInfo> {
        let driver = Self::new(self.plugin.within(timeout));
        let has_controller = driver.can(CONTROLLER_SERVICE).await? && driver.can(CREATE_DELETE).await?;
        let node: messages::NodeGetInfoResponse = match driver.call("Node/NodeGetInfo", &()).await {
            Err(error) if has_controller && error.is_refusal() => Default::default(),
            result => result?,
        };
        Ok(CsiDriverInfo {
            plugin_name: self.plugin.name().to_owned(),
            node_id: node.node_id,
            accessible_topology: Topology { segments: node.accessible_topology.unwrap_or_default().segments },
            has_controller,
        })
    }

    /// Creates a volume. Repeating the call with the same `name` returns the same volume.
    ///
    /// # Errors
    ///
    /// Fails if a call fails, or the driver cannot honor a required topology.
    pub async fn create(&self, name: &str, volume: &ClusterVolume) -> Result<CsiVolume> {
        const METHOD: &str = "Controller/CreateVolume";
        let (wanted, size) = (&volume.spec.accessibility_requirements, volume.spec.capacity_range);
        let areas = |all: &[Topology]| {
            all.iter().map(|area| messages::Topology { segments: area.segments.clone() }).collect()
        };
        let has_topology = *wanted != Default::default() && self.can(ACCESSIBILITY_CONSTRAINTS).await?;
        if !has_topology && !wanted.requisite.is_empty() {
            return Err(self.plugin.failed(
                METHOD,
                Failure::Refused("the driver does not support topology constraints".to_owned()),
            ));
        }
        let attach_required = self.can(PUBLISH_UNPUBLISH).await?;
        let request = messages::CreateVolumeRequest {
            name: name.to_owned(),
            capacity_range: (size != Default::default()).then_some(messages::CapacityRange {
                required_bytes: size.required_bytes,
                limit_bytes: size.limit_bytes,
            }),
            volume_capabilities: vec![capability(volume)],
            parameters: volume.driver_opts.clone(),
            secrets: self.secrets.clone(),
            accessibility_requirements: has_topology.then(|| messages::TopologyRequirement {
                requisite: areas(&wanted.requisite),
                preferred: areas(&wanted.preferred),
            }),
        };
        let response: messages::CreateVolumeResponse = self.call(METHOD, &request).await?;
        let created = response.volume.filter(|it| !it.volume_id.is_empty());
        let created = created.ok_or_else(|| self.plugin.invalid(METHOD, "no volume ID"))?;
        let areas = created.accessible_topology.into_iter().map(|area| Topology { segments: area.segments });
        Ok(CsiVolume {
            volume_id: created.volume_id,
            capacity_bytes: created.capacity_bytes,
            volume_context: created.volume_context,
            accessible_topology: areas.collect(),
            attach_required,
        })
    }

    /// Deletes a volume, even if it is in use.
    ///
    /// # Errors
    ///
    /// Fails if the call fails.
    pub async fn delete(&self, volume: &CsiVolume) -> Result<()> {
        let request = messages::DeleteVolumeRequest {
            volume_id: volume.volume_id.clone(),
            secrets: self.secrets.clone(),
        };
        self.call("Controller/DeleteVolume", &request).await
    }

    /// Attaches a volume to a node, and returns the publish context.
    ///
    /// # Errors
    ///
    /// Fails if the call fails.
    pub async fn attach(&self, arguments: &CsiArguments) -> Result<Map> {
        let request = messages::ControllerPublishVolumeRequest {
            volume_id: arguments.info.volume_id.clone(),
            node_id: arguments.publication.driver_node_id.clone(),
            volume_capability: Some(capability(&arguments.volume)),
            secrets: self.secrets.clone(),
            volume_context: arguments.info.volume_context.clone(),
        };
        let response: messages::ControllerPublishVolumeResponse =
            self.call("Controller/ControllerPublishVolume", &request).await?;
        Ok(response.publish_context)
    }

    /// Detaches a volume from a node.
    ///
    /// # Errors
    ///
    /// Fails if the call fails.
    pub async fn detach(&self, arguments: &CsiArguments) -> Result<()> {
        let request = messages::ControllerUnpublishVolumeRequest {
            volume_id: arguments.info.volume_id.clone(),
            node_id: arguments.publication.driver_node_id.clone(),
            secrets: self.secrets.clone(),
        };
        self.call("Controller/ControllerUnpublishVolume", &request).await
    }

    /// Stages and publishes a volume on this node.
    ///
    /// # Errors
    ///
    /// Fails if a call fails.
    pub async fn mount(&self, arguments: &CsiArguments, paths: MountPaths<'_>) -> Result<()> {
        let CsiArguments { volume, info, publication, .. } = arguments;
        let mut staging_target_path = String::new();
        if self.can(STAGE_UNSTAGE).await? {
            staging_target_path = paths.staging.display().to_string();
            let request = messages::NodeStageVolumeRequest {
                volume_id: info.volume_id.clone(),
                publish_context: publication.publish_context.clone(),
                staging_target_path: staging_target_path.clone(),
                volume_capability: Some(capability(volume)),
                secrets: self.secrets.clone(),
                volume_context: info.volume_context.clone(),
            };
            self.call::<()>("Node/NodeStageVolume", &request).await?;
        }
        let request = messages::NodePublishVolumeRequest {
            volume_id: info.volume_id.clone(),
            publish_context: publication.publish_context.clone(),
            staging_target_path,
            target_path: paths.target.display().to_string(),
            volume_capability: Some(capability(volume)),
            readonly: volume.spec.access_mode.sharing == VolumeSharing::ReadOnly,
            secrets: self.secrets.clone(),
            volume_context: info.volume_context.clone(),
        };
        self.call("Node/NodePublishVolume", &request).await
    }

    /// Unpublishes and unstages a volume on this node.
    ///
    /// # Errors
    ///
    /// Fails if a call fails.
    pub async fn unmount(&self, volume: &CsiVolume, paths: MountPaths<'_>) -> Result<()> {
        let request = |path: &Path| messages::NodeReleaseRequest {
            volume_id: volume.volume_id.clone(),
            path: path.display().to_string(),
        };
        self.call::<()>("Node/NodeUnpublishVolume", &request(paths.target)).await?;
        if self.can(STAGE_UNSTAGE).await? {
            self.call::<()>("Node/NodeUnstageVolume", &request(paths.staging)).await?;
        }
        Ok(())
    }

    async fn can(&self, (method, number): Capability) -> Result<bool> {
        let listed: messages::Capabilities = self.call(method, &()).await?;
        Ok(listed.capabilities.iter().filter_map(|it| it.kind.as_ref()).any(|kind| kind.value == number))
    }

    async fn call<A: Message + Default>(&self, method: &str, request: &impl Message) -> Result<A> {
        let (timeout, name) =
            (self.plugin.timeout(), method.split_once('/').map_or(method, |(_, name)| name));
        let exchange = tokio::time::timeout(timeout, self.exchange(method, request.encode_to_vec())).await;
        let failed = |source: Failure| -> Error { self.plugin.failed(name, source) };
        let (status, body) = exchange.unwrap_or(Err(Failure::Silent(timeout))).map_err(failed)?;
        let field = |key: &str| status.get(key).map(|value| String::from_utf8_lossy(value.as_bytes()));
        match field("grpc-status").as_deref() {
            Some("0") => {
                let message = body.get(FRAME_HEADER_BYTES..).unwrap_or_default();
                A::decode(message).map_err(|error| self.plugin.invalid(name, error))
            }
            // A volume that no longer exists needs no cleanup.
            Some(NOT_FOUND)
                if ["DeleteVolume", "NodeUnpublishVolume", "NodeUnstageVolume"].contains(&name) =>
            {
                Ok(A::default())
            }
            Some(UNIMPLEMENTED) => Err(failed(Failure::Unknown)),
            Some(code) => {
                let message = field("grpc-message").unwrap_or_default();
                let mut message =
                    percent_encoding::percent_decode_str(&message).decode_utf8_lossy().into_owned();
                for secret in self.secrets.values().map(|it| it.trim()).filter(|it| !it.is_empty()) {
                    message = message.replace(secret, "[redacted]");
                }
                Err(failed(Failure::Refused(format!(
                    "{} (gRPC status {code})",
                    crate::client::shortened(&message)
                ))))
            }
            None => Err(self.plugin.invalid(name, "no gRPC status")),
        }
    }

    /// Makes a unary gRPC call, and returns the headers that hold its status, and its body.
    async fn exchange(&self, method: &str, message: Vec<u8>) -> Result<(HeaderMap, Bytes), Failure> {
        fn broken(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Failure {
            Failure::Broken(error.into())
        }
        let length = u32::try_from(message.len()).map_err(broken)?;
        let frame = [&[0][..], &length.to_be_bytes(), &message].concat();
        // Some gRPC servers reject a socket path as the authority.
        let request = Request::post(format!("http://localhost/csi.v1.{method}"))
            .header(header::CONTENT_TYPE, "application/grpc")
            .header(header::TE, "trailers")
            .header("grpc-timeout", format!("{}S", self.plugin.timeout().as_secs() + 1))
            .body(Full::new(Bytes::from(frame)))
            .map_err(broken)?;
        let stream = TokioIo::new(self.plugin.connect_in_time().await?);
        let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream);
        let (mut sender, connection) = handshake.await.map_err(broken)?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let (head, body) = sender.send_request(request).await.map_err(broken)?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(Failure::Broken)?;
        // An error response may consist of headers alone.
        Ok((body.trailers().cloned().unwrap_or(head.headers), body.to_bytes()))
    }
}

fn capability(volume: &ClusterVolume) -> messages::VolumeCapability {
    let access = &volume.spec.access_mode;
    // The values of `VolumeCapability.AccessMode.Mode`.
    let value = match (access.scope, access.sharing) {
        (VolumeScope::Single, VolumeSharing::ReadOnly) => 2,
        (VolumeScope::Single, _) => 1,
        (VolumeScope::Multi, VolumeSharing::ReadOnly) => 3,
        (VolumeScope::Multi, VolumeSharing::None | VolumeSharing::OneWriter) => 4,
        (VolumeScope::Multi, VolumeSharing::All) => 5,
    };
    let options = access.mount_volume.clone().unwrap_or_default();
    messages::VolumeCapability {
        mount: Some(messages::MountVolume { fs_type: options.fs_type, mount_flags: options.mount_flags }),
        access_mode: Some(messages::Enumerated { value }),
    }
}
