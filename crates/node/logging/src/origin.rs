//! The origin of lines: what a receiver may learn about their container, and the tag and attributes that follow from it.

use crate::error::{Result, invalid};
use gantry_model::template::Template;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

/// The most bytes of a tag, and of all attributes together. They are sent with each line.
const MAX_TAG_BYTES: usize = 4 << 10;
const MAX_ATTRIBUTES_BYTES: usize = 64 << 10;
/// The most bytes of a compiled pattern.
const MAX_REGEX_BYTES: usize = 1 << 20;

/// A container at its start. The names in JSON are those that templates and Docker's plug-ins know.
///
/// It has no `Debug`, because options and variables hold secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Name of the log driver.
    #[serde(rename = "Driver")]
    pub driver: String,
    /// Its options.
    #[serde(rename = "Config")]
    pub options: BTreeMap<String, String>,
    /// The container's whole id.
    #[serde(rename = "ContainerID")]
    pub id: String,
    /// Its name, after a slash.
    #[serde(rename = "ContainerName")]
    pub name: String,
    /// Its program.
    #[serde(rename = "ContainerEntrypoint")]
    pub program: String,
    /// The program's arguments.
    #[serde(rename = "ContainerArgs")]
    pub arguments: Vec<String>,
    /// The id of its image.
    #[serde(rename = "ContainerImageID")]
    pub image_id: String,
    /// Its image as the user named it.
    #[serde(rename = "ContainerImageName")]
    pub image: String,
    /// When it was created.
    #[serde(rename = "ContainerCreated")]
    pub created: Timestamp,
    /// Its variables, each `NAME=value`.
    #[serde(rename = "ContainerEnv")]
    pub env: Vec<String>,
    /// Its labels.
    #[serde(rename = "ContainerLabels")]
    pub labels: BTreeMap<String, String>,
}

impl Origin {
    /// The labels and variables that the options `labels`, `labels-regex`, `env` and `env-regex` name. A variable goes before
    /// a label of the same name.
    pub fn attributes(&self) -> Result<BTreeMap<String, String>> {
        let labels = self.labels.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let variables = self.env.iter().filter_map(|variable| variable.split_once('='));
        let (is_label, is_variable) =
            (self.choice("labels", "labels-regex")?, self.choice("env", "env-regex")?);
        let chosen =
            labels.filter(|(key, _)| is_label(key)).chain(variables.filter(|(key, _)| is_variable(key)));
        let all: BTreeMap<_, _> = chosen.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        if all.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_ATTRIBUTES_BYTES {
            return Err(invalid("labels", "the chosen labels and variables have more than 64 KiB"));
        }
        Ok(all)
    }

    /// Whether a name is in the list of one option, or matches the pattern of another.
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
        // In Go this is a method, whose argument changes the keys. Everybody gives it none.
        let text =
            self.option("tag").unwrap_or("{{.ID}}").replace(".ExtraAttributes nil", ".ExtraAttributes");
        Template::parse(&text).map_err(|error| invalid("tag", error.to_string()))
    }

    /// The template of the option `tag`, filled in.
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
        if tag.len() > MAX_TAG_BYTES { Err(invalid("tag", "it gives more than 4 KiB")) } else { Ok(tag) }
    }

    /// The container's name without the slash.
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

/// The first twelve characters. Of an image's id, `sha256:` counts among them, as with Docker.
pub(crate) fn short(id: &str) -> &str {
    id.get(..12).unwrap_or(id)
}

pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
