//! Container metadata for log drivers, and the tag and attributes derived from it.

use crate::error::{Result, invalid};
use gantry_model::template::Template;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

/// Maximum tag size in bytes. The tag and attributes are limited because they are sent with every line.
const MAX_TAG_BYTES: usize = 4 << 10;
const MAX_ATTRIBUTES_BYTES: usize = 64 << 10;
/// Size limit of a compiled regular expression.
const MAX_REGEX_BYTES: usize = 1 << 20;

/// Container metadata captured at start. The JSON field names match those used by tag templates and Docker
/// logging plugins.
///
/// Does not implement `Debug`, because options and environment variables may contain secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Name of the log driver.
    #[serde(rename = "Driver")]
    pub driver: String,
    /// Log driver options.
    #[serde(rename = "Config")]
    pub options: BTreeMap<String, String>,
    /// Full container ID.
    #[serde(rename = "ContainerID")]
    pub id: String,
    /// Container name with a leading slash.
    #[serde(rename = "ContainerName")]
    pub name: String,
    /// Executable of the container's main process.
    #[serde(rename = "ContainerEntrypoint")]
    pub program: String,
    /// Arguments of the main process.
    #[serde(rename = "ContainerArgs")]
    pub arguments: Vec<String>,
    /// ID of the container's image.
    #[serde(rename = "ContainerImageID")]
    pub image_id: String,
    /// Image reference as specified by the user.
    #[serde(rename = "ContainerImageName")]
    pub image: String,
    /// Container creation time.
    #[serde(rename = "ContainerCreated")]
    pub created: Timestamp,
    /// Environment variables as `NAME=value`.
    #[serde(rename = "ContainerEnv")]
    pub env: Vec<String>,
    /// Container labels.
    #[serde(rename = "ContainerLabels")]
    pub labels: BTreeMap<String, String>,
}

impl Origin {
    /// Returns the labels and environment variables selected by the `labels`, `labels-regex`, `env` and
    /// `env-regex` options. A variable overrides a label with the same name.
    ///
    /// # Errors
    ///
    /// Fails if a regular expression is invalid or the attributes exceed 64 KiB.
    pub fn attributes(&self) -> Result<BTreeMap<String, String>> {
        let labels = self.labels.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let variables = self.env.iter().filter_map(|variable| variable.split_once('='));
        let (is_label, is_variable) =
            (self.choice("labels", "labels-regex")?, self.choice("env", "env-regex")?);
        let chosen =
            labels.filter(|(key, _)| is_label(key)).chain(variables.filter(|(key, _)| is_variable(key)));
        let all: BTreeMap<_, _> = chosen.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        if all.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_ATTRIBUTES_BYTES {
            return Err(invalid("labels", "the selected labels and environment variables exceed 64 KiB"));
        }
        Ok(all)
    }

    /// Returns a predicate that selects label or variable names. `list` is the key of a log option that holds
    /// comma-separated names. `pattern` is the key of a log option that holds a regular expression. A name is
    /// selected if it matches either option.
    fn choice(&self, list: &str, pattern: &'static str) -> Result<impl Fn(&str) -> bool> {
        let compile = |text: &str| regex::RegexBuilder::new(text).size_limit(MAX_REGEX_BYTES).build();
        let regex = self.option(pattern).map(compile).transpose();
        let regex = regex.map_err(|error| invalid(pattern, error.to_string()))?;
        let names: Vec<&str> =
            self.option(list).iter().flat_map(|all| all.split(',').map(str::trim)).collect();
        Ok(move |name: &str| {
            names.contains(&name) || regex.as_ref().is_some_and(|regex| regex.is_match(name))
        })
    }

    fn option(&self, key: &str) -> Option<&str> {
        self.options.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(crate) fn template(&self) -> Result<Template> {
        // In Go this is a method that takes a key transformer, for which templates always pass nil.
        let text =
            self.option("tag").unwrap_or("{{.ID}}").replace(".ExtraAttributes nil", ".ExtraAttributes");
        Template::parse(&text).map_err(|error| invalid("tag", error.to_string()))
    }

    /// Renders the `tag` template.
    pub(crate) fn tag(&self) -> Result<String> {
        let mut fields = json!(self);
        let more = json!({
            "ID": short(&self.id), "FullID": self.id, "Name": self.plain_name(), "Command": self.command(),
            "ImageID": short(&self.image_id), "ImageFullID": self.image_id, "ImageName": self.image,
            "Hostname": host_name(), "DaemonName": "docker", "ExtraAttributes": self.attributes()?,
        });
        for (key, value) in more.as_object().into_iter().flatten() {
            fields[key] = value.clone();
        }
        fields["Config"].as_object_mut().map(|options| options.remove("splunk-token"));
        let tag = self.template()?.run(&fields).map_err(|error| invalid("tag", error.to_string()))?;
        if tag.len() > MAX_TAG_BYTES {
            Err(invalid("tag", "the rendered tag exceeds 4 KiB"))
        } else {
            Ok(tag)
        }
    }

    /// Returns the container name without the leading slash.
    pub fn plain_name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    pub(crate) fn command(&self) -> String {
        std::iter::once(&self.program)
            .chain(&self.arguments)
            .map(String::as_str)
            .collect::<Vec<_>>()
            .join(" ")
    }
}

/// Truncates an ID to 12 characters. As in Docker, the `sha256:` prefix of an image ID counts toward the 12.
pub(crate) fn short(id: &str) -> &str {
    id.get(..12).unwrap_or(id)
}

pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
