//! Discovery of plugins that the engine does not manage.
//!
//! Such a plugin provides either a socket (`NAME.sock`) or a spec file that contains the plugin's address
//! (`NAME.spec` or `NAME.json`). Discovery looks for these files in each plugin directory and in that
//! directory's `NAME` subdirectory.

use crate::address::{Address, check_owner};
use crate::error::{Error, Result};
use gantry_http_client::tls::Trust;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const EXTENSIONS: [&str; 3] = ["sock", "spec", "json"];
const MAX_FILE_BYTES: u64 = 64 << 10;

/// A fingerprint of a plugin's socket or spec file, used to detect that the file was replaced or modified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PluginFile {
    path: PathBuf,
    inode: u64,
    changed: (i64, i64),
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Specification {
    addr: String,
    #[serde(rename = "TLSConfig")]
    tls: Option<Tls>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Tls {
    insecure_skip_verify: bool,
    #[serde(rename = "CAFile")]
    ca_file: String,
    cert_file: String,
    key_file: String,
}

/// Finds a plugin's file. Sockets take precedence over spec files.
pub(crate) fn find(dirs: &[PathBuf], name: &str) -> Option<PluginFile> {
    if name.is_empty() || name.starts_with('.') || name.contains('/') {
        return None;
    }
    let fits = |extension: &str, file: &Metadata| match extension {
        "sock" => file.file_type().is_socket(),
        _ => file.is_file(),
    };
    EXTENSIONS.into_iter().find_map(|extension| {
        let file = format!("{name}.{extension}");
        let mut paths = dirs.iter().flat_map(|dir| [dir.join(&file), dir.join(name).join(&file)]);
        paths.find_map(|path| {
            let file = path.metadata().ok().filter(|file| fits(extension, file))?;
            Some(PluginFile { path, inode: file.ino(), changed: (file.ctime(), file.ctime_nsec()) })
        })
    })
}

/// Returns the names of all plugins in `dirs`.
pub(crate) fn names(dirs: &[PathBuf]) -> BTreeSet<String> {
    let entries = dirs.iter().filter_map(|dir| dir.read_dir().ok()).flatten().flatten();
    let name = |entry: std::fs::DirEntry| {
        let file = entry.file_name().into_string().ok()?;
        let stem = file.rsplit_once('.').filter(|(_, extension)| EXTENSIONS.contains(extension));
        Some(stem.map_or(file.as_str(), |(stem, _)| stem).to_owned())
    };
    entries.filter_map(name).filter(|name| find(dirs, name).is_some()).collect()
}

impl PluginFile {
    /// Returns the plugin's address, reading the spec file if necessary.
    pub fn address(&self, name: &str) -> Result<Address> {
        if self.path.extension().is_some_and(|extension| extension == "sock") {
            return Ok(Address::Unix(self.path.clone()));
        }
        read(&self.path).map_err(|source| Error::Specification {
            plugin: name.to_owned(),
            path: self.path.clone(),
            source,
        })
    }
}

fn read(path: &Path) -> io::Result<Address> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    check_owner(metadata.uid())?;
    if metadata.mode() & 0o002 != 0 {
        return Err(io::Error::other("the file is world-writable"));
    }
    let mut text = String::new();
    file.take(MAX_FILE_BYTES).read_to_string(&mut text)?;
    let Specification { addr, tls } = match path.extension().is_some_and(|extension| extension == "json") {
        true => gantry_model::json::from_slice(text.as_bytes()).map_err(io::Error::other)?,
        false => Specification { addr: text, tls: None },
    };
    let tcp = |rest: &str, tls: Option<Tls>, port: u16| {
        let host = rest.trim_end_matches('/');
        let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let authority = if has_port { host.to_owned() } else { format!("{host}:{port}") };
        Ok(Address::Tcp { authority, tls: tls.as_ref().map(Tls::config).transpose()? })
    };
    match addr.trim().split_once("://") {
        Some(("unix", path)) => Ok(Address::Unix(path.into())),
        Some(("tcp", rest)) => tcp(rest, tls, 80),
        Some(("http", rest)) => tcp(rest, None, 80),
        Some(("https", rest)) => tcp(rest, Some(tls.unwrap_or_default()), 443),
        _ => Err(io::Error::other("the address must begin with unix://, tcp://, http:// or https://")),
    }
}

impl Tls {
    fn config(&self) -> io::Result<Arc<rustls::ClientConfig>> {
        if self.insecure_skip_verify && self.ca_file.is_empty() {
            return Err(io::Error::other(
                "InsecureSkipVerify is not supported: set CAFile to the plugin's CA certificate",
            ));
        }
        let authorities = (!self.ca_file.is_empty()).then(|| Path::new(&self.ca_file));
        let identity =
            (!self.cert_file.is_empty()).then(|| ((&self.cert_file).into(), (&self.key_file).into()));
        Trust::from_files(authorities, identity)
            .and_then(|trust| trust.verified(true))
            .map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn sockets_and_specifications_are_found_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        std::fs::create_dir(at("deep")).unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(at("deep/deep.sock")).unwrap();
        for (name, text) in [
            ("a.b.spec", "tcp://localhost:9\n"),
            ("c.json", r#"{"name":"c","addr":"unix:///c"}"#),
            ("open.spec", "unix:///open"),
            ("odd.spec", "ftp://x"),
            ("plain.sock", ""),
            ("notes.txt", ""),
        ] {
            std::fs::write(at(name), text).unwrap();
        }
        std::fs::set_permissions(at("open.spec"), PermissionsExt::from_mode(0o666)).unwrap();
        let dirs = [dir.path().to_owned()];
        assert_eq!(Vec::from_iter(names(&dirs)), ["a.b", "c", "deep", "odd", "open"]);
        let address = |name: &str| match find(&dirs, name).unwrap().address(name) {
            Ok(address) => address.to_string(),
            Err(error) => gantry_model::error::chain(&error),
        };
        assert_eq!([address("a.b"), address("c")], ["localhost:9", "/c"]);
        assert!(address("open").ends_with("open.spec: the file is world-writable"));
        assert!(address("odd").contains("must begin with unix://"));
        assert_eq!(find(&dirs, "deep/deep"), None);
    }

    #[tokio::test]
    async fn a_plugin_behind_tls_is_asked_only_with_a_certificate_that_is_trusted() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let [own, other] =
            [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
        let server = rustls::ServerConfig::builder_with_provider(gantry_http_client::tls::provider());
        let server = server.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let server = server.with_single_cert(vec![own.cert.der().clone()], own.signing_key.into()).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("https://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(server));
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                stream.read_u8().await.unwrap();
                stream
                    .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 24\r\n\r\n{\"Implements\":[\"authz\"]}")
                    .await
                    .unwrap();
                let _closed = stream.read_to_end(&mut Vec::new()).await;
            }
        });
        let dir = tempfile::tempdir().unwrap();
        let config = crate::PluginsConfig { dirs: vec![dir.path().to_owned()], ..Default::default() };
        let plugins = crate::Plugins::open(config, dir.path().join("debts")).unwrap();
        for (name, authority) in [("own", own.cert.pem()), ("other", other.cert.pem())] {
            let path = dir.path().join(format!("{name}.crt"));
            let specification = serde_json::json!({ "Addr": address, "TLSConfig": { "CAFile": path } });
            std::fs::write(path.with_extension("json"), specification.to_string()).unwrap();
            std::fs::write(path, authority).unwrap();
        }
        plugins.find(crate::Kind::Authorization, "own").await.unwrap();
        let refusal = plugins.find(crate::Kind::Authorization, "other").await.unwrap_err();
        assert!(gantry_model::error::chain(&refusal).contains("certificate"), "{refusal:?}");
    }
}
