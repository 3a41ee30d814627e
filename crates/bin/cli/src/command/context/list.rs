//! `gantry context ls` and `inspect`

use crate::command::inspect::render;
use crate::endpoint::{DEFAULT, EndpointOptions};
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use clap::Args;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Arguments of `inspect`.
#[derive(Debug, Args)]
pub struct Inspect {
    /// Format output: 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Contexts to inspect [default: the current context]
    #[arg(value_name = "CONTEXT")]
    contexts: Vec<String>,
}

/// Lists the contexts. The current context is always listed, even if it is missing from the store.
pub fn run(listing: &ListOptions, choice: &EndpointOptions) -> Result<()> {
    let about_default = "Current DOCKER_HOST based configuration".to_owned();
    let mut all =
        BTreeMap::from([(DEFAULT.to_owned(), [about_default, choice.default_address(), String::new()])]);
    for entry in choice.store().list()? {
        match entry {
            Ok(entry) => {
                all.insert(entry.name.clone(), [entry.description(), entry.address(), ""].map(str::to_owned));
            }
            Err(error) => eprintln!("WARNING: {}", error.sentence()),
        }
    }
    let current = choice.current();
    all.entry(current.clone()).or_insert_with(|| ["", "", "context not found"].map(str::to_owned));
    let columns = [
        ("NAME", "_Name"),
        ("DESCRIPTION", "Description"),
        ("DOCKER ENDPOINT", "DockerEndpoint"),
        ("ERROR", "Error"),
    ];
    let mut list = List::new(&columns, "Name").with_fields(&[("NAME", "Name"), ("CURRENT", "Current")]);
    for (name, [description, address, error]) in all {
        let marked = if name == current { format!("{name} *") } else { name.clone() };
        let fields: [(&str, Value); 6] = [
            ("Current", (name == current).into()),
            ("Description", description.into()),
            ("DockerEndpoint", address.into()),
            ("Error", error.into()),
            ("Name", name.into()),
            ("_Name", marked.into()),
        ];
        list.push_object(fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect());
    }
    list.print(listing)
}

/// Prints each context with its TLS file names and storage paths.
pub fn inspect(mut arguments: Inspect, choice: &EndpointOptions) -> Result<()> {
    if arguments.contexts.is_empty() {
        arguments.contexts.push(choice.current());
    }
    let store = choice.store();
    let describe = |name: &String| {
        let entry = choice.entry(name)?;
        let place = |dir: PathBuf| {
            if name == DEFAULT { "<IN MEMORY>".to_owned() } else { dir.display().to_string() }
        };
        let files =
            entry.files.iter().map(|(endpoint, files)| (endpoint.clone(), files.keys().cloned().collect()));
        let mut whole = json!(entry);
        whole["TLSMaterial"] = files.collect::<Map<String, Value>>().into();
        whole["Storage"] =
            json!({"MetadataPath": place(store.meta_dir(name)), "TLSPath": place(store.tls_dir(name))});
        Ok(whole)
    };
    let found: Vec<Value> = arguments.contexts.iter().map(describe).collect::<Result<_>>()?;
    table::out(&render(&found, arguments.format.as_deref())?);
    Ok(())
}
