//! Resolves `--chown` values using the image's `/etc/passwd` and `/etc/group`.

use crate::error::TreeError;
use crate::files::attributes::Owner;
use crate::files::tree::Tree;

/// Maximum number of bytes read from a passwd or group file.
const MAX_PASSWD_SIZE: u64 = 10 << 20;

/// Resolves `user[:group]` to a UID and GID.
///
/// If the group is omitted and the user is a name, the GID is that user's primary group. If the group is
/// omitted and the user is a number, the GID equals the UID. As in BuildKit, an unknown user name resolves to
/// root, and so does an empty group name.
pub(crate) fn resolve(image: &Tree, text: &str) -> Result<Owner, TreeError> {
    let (user, group) = text.split_once(':').map_or((text, None), |(user, group)| (user, Some(group)));
    let (uid, mut gid) = match user.parse() {
        Ok(id) => (id, id),
        Err(_) => line(image, "/etc/passwd", user)?.map_or((0, 0), |ids| (ids[0], ids[1])),
    };
    if let Some(group) = group {
        gid = match group.parse() {
            Ok(id) => id,
            Err(_) if group.is_empty() => 0,
            Err(_) => line(image, "/etc/group", group)?.map_or(gid, |ids| ids[0]),
        };
    }
    Ok((uid, gid))
}

/// Looks up `name` in the image's passwd or group file. Returns `[UID, GID]` for a user. For a group, the
/// first element is the GID.
fn line(image: &Tree, file: &str, name: &str) -> Result<Option<[u32; 2]>, TreeError> {
    let text = image.read(file, MAX_PASSWD_SIZE)?.unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let mut lines = text.lines().map(|line| line.trim().split(':').collect::<Vec<_>>());
    let found = lines.find(|fields| fields.len() > 2 && fields[0] == name);
    let number = |fields: &[&str], at: usize| fields.get(at).and_then(|field| field.parse().ok());
    Ok(found.map(|fields| [number(&fields, 2).unwrap_or(0), number(&fields, 3).unwrap_or(0)]))
}
