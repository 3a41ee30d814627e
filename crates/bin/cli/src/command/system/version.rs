//! `gantry version`

use crate::client::API_VERSION;
use crate::command::inspect;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_api::system::VersionResponse;
use gantry_endpoints::docker::GetVersion;
use serde::Deserialize;
use serde_json::{Value, json};

/// Arguments of `gantry version`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Format output: 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
}

/// Prints the client and server versions. The client version is printed even if the daemon is unreachable.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let server = context.client.parse::<Value>(GetVersion {}.into()).await;
    let spoken = context.client.version().await.unwrap_or(API_VERSION).to_owned();
    let client = json!({
        "Version": crate::name::DOCKER_VERSION,
        "GantryVersion": env!("CARGO_PKG_VERSION"),
        "ApiVersion": spoken,
        "DefaultAPIVersion": API_VERSION,
        "Os": std::env::consts::OS,
        "Arch": arch(),
        "Context": context.name,
    });
    let both = json!({"Client": client, "Server": server.as_ref().ok()});
    match arguments.format.as_deref() {
        Some(format) => {
            // If the template needs `.Server`, report the connection error rather than a template error.
            if let (Err(_), true) = (&server, format.contains(".Server")) {
                return server.map(drop);
            }
            table::out(&inspect::render(std::slice::from_ref(&both), Some(format))?);
        }
        None => table::out(&text(
            &spoken,
            &context.name,
            server.as_ref().ok().and_then(|it| VersionResponse::deserialize(it).ok()),
        )),
    }
    server.map(drop)
}

fn arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Returns the display label for a key in the `Details` map of a server component.
fn words(key: &str) -> &str {
    match key {
        "ApiVersion" => "API version",
        "MinAPIVersion" => "Minimum API",
        "GitCommit" => "Git commit",
        "GoVersion" => "Language",
        "KernelVersion" => "Kernel",
        "BuildTime" => "Built",
        other => other,
    }
}

fn text(api_version: &str, context: &str, server: Option<VersionResponse>) -> String {
    let mut lines = vec![
        "Client: Gantry".to_owned(),
        format!(" Version:           {}", crate::name::DOCKER_VERSION),
        format!(" Gantry version:    {}", env!("CARGO_PKG_VERSION")),
        format!(" API version:       {api_version}"),
        format!(" OS/Arch:           {}/{}", std::env::consts::OS, arch()),
        format!(" Context:           {context}"),
        String::new(),
    ];
    if let Some(server) = server {
        let platform = &server.platform.name;
        lines.push(format!("Server: {}", if platform.is_empty() { "Engine" } else { platform }));
        for component in &server.components {
            lines.push(format!(" {}:", component.name));
            lines.push(format!("  {:<17} {}", "Version:", component.version));
            for (key, text) in &component.details {
                if !text.is_empty() && !matches!(key.as_str(), "Experimental" | "Os" | "Arch") {
                    lines.push(format!("  {:<17} {text}", format!("{}:", words(key))));
                }
            }
            if let Some((os, arch)) = component.details.get("Os").zip(component.details.get("Arch")) {
                lines.push(format!("  {:<17} {os}/{arch}", "OS/Arch:"));
            }
        }
    }
    lines.join("\n") + "\n"
}
