//! A series of samples at two resolutions.

use super::TimeRange;
use std::collections::VecDeque;

/// The number of samples in the one-hour series.
const SAMPLES_PER_HOUR: usize = 360;
/// The period that a point of the one-day series averages, in seconds.
const POINT_SECS: u32 = 300;
/// The number of points in the one-day series.
const POINTS_PER_DAY: usize = 288;

/// A sample of `N` values, with its time in Unix seconds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Point<const N: usize> {
    pub time: u32,
    pub values: [f32; N],
}

/// The history of one node, container, service, volume or route.
#[derive(Debug, Default)]
pub struct Series<const N: usize> {
    pub hour: VecDeque<Point<N>>,
    /// The averages of the periods before that of the last sample. The periods follow the clock, so one
    /// without samples has no point.
    pub day: VecDeque<Point<N>>,
    /// The number of samples at the end of `hour` that are not on disk.
    pub unsaved: usize,
}

impl<const N: usize> Series<N> {
    pub fn add(&mut self, time: u32, values: [f32; N]) {
        if self.hour.back().is_some_and(|last| last.time / POINT_SECS != time / POINT_SECS) {
            self.finish_period();
        }
        push(&mut self.hour, Point { time, values }, SAMPLES_PER_HOUR);
        self.unsaved += 1;
    }

    fn finish_period(&mut self) {
        if let Some(point) = self.last_period() {
            push(&mut self.day, point, POINTS_PER_DAY);
        }
    }

    /// Returns the average of the period that has the last sample, with the time at which it began.
    fn last_period(&self) -> Option<Point<N>> {
        let period = self.hour.back()?.time / POINT_SECS;
        let (mut sum, mut count) = ([0.0; N], 0.0);
        for point in self.hour.iter().rev().take_while(|point| point.time / POINT_SECS == period) {
            sum.iter_mut().zip(point.values).for_each(|(sum, value)| *sum += value);
            count += 1.0;
        }
        Some(Point { time: period * POINT_SECS, values: sum.map(|sum| sum / count) })
    }

    pub fn points(&self, span: TimeRange) -> impl Iterator<Item = Point<N>> {
        let (points, first, last) = match span {
            TimeRange::Hour => (&self.hour, 0, None),
            TimeRange::Day => (&self.day, 0, self.last_period()),
            TimeRange::Now => (&self.hour, self.hour.len().saturating_sub(1), None),
        };
        points.range(first..).copied().chain(last)
    }

    /// Drops the points that are too old, and returns whether any remain.
    pub fn expire(&mut self, now: u32) -> bool {
        let is_older = |point: &Point<N>, seconds| point.time.saturating_add(seconds) < now;
        if self.hour.back().is_some_and(|last| is_older(last, 3_600)) {
            self.finish_period();
            self.hour = VecDeque::new();
        }
        // The samples of the last period are needed until it is averaged.
        for (points, seconds) in [(&mut self.hour, 3_600 + POINT_SECS), (&mut self.day, 86_400)] {
            while points.pop_front_if(|point| is_older(point, seconds)).is_some() {}
        }
        !self.hour.is_empty() || !self.day.is_empty()
    }
}

fn push<T>(points: &mut VecDeque<T>, point: T, limit: usize) {
    if points.len() >= limit {
        points.pop_front();
    } else if points.len() == points.capacity() {
        // Grow manually, because doubling would allocate beyond the limit.
        points.reserve_exact(points.len().clamp(1, limit - points.len()));
    }
    points.push_back(point);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_grows_for_ever() {
        let mut series = Series::default();
        (0..20_000).for_each(|count| series.add(count * 10, [1.0]));
        assert_eq!((series.hour.len(), series.day.len()), (SAMPLES_PER_HOUR, POINTS_PER_DAY));
        assert_eq!((series.hour.capacity(), series.day.capacity()), (SAMPLES_PER_HOUR, POINTS_PER_DAY));
    }

    #[test]
    fn a_spike_before_an_outage_stays_where_it_was() {
        let mut series = Series::default();
        series.add(600, [0.0]);
        series.add(610, [8.0]);
        assert!(series.expire(9_000));
        series.add(9_010, [1.0]);
        let day = Vec::from_iter(series.points(TimeRange::Day).map(|point| (point.time, point.values[0])));
        assert_eq!(day, [(600, 4.0), (9_000, 1.0)]);
    }
}
