//! Deploy keys, and the options with which OpenSSH's client uses one.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_resources::git_repository::{GitRepository, GitStatus};
use ring::error::Unspecified;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;

const KEY_TYPE: &str = "ssh-ed25519";

/// Encodes a list of strings (RFC 4251, section 5).
fn strings(all: &[&[u8]]) -> Vec<u8> {
    let length = |it: &[u8]| u32::try_from(it.len()).unwrap_or(u32::MAX).to_be_bytes();
    all.iter().flat_map(|it| [&length(it), *it].concat()).collect()
}

/// Returns a new public key and its private key, in the formats of `authorized_keys` and of OpenSSH's
/// PROTOCOL.key.
pub fn generate_key() -> Result<(String, String), Unspecified> {
    let seed: [u8; 32] = ring::rand::generate(&ring::rand::SystemRandom::new())?.expose();
    let pair = Ed25519KeyPair::from_seed_unchecked(&seed)?;
    let point = pair.public_key().as_ref();
    let public = strings(&[KEY_TYPE.as_bytes(), point]);
    // Two equal numbers, the key, an empty comment, and padding to a multiple of 8 bytes.
    let mut private = [&[0; 8][..], &public, &strings(&[&[&seed, point].concat(), b""])].concat();
    private.extend((1..).take(private.len().next_multiple_of(8) - private.len()));
    let header = strings(&[b"none", b"none", b""]);
    let file =
        [&b"openssh-key-v1\0"[..], &header, &1_u32.to_be_bytes(), &strings(&[&public, &private])].concat();
    let label = "OPENSSH PRIVATE KEY";
    let pem = format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(file));
    Ok((format!("{KEY_TYPE} {}", STANDARD.encode(public)), pem))
}

/// The files of `ssh`. They exist only in memory, because the data directory is not encrypted.
pub struct Ssh {
    key: File,
    known_hosts: File,
    is_host_key_given: bool,
}

fn memory_file(content: &str) -> io::Result<File> {
    let mut file = File::from(rustix::fs::memfd_create("ssh", rustix::fs::MemfdFlags::CLOEXEC)?);
    file.set_permissions(Permissions::from_mode(0o600))?;
    file.write_all(content.as_bytes()).map(|()| file)
}

/// `ssh` closes the descriptors that it inherits.
fn path(file: &File) -> io::Result<String> {
    Ok(format!("/proc/{}/fd/{}", std::fs::read_link("/proc/self")?.display(), file.as_raw_fd()))
}

impl Ssh {
    pub fn new(spec: &GitRepository, status: &GitStatus) -> io::Result<Self> {
        let is_host_key_given = !spec.host_key.is_empty();
        let known =
            if is_host_key_given { format!("* {}\n", spec.host_key) } else { status.known_hosts.clone() };
        Ok(Self {
            key: memory_file(&spec.private_key)?,
            known_hosts: memory_file(&known)?,
            is_host_key_given,
        })
    }

    /// Returns the arguments of `ssh`, none of which needs quotes. With `uses_key`, it logs in with the
    /// deploy key.
    pub fn arguments(&self, uses_key: bool) -> io::Result<Vec<String>> {
        let options = [
            format!("IdentityFile={}", if uses_key { path(&self.key)? } else { "none".to_owned() }),
            format!("UserKnownHostsFile={}", path(&self.known_hosts)?),
            format!("StrictHostKeyChecking={}", if self.is_host_key_given { "yes" } else { "accept-new" }),
        ];
        let fixed = "BatchMode=yes IdentitiesOnly=yes IdentityAgent=none GlobalKnownHostsFile=none UpdateHostKeys=no \
            ConnectTimeout=30 LogLevel=ERROR";
        let options = options.iter().map(String::as_str).chain(fixed.split(' ')).map(|it| format!("-o{it}"));
        Ok(options.chain(["-Fnone".to_owned()]).collect())
    }

    /// Returns the value for [`GitStatus::known_hosts`].
    pub fn known_hosts(&self) -> io::Result<String> {
        if self.is_host_key_given {
            Ok(String::new())
        } else {
            std::fs::read_to_string(path(&self.known_hosts)?)
        }
    }
}
