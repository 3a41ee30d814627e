//! Dynamic DNS updates (RFC 2136), signed with TSIG (RFC 8945).

use super::Action;
use super::client::exchange_tcp;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hickory_proto::op::{Message, ResponseCode, update_message};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::{TsigAlgorithm, TsigError};
use hickory_proto::rr::{Name, RData, Record, TSigner};
use jiff::Timestamp;
use std::io;
use std::path::Path;

/// A domain and its wildcard are validated one after the other, with different values at the same name. The
/// ACME server's resolver must not answer the second query from its cache.
const TTL_SECS: u32 = 1;
/// The permitted clock difference (RFC 8945, section 10).
const FUDGE_SECS: u16 = 300;

/// An error in the TSIG key file. The messages quote neither the file nor its path, in case the key was
/// given in place of the path.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file cannot be read.
    #[error("failed to read acme-dns-key-file")]
    Read(#[source] io::Error),
    /// The file does not contain exactly one key.
    #[error("invalid acme-dns-key-file: expected the output of tsig-keygen, or ALGORITHM:NAME:BASE64")]
    Syntax,
    /// The key's algorithm is not supported.
    #[error("invalid acme-dns-key-file: the algorithm must be hmac-sha256, hmac-sha384 or hmac-sha512")]
    Algorithm,
}

/// Checks that a file contains a usable TSIG key.
///
/// # Errors
///
/// Fails if the file is unreadable or malformed, or if the key's algorithm is not supported.
pub fn check_key_file(path: &Path) -> Result<(), KeyError> {
    parse_key_file(std::fs::read_to_string(path)).map(drop)
}

/// Parses the key file formats of BIND's `nsupdate` and Knot's `knsupdate`.
pub(super) fn parse_key_file(content: io::Result<String>) -> Result<TSigner, KeyError> {
    let text = content.map_err(KeyError::Read)?;
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#') && !line.starts_with("//"));
    let words = lines.flat_map(|line| line.split([' ', '\t', '"', '{', '}', ';', ':']));
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let (&[algorithm, name, secret]
    | &["key", name, "algorithm", algorithm, "secret", secret]
    | &["key", name, "secret", secret, "algorithm", algorithm]) = words.as_slice()
    else {
        return Err(KeyError::Syntax);
    };
    let secret = STANDARD.decode(secret).map_err(|_| KeyError::Syntax)?;
    let parse = |text: &str| Name::from_ascii(text.to_ascii_lowercase()).map_err(|_| KeyError::Syntax);
    TSigner::new(secret, TsigAlgorithm::from_name(parse(algorithm)?), parse(name)?, FUDGE_SECS)
        .map_err(|_| KeyError::Algorithm)
}

/// Builds the update that adds or deletes one TXT record. `zone` must contain `name`.
pub(super) fn message(action: Action, zone: Name, name: Name, value: TXT) -> Message {
    let record = Record::from_rdata(name, TTL_SECS, RData::TXT(value));
    match action {
        Action::Present => update_message::append(record.into(), zone, false, false),
        Action::CleanUp => update_message::delete_by_rdata(record.into(), zone, false),
    }
}

/// Signs and sends an update, and verifies the response.
pub(super) async fn send(server: &str, key: &TSigner, mut update: Message) -> io::Result<()> {
    let verifier =
        update.finalize(key, Timestamp::now().as_second().unsigned_abs()).map_err(io::Error::other)?;
    let request = update.to_vec().map_err(io::Error::other)?;
    let bytes = exchange_tcp(server, &request).await?;
    let response = Message::from_vec(&bytes).map_err(io::Error::other)?;
    if response.response_code != ResponseCode::NoError {
        let advice = match response.signature().and_then(|signature| signature.data.error) {
            Some(TsigError::BadSig) => "The secret in acme-dns-key-file does not match the server's",
            Some(TsigError::BadTime) => "Synchronize the clocks of the managers and the server",
            _ => "Check that the server has the zone and the key, and lets the key update this record",
        };
        return Err(io::Error::other(format!("{}. {advice}", response.response_code)));
    }
    if response.signature().is_some() && verifier.is_some_and(|mut verifier| verifier.verify(&bytes).is_ok())
    {
        return Ok(());
    }
    Err(io::Error::other("the response has no valid TSIG signature"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_files_of_bind_and_knot_are_parsed() {
        for text in [
            "# Comment\nkey \"gantry\" {\n\talgorithm hmac-sha512;\n\tsecret \"//8=\";\n};\n",
            "key gantry. { secret \"//8=\"; algorithm HMAC-SHA512; };",
            "hmac-sha512:gantry://8=\n",
        ] {
            let key = parse_key_file(Ok(text.into())).unwrap();
            assert_eq!(key.key(), [255, 255]);
            assert_eq!(key.signer_name().to_ascii(), "gantry.");
            assert_eq!(*key.algorithm(), TsigAlgorithm::HmacSha512);
        }
        assert!(matches!(parse_key_file(Ok("hmac-md5:gantry:AAAA".into())), Err(KeyError::Algorithm)));
        assert!(matches!(parse_key_file(Ok("AAAA".into())), Err(KeyError::Syntax)));
    }
}
