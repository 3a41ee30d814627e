//! Kernel settings below /proc/sys. Those of `net` belong to the network namespace of the calling thread.

use std::io;
use std::path::PathBuf;

/// A setting could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The name leads out of /proc/sys, or is invalid.
    #[error("invalid sysctl name {name:?}")]
    Name {
        /// The given name.
        name: String,
    },
    /// Reading or writing failed.
    #[error("{operation} sysctl {name}")]
    Access {
        /// `read` or `write`.
        operation: &'static str,
        /// Name.
        name: String,
        /// Cause.
        #[source]
        source: io::Error,
    },
}

/// The file of a setting. The parts of the name are separated by `.` or `/`. With `/`, a part may contain
/// dots (names of interfaces).
pub fn path(name: &str) -> Result<PathBuf, Error> {
    let invalid = || Error::Name { name: name.to_owned() };
    let separator = if name.contains('/') { '/' } else { '.' };
    let mut path = PathBuf::from("/proc/sys");
    for part in name.split(separator) {
        if part.is_empty() || part == "." || part == ".." || part.contains(['/', '\0']) {
            return Err(invalid());
        }
        path.push(part);
    }
    Ok(path)
}

/// Reads a setting, without the newline at its end.
pub fn read(name: &str) -> Result<String, Error> {
    let text = crate::pseudo_file::read_to_string(path(name)?).map_err(|source| Error::Access {
        operation: "read",
        name: name.to_owned(),
        source,
    })?;
    Ok(text.trim_end().to_owned())
}

/// Writes a setting.
pub fn write(name: &str, value: &str) -> Result<(), Error> {
    std::fs::write(path(name)?, value).map_err(|source| Error::Access {
        operation: "write",
        name: name.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_never_leaves_proc_sys() {
        assert_eq!(path("net.ipv4.ip_forward").ok(), Some(PathBuf::from("/proc/sys/net/ipv4/ip_forward")));
        assert_eq!(
            path("net/ipv4/conf/eth0.1/rp_filter").ok(),
            Some(PathBuf::from("/proc/sys/net/ipv4/conf/eth0.1/rp_filter"))
        );
        assert!(path("net/../../etc/passwd").is_err());
        assert!(path("net..ipv4").is_err());
        assert!(path("").is_err());
    }
}
