//! Automatic TLS certificates through ACME (RFC 8555).
//!
//! The leader orders certificates for service hostnames, stores them as cluster secrets, and renews them
//! after two thirds of their lifetime. Challenge responses are distributed to every reverse proxy as configs,
//! so the ACME server can validate against any node. With a [`dns`] provider, they are published as TXT
//! records instead.

pub mod dns;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dns::{DnsError, DnsSolver};
use gantry_cluster::controller::{Controller, Step, Tasks, Term, Watched};
use gantry_cluster::{Cluster, ErrorKind};
use gantry_executor::certificates::{TlsHosts, certificates};
use gantry_http_client::Config;
use gantry_model::error::chain;
use gantry_model::http_ingress::{
    ACME_CONTACT_LABEL, ACME_LABEL, CERTIFICATE_LABEL, CHALLENGE_HOST_LABEL, CHALLENGE_LABEL,
};
use gantry_model::ingress_config::AcmeConfig;
use gantry_model::secret::{DataSpec, Secret};
use gantry_planner::acme::{PlaceOrder, decide};
use gantry_planner::{Ids, State};
use gantry_resources::certificate::{Certificate, CertificateStatus, ChallengeRecord};
use http_body_util::BodyExt;
use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, HttpClient,
    Identifier, NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// Interval between checks for missing certificates.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Interval between attempts to remove what earlier orders left behind.
const CLEANUP_INTERVAL: SignedDuration = SignedDuration::from_hours(1);
/// Timeout for the ACME server to validate a hostname.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(90);
/// Name of the secret that holds the ACME account credentials. Only administrators can use its prefix.
const ACCOUNT_SECRET: &str = "gantry.acme-account";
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
    /// The key or the certificate signing request could not be created.
    #[error("failed to create a certificate signing request")]
    SigningRequest(#[source] rcgen::Error),
    /// The server offered no challenge type that this node can answer.
    #[error("the ACME server offers no supported challenge type")]
    NoProof,
    /// The response to a DNS-01 challenge could not be published.
    #[error(transparent)]
    Dns(Box<DnsError>),
    /// The DNS provider failed, and so did the challenge that was tried instead.
    #[error("{}; validation without DNS also failed", chain(.dns))]
    Fallback {
        /// The error from the DNS provider.
        dns: Box<DnsError>,
        /// The error from the other challenge.
        #[source]
        source: Box<AcmeError>,
    },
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

/// A node's part of the ACME client's configuration. The account is a cluster setting.
pub struct Acme {
    /// The cluster that stores the account and certificates.
    pub cluster: Cluster,
    /// Whether the ingress has no plain HTTP listener. Without that listener, `tls-alpn-01` is the only ACME
    /// challenge type that can succeed.
    pub is_http_off: bool,
    /// HTTP client settings for requests to the ACME server.
    pub http: Arc<Config>,
    /// The solver for DNS-01 challenges, if a DNS provider is configured.
    pub dns: Option<DnsSolver>,
}

impl Acme {
    /// Removes what earlier orders left behind after an error or a leader change.
    async fn clean_up(self: Arc<Self>) {
        let Ok(state) = self.cluster.state().await else { return };
        self.remove_replaced_certificates(&state).await;
        let resources: Vec<_> = state.resources().all::<Certificate>().collect();
        for resource in resources {
            for record in &resource.status.challenge_records {
                self.remove_record(&resource.metadata.name, record).await;
            }
        }
    }

    /// Removes a challenge record from DNS, and then from the status of the certificate for `host`.
    async fn remove_record(&self, host: &str, record: &ChallengeRecord) {
        let Some(dns) = &self.dns else { return };
        if let Err(error) = dns.remove(record).await {
            return tracing::warn!(host, error = chain(&error), "failed to remove an ACME challenge record");
        }
        let forget = |_: &_, status: &mut CertificateStatus| {
            status.challenge_records.retain(|other| other != record);
            true
        };
        // If this fails, the record is removed a second time, which is harmless.
        drop(self.cluster.update_status::<Certificate>(host, forget).await);
    }

    /// Removes all but the latest ACME certificate of each hostname.
    async fn remove_replaced_certificates(&self, state: &State) {
        let mut by_host: BTreeMap<&str, Vec<&Secret>> = BTreeMap::new();
        for secret in state.secrets().iter().filter(|secret| secret.spec.labels.contains_key(ACME_LABEL)) {
            if let Some(host) = secret.spec.labels.get(CERTIFICATE_LABEL) {
                by_host.entry(host).or_default().push(secret);
            }
        }
        for (host, mut secrets) in by_host {
            secrets.sort_by_key(|secret| secret.created_at);
            secrets.pop();
            for old in secrets {
                if let Err(error) = self.cluster.remove_secret(old.id.as_str()).await {
                    tracing::warn!(host, %error, "failed to remove an old certificate");
                }
            }
        }
    }
}

/// Maintains a [`Certificate`] resource and a valid certificate for each hostname that requires one.
pub struct AcmeController {
    acme: Arc<Acme>,
    hosts: TlsHosts,
    /// The effect in progress. Orders run one at a time because they share the account, and a cleanup must
    /// not remove the record of a running order.
    orders: Tasks<()>,
    last_cleanup: Option<Timestamp>,
}

/// An effect of the [`AcmeController`].
pub enum Effect {
    /// Orders a certificate with this account.
    Order(PlaceOrder, AcmeConfig),
    /// Removes leftover challenge records and replaced certificates.
    CleanUp,
}

impl AcmeController {
    /// Creates the controller for one leadership term.
    pub fn new(acme: Arc<Acme>) -> Self {
        Self { acme, hosts: TlsHosts::default(), orders: Tasks::default(), last_cleanup: None }
    }
}

impl Controller for AcmeController {
    const NAME: &'static str = "acme";
    /// Whether an order is in progress, and an ID generator for new resources.
    type Observation = (bool, Ids);
    type Effect = Effect;

    async fn observe(&mut self, term: &Term) -> gantry_cluster::Result<(bool, Ids)> {
        self.orders.take_finished();
        Ok((self.orders.running().next().is_some(), term.ids()?))
    }

    fn plan(&mut self, state: &State, (is_busy, mut ids): (bool, Ids), now: Timestamp) -> Step<Effect> {
        let account = state.ingress_config().unwrap_or_default().acme.clone();
        let server = account.directory().unwrap_or_default().to_owned();
        let spec = Certificate { server, has_dns_provider: self.acme.dns.is_some() };
        let hosts = self.hosts.owners(state);
        let (changes, due) = decide(state, &hosts, &certificates(state), &spec, &mut ids, now);
        // The challenge records in a restored state belong to the cluster that was backed up.
        let needs_cleanup = !state.is_recovering()
            && self.last_cleanup.is_none_or(|last| now.duration_since(last) >= CLEANUP_INTERVAL);
        let orders = due.into_iter().map(|order| Effect::Order(order, account.clone()));
        let effects = needs_cleanup.then_some(Effect::CleanUp).into_iter().chain(orders);
        Step { changes, ..Step::polling(effects.take(usize::from(!is_busy)).collect(), now, POLL_INTERVAL) }
    }

    async fn apply(&mut self, _: &Term, effects: Vec<Effect>) -> gantry_cluster::Result<()> {
        let acme = &self.acme;
        for effect in effects {
            match effect {
                Effect::Order(order, account) => {
                    self.orders.spawn((), place(Arc::clone(acme), account, order))
                }
                Effect::CleanUp => {
                    self.last_cleanup = Some(acme.cluster.now());
                    self.orders.spawn((), Arc::clone(acme).clean_up());
                }
            }
        }
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        &[]
    }

    async fn notified(&mut self) {
        self.orders.wait().await;
    }
}

/// Orders a certificate from the ACME server. If the order fails, records the failure in the store, so that
/// the retry backoff still applies after a leader change.
async fn place(acme: Arc<Acme>, account: AcmeConfig, PlaceOrder { host, failures }: PlaceOrder) {
    let (server, email) = (account.directory().unwrap_or_default(), &account.email);
    let order =
        || CertificateOrder { acme: &acme, server, email, host: &host, tries: failures, records: Vec::new() };
    let mut result = order().certificate().await;
    // A server may reject any nonce (RFC 8555, section 6.5), and the client gives up after three in a row.
    // That says nothing about the hostname, so it is no reason to back off.
    if matches!(&result, Err(AcmeError::Server { source, .. }) if is_problem(source, "badNonce")) {
        result = order().certificate().await;
    }
    let Err(error) = result else {
        return tracing::info!(host, "obtained a new certificate");
    };
    let error = chain(&error);
    tracing::warn!(host, error, "failed to obtain a certificate");
    let record = |_: &_, status: &mut CertificateStatus| {
        status.record_failure(error.clone(), acme.cluster.now());
        true
    };
    // After a change of the account, the failure says nothing about the next order.
    let config = acme.cluster.known_state().and_then(|state| state.ingress_config());
    if config.is_some_and(|config| config.acme != account) {
        return;
    }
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

/// Returns the challenge types to try, best first. They rotate with each failure, because the ACME server may
/// be able to reach only one of the ports, or see different DNS records than this node.
fn challenge_types(acme: &Acme, failures: u32) -> Vec<ChallengeType> {
    let mut types = Vec::new();
    types.extend(acme.dns.is_some().then_some(ChallengeType::Dns01));
    types.extend((!acme.is_http_off).then_some(ChallengeType::Http01));
    types.push(ChallengeType::TlsAlpn01);
    let first = failures as usize % types.len();
    types.rotate_left(first);
    // Other nodes may still listen on port 80.
    types.extend(acme.is_http_off.then_some(ChallengeType::Http01));
    types
}

struct CertificateOrder<'d> {
    acme: &'d Acme,
    /// The URL of the ACME server's directory.
    server: &'d str,
    email: &'d str,
    host: &'d str,
    tries: u32,
    /// The DNS records that this order may have created.
    records: Vec<ChallengeRecord>,
}

/// Returns a new private key in PEM format, and a request for its certificate. The ACME client would
/// choose a slower curve.
fn signing_request(host: &str) -> Result<(String, rcgen::CertificateSigningRequest), rcgen::Error> {
    let key = gantry_cluster::identity::ca::generate_key()?;
    let mut params = rcgen::CertificateParams::new([host.to_owned()])?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    Ok((key.serialize_pem(), params.serialize_request(&key)?))
}

impl CertificateOrder<'_> {
    fn cluster(&self) -> &Cluster {
        &self.acme.cluster
    }

    async fn certificate(&mut self) -> Result<(), AcmeError> {
        let identifiers = [Identifier::Dns(self.host.to_owned())];
        let wanted = NewOrder::new(&identifiers);
        let mut order = self.account().await?.new_order(&wanted).await;
        if order.as_ref().is_err_and(|error| is_problem(error, "accountDoesNotExist")) {
            self.forget_account().await?;
            order = self.account().await?.new_order(&wanted).await;
        }
        let mut order = order.map_err(server("failed to order a certificate"))?;
        let proved = self.authorize(&mut order).await;
        self.remove_challenges().await;
        proved?;
        let (key, request) = signing_request(self.host).map_err(AcmeError::SigningRequest)?;
        order.finalize_csr(request.der()).await.map_err(server("failed to finalize the order"))?;
        let policy = RetryPolicy::new().timeout(VALIDATION_TIMEOUT);
        let chain =
            order.poll_certificate(&policy).await.map_err(server("failed to fetch the certificate"))?;
        self.keep(&format!("{chain}\n{key}")).await
    }

    /// Loads the ACME account shared by all managers, registering one if necessary.
    async fn account(&self) -> Result<Account, AcmeError> {
        let http = || Box::new(AcmeTransport(Arc::clone(&self.acme.http)));
        let state = self.cluster().state().await.map_err(store("failed to read the ACME account"))?;
        let known = state.secret_named(ACCOUNT_SECRET);
        let contact = format!("mailto:{}", self.email);
        let labels = [(ACME_LABEL, self.server), (ACME_CONTACT_LABEL, self.email)];
        let labels = BTreeMap::from(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
        if let Some(secret) = known {
            let of_server = secret.spec.labels.get(ACME_LABEL) == labels.get(ACME_LABEL);
            let credentials = STANDARD.decode(&secret.spec.data).ok();
            let credentials: Option<AccountCredentials> =
                credentials.and_then(|bytes| serde_json::from_slice(&bytes).ok());
            if let Some(credentials) = credentials.filter(|_| of_server) {
                let account = Account::builder_with_http(http()).from_credentials(credentials).await;
                let account = account.map_err(server("failed to restore the ACME account"))?;
                if secret.spec.labels.get(ACME_CONTACT_LABEL) != labels.get(ACME_CONTACT_LABEL) {
                    // The certificate matters more than the address, and the next order tries again.
                    let spec = DataSpec { labels, ..secret.spec.clone() };
                    match account.update_contacts(&[&contact]).await {
                        Ok(()) => {
                            drop(self.cluster().update_secret(ACCOUNT_SECRET, secret.version, spec).await)
                        }
                        Err(error) => tracing::warn!(%error, "failed to change the ACME account's contact"),
                    }
                }
                return Ok(account);
            }
            self.forget_account().await?;
        }
        let new =
            NewAccount { contact: &[&contact], terms_of_service_agreed: true, only_return_existing: false };
        let made = Account::builder_with_http(http()).create(&new, self.server.to_owned(), None).await;
        let (account, credentials) = made.map_err(server("failed to register an ACME account"))?;
        let data = serde_json::to_vec(&credentials)
            .map_err(|error| server("failed to serialize the ACME account")(error.into()))?;
        let spec = DataSpec {
            name: ACCOUNT_SECRET.to_owned(),
            labels,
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

    /// Proves control of the hostname.
    async fn authorize(&mut self, order: &mut Order) -> Result<(), AcmeError> {
        let mut types = challenge_types(self.acme, self.tries);
        match self.solve_challenges(order, &types).await {
            // The hostname may be in a zone that the DNS provider does not manage.
            Err(AcmeError::Dns(dns)) if !self.host.starts_with('*') => {
                types.retain(|kind| *kind != ChallengeType::Dns01);
                let solved = self.solve_challenges(order, &types).await;
                solved.map_err(|source| AcmeError::Fallback { dns, source: Box::new(source) })
            }
            solved => solved,
        }
    }

    /// Completes the first of the challenge `types` that the server offers, and waits for validation.
    async fn solve_challenges(
        &mut self,
        order: &mut Order,
        types: &[ChallengeType],
    ) -> Result<(), AcmeError> {
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization =
                authorization.map_err(server("failed to fetch the order's authorizations"))?;
            if authorization.status == AuthorizationStatus::Valid {
                continue;
            }
            let offered =
                |kind: &&ChallengeType| authorization.challenges.iter().any(|one| one.r#type == **kind);
            let kind = types.iter().find(offered).ok_or(AcmeError::NoProof)?;
            let mut challenge = authorization.challenge(kind.clone()).ok_or(AcmeError::NoProof)?;
            let answer = challenge.key_authorization();
            match kind {
                ChallengeType::Dns01 => self.publish_record(answer.dns_value()).await?,
                _ => self.publish_config(&challenge.token, answer.as_str()).await?,
            }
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

    /// Distributes the response to an HTTP-01 or TLS-ALPN-01 challenge to the reverse proxies.
    async fn publish_config(&self, token: &str, answer: &str) -> Result<(), AcmeError> {
        let labels = [(CHALLENGE_LABEL, token), (CHALLENGE_HOST_LABEL, self.host)];
        let spec = DataSpec {
            name: self.name("challenge"),
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            data: DataSpec::encoded(answer.as_bytes()),
            ..DataSpec::default()
        };
        self.cluster()
            .create_config(spec)
            .await
            .map_err(store("failed to publish the challenge response"))?;
        // The ACME server may connect to any node.
        self.cluster()
            .settle()
            .await
            .map_err(store("failed to confirm that all nodes have received the ACME challenge response"))?;
        Ok(())
    }

    /// Publishes the response to a DNS-01 challenge.
    async fn publish_record(&mut self, value: String) -> Result<(), AcmeError> {
        let dns = self.acme.dns.as_ref().ok_or(AcmeError::NoProof)?;
        let failed = |error| AcmeError::Dns(Box::new(error));
        let name = dns.record_name(self.host).await.map_err(failed)?;
        let record = ChallengeRecord { name, value, created_at: self.cluster().now() };
        // Store the record first, so that the next leader can remove it if this one fails.
        let remember = |_: &_, status: &mut CertificateStatus| {
            status.challenge_records.push(record.clone());
            true
        };
        let stored = self.cluster().update_status::<Certificate>(self.host, remember).await;
        stored.map_err(store("failed to store the challenge record"))?;
        self.records.push(record.clone());
        dns.publish(&record).await.map_err(failed)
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
        for record in &self.records {
            self.acme.remove_record(self.host, record).await;
        }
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
        let labels = [(CERTIFICATE_LABEL, self.host), (ACME_LABEL, self.server)];
        let spec = DataSpec {
            name: self.name("certificate"),
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            data: DataSpec::encoded(pem.as_bytes()),
            ..DataSpec::default()
        };
        self.cluster().create_secret(spec).await.map_err(store("failed to store the certificate"))?;
        let state = self.cluster().state().await.map_err(store("failed to look up the old certificate"))?;
        self.acme.remove_replaced_certificates(&state).await;
        Ok(())
    }

    /// Generates a name of the form `KIND-HOST-TIMESTAMP`, truncating the hostname to fit.
    fn name(&self, kind: &str) -> String {
        let time = Timestamp::now().as_millisecond();
        let room = MAX_SECRET_NAME_LEN.saturating_sub(kind.len() + time.to_string().len() + 2);
        let host: String = self.host.replace('*', "_").chars().take(room).collect();
        format!("{kind}-{host}-{time}")
    }
}

/// Returns whether the server reported this type of error (RFC 8555, section 6.7).
fn is_problem(error: &instant_acme::Error, name: &str) -> bool {
    let instant_acme::Error::Api(problem) = error else { return false };
    problem.r#type.as_deref().and_then(|it| it.strip_prefix("urn:ietf:params:acme:error:")) == Some(name)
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
