//! The owner that `--chown` names: ids, or names in the image's own passwd and group files.

use crate::error::TreeError;
use crate::files::attributes::Owner;
use crate::files::tree::Tree;

/// A longer file is no list of users or groups.
const MAX_PASSWD_SIZE: u64 = 10 << 20;

/// Reads `user[:group]`. A user's name brings its own group, and a number stands for the group of the same number. As in BuildKit, an
/// unknown user and an empty group are root.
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

/// The third and the fourth field of the line that begins with this name.
fn line(image: &Tree, file: &str, name: &str) -> Result<Option<[u32; 2]>, TreeError> {
    let text = image.read(file, MAX_PASSWD_SIZE)?.unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let mut lines = text.lines().map(|line| line.trim().split(':').collect::<Vec<_>>());
    let found = lines.find(|fields| fields.len() > 2 && fields[0] == name);
    let number = |fields: &[&str], at: usize| fields.get(at).and_then(|field| field.parse().ok());
    Ok(found.map(|fields| [number(&fields, 2).unwrap_or(0), number(&fields, 3).unwrap_or(0)]))
}
