//! Draws the README's chart from the manual's copy of the table, so the two agree.

use trialog_tests::broker::root;

use crate::datapath::{COLD, HEADER};

/// The figure and the title of each panel.
const PANELS: [(&str, &str); 2] = [
    ("MB/s", "Throughput in MB/s: longer is better"),
    ("p99 ms", "p99 latency in ms: shorter is better"),
];
/// The name and the colour of each column of figures.
const COLUMNS: [(&str, &str); 4] = [
    ("Trialog, which syncs", "#0072b2"),
    ("Kafka, which does not", "#d55e00"),
    ("Kafka with syncs", "#f0b88c"),
    ("Trialog without", "#9ccbea"),
];
const MARGIN: f64 = 10.0;
const PANEL_WIDTH: f64 = 440.0;
/// The length of the longest bar of a panel.
const BAR_WIDTH: f64 = 370.0;
const LINE_HEIGHT: f64 = 15.0;

/// A line of the table that has a figure of each broker.
struct Comparison<'a> {
    title: String,
    figure: &'a str,
    /// The median of each column as it is printed, or an empty text.
    medians: Vec<&'a str>,
}

pub fn draw() {
    let page = std::fs::read_to_string(root().join("docs/performance.md")).expect("the manual");
    let comparisons = parse(&page);
    assert!(!comparisons.is_empty(), "the manual has no table {HEADER}");
    let mut elements = Vec::new();
    for ((name, colour), index) in COLUMNS.into_iter().zip(0..) {
        let x = MARGIN + 165.0 * f64::from(index);
        elements.extend([bar(x, MARGIN, 12.0, colour), text(x + 17.0, MARGIN, name)]);
    }
    let note = format!("{COLD} Its JVM was still compiling.");
    elements.push(text(MARGIN + 660.0, MARGIN, &note));
    let mut height = 0.0_f64;
    for ((figure, title), index) in PANELS.into_iter().zip(0..) {
        let rows = Vec::from_iter(comparisons.iter().filter(|row| row.figure == figure));
        let x = MARGIN + PANEL_WIDTH * f64::from(index);
        height = height.max(draw_panel(&mut elements, x, title, &rows));
    }
    let width = 2.0 * PANEL_WIDTH;
    let svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
        <rect width=\"{width}\" height=\"{height}\" fill=\"white\"/>\n{}\n</svg>\n",
        elements.join("\n")
    );
    std::fs::write(root().join("docs/performance.svg"), svg).expect("a writable manual");
}

fn parse(page: &str) -> Vec<Comparison<'_>> {
    let table = page.lines().skip_while(|line| *line != HEADER).skip(2);
    let (mut comparisons, mut title) = (Vec::new(), String::new());
    for line in table.take_while(|line| line.starts_with('|')) {
        let cells = Vec::from_iter(line.split('|').map(str::trim));
        let [_, group, load, figure, figures @ .., _] = &cells[..] else {
            panic!("too few cells: {line}");
        };
        // The further lines of a row leave its first cells empty.
        if let Some((nodes, disk)) = group.split_once(", ") {
            let unit = if nodes == "1" { "node" } else { "nodes" };
            title = format!("{nodes} {unit}, {disk} disk: {load}");
        }
        let medians = figures.iter().map(|it| it.split(' ').next().unwrap_or(""));
        let medians = Vec::from_iter(medians);
        if !medians[1].is_empty() {
            let title = title.clone();
            comparisons.push(Comparison {
                title,
                figure,
                medians,
            });
        }
    }
    comparisons
}

/// Returns where the panel ends. All its bars have one linear scale.
fn draw_panel(elements: &mut Vec<String>, x: f64, title: &str, rows: &[&Comparison]) -> f64 {
    let value = |median: &str| median.trim_end_matches(COLD).parse::<f64>().ok();
    let values = rows.iter().flat_map(|row| &row.medians);
    let largest = values.filter_map(|it| value(it)).fold(0.0, f64::max);
    let mut y = MARGIN + 2.0 * LINE_HEIGHT;
    elements.push(text(
        x,
        y,
        &format!("<tspan font-weight=\"bold\">{title}</tspan>"),
    ));
    y += LINE_HEIGHT;
    for row in rows {
        y += LINE_HEIGHT / 2.0;
        elements.push(text(x, y, &row.title));
        y += LINE_HEIGHT;
        for (median, (_, colour)) in row.medians.iter().zip(COLUMNS) {
            if let Some(value) = value(median) {
                let width = BAR_WIDTH * value / largest;
                elements.extend([bar(x, y, width, colour), text(x + width + 5.0, y, median)]);
                y += LINE_HEIGHT;
            }
        }
    }
    y + MARGIN
}

fn bar(x: f64, y: f64, width: f64, colour: &str) -> String {
    format!(r#"<rect x="{x}" y="{y}" width="{width:.1}" height="12" fill="{colour}"/>"#)
}

/// `y` is the top of the line.
fn text(x: f64, y: f64, content: &str) -> String {
    format!(r#"<text x="{x:.1}" y="{}">{content}</text>"#, y + 10.0)
}
