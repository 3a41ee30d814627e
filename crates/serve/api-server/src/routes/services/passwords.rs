//! Generates the content of secrets, in the formats of `GeneratedSecret`.

use super::dry_run::random;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use gantry_http_server::ApiError;
use ring::hmac;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

const MAX_LENGTH: usize = 1024;
/// The number of characters in each alphabet divides 256, so that all are equally likely.
const HEX: &[u8; 16] = b"0123456789abcdef";
const ALPHANUMERIC: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";

/// Returns new content. `keys` has the contents of the secrets that may sign a token, by name.
pub fn generate(format: &str, keys: &BTreeMap<String, String>) -> Result<String, ApiError> {
    let invalid = |reason: &str| ApiError::bad_request(format!("invalid format {format:?}: {reason}"));
    let bytes = random::<MAX_LENGTH>()?;
    let (kind, argument) = format.split_once(':').unwrap_or((format, ""));
    let wanted = || {
        let found = argument.parse().ok().filter(|it| *it > 0).and_then(|length: usize| bytes.get(..length));
        found.ok_or_else(|| invalid(&format!("expected a length from 1 to {MAX_LENGTH} after the colon")))
    };
    let text = |bytes: &[u8], alphabet: &[u8]| -> String {
        bytes.iter().map(|byte| char::from(alphabet[usize::from(*byte) % alphabet.len()])).collect()
    };
    match kind {
        "" => Ok(text(&bytes[..64], HEX)),
        "hex" => Ok(text(wanted()?, HEX)),
        "alphanumeric" => Ok(text(wanted()?, ALPHANUMERIC)),
        "base64" => Ok(STANDARD.encode(wanted()?)),
        // Version 4 of RFC 9562.
        "uuid" => {
            let digits = "xxxxxxxx-xxxx-4xxx-yxxx-xxxxxxxxxxxx".bytes().zip(bytes);
            Ok(digits
                .map(|(digit, byte)| match digit {
                    b'x' => text(&[byte], HEX),
                    b'y' => text(&[byte], b"89ab"),
                    other => char::from(other).into(),
                })
                .collect())
        }
        // RFC 7519, with HS256.
        "jwt" => {
            let (name, claims) = argument.split_once(':').unwrap_or((argument, "{}"));
            let key = keys.get(name).ok_or_else(|| invalid("the key is not another generated secret"))?;
            serde_json::from_str::<Map<String, Value>>(claims)
                .map_err(|_| invalid("the claims are not a JSON object"))?;
            let signed =
                [r#"{"alg":"HS256","typ":"JWT"}"#, claims].map(|it| URL_SAFE_NO_PAD.encode(it)).join(".");
            let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), signed.as_bytes());
            Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
        }
        _ => Err(invalid("expected hex, alphanumeric, base64, uuid or jwt")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_has_its_length_and_is_random() {
        let generate = |format| generate(format, &BTreeMap::new()).map_err(|error| error.message);
        for (format, length) in
            [("", 64), ("hex:15", 15), ("alphanumeric:20", 20), ("base64:32", 44), ("uuid", 36)]
        {
            assert_eq!(generate(format).unwrap().len(), length, "{format}");
            assert_ne!(generate(format), generate(format));
        }
        assert_eq!(&generate("uuid").unwrap()[13..15], "-4");
        for format in ["hex", "hex:0", "base64:1025", "words:3", "jwt:missing"] {
            assert!(generate(format).unwrap_err().contains(format));
        }
    }

    #[test]
    fn a_token_is_signed_by_another_secret() {
        let keys = [("key".to_owned(), "example".to_owned())].into();
        // From Python's hmac module.
        assert_eq!(
            generate(r#"jwt:key:{"role":"anon"}"#, &keys).unwrap(),
            "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJyb2xlIjoiYW5vbiJ9.NTgrwfUmHKjkLrsFDBoUkCP4O8t6KM4bxMlsoDq7hzg"
        );
        assert!(generate("jwt:key:[]", &keys).is_err());
    }
}
