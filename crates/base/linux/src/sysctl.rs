//! Kernel parameters in `/proc/sys`. `net.*` parameters apply to the calling thread's network namespace.

use std::io;
use std::path::PathBuf;

/// An error reading or writing a kernel parameter.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The name is malformed or would escape `/proc/sys`.
    #[error("invalid sysctl name {name:?}")]
    Name {
        /// The rejected name.
        name: String,
    },
    /// Reading or writing failed.
    #[error("failed to {operation} sysctl {name}")]
    Access {
        /// The failed operation: `read` or `write`.
        operation: &'static str,
        /// The parameter name, such as `net.ipv4.ip_forward`.
        name: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

/// Returns a parameter's path in `/proc/sys`. Components of `name` are separated by `.` or `/`. Use `/` if a
/// component contains a dot, such as the interface name `eth0.100`.
///
/// # Errors
///
/// Returns [`Error::Name`] if a component is empty, `.` or `..`, or contains a NUL byte.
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

/// Reads a parameter, without the trailing newline.
///
/// # Errors
///
/// Fails if `name` is invalid, or the parameter is missing or unreadable.
pub fn read(name: &str) -> Result<String, Error> {
    let text = crate::pseudo_file::read_to_string(path(name)?).map_err(|source| Error::Access {
        operation: "read",
        name: name.to_owned(),
        source,
    })?;
    Ok(text.trim_end().to_owned())
}

/// Sets a parameter.
///
/// # Errors
///
/// Fails if `name` is invalid, the parameter is missing or read-only, or the kernel rejects `value`.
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
