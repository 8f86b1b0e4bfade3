//! Draws the README's chart from the manual's copy of the table "Like with like", so the two agree.

use trialog_tests::broker::root;

use crate::datapath::COMPARISON_COLUMNS;

/// The title of each panel, and the columns of Trialog and of Kafka that it compares.
const PANELS: [(&str, usize, usize); 3] = [
    ("Both sync", 0, 1),
    ("Neither syncs", 2, 3),
    ("Defaults: only Trialog syncs", 0, 3),
];
const LABEL_WIDTH: f64 = 370.0;
const PANEL_WIDTH: f64 = 190.0;
const ROW_HEIGHT: f64 = 22.0;
const TOP: f64 = 62.0;
/// The length of a bar for each factor of two.
const DOUBLING_WIDTH: f64 = 20.0;
/// A larger factor comes from an overload, and grows with the length of the run.
const FACTOR_MAX: f64 = 20.0;

pub fn draw() {
    let page = std::fs::read_to_string(root().join("docs/performance.md")).expect("the manual");
    let table = page
        .lines()
        .skip_while(|line| !line.contains(COMPARISON_COLUMNS));
    let rows = Vec::from_iter(table.skip(2).take_while(|line| line.starts_with('|')));
    assert!(
        !rows.is_empty(),
        "the manual has no table {COMPARISON_COLUMNS}"
    );
    let (width, height) = (
        LABEL_WIDTH + 3.0 * PANEL_WIDTH,
        TOP + ROW_HEIGHT * rows.len() as f64 + 10.0,
    );
    let mut lines = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="12">"#
        ),
        format!(r#"<rect width="{width}" height="{height}" fill="white"/>"#),
        text(
            10.0,
            20.0,
            "start",
            "How many times better Trialog (blue, right) or Apache Kafka (orange, left) is. The scale is logarithmic.",
        ),
    ];
    for (panel, (title, ..)) in PANELS.iter().enumerate() {
        let x = axis(panel);
        lines.push(text(x, TOP - 12.0, "middle", title));
        lines.push(format!(r#"<path d="M{x} {TOP}V{height}" stroke="gray"/>"#));
    }
    for (index, row) in rows.iter().enumerate() {
        draw_row(&mut lines, TOP + ROW_HEIGHT * index as f64, row);
    }
    let svg = lines.join("\n") + "\n</svg>\n";
    std::fs::write(root().join("docs/performance.svg"), svg).expect("a writable manual");
}

fn draw_row(lines: &mut Vec<String>, y: f64, row: &str) {
    let cells = Vec::from_iter(row.trim_matches('|').split('|').map(str::trim));
    let [disk, load, unit, figures @ ..] = &cells[..] else {
        panic!("too few cells: {row}");
    };
    lines.push(text(
        10.0,
        y + 13.0,
        "start",
        &format!("{disk} disk, {unit}: {load}"),
    ));
    for (panel, (_, ours, kafka)) in PANELS.into_iter().enumerate() {
        let [ours, kafka] =
            [ours, kafka].map(|column| figures[column].parse::<f64>().expect("a figure"));
        let gain = if unit.ends_with("ms") {
            kafka / ours
        } else {
            ours / kafka
        };
        let (x, factor) = (axis(panel), gain.max(1.0 / gain));
        let width = factor.min(FACTOR_MAX).log2() * DOUBLING_WIDTH;
        let (left, color, label_x, anchor) = if gain >= 1.0 {
            (x, "#0072b2", x - 5.0, "end")
        } else {
            (x - width, "#d55e00", x + 5.0, "start")
        };
        lines.push(format!(
            r#"<rect x="{left:.1}" y="{y}" width="{width:.1}" height="16" fill="{color}"/>"#
        ));
        let label = if factor > FACTOR_MAX {
            format!("over {FACTOR_MAX}")
        } else {
            format!("{factor:.1}")
        };
        lines.push(text(label_x, y + 13.0, anchor, &label));
    }
}

fn axis(panel: usize) -> f64 {
    LABEL_WIDTH + PANEL_WIDTH * (panel as f64 + 0.5)
}

fn text(x: f64, y: f64, anchor: &str, content: &str) -> String {
    format!(r#"<text x="{x}" y="{y}" text-anchor="{anchor}">{content}</text>"#)
}
