//! Renders the simulated day as three stacked SVG charts.

use std::fmt::Write;
use std::time::Duration;

const WIDTH: f64 = 760.0;
const HEIGHT: f64 = 110.0;
const LEFT: f64 = 60.0;
const GAP: f64 = 46.0;

/// Metrics for one interval of the simulated day.
#[derive(Debug, Clone, Copy)]
pub struct DataPoint {
    /// Time of day, in hours.
    pub hour: f64,
    /// Requests per second.
    pub rate: f64,
    /// Running tasks.
    pub tasks: usize,
    /// Median latency.
    pub median: Option<Duration>,
    /// Maximum latency.
    pub slowest: Option<Duration>,
}

/// Renders the charts as an SVG document.
pub fn draw(moments: &[DataPoint]) -> String {
    let total = 3.0 * (HEIGHT + GAP) + 10.0;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {} {total}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#ffffff\"/>\n",
        LEFT + WIDTH + 20.0
    );
    let ms = |time: Option<Duration>| time.map(|time| time.as_secs_f64() * 1000.0);
    let chart = |of: fn(&DataPoint) -> Option<f64>| -> Vec<(f64, f64)> {
        moments.iter().filter_map(|moment| Some((moment.hour, of(moment)?))).collect()
    };
    let slowest = moments.iter().filter_map(|moment| Some((moment.hour, ms(moment.slowest)?))).collect();
    let median = moments.iter().filter_map(|moment| Some((moment.hour, ms(moment.median)?))).collect();
    draw_plot(&mut svg, 0, "Requests per second", &[("#2563eb", chart(|moment| Some(moment.rate)))]);
    draw_plot(&mut svg, 1, "Running tasks", &[("#059669", chart(|moment| Some(moment.tasks as f64)))]);
    let times = [("#f59e0b", slowest), ("#dc2626", median)];
    draw_plot(&mut svg, 2, "Response time (ms): maximum (yellow) and median (red)", &times);
    svg.push_str("</svg>\n");
    svg
}

fn draw_plot(svg: &mut String, number: u8, title: &str, charts: &[(&str, Vec<(f64, f64)>)]) {
    let top = f64::from(number) * (HEIGHT + GAP) + 24.0;
    let most = charts.iter().flat_map(|(_, points)| points).map(|(_, value)| *value).fold(1.0, f64::max);
    let (x, y) = (|hour: f64| LEFT + hour / 24.0 * WIDTH, |value: f64| top + HEIGHT * (1.0 - value / most));
    let mut line = |text: String| {
        // Writing to a string can't fail.
        let _ = writeln!(svg, "{text}");
    };
    line(format!("<text x=\"{LEFT}\" y=\"{}\" font-weight=\"bold\">{title}</text>", top - 8.0));
    for value in [0.0, most] {
        let at = y(value);
        line(format!(
            "<line x1=\"{LEFT}\" y1=\"{at:.1}\" x2=\"{}\" y2=\"{at:.1}\" stroke=\"#d1d5db\"/>",
            LEFT + WIDTH
        ));
        line(format!(
            "<text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{value:.0}</text>",
            LEFT - 6.0,
            at + 4.0
        ));
    }
    for hour in [0.0, 6.0, 12.0, 18.0, 24.0] {
        let at = x(hour);
        line(format!(
            "<text x=\"{at:.1}\" y=\"{}\" text-anchor=\"middle\">{hour}:00</text>",
            top + HEIGHT + 16.0
        ));
    }
    for (color, points) in charts {
        let path: Vec<String> =
            points.iter().map(|(hour, value)| format!("{:.1},{:.1}", x(*hour), y(*value))).collect();
        line(format!(
            "<polyline fill=\"none\" stroke=\"{color}\" stroke-width=\"1.6\" points=\"{}\"/>",
            path.join(" ")
        ));
    }
}
