//! Generic endpoints for all resource kinds, and dedicated endpoints for quotas, QoS classes, maintenance
//! windows and volumes (docs/concepts/resources.md).

use crate::content::{Empty, Json};
use gantry_api::filters::Filters;
use gantry_model::id::NodeId;
use gantry_model::ingress_config::IngressConfig;
use gantry_model::node::WindowView;
use gantry_model::operation_status::OperationStatus;
use gantry_model::qos_class::QosClassSpec;
use gantry_model::team::QuotaStatus;
use gantry_resources::{KindInfo, RawResource, Settings};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

endpoints! {
    // Each kind of resource has its own RBAC kind.
    /// Lists the kinds of resources.
    ListKinds: GET "/gantry/resources" {} -> 200 Json<Vec<KindInfo>>, requires Nothing;

    /// Lists resources of the given kind. Only resources that the client may read are included.
    ListResources: GET "/gantry/resources/{kind}" {
        /// The resource kind.
        kind: String,
        /// Filters by `name` and `label`.
        filters: Filters,
        /// Streams the current resources and then every later change. Each line is a JSON object with the
        /// fields `Type` (`put` or `delete`) and `Resource`.
        watch: bool,
    } -> 200 Json<Vec<RawResource>>, requires Nothing;

    /// Returns a resource.
    InspectResource: GET "/gantry/resources/{kind}/{name}" {
        /// The resource kind.
        kind: String,
        /// The resource name.
        name: String,
    } -> 200 Json<RawResource>, requires Nothing;

    /// Creates or updates a resource. Responds with 201 if the resource was created, or with 204 if it was
    /// updated. If `Metadata.Version` is set and differs from the stored version, responds with 409.
    PutResource: PUT "/gantry/resources/{kind}/{name}" {
        /// The resource kind.
        kind: String,
        /// The resource name.
        name: String,
        /// If set, only checks that the resource can be written, and responds as the write would.
        dry_run as "dryRun": bool,
    } body(RawResource) -> 201 Empty, or 204, requires Handler;

    /// Removes a resource that is not in use.
    RemoveResource: DELETE "/gantry/resources/{kind}/{name}" {
        /// The resource kind.
        kind: String,
        /// The resource name.
        name: String,
    } -> 204 Empty, requires Handler;

    /// Lists the long operations that are running or blocked, and that the client may see.
    ListOperations: GET "/gantry/operations" {} -> 200 Json<Vec<OperationStatus>>, requires Nothing;

    /// Returns the status of a long operation, even after it has ended. With `watch=1`, streams its changes.
    InspectOperation: GET "/gantry/operations/{operation_type}/{name}" {
        /// The type of the operation, such as `deployment`.
        operation_type: String,
        /// The name of the operation.
        name: String,
    } -> 200 Json<OperationStatus>, requires Nothing;

    /// Checks the shared middlewares of an ingress configuration, without storing it.
    CheckIngressConfig: POST "/gantry/ingress/check" {} body(IngressConfig) -> 200 Json<IngressCheck>, requires All(Update, Setting);

    /// Lists the dashboard's hostnames, with the state of their certificates.
    ListDashboardHosts: GET "/gantry/ingress/dashboard" {} -> 200 Json<Vec<DashboardHost>>, requires Nothing;

    /// Lists the owners of services, with their usage and their quotas.
    ListQuotas: GET "/gantry/quotas" {} -> 200 Json<Vec<QuotaStatus>>, requires Any(Read, Setting);

    /// Creates a quota.
    CreateQuota: POST "/gantry/quotas" {} body(NamedSettings) -> 201 Empty, requires All(Create, Setting);

    /// Returns the usage and the quota of an owner.
    InspectQuota: GET "/gantry/quotas/{owner}" {
        /// The value of the label `gantry.team`.
        owner: String,
    } -> 200 Json<QuotaStatus>, requires Any(Read, Setting);

    /// Replaces the settings of a quota.
    UpdateQuota: PUT "/gantry/quotas/{owner}" {
        /// The value of the label `gantry.team`.
        owner: String,
    } body(NamedSettings) -> 204 Empty, requires All(Update, Setting);

    /// Removes a quota.
    RemoveQuota: DELETE "/gantry/quotas/{owner}" {
        /// The value of the label `gantry.team`.
        owner: String,
    } -> 204 Empty, requires All(Delete, Setting);

    /// Lists the QoS classes, including the built-in ones.
    ListQosClasses: GET "/gantry/classes" {} -> 200 Json<Vec<QosClassSpec>>, requires Any(Read, Setting);

    /// Creates a QoS class.
    CreateQosClass: POST "/gantry/classes" {} body(NamedSettings) -> 201 Empty, requires All(Create, Setting);

    /// Returns a QoS class and the services that use it.
    InspectQosClass: GET "/gantry/classes/{name}" {
        /// The name of the class.
        name: String,
    } -> 200 Json<QosClassSpec>, requires Any(Read, Setting);

    /// Replaces the settings of a QoS class, and updates its services.
    UpdateQosClass: PUT "/gantry/classes/{name}" {
        /// The name of the class.
        name: String,
    } body(NamedSettings) -> 200 Json<UpdatedServices>, requires All(Update, Setting);

    /// Removes a QoS class that no service uses.
    RemoveQosClass: DELETE "/gantry/classes/{name}" {
        /// The name of the class.
        name: String,
    } -> 204 Empty, requires All(Delete, Setting);

    /// Lists the maintenance windows with their nodes and next occurrences.
    ListWindows: GET "/gantry/maintenance" {} -> 200 Json<Vec<WindowView>>, requires Any(Read, Setting);

    /// Creates a maintenance window.
    CreateWindow: POST "/gantry/maintenance" {} body(NamedSettings) -> 201 Empty, requires All(Create, Setting);

    /// Returns a maintenance window.
    InspectWindow: GET "/gantry/maintenance/{name}" {
        /// The name of the window.
        name: String,
    } -> 200 Json<WindowView>, requires Any(Read, Setting);

    /// Replaces the settings of a maintenance window.
    UpdateWindow: PUT "/gantry/maintenance/{name}" {
        /// The name of the window.
        name: String,
    } body(NamedSettings) -> 204 Empty, requires All(Update, Setting);

    /// Removes a maintenance window. Its nodes become available immediately.
    RemoveWindow: DELETE "/gantry/maintenance/{name}" {
        /// The name of the window.
        name: String,
    } -> 204 Empty, requires All(Delete, Setting);

    /// Lists the volumes that are bound to nodes, with the services that use them.
    ListBoundVolumes: GET "/gantry/volumes" {} -> 200 Json<Vec<BoundVolume>>, requires All(Read, System);
}

/// The problems in an ingress configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct IngressCheck {
    /// The error of each invalid or unsupported middleware, by name.
    pub invalid_middlewares: BTreeMap<String, String>,
    /// Problems that do not prevent storing the configuration.
    pub warnings: Vec<String>,
}

/// A hostname of the dashboard and of Git webhooks.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DashboardHost {
    /// The hostname.
    pub hostname: String,
    /// Whether no network may open the dashboard there.
    pub webhooks_only: bool,
    /// When the certificate expires, in seconds since the Unix epoch. Unset if there is none.
    pub certificate_until: Option<i64>,
    /// Whether the only problem is that the order has not finished yet.
    pub is_pending: bool,
    /// Why there is no valid certificate, or why it is not renewed. Empty if all is well.
    pub problem: String,
}

/// A volume resource and the services that use it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BoundVolume {
    /// The name of the resource.
    pub name: String,
    /// The node that has the data.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// The names of the services and jobs that use the volume.
    pub services: Vec<String>,
    /// Reason that a service is waiting for the volume's data. Empty if no service is waiting.
    pub waiting_reason: String,
}

/// The settings of a quota, a QoS class or a maintenance window.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct NamedSettings {
    /// Resource name. Ignored on update.
    pub name: String,
    /// The settings, keyed by CLI flag name, such as `{"memory": "4g"}`. An update request must include this
    /// field. The given settings replace all existing settings.
    pub settings: Option<Settings>,
}

/// The services that were updated along with their QoS class.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct UpdatedServices {
    /// The names of the updated services.
    pub services: Vec<String>,
}
