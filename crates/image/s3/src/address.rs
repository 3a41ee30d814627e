//! S3 URLs with optional connection settings: `s3://BUCKET/KEY?endpoint=URL&region=NAME`.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use http::Uri;
use percent_encoding::percent_decode_str;

/// S3's minimum size for every part but the last.
const MIN_PART_SIZE: u64 = 5 << 20;
/// Maximum configurable size of an upload's first part, in bytes. Later parts can be 32 times as large and
/// must stay within S3's 5 GiB limit.
const MAX_PART_SIZE: u64 = 128 << 20;

/// An error from parsing an S3 URL. Messages omit the invalid value, in case it is a secret entered by
/// mistake.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The scheme or the bucket is missing.
    #[error("invalid S3 URL: expected s3://BUCKET/KEY")]
    Form,
    /// The URL contains a username or password.
    #[error(
        "an S3 URL must not contain credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use \
         ~/.aws/credentials"
    )]
    Credentials,
    /// The key has an empty, `.` or `..` segment, which servers and proxies would normalize away.
    #[error("invalid S3 URL: the key contains an empty, `.` or `..` segment")]
    Key,
    /// An unknown parameter.
    #[error(
        "unknown S3 URL parameter {0:?}: expected endpoint, public-endpoint, region, addressing, ca, \
         credentials-file, profile, part-size, timeout or attempts"
    )]
    Parameter(String),
    /// A parameter has an invalid value. Contains the parameter name and the expected format.
    #[error("the S3 URL parameter {0} must be {1}")]
    Value(String, &'static str),
}

/// The bucket addressing style.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Addressing {
    /// Path style: `https://HOST/BUCKET/KEY`.
    Path,
    /// Virtual-hosted style: `https://BUCKET.HOST/KEY`.
    Virtual,
}

impl Addressing {
    pub fn parse(text: &str) -> Option<Addressing> {
        match text {
            "path" => Some(Addressing::Path),
            "virtual" => Some(Addressing::Virtual),
            _ => None,
        }
    }
}

/// A parsed S3 URL. It never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    text: String,
    pub(crate) bucket: String,
    key: String,
    pub(crate) endpoint: Option<Uri>,
    pub(crate) public_endpoint: Option<Uri>,
    pub(crate) region: Option<String>,
    pub(crate) addressing: Option<Addressing>,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) credentials_file: Option<PathBuf>,
    pub(crate) profile: Option<String>,
    pub(crate) part_size: u64,
    pub(crate) timeout: Duration,
    pub(crate) attempts: u32,
}

impl Address {
    /// Parses `s3://BUCKET[/KEY][?NAME=VALUE&…]`. As in the AWS CLI, the key is not percent-decoded.
    ///
    /// # Errors
    ///
    /// Fails if the scheme, bucket or key is invalid, the URL contains credentials, or a parameter is unknown
    /// or has an invalid value.
    pub fn parse(text: &str) -> Result<Address, AddressError> {
        let rest = text.strip_prefix("s3://").ok_or(AddressError::Form)?;
        let (place, parameters) = rest.split_once('?').unwrap_or((rest, ""));
        let (bucket, key) = place.split_once('/').unwrap_or((place, ""));
        if bucket.contains(['@', ':']) {
            return Err(AddressError::Credentials);
        }
        if bucket.is_empty() || !bucket.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_".contains(&b)) {
            return Err(AddressError::Form);
        }
        if key.split_terminator('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err(AddressError::Key);
        }
        let mut address = Address {
            text: text.to_owned(),
            bucket: bucket.to_owned(),
            key: key.to_owned(),
            endpoint: None,
            public_endpoint: None,
            region: None,
            addressing: None,
            ca: None,
            credentials_file: None,
            profile: None,
            part_size: 16 << 20,
            timeout: Duration::from_secs(20),
            attempts: 8,
        };
        for parameter in parameters.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            address.set(name, &percent_decode_str(value).decode_utf8_lossy())?;
        }
        Ok(address)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), AddressError> {
        let wrong = |expected| AddressError::Value(name.to_owned(), expected);
        let url = || endpoint(value).ok_or_else(|| wrong("http://HOST[:PORT] or https://HOST[:PORT]"));
        match name {
            "endpoint" => self.endpoint = Some(url()?),
            "public-endpoint" => self.public_endpoint = Some(url()?),
            "region" => self.region = Some(value.to_owned()),
            "addressing" => {
                self.addressing = Some(Addressing::parse(value).ok_or_else(|| wrong("path or virtual"))?);
            }
            "ca" => self.ca = Some(value.into()),
            "credentials-file" => self.credentials_file = Some(value.into()),
            "profile" => self.profile = Some(value.to_owned()),
            "part-size" => {
                let size = gantry_model::size::parse(value).ok();
                let size = size.filter(|size| (MIN_PART_SIZE..=MAX_PART_SIZE).contains(size));
                self.part_size = size.ok_or_else(|| wrong("a size from 5m to 128m"))?;
            }
            "timeout" => {
                let time = gantry_model::duration::parse(value).ok().filter(|time| !time.is_zero());
                self.timeout = time.ok_or_else(|| wrong("a duration such as 20s"))?;
            }
            "attempts" => {
                let count = value.parse().ok().filter(|count| *count > 0);
                self.attempts = count.ok_or_else(|| wrong("a positive integer"))?;
            }
            _ => return Err(AddressError::Parameter(name.to_owned())),
        }
        Ok(())
    }

    /// Returns the object key or prefix, which may be empty.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the original URL, including its parameters.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

/// Formats the URL without its parameters.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text.split('?').next().unwrap_or_default())
    }
}

/// Parses an HTTP(S) endpoint URL, which may include a path.
pub(crate) fn endpoint(text: &str) -> Option<Uri> {
    let uri: Uri = text.parse().ok()?;
    let is_plain = !uri.authority()?.as_str().contains('@') && uri.query().is_none();
    (is_plain && matches!(uri.scheme_str()?, "http" | "https")).then_some(uri)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_bucket_key_and_parameters() {
        let address = Address::parse("s3://b/a b/%41?endpoint=http://h:9000&part-size=8m&ca=%2Fca").unwrap();
        assert_eq!((address.bucket.as_str(), address.key()), ("b", "a b/%41"));
        assert_eq!((address.part_size, address.ca.clone()), (8 << 20, Some("/ca".into())));
        assert_eq!(address.to_string(), "s3://b/a b/%41");
        assert_eq!(Address::parse("s3://b").unwrap().key(), "");
        assert_eq!(Address::parse("s3://b/folder/").unwrap().key(), "folder/");
    }

    #[test]
    fn wrong_addresses_are_refused_without_their_secrets() {
        for wrong in [
            "b/geheim",
            "s3:///geheim",
            "s3://anna:geheim@b/k",
            "s3://anna:geheim/more@b/k",
            "s3://b/k?secret=geheim",
            "s3://b/k?endpoint=https://anna:geheim@h",
            "s3://b/../geheim",
            "s3://b/a//geheim",
            "s3://b?part-size=1m",
            "s3://b?attempts=0",
        ] {
            let message = Address::parse(wrong).unwrap_err().to_string();
            assert!(!message.contains("geheim"), "{message}");
        }
    }
}
