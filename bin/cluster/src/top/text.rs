//! Lays a frame out as lines that fit a terminal. Every name is escaped, and shortened if need be.

use trialog_terminal::output::{counted, or_dash, plain};
use unicode_width::UnicodeWidthStr;

use super::Frame;
use super::groups::GroupRow;
use super::traffic::{ClientRow, PartitionRow, Rates};

const GAP: &str = "  ";
/// No column of names is made narrower.
const NAME_COLUMNS_MIN: usize = 9;
/// Without a terminal too: a client may choose a name of 32 KiB.
const NAME_COLUMNS_MAX: usize = 255;

#[derive(Clone, Copy)]
pub struct Size {
    pub columns: usize,
    pub lines: usize,
}

struct Table {
    /// The first columns hold names, which may be shortened. The others are aligned on the right.
    name_columns: usize,
    header: Vec<&'static str>,
    /// The first of `total` rows, not escaped yet.
    rows: Vec<Vec<String>>,
    total: usize,
}

/// The lines of `frame`, with at most `rows_max` rows in each table.
pub fn lines(frame: &Frame, size: Size, rows_max: usize) -> Vec<String> {
    let mut lines = vec![summary(frame, size.columns)];
    lines.extend(
        frame
            .notes
            .iter()
            .flat_map(|note| wrapped(note, size.columns)),
    );
    let rows_max = rows_max.min(size.lines);
    let clients = frame.clients.as_ref().map(|rows| clients(rows, rows_max));
    let has_rates = frame.partitions.iter().any(|row| row.rates.is_some());
    let mut tables = Vec::from_iter(clients);
    tables.push(partitions(&frame.partitions, has_rates, rows_max));
    tables.push(groups(&frame.groups, rows_max));
    // Each table also has an empty line and a header.
    let free = size.lines.saturating_sub(lines.len() + 2 * tables.len());
    while tables.iter().map(|table| table.rows.len()).sum::<usize>() > free
        && let Some(longest) = tables.iter_mut().max_by_key(|table| table.rows.len())
    {
        longest.rows.pop();
    }
    for table in &tables {
        lines.push(String::new());
        lines.extend(table.lines(size.columns));
    }
    let fitted = lines
        .iter()
        .map(|line| prefix(line, size.columns).to_owned());
    fitted.collect()
}

/// `text`, escaped and broken between its words.
pub fn wrapped(text: &str, columns: usize) -> Vec<String> {
    let text = plain(text);
    let words = text.split(' ').map(|word| shortened(word, columns));
    trialog_terminal::layout::fill(words, columns, "", "")
}

fn summary(frame: &Frame, columns: usize) -> String {
    let mut parts = vec![frame.time.clone(), counted(frame.brokers, "broker")];
    if let Some(clients) = &frame.clients {
        let mut total = Rates::default();
        clients.iter().for_each(|client| total.add(client.rates));
        let [requests, bytes_in, bytes_out] = rates(Some(total));
        parts.push(format!(
            "{requests} req/s  {bytes_in}/s in  {bytes_out}/s out"
        ));
    }
    while parts.len() > 1 && parts.join(GAP).len() > columns {
        parts.pop();
    }
    parts.join(GAP)
}

fn clients(rows: &[ClientRow], rows_max: usize) -> Table {
    let header = vec![
        "user",
        "client id",
        "host",
        "req/s",
        "in/s",
        "out/s",
        "throttled",
    ];
    Table::new(3, header, rows, rows_max, |row| {
        let names = [&row.user, &row.client_id, &row.host];
        let names = names.map(|name| name.clone().unwrap_or_else(|| "(others)".to_owned()));
        let percent =
            (row.throttled > 0.0).then(|| format!("{}%", (row.throttled * 100.0).round().max(1.0)));
        [&names[..], &rates(Some(row.rates)), &[or_dash(percent)]].concat()
    })
}

fn partitions(rows: &[PartitionRow], has_rates: bool, rows_max: usize) -> Table {
    let mut header = vec!["partition", "leader", "end offset", "records/s"];
    if has_rates {
        header.extend(["req/s", "in/s", "out/s"]);
    }
    Table::new(1, header, rows, rows_max, |row| {
        let mut cells = vec![
            format!("{}-{}", row.topic, row.partition),
            or_dash(Some(row.leader).filter(|leader| *leader >= 0)),
            or_dash(row.end_offset),
            or_dash(row.records_per_second.map(|rate| amount(rate, ""))),
        ];
        if has_rates {
            cells.extend(rates(row.rates));
        }
        cells
    })
}

fn groups(rows: &[GroupRow], rows_max: usize) -> Table {
    let header = vec!["group", "state", "members", "records/s", "lag", "lag time"];
    Table::new(2, header, rows, rows_max, |row| {
        let state = match row.stuck_partitions.len() {
            0 => row.state.clone(),
            stuck if row.stuck_without_commit => format!("STUCK? {stuck}/{}", row.partitions),
            stuck => format!("STUCK {stuck}/{}", row.partitions),
        };
        vec![
            row.group.clone(),
            state,
            or_dash(row.members),
            or_dash(row.records_per_second.map(|rate| amount(rate, ""))),
            or_dash(row.lag),
            or_dash(row.lag_seconds.map(age)),
        ]
    })
}

impl Table {
    fn new<T>(
        name_columns: usize,
        header: Vec<&'static str>,
        rows: &[T],
        rows_max: usize,
        cells: impl Fn(&T) -> Vec<String>,
    ) -> Table {
        Table {
            name_columns,
            header,
            rows: rows.iter().take(rows_max).map(cells).collect(),
            total: rows.len(),
        }
    }

    fn lines(&self, columns: usize) -> Vec<String> {
        let mut header = Vec::from_iter(self.header.iter().map(ToString::to_string));
        if self.rows.len() < self.total {
            header[0] += &format!(" ({}/{})", self.rows.len(), self.total);
        }
        let mut rows = vec![header];
        rows.extend(
            self.rows
                .iter()
                .map(|row| Vec::from_iter(row.iter().map(|cell| plain(cell)))),
        );
        let mut widths = Vec::from_iter((0..self.header.len()).map(|column| {
            let widest = rows.iter().map(|row| row[column].width()).max();
            widest.unwrap_or(0).min(NAME_COLUMNS_MAX)
        }));
        while line_width(&widths) > columns
            && let Some(widest) = widths[..self.name_columns].iter_mut().max()
            && *widest > NAME_COLUMNS_MIN
        {
            *widest -= 1;
        }
        // A number that is cut short would be misread.
        while widths.len() > 1 && line_width(&widths) > columns {
            widths.pop();
        }
        let line = |row: &Vec<String>| {
            let cells = row
                .iter()
                .zip(&widths)
                .enumerate()
                .map(|(column, (cell, width))| {
                    let cell = shortened(cell, *width);
                    let padding = " ".repeat(width.saturating_sub(cell.width()));
                    if column < self.name_columns {
                        cell + &padding
                    } else {
                        padding + &cell
                    }
                });
            Vec::from_iter(cells).join(GAP)
        };
        rows.iter().map(line).collect()
    }
}

fn line_width(widths: &[usize]) -> usize {
    widths.iter().sum::<usize>() + GAP.len() * (widths.len() - 1)
}

fn rates(rates: Option<Rates>) -> [String; 3] {
    [
        rates.map(|rates| amount(rates.requests_per_second, "")),
        rates.map(|rates| amount(rates.bytes_in_per_second.round(), "B")),
        rates.map(|rates| amount(rates.bytes_out_per_second.round(), "B")),
    ]
    .map(or_dash)
}

/// Two or three digits, with a decimal prefix: `0.5`, `12kB`, `3.4MB`.
fn amount(mut value: f64, unit: &str) -> String {
    let mut prefixes = ["k", "M", "G", "T", "P", "E"].into_iter();
    let mut prefix = "";
    while value >= 999.5
        && let Some(next) = prefixes.next()
    {
        value /= 1000.0;
        prefix = next;
    }
    let is_exact = prefix.is_empty() && value.fract() == 0.0;
    let decimals = usize::from(value < 9.95 && !is_exact);
    format!("{value:.decimals$}{prefix}{unit}")
}

fn age(seconds: u64) -> String {
    match seconds {
        0..600 => format!("{seconds}s"),
        600..7200 => format!("{}min", seconds / 60),
        7200..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// Leaves out the middle, because names often differ only at their ends.
fn shortened(text: &str, columns: usize) -> String {
    if text.width() <= columns {
        return text.to_owned();
    }
    let head = prefix(text, columns / 2);
    let tail_columns = columns.saturating_sub(head.width() + 1);
    let tails = text.char_indices().rev().map(|(start, _)| &text[start..]);
    let tail = tails.take_while(|tail| tail.width() <= tail_columns).last();
    format!("{head}…{}", tail.unwrap_or_default())
}

/// The longest start of `text` that fits.
fn prefix(text: &str, columns: usize) -> &str {
    if text.width() <= columns {
        return text;
    }
    let heads = text.char_indices().map(|(end, _)| &text[..end]);
    let head = heads.take_while(|head| head.width() <= columns).last();
    head.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(name: &str, count: usize) -> Frame {
        let rates = Rates {
            requests_per_second: 123_456.0,
            bytes_in_per_second: 999_999.0,
            bytes_out_per_second: 0.0,
        };
        let client = |_| ClientRow {
            user: Some(name.to_owned()),
            client_id: Some(name.to_owned()),
            host: None,
            rates,
            throttled: 1.0,
        };
        let partition = |index| PartitionRow {
            topic: "t".repeat(249),
            partition: index as i32,
            leader: 1,
            end_offset: Some(i64::MAX),
            records_per_second: Some(0.5),
            rates: Some(rates),
        };
        let group = GroupRow {
            group: name.to_owned(),
            r#type: "classic".to_owned(),
            state: "Stable".to_owned(),
            members: Some(1),
            partitions: 2,
            records_per_second: Some(0.0),
            lag: Some(5000),
            lag_seconds: Some(95),
            stuck_partitions: vec!["t-0".to_owned()],
            stuck_without_commit: false,
        };
        Frame {
            time: "2026-01-01T00:00:00Z".to_owned(),
            brokers: 3,
            clients: Some((0..count).map(client).collect()),
            partitions: (0..count).map(partition).collect(),
            groups: vec![group],
            notes: vec![format!("A note about {name}.")],
        }
    }

    #[test]
    fn any_name_fits_the_terminal_as_text() {
        let hostile = "\x1b[2J\n\u{202e}日本語".repeat(40);
        for (columns, height) in [(80, 23), (200, 60), (30, 12), (1, 0)] {
            let size = Size {
                columns,
                lines: height,
            };
            let lines = lines(&frame(&hostile, 100), size, usize::MAX);
            for line in &lines {
                assert!(line.width() <= columns, "{line}");
                assert!(!line.contains(['\x1b', '\n', '\u{202e}']), "{line}");
            }
            if columns >= 80 {
                assert_eq!(lines.len(), height);
                let ends_with = |end| lines.iter().any(|line| line.ends_with(end));
                assert!(ends_with("123k  1.0MB     0B       100%"), "{lines:#?}");
                assert!(
                    ends_with("STUCK 1/2        1          0  5000       95s"),
                    "{lines:#?}"
                );
            }
        }
    }
}
