//! The context export format: a tar archive of `meta.json` and `tls/ENDPOINT/FILE`.

use super::store::{Entry, META};
use std::io::{self, Read};

/// Size limit in bytes for imported archives, which are untrusted. The Docker CLI has the same limit.
const MAX_ARCHIVE_SIZE: u64 = 10 << 20;

/// Serializes a context as a tar archive.
pub fn pack(entry: &Entry) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    let mut add = |name: &str, content: &[u8]| {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        archive.append_data(&mut header, name, content)
    };
    add(META, &serde_json::to_vec(entry)?)?;
    for (endpoint, files) in &entry.files {
        files.iter().try_for_each(|(name, content)| add(&format!("tls/{endpoint}/{name}"), content))?;
    }
    archive.into_inner()
}

/// Reads a context from a tar archive. The returned context has the name recorded in the archive.
pub fn unpack(input: impl Read) -> io::Result<Entry> {
    let mut bytes = Vec::new();
    if input.take(MAX_ARCHIVE_SIZE + 1).read_to_end(&mut bytes)? as u64 > MAX_ARCHIVE_SIZE {
        return Err(io::Error::other("the archive is larger than 10 MiB"));
    }
    if bytes.starts_with(b"PK\x03\x04") {
        return Err(io::Error::other("zip files are not supported. Repack the contents as a tar archive"));
    }
    // The Docker CLI does not pad the last tar block.
    bytes.resize(bytes.len().next_multiple_of(512), 0);
    let (mut meta, mut files) = (None::<Entry>, Entry::default().files);
    for file in tar::Archive::new(bytes.as_slice()).entries()? {
        let mut file = file?;
        if !file.header().entry_type().is_file() {
            continue;
        }
        let path = String::from_utf8_lossy(&file.path_bytes()).into_owned();
        let mut content = Vec::new();
        file.read_to_end(&mut content)?;
        match *path.split('/').filter(|part| !matches!(*part, "" | ".")).collect::<Vec<_>>() {
            [META] => meta = Some(serde_json::from_slice(&content)?),
            ["tls", endpoint, name] if endpoint != ".." && name != ".." => {
                files.entry(endpoint.to_owned()).or_default().insert(name.to_owned(), content);
            }
            _ => return Err(io::Error::other(format!("unexpected file {path:?} in the context archive"))),
        }
    }
    let mut entry = meta.ok_or_else(|| io::Error::other("the archive has no meta.json"))?;
    entry.files = files;
    Ok(entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_file_of_an_archive_leaves_its_directory() {
        let mut entry = Entry::new("aa");
        entry.files.entry("xx".to_owned()).or_default().insert("key.pem".to_owned(), b"k".to_vec());
        let mut bytes = pack(&entry).unwrap();
        assert_eq!(unpack(bytes.as_slice()).unwrap().files, entry.files);
        let mut header = tar::Header::from_byte_slice(&bytes[1024..1536]).clone();
        header.as_old_mut().name[4..6].copy_from_slice(b"..");
        header.set_cksum();
        bytes[1024..1536].copy_from_slice(header.as_bytes());
        let refusal = unpack(bytes.as_slice()).err().unwrap();
        assert_eq!(refusal.to_string(), r#"unexpected file "tls/../key.pem" in the context archive"#);
    }
}
