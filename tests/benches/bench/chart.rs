//! Draws the chart of the README and the manual from the saved output of `datapath`.

use std::ops::RangeInclusive;

use trialog_tests::broker::root;

use crate::datapath::COLD;

const RESULTS: &str = "tests/benches/results.txt";
/// The figure and the scale of each column of panels.
const FIGURES: [(&str, Scale); 3] = [
    ("p50 ms", Scale::Logarithmic),
    ("p99 ms", Scale::Logarithmic),
    ("% of a core", Scale::Linear),
];
/// The name and the colour of each broker.
const BROKERS: [(&str, &str); 2] = [
    ("Trialog, which syncs each commit", "#0072b2"),
    ("Apache Kafka, which does not", "#d55e00"),
];
const RATES: [f64; 4] = [1.0, 4.0, 16.0, 64.0];
const LEGEND_HEIGHT: f64 = 30.0;
const PANEL_WIDTH: f64 = 290.0;
const PANEL_HEIGHT: f64 = 195.0;
/// The axes within a panel. The second runs from the bottom to the top.
const X_AXIS: RangeInclusive<f64> = 50.0..=275.0;
const Y_AXIS: RangeInclusive<f64> = 160.0..=30.0;

#[derive(Clone, Copy)]
enum Scale {
    Logarithmic,
    Linear,
}

/// One line of the results of a fixed rate.
struct Measured<'a> {
    client: &'a str,
    rate: f64,
    figure: &'a str,
    /// The median of each broker as it is printed.
    medians: [&'a str; 2],
}

pub fn draw() {
    let results = std::fs::read_to_string(root().join(RESULTS)).expect(RESULTS);
    let lines = parse(&results);
    assert!(!lines.is_empty(), "{RESULTS} has no fixed rates");
    let mut svg = String::new();
    for ((name, colour), x) in BROKERS.into_iter().zip([20.0, 250.0]) {
        svg += &(dot(x, 15.0, colour, false) + &text(x + 10.0, 19.0, "start", name));
    }
    let note = "Hollow: the JVM was still compiling. No dot: overloaded, or cold and slower.";
    svg += &text(3.0 * PANEL_WIDTH - 10.0, 19.0, "end", note);
    let mut height = LEGEND_HEIGHT;
    for lines in lines.chunk_by(|a, b| a.client == b.client) {
        for ((figure, scale), column) in FIGURES.into_iter().zip(0..) {
            let mut lines = Vec::from_iter(lines.iter().filter(|line| line.figure == figure));
            lines.sort_by(|a, b| a.rate.total_cmp(&b.rate));
            let (x, panel) = (PANEL_WIDTH * f64::from(column), panel(&lines, scale));
            svg += &format!("<g transform=\"translate({x} {height})\">\n{panel}</g>\n");
        }
        height += PANEL_HEIGHT;
    }
    let width = 3.0 * PANEL_WIDTH;
    let svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" font-size=\"11\">\n\
        <rect width=\"{width}\" height=\"{height}\" fill=\"white\"/>\n{svg}</svg>\n"
    );
    std::fs::write(root().join("docs/performance.svg"), svg).expect("a writable manual");
}

fn parse(results: &str) -> Vec<Measured<'_>> {
    let (mut lines, mut row) = (Vec::new(), None);
    for line in results.lines() {
        let cells = Vec::from_iter(line.split('|').map(str::trim));
        let [_, _, load, figure, ours, kafka, ..] = cells[..] else {
            continue;
        };
        // The further lines of a row leave its first cells empty.
        if !load.is_empty() {
            row = client_and_rate(load);
        }
        lines.extend(row.map(|(client, rate)| Measured {
            client,
            rate,
            figure,
            medians: [ours, kafka].map(|cell| cell.split(' ').next().unwrap_or_default()),
        }));
    }
    lines
}

/// Parses a load such as "Java with lz4, 16 MB/s, 12 partitions".
fn client_and_rate(load: &str) -> Option<(&str, f64)> {
    let (client, rest) = load.split_once(", ")?;
    Some((client, rest.split_once(" MB/s")?.0.parse().ok()?))
}

fn panel(lines: &[&Measured], scale: Scale) -> String {
    let title = format!("{}: {}", lines[0].client.replace('`', ""), lines[0].figure);
    let title = format!("<tspan font-weight=\"bold\">{title}</tspan>");
    let mut svg = text(*X_AXIS.start(), 18.0, "start", &title);
    let x_of = |rate| Scale::Logarithmic.position(rate, &RATES, &X_AXIS);
    let y_of = |value| scale.position(value, scale.ticks(), &Y_AXIS);
    for &tick in scale.ticks() {
        let (left, right, y) = (X_AXIS.start(), X_AXIS.end(), y_of(tick));
        svg += &format!("<path d=\"M{left} {y:.1}H{right}\" stroke=\"#ddd\"/>\n");
        svg += &text(left - 8.0, y + 4.0, "end", &tick.to_string());
    }
    let baseline = Y_AXIS.start() + 16.0;
    for rate in RATES {
        svg += &text(x_of(rate), baseline, "middle", &rate.to_string());
    }
    svg += &text(x_of(8.0), baseline + 12.0, "middle", "offered MB/s");
    for (broker, (_, colour)) in BROKERS.into_iter().enumerate() {
        let mut points = String::new();
        for line in lines {
            let median = line.medians[broker];
            let value = median.trim_end_matches(COLD).parse::<f64>().ok();
            if let Some(value) = value.filter(|value| value.is_finite()) {
                let (x, y) = (x_of(line.rate), y_of(value));
                points += &format!("{x:.1},{y:.1} ");
                svg += &dot(x, y, colour, median.ends_with(COLD));
            }
        }
        svg += &format!("<polyline points=\"{points}\" fill=\"none\" stroke=\"{colour}\"/>\n");
    }
    svg
}

impl Scale {
    fn ticks(self) -> &'static [f64] {
        match self {
            Scale::Logarithmic => &[1.0, 10.0, 100.0, 1_000.0, 10_000.0],
            Scale::Linear => &[0.0, 50.0, 100.0, 150.0, 200.0],
        }
    }

    /// Where `value` lies on an axis that runs from the first of the `ticks` to the last.
    fn position(self, value: f64, ticks: &[f64], axis: &RangeInclusive<f64>) -> f64 {
        let [value, first, last] = [value, ticks[0], ticks[ticks.len() - 1]].map(|it| match self {
            Scale::Logarithmic => it.ln(),
            Scale::Linear => it,
        });
        let part = ((value - first) / (last - first)).clamp(0.0, 1.0);
        axis.start() + (axis.end() - axis.start()) * part
    }
}

fn dot(x: f64, y: f64, colour: &str, is_hollow: bool) -> String {
    let fill = if is_hollow { "white" } else { colour };
    format!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3.5\" fill=\"{fill}\" stroke=\"{colour}\"/>\n")
}

/// `y` is the baseline.
fn text(x: f64, y: f64, anchor: &str, content: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{content}</text>\n")
}
