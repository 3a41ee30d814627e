//! The parameters of `POST /build`. Both versions of the endpoint have the same ones, and they mean what BuildKit's options do.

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

/// What a classic client orders.
#[derive(Debug)]
pub struct BuildParams {
    /// Options under BuildKit's names.
    pub options: BTreeMap<String, String>,
    /// Names for the image.
    pub names: Vec<Reference>,
    /// Credentials by registry.
    pub logins: BTreeMap<String, RegistryAuth>,
    /// A network that BuildKit's options cannot name.
    pub network: Option<NetworkMode>,
    /// Only the image's id is told.
    pub is_quiet: bool,
}

/// A limit as clients write it in the parameter `ulimits`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct UlimitParam {
    name: String,
    #[serde(default)]
    soft: i64,
    #[serde(default)]
    hard: i64,
}

/// Parameters whose value is passed on, with BuildKit's names for them.
const FORWARDED_PARAMS: [(&str, &str); 5] = [
    ("dockerfile", "filename"),
    ("target", "target"),
    ("platform", "platform"),
    ("cgroupparent", "cgroup-parent"),
    ("shmsize", "shm-size"),
];

/// Parameters that have the same name as an option. Unlike the others they keep a 0, which names a processor.
const RESOURCE_PARAMS: [&str; 7] =
    ["memory", "memswap", "cpushares", "cpuperiod", "cpuquota", "cpusetcpus", "cpusetmems"];

impl BuildParams {
    /// Reads the parameters.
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

/// Refuses what would give another image than the client expects.
fn refuse_impossible(call: &RequestContext) -> Result<(), ApiError> {
    if call.query.flag("squash") {
        return Err(ApiError::bad_request(
            "build with squash: layers are not merged; add a stage `FROM scratch` with `COPY --from=STAGE / /`, and repeat ENV, USER, CMD and the like there",
        ));
    }
    match call.query.text("isolation") {
        None | Some("default") => Ok(()),
        Some(other) => {
            Err(ApiError::bad_request(format!("build with isolation {other:?}: Linux has only \"default\"")))
        }
    }
}

/// The images of the parameter `cachefrom`, as BuildKit's clients write them. It may also have ids, which no registry knows. The
/// steps of this node are used anyway.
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
        // Docker's words, for which clients look.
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
    // An argument without a value takes that of the client's environment, which the client has not set.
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

/// Reads `X-Registry-Config`: the credentials of all registries that the client knows.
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
