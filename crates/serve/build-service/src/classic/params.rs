//! Translates the query parameters of `POST /build` to BuildKit frontend attributes. Used for both classic
//! builds and BuildKit builds (`version=2`).

use base64::Engine as _;
use gantry_api::auth::AuthConfig;
use gantry_executor::pull::registry_auth;
use gantry_http_server::{ApiError, RequestContext};
use gantry_images::RegistryAuth;
use gantry_model::container::NetworkMode;
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use gantry_model::reference::{Reference, registry_at};
use http::HeaderMap;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The parsed parameters of `POST /build`.
#[derive(Debug)]
pub struct BuildParams {
    /// BuildKit frontend attributes.
    pub options: BTreeMap<String, String>,
    /// Names for the image.
    pub names: Vec<Reference>,
    /// Credentials by registry.
    pub logins: BTreeMap<String, RegistryAuth>,
    /// A named or `container:` network, which frontend attributes cannot express.
    pub network: Option<NetworkMode>,
    /// Whether to print only the image ID.
    pub is_quiet: bool,
}

/// An element of the `ulimits` parameter.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct UlimitParam {
    name: String,
    #[serde(default)]
    soft: i64,
    #[serde(default)]
    hard: i64,
}

/// Query parameters that are forwarded unchanged, with their frontend attribute names.
const FORWARDED_PARAMS: [(&str, &str); 5] = [
    ("dockerfile", "filename"),
    ("target", "target"),
    ("platform", "platform"),
    ("cgroupparent", "cgroup-parent"),
    ("shmsize", "shm-size"),
];

/// Query parameters that are forwarded as frontend attributes of the same name. Unlike other parameters,
/// these are forwarded even if the value is `0`, because 0 is a valid CPU number.
const RESOURCE_PARAMS: [&str; 7] =
    ["memory", "memswap", "cpushares", "cpuperiod", "cpuquota", "cpusetcpus", "cpusetmems"];

impl BuildParams {
    /// Parses the query parameters and the `X-Registry-Config` header.
    ///
    /// # Errors
    ///
    /// Returns 400 for an invalid tag, platform or JSON parameter, for `squash`, and for a non-default
    /// `isolation`.
    pub fn read(call: &RequestContext, headers: &HeaderMap) -> Result<BuildParams, ApiError> {
        refuse_impossible(call)?;
        let names =
            call.query.all("t").filter(|name| !name.is_empty()).map(|name| match Reference::parse(name) {
                Ok(reference) => Ok(reference.with_default_tag()),
                Err(error) => Err(ApiError::bad_request(error.to_string())),
            });
        Ok(BuildParams {
            options: options(call)?,
            names: names.collect::<Result<_, _>>()?,
            logins: logins(headers),
            network: call.query.text("networkmode").and_then(named_network),
            is_quiet: call.query.flag("q"),
        })
    }
}

/// Rejects `squash` and non-default `isolation`. Neither is supported, and ignoring them would produce an
/// unexpected image.
fn refuse_impossible(call: &RequestContext) -> Result<(), ApiError> {
    if call.query.flag("squash") {
        return Err(ApiError::bad_request(
            "squash is not supported. To get a single layer, (1) add a final stage `FROM scratch`, (2) add \
             `COPY --from=STAGE / /` to that stage, (3) repeat instructions such as ENV, USER and CMD in \
             that stage",
        ));
    }
    match call.query.text("isolation") {
        None | Some("default") => Ok(()),
        Some(other) => Err(ApiError::bad_request(format!(
            "unsupported isolation {other:?}: Linux supports only \"default\""
        ))),
    }
}

/// Converts the `cachefrom` parameter to a `cache-imports` attribute. Image IDs in the list are skipped,
/// because a registry cannot resolve an ID and the builder always uses the local cache anyway.
fn cache_imports(call: &RequestContext) -> Result<Option<String>, ApiError> {
    let images: Option<Vec<String>> = call.query.json("cachefrom")?;
    let is_name = |image: &String| Digest::parse(image).is_err() && Reference::parse(image).is_ok();
    let import = |image| json!({"Type": "registry", "Attrs": {"ref": image}});
    let imports: Vec<Value> = images.into_iter().flatten().filter(is_name).map(import).collect();
    Ok((!imports.is_empty()).then(|| Value::from(imports).to_string()))
}

fn named_network(mode: &str) -> Option<NetworkMode> {
    match (mode, mode.strip_prefix("container:")) {
        ("" | "default" | "bridge" | "host" | "none", _) => None,
        (_, Some(container)) => Some(NetworkMode::Container(container.to_owned())),
        _ => Some(NetworkMode::Named(mode.to_owned())),
    }
}

fn options(call: &RequestContext) -> Result<BTreeMap<String, String>, ApiError> {
    let query = &call.query;
    let text = |name: &str| query.text(name).filter(|text| !text.is_empty() && *text != "0");
    let mut options = BTreeMap::new();
    if let Some(platform) = text("platform").filter(|platform| Platform::parse(platform).is_err()) {
        // Clients match this message from Docker.
        let text = format!("{platform:?}: unknown operating system or architecture: invalid argument");
        return Err(ApiError::bad_request(text));
    }
    for (name, option) in FORWARDED_PARAMS {
        if let Some(text) = text(name) {
            options.insert(option.to_owned(), text.to_owned());
        }
    }
    for name in RESOURCE_PARAMS {
        options.extend(query.text(name).map(|text| (name.to_owned(), text.to_owned())));
    }
    options.extend(cache_imports(call)?.map(|imports| ("cache-imports".to_owned(), imports)));
    // A null value means that the variable was unset in the client's environment.
    let arguments: Option<BTreeMap<String, Option<String>>> = query.json("buildargs")?;
    let arguments = arguments.into_iter().flatten().filter_map(|(name, value)| Some((name, value?)));
    options.extend(arguments.map(|(name, value)| (format!("build-arg:{name}"), value)));
    let labels: Option<BTreeMap<String, String>> = query.json("labels")?;
    options.extend(labels.into_iter().flatten().map(|(name, value)| (format!("label:{name}"), value)));
    let limits: Option<Vec<UlimitParam>> = query.json("ulimits")?;
    let limits =
        limits.into_iter().flatten().map(|limit| format!("{}={}:{}", limit.name, limit.soft, limit.hard));
    let hosts = query.all("extrahosts").map(|host| match host.contains('=') {
        true => host.to_owned(),
        false => host.replacen(':', "=", 1),
    });
    for (option, list) in [("ulimit", limits.collect::<Vec<_>>()), ("add-hosts", hosts.collect())] {
        if !list.is_empty() {
            options.insert(option.to_owned(), list.join(","));
        }
    }
    if let Some(mode) = text("networkmode").filter(|mode| matches!(*mode, "host" | "none")) {
        options.insert("force-network-mode".to_owned(), mode.to_owned());
    }
    if query.flag("nocache") {
        options.insert("no-cache".to_owned(), String::new());
    }
    if query.flag("pull") {
        options.insert("image-resolve-mode".to_owned(), "pull".to_owned());
    }
    Ok(options)
}

/// Parses `X-Registry-Config`, which holds all of the client's registry credentials.
fn logins(headers: &HeaderMap) -> BTreeMap<String, RegistryAuth> {
    use base64::engine::general_purpose::{STANDARD, URL_SAFE};
    let text = headers.get("x-registry-config").and_then(|value| value.to_str().ok()).unwrap_or_default();
    let decoded = URL_SAFE.decode(text).or_else(|_| STANDARD.decode(text)).unwrap_or_default();
    let logins: BTreeMap<String, AuthConfig> = gantry_model::json::from_slice(&decoded).unwrap_or_default();
    logins
        .into_iter()
        .map(|(address, login)| (registry_at(&address).to_owned(), registry_auth(login)))
        .collect()
}
