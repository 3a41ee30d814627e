//! Keeps series in a file.
//!
//! The file has a header line and records. A record has the name of a series, points of its hour and points
//! of its day. Numbers are little-endian. The file begins with a record for each series, and every sample
//! appends another. From time to time it is replaced, so that it does not grow.

use super::Subject;
use super::series::{Point, Series};
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;

/// The header line that identifies the format.
const MAGIC: &[u8] = b"gantry history 2\n";
/// How many times samples are appended before the file is replaced, which is every 15 minutes.
const MAX_APPENDS: u32 = 90;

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

/// Series of `N` values, with their file.
#[derive(Debug)]
pub struct Store<const N: usize> {
    path: PathBuf,
    series: Mutex<HashMap<Subject, Series<N>>>,
    writer: Mutex<Writer>,
}

#[derive(Debug, Default)]
struct Writer {
    /// `None` at first and after a failed write, when the file may end in a partial record.
    file: Option<File>,
    appends: u32,
    has_failed: bool,
}

impl<const N: usize> Store<N> {
    pub fn open(path: PathBuf) -> Self {
        let bytes = std::fs::read(&path).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, path = %path.display(), "failed to read the history of the charts");
            }
            Vec::new()
        });
        Self { path, series: Mutex::new(parse(&bytes)), writer: Mutex::default() }
    }

    pub fn lock(&self) -> MutexGuard<'_, HashMap<Subject, Series<N>>> {
        self.series.lock()
    }

    /// Writes the new samples to disk, if there are any. Blocking.
    pub fn save(&self) {
        let mut writer = self.writer.lock();
        let file = writer.file.take().filter(|_| writer.appends < MAX_APPENDS);
        let mut series = self.lock();
        if series.values().all(|it| it.unsaved == 0) {
            writer.file = file;
            return;
        }
        let mut bytes = if file.is_some() { Vec::new() } else { MAGIC.to_vec() };
        for (subject, Series { hour, day, unsaved }) in series.iter_mut() {
            let first = hour.len().saturating_sub(std::mem::take(unsaved));
            match file {
                None => encode(&mut bytes, subject, [hour.iter(), day.iter()]),
                Some(_) if first < hour.len() => {
                    encode(&mut bytes, subject, [hour.range(first..), day.range(..0)])
                }
                Some(_) => {}
            }
        }
        drop(series);
        writer.appends = if file.is_some() { writer.appends + 1 } else { 0 };
        let written = match file {
            Some(mut file) => file.write_all(&bytes).and_then(|()| file.sync_data()).map(|()| file),
            None => gantry_linux::file::replace_durably(&self.path, &bytes)
                .and_then(|()| File::options().append(true).open(&self.path)),
        };
        if let Some(error) = written.as_ref().err().filter(|_| !writer.has_failed) {
            tracing::warn!(%error, path = %self.path.display(), "failed to save the history of the charts");
        }
        (writer.has_failed, writer.file) = (written.is_err(), written.ok());
    }
}

fn encode<'p, const N: usize>(
    bytes: &mut Vec<u8>,
    subject: &Subject,
    lists: [impl ExactSizeIterator<Item = &'p Point<N>>; 2],
) {
    let length = |length: usize| u16::try_from(length).unwrap_or(u16::MAX).to_le_bytes();
    let name = name(subject);
    bytes.extend(length(name.len()));
    bytes.extend_from_slice(name.as_bytes());
    for points in lists {
        bytes.extend(length(points.len()));
        for Point { time, values } in points {
            bytes.extend(time.to_le_bytes());
            bytes.extend(values.iter().flat_map(|value| value.to_le_bytes()));
        }
    }
}

/// Returns the series of all records before the first incomplete one.
fn parse<const N: usize>(bytes: &[u8]) -> HashMap<Subject, Series<N>> {
    let (mut all, mut rest) = (HashMap::<_, Series<N>>::new(), bytes.strip_prefix(MAGIC).unwrap_or_default());
    while let Some((subject, [hour, day])) = record(&mut rest) {
        match all.get_mut(&subject) {
            Some(series) => hour.into_iter().for_each(|point| series.add(point.time, point.values)),
            None => drop(all.insert(subject, Series { hour: hour.into(), day: day.into(), unsaved: 0 })),
        }
    }
    all
}

fn record<const N: usize>(rest: &mut &[u8]) -> Option<(Subject, [Vec<Point<N>>; 2])> {
    let length = u16::from_le_bytes(take(rest)?);
    let name = std::str::from_utf8(rest.split_off(..usize::from(length))?).ok()?;
    Some((subject(name), [points(rest)?, points(rest)?]))
}

fn points<const N: usize>(rest: &mut &[u8]) -> Option<Vec<Point<N>>> {
    let length = u16::from_le_bytes(take(rest)?);
    let point = |_| {
        let (time, mut values) = (u32::from_le_bytes(take(rest)?), [0.0; N]);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::TimeRange;

    #[test]
    fn every_saved_sample_survives_a_crash_and_the_file_does_not_grow() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history");
        let subjects = [
            Subject::Node,
            Subject::Container("a".into()),
            Subject::Route("web".into(), "Host(`a`) && b".into()),
        ];
        let points = |store: &Store<1>| {
            let series = store.lock();
            subjects.each_ref().map(|it| {
                [TimeRange::Hour, TimeRange::Day].map(|span| Vec::from_iter(series[it].points(span)))
            })
        };
        let (store, mut sizes) = (Store::open(path.clone()), Vec::new());
        for count in 0..u16::try_from(MAX_APPENDS).unwrap() + 4 {
            for subject in &subjects {
                store
                    .lock()
                    .entry(subject.clone())
                    .or_default()
                    .add(u32::from(count) * 10, [f32::from(count)]);
            }
            store.save();
            assert_eq!(points(&Store::open(path.clone())), points(&store));
            sizes.push(path.metadata().unwrap().len());
        }
        assert!(!sizes.is_sorted(), "the file was never replaced");
        File::options().write(true).open(&path).unwrap().set_len(sizes[sizes.len() - 1] - 1).unwrap();
        let samples = |store| points(store).iter().map(|[hour, _]| hour.len()).sum::<usize>();
        assert_eq!(
            samples(&Store::open(path)),
            samples(&store) - 1,
            "a partial record costs only its own sample"
        );
    }
}
