//! The history file format: a header line, followed by each series' name and points. Numbers are
//! little-endian.

use super::{Point, Series, Subject, Values};
use std::collections::{HashMap, VecDeque};
use std::io;
use std::path::Path;

/// The header line that identifies the format.
const MAGIC: &[u8] = b"gantry history 1\n";

/// The name prefix for service series. It cannot collide with a container ID.
const SERVICE_PREFIX: &str = "service ";
/// The name prefix for volume series.
const VOLUME_PREFIX: &str = "volume ";
/// The name prefix for route series. The service name and the rule follow, separated by a space.
const ROUTE_PREFIX: &str = "route ";

fn name(subject: &Subject) -> String {
    match subject {
        Subject::Node => String::new(),
        Subject::Container(id) => id.clone(),
        Subject::Service(name) => format!("{SERVICE_PREFIX}{name}"),
        Subject::Volume(name) => format!("{VOLUME_PREFIX}{name}"),
        Subject::Route(service, rule) => format!("{ROUTE_PREFIX}{service} {rule}"),
    }
}

fn subject(name: &str) -> Subject {
    if let Some(volume) = name.strip_prefix(VOLUME_PREFIX) {
        return Subject::Volume(volume.to_owned());
    }
    if let Some((service, rule)) = name.strip_prefix(ROUTE_PREFIX).and_then(|rest| rest.split_once(' ')) {
        return Subject::Route(service.to_owned(), rule.to_owned());
    }
    match name.strip_prefix(SERVICE_PREFIX) {
        Some(service) => Subject::Service(service.to_owned()),
        None if name.is_empty() => Subject::Node,
        None => Subject::Container(name.to_owned()),
    }
}

/// Serializes all series.
pub fn write(tracks: &HashMap<Subject, Series>) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    for (subject, track) in tracks {
        let name = name(subject);
        length(&mut bytes, name.len());
        bytes.extend_from_slice(name.as_bytes());
        for points in [&track.hour, &track.day] {
            length(&mut bytes, points.len());
            for Point { time, values } in points {
                bytes.extend_from_slice(&time.to_le_bytes());
                values.iter().for_each(|value| bytes.extend_from_slice(&value.to_le_bytes()));
            }
        }
    }
    bytes
}

fn length(bytes: &mut Vec<u8>, length: usize) {
    bytes.extend_from_slice(&u16::try_from(length).unwrap_or(u16::MAX).to_le_bytes());
}

/// Reads all series from a file. A missing file yields an empty map.
pub fn read(path: &Path) -> io::Result<HashMap<Subject, Series>> {
    match std::fs::read(path) {
        Ok(bytes) => parse(&bytes).ok_or_else(|| io::Error::other("the file is truncated or corrupt")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(HashMap::new()),
        Err(error) => Err(error),
    }
}

fn parse(bytes: &[u8]) -> Option<HashMap<Subject, Series>> {
    let mut rest = bytes.strip_prefix(MAGIC)?;
    let mut tracks = HashMap::new();
    while !rest.is_empty() {
        let length = u16::from_le_bytes(take(&mut rest)?);
        let (name, after) = rest.split_at_checked(length.into())?;
        rest = after;
        let (hour, day) = (points(&mut rest)?, points(&mut rest)?);
        tracks.insert(subject(std::str::from_utf8(name).ok()?), Series { hour, day, ..Series::default() });
    }
    Some(tracks)
}

fn points(rest: &mut &[u8]) -> Option<VecDeque<Point>> {
    let length = u16::from_le_bytes(take(rest)?);
    let point = |_| {
        let time = u32::from_le_bytes(take(rest)?);
        let mut values = Values::default();
        for value in &mut values {
            *value = f32::from_le_bytes(take(rest)?);
        }
        Some(Point { time, values })
    };
    (0..length).map(point).collect()
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(*taken)
}
