//! Automatic TLS certificates through ACME (RFC 8555).
//!
//! The leader orders certificates for service hostnames, stores them as cluster secrets, and renews them
//! after two thirds of their lifetime. Challenge responses are distributed to every reverse proxy as configs,
//! so the ACME server can validate against any node.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use gantry_cluster::controller::{Controller, Step, StoreWatch, Tasks, Term};
use gantry_cluster::{Cluster, ErrorKind};
use gantry_executor::certificates::{certificates, secure_hosts};
use gantry_http_client::Config;
use gantry_model::error::chain;
use gantry_model::http_ingress::{ACME_LABEL, CERTIFICATE_LABEL, CHALLENGE_HOST_LABEL, CHALLENGE_LABEL};
use gantry_model::secret::DataSpec;
use gantry_planner::acme::{PlaceOrder, decide};
use gantry_planner::{Ids, State};
use gantry_resources::certificate::{Certificate, CertificateStatus};
use http_body_util::BodyExt;
use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, HttpClient,
    Identifier, NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// Interval between checks for missing certificates.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Timeout for the ACME server to validate a hostname.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(90);
/// Name of the secret that holds the ACME account credentials.
const ACCOUNT_SECRET: &str = "gantry-acme-account";
const MAX_SECRET_NAME_LEN: usize = 64;

/// An error from ordering a certificate.
#[derive(Debug, thiserror::Error)]
pub enum AcmeError {
    /// The ACME server rejected a request or was unreachable.
    #[error("{operation}")]
    Server {
        /// Message naming the failed operation.
        operation: &'static str,
        /// The ACME client error.
        #[source]
        source: instant_acme::Error,
    },
    /// The server offered no challenge type that the reverse proxy supports.
    #[error("the server offers neither the http-01 nor the tls-alpn-01 challenge")]
    NoProof,
    /// Challenge validation failed, with the reason given by the server.
    #[error("ACME challenge validation failed: {0}")]
    NotFound(String),
    /// Reading or writing the cluster store failed.
    #[error("{operation}")]
    Store {
        /// Message naming the failed operation.
        operation: &'static str,
        /// The cluster error.
        #[source]
        source: gantry_cluster::Error,
    },
}

fn server(operation: &'static str) -> impl FnOnce(instant_acme::Error) -> AcmeError {
    move |source| AcmeError::Server { operation, source }
}

fn store(operation: &'static str) -> impl FnOnce(gantry_cluster::Error) -> AcmeError {
    move |source| AcmeError::Store { operation, source }
}

/// ACME client configuration.
pub struct Acme {
    /// The cluster that stores the account and certificates.
    pub cluster: Cluster,
    /// The URL of the ACME server's directory.
    pub server: String,
    /// The contact address of the account.
    pub email: String,
    /// Whether the ingress has no plain HTTP listener. Without that listener, `tls-alpn-01` is the only ACME
    /// challenge type that can succeed.
    pub is_http_off: bool,
    /// HTTP client settings for requests to the ACME server.
    pub http: Arc<Config>,
}

/// Maintains a [`Certificate`] resource and a valid certificate for each hostname that requires one.
pub struct AcmeController {
    acme: Arc<Acme>,
    /// The order in progress. Orders run one at a time because they share the account.
    orders: Tasks<()>,
}

impl AcmeController {
    /// Creates the controller for one leadership term.
    pub fn new(acme: Arc<Acme>) -> Self {
        Self { acme, orders: Tasks::default() }
    }
}

impl Controller for AcmeController {
    const NAME: &'static str = "acme";
    /// Whether an order is in progress, and an ID generator for new resources.
    type Observation = (bool, Ids);
    type Effect = PlaceOrder;

    async fn observe(&mut self, term: &Term) -> gantry_cluster::Result<(bool, Ids)> {
        self.orders.take_finished();
        Ok((self.orders.running().next().is_some(), term.ids()?))
    }

    fn plan(&mut self, state: &State, (is_busy, mut ids): (bool, Ids), now: Timestamp) -> Step<PlaceOrder> {
        let (changes, due) =
            decide(state, &hosts(state), &certificates(state), &self.acme.server, &mut ids, now);
        let orders = due.into_iter().take(usize::from(!is_busy)).collect();
        Step { changes, ..Step::polling(orders, now, POLL_INTERVAL) }
    }

    async fn apply(&mut self, _: &Term, orders: Vec<PlaceOrder>) -> gantry_cluster::Result<()> {
        orders.into_iter().for_each(|order| self.orders.spawn((), place(Arc::clone(&self.acme), order)));
        Ok(())
    }

    async fn changed(&mut self, _: &mut StoreWatch) {
        self.orders.wait().await;
    }
}

/// Orders a certificate from the ACME server. If the order fails, records the failure in the store, so that
/// the retry backoff still applies after a leader change.
async fn place(acme: Arc<Acme>, PlaceOrder { host, failures }: PlaceOrder) {
    let order = CertificateOrder { acme: &acme, host: &host, tries: failures };
    let Err(error) = order.certificate().await else {
        return tracing::info!(host, "obtained a new certificate");
    };
    let error = chain(&error);
    tracing::warn!(host, error, "failed to obtain a certificate");
    let record = |_: &_, status: &mut CertificateStatus| {
        status.record_failure(error.clone(), acme.cluster.now());
        true
    };
    // Retrying here blocks other orders, so an unwritable store cannot exhaust the server's rate limits.
    while acme
        .cluster
        .update_status::<Certificate>(&host, record)
        .await
        .is_err_and(|error| error.kind != ErrorKind::NotFound)
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the service hostnames that need a certificate, sorted and deduplicated.
fn hosts(state: &State) -> Vec<String> {
    let mut hosts: Vec<String> =
        state.persistent_services().flat_map(|service| secure_hosts(&service.spec)).collect();
    hosts.sort_unstable();
    hosts.dedup();
    hosts
}

struct CertificateOrder<'d> {
    acme: &'d Acme,
    host: &'d str,
    tries: u32,
}

impl CertificateOrder<'_> {
    fn cluster(&self) -> &Cluster {
        &self.acme.cluster
    }

    async fn certificate(&self) -> Result<(), AcmeError> {
        let identifiers = [Identifier::Dns(self.host.to_owned())];
        let wanted = NewOrder::new(&identifiers);
        let mut order = self.account().await?.new_order(&wanted).await;
        if order.as_ref().is_err_and(is_unknown) {
            self.forget_account().await?;
            order = self.account().await?.new_order(&wanted).await;
        }
        let mut order = order.map_err(server("failed to order a certificate"))?;
        let proved = self.solve_challenges(&mut order).await;
        self.remove_challenges().await;
        proved?;
        let key = order.finalize().await.map_err(server("failed to finalize the order"))?;
        let policy = RetryPolicy::new().timeout(VALIDATION_TIMEOUT);
        let chain =
            order.poll_certificate(&policy).await.map_err(server("failed to fetch the certificate"))?;
        self.keep(&format!("{chain}\n{key}")).await
    }

    /// Loads the ACME account shared by all managers, registering one if necessary.
    async fn account(&self) -> Result<Account, AcmeError> {
        let http = || Box::new(AcmeTransport(Arc::clone(&self.acme.http)));
        let state = self.cluster().state().await.map_err(store("failed to read the ACME account"))?;
        let known = state.secrets().iter().find(|secret| secret.spec.name == ACCOUNT_SECRET);
        let address = &self.acme.server;
        if let Some(secret) = known {
            let of_server = secret.spec.labels.get(ACME_LABEL) == Some(address);
            let credentials = STANDARD.decode(&secret.spec.data).ok();
            let credentials: Option<AccountCredentials> =
                credentials.and_then(|bytes| serde_json::from_slice(&bytes).ok());
            if let Some(credentials) = credentials.filter(|_| of_server) {
                let account = Account::builder_with_http(http()).from_credentials(credentials).await;
                return account.map_err(server("failed to restore the ACME account"));
            }
            self.forget_account().await?;
        }
        let contact = format!("mailto:{}", self.acme.email);
        let new =
            NewAccount { contact: &[&contact], terms_of_service_agreed: true, only_return_existing: false };
        let made = Account::builder_with_http(http()).create(&new, address.clone(), None).await;
        let (account, credentials) = made.map_err(server("failed to register an ACME account"))?;
        let data = serde_json::to_vec(&credentials)
            .map_err(|error| server("failed to serialize the ACME account")(error.into()))?;
        let spec = DataSpec {
            name: ACCOUNT_SECRET.to_owned(),
            labels: BTreeMap::from([(ACME_LABEL.to_owned(), address.clone())]),
            data: DataSpec::encoded(&data),
            ..DataSpec::default()
        };
        self.cluster().create_secret(spec).await.map_err(store("failed to store the ACME account"))?;
        Ok(account)
    }

    /// Deletes the stored account so that the next order registers a new one.
    async fn forget_account(&self) -> Result<(), AcmeError> {
        self.cluster()
            .remove_secret(ACCOUNT_SECRET)
            .await
            .map_err(store("failed to remove the old ACME account"))
    }

    /// Completes the order's challenges and waits for validation.
    async fn solve_challenges(&self, order: &mut Order) -> Result<(), AcmeError> {
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization =
                authorization.map_err(server("failed to fetch the order's authorizations"))?;
            if authorization.status == AuthorizationStatus::Valid {
                continue;
            }
            // Alternate challenge types between attempts, in case only one of the ports is reachable.
            let mut kinds = [ChallengeType::Http01, ChallengeType::TlsAlpn01];
            if self.tries % 2 == 1 || self.acme.is_http_off {
                kinds.reverse();
            }
            let offered =
                |kind: &ChallengeType| authorization.challenges.iter().any(|one| one.r#type == *kind);
            let kind = kinds.into_iter().find(offered).ok_or(AcmeError::NoProof)?;
            let mut challenge = authorization.challenge(kind).ok_or(AcmeError::NoProof)?;
            let labels =
                [(CHALLENGE_LABEL, challenge.token.clone()), (CHALLENGE_HOST_LABEL, self.host.to_owned())];
            let answer = challenge.key_authorization();
            let spec = DataSpec {
                name: self.name("challenge"),
                labels: labels.map(|(key, value)| (key.to_owned(), value)).into(),
                data: DataSpec::encoded(answer.as_str().as_bytes()),
                ..DataSpec::default()
            };
            self.cluster()
                .create_config(spec)
                .await
                .map_err(store("failed to publish the challenge response"))?;
            // The ACME server may connect to any node.
            self.cluster().settle().await.map_err(store(
                "failed to confirm that all nodes have received the ACME challenge response",
            ))?;
            challenge.set_ready().await.map_err(server("failed to mark the challenge as ready"))?;
        }
        let policy = RetryPolicy::new().timeout(VALIDATION_TIMEOUT);
        let status = order
            .poll_ready(&policy)
            .await
            .map_err(server("failed while waiting for challenge validation"))?;
        if status == OrderStatus::Ready {
            return Ok(());
        }
        Err(AcmeError::NotFound(self.reason(order).await))
    }

    /// Returns the validation error reported by the server.
    async fn reason(&self, order: &mut Order) -> String {
        let mut authorizations = order.authorizations();
        while let Some(Ok(mut authorization)) = authorizations.next().await {
            if authorization.refresh().await.is_err() {
                break;
            }
            if let Some(problem) =
                authorization.challenges.iter().find_map(|challenge| challenge.error.as_ref())
            {
                return problem.to_string();
            }
        }
        "the server gave no reason".to_owned()
    }

    /// Removes the hostname's challenge responses, which are single-use.
    async fn remove_challenges(&self) {
        let Ok(state) = self.cluster().state().await else { return };
        let of_host = |labels: &BTreeMap<String, String>| {
            labels.get(CHALLENGE_HOST_LABEL).is_some_and(|host| host == self.host)
        };
        for config in state.configs().iter().filter(|config| of_host(&config.spec.labels)) {
            if let Err(error) = self.cluster().remove_config(config.id.as_str()).await {
                tracing::warn!(host = self.host, %error, "failed to remove an ACME challenge response");
            }
        }
    }

    /// Stores a certificate as a secret and removes the previous one.
    async fn keep(&self, pem: &str) -> Result<(), AcmeError> {
        let labels = [(CERTIFICATE_LABEL, self.host), (ACME_LABEL, &self.acme.server)];
        let spec = DataSpec {
            name: self.name("certificate"),
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            data: DataSpec::encoded(pem.as_bytes()),
            ..DataSpec::default()
        };
        let new =
            self.cluster().create_secret(spec).await.map_err(store("failed to store the certificate"))?;
        let state = self.cluster().state().await.map_err(store("failed to look up the old certificate"))?;
        let is_old = |labels: &BTreeMap<String, String>| {
            labels.contains_key(ACME_LABEL)
                && labels.get(CERTIFICATE_LABEL).is_some_and(|host| host == self.host)
        };
        for old in state.secrets().iter().filter(|secret| secret.id != new && is_old(&secret.spec.labels)) {
            if let Err(error) = self.cluster().remove_secret(old.id.as_str()).await {
                tracing::warn!(host = self.host, %error, "failed to remove an old certificate");
            }
        }
        Ok(())
    }

    /// Generates a name of the form `KIND-HOST-TIMESTAMP`, truncating the hostname to fit.
    fn name(&self, kind: &str) -> String {
        let time = Timestamp::now().as_millisecond();
        let room = MAX_SECRET_NAME_LEN.saturating_sub(kind.len() + time.to_string().len() + 2);
        let host: String = self.host.chars().take(room).collect();
        format!("{kind}-{host}-{time}")
    }
}

/// Returns whether the server reported that the account does not exist.
fn is_unknown(error: &instant_acme::Error) -> bool {
    let instant_acme::Error::Api(problem) = error else { return false };
    problem.r#type.as_deref().is_some_and(|kind| kind.ends_with(":accountDoesNotExist"))
}

/// Transport that sends ACME requests with the node's proxy settings and CA certificate directories.
struct AcmeTransport(Arc<Config>);

impl HttpClient for AcmeTransport {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
        let config = Arc::clone(&self.0);
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await.map_or_else(|never| match never {}, |body| body.to_bytes());
            let answer = gantry_http_client::send(http::Request::from_parts(head, body), &config).await;
            answer.map(BytesResponse::from).map_err(|error| instant_acme::Error::Other(Box::new(error)))
        })
    }
}
