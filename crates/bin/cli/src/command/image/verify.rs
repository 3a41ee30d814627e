//! `gantry image verify`

use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_endpoints::images::VerifyImage;

/// Arguments of `gantry image verify`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Verify for this platform instead of the daemon's
    #[arg(long)]
    platform: Option<String>,
    /// Format the output (`json` prints the API response)
    #[arg(long, value_parser = ["json"])]
    format: Option<String>,
    /// Image reference
    #[arg(value_name = "NAME[:TAG|@DIGEST]")]
    image: String,
}

/// Prints an image's signers. Fails if the daemon's policy rejects the image or has no rule for it.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let Arguments { platform, format, image } = arguments;
    let auth = context.config()?.header_for(&image)?;
    let verified = context.client.call_with_auth(VerifyImage { name: image, platform }, auth).await?;
    if format.is_some() {
        table::line(&serde_json::json!(verified).to_string());
        return Ok(());
    }
    table::line(&format!("Digest: {}\nRule: {}", verified.digest, verified.rule));
    for signature in verified.signatures {
        let part = if signature.signs == verified.digest {
            String::new()
        } else {
            format!(" for {}", signature.signs)
        };
        table::line(&format!("Signed by {} ({}){part}", signature.signer, signature.format));
    }
    Ok(())
}
