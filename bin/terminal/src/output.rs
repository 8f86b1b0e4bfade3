//! Text for the terminal: tables, counts, and escaping of text that brokers and other clients chose.

use comfy_table::{Row, Table, presets};
use trialog_base::escape;
use unicode_width::UnicodeWidthStr;

use crate::layout;

/// Escapes control and invisible characters, so that the text cannot drive the terminal.
pub fn plain(text: &str) -> String {
    let escaped = text.escape_debug().to_string();
    escape::line(&escaped)
        .replace("\\\"", "\"")
        .replace("\\'", "'")
}

/// `1 topic`, `2 topics`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// The value, or `-` if it is unknown.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// A comma-separated list, or `-` if it is empty.
pub fn joined(values: &[impl ToString]) -> String {
    let values: Vec<String> = values.iter().map(ToString::to_string).collect();
    or_dash((!values.is_empty()).then(|| values.join(",")))
}

/// `word` as one argument of a shell command. Names from the cluster may contain anything.
pub fn quoted(word: &str) -> String {
    let quoted = shlex::Quoter::new().allow_nul(true).quote(word);
    quoted.expect("only a NUL is an error").into_owned()
}

/// The first few of `names`, and the number of the others.
pub fn some_of(names: &[impl ToString]) -> String {
    const NAMED_MAX: usize = 5;
    let named = Vec::from_iter(names.iter().take(NAMED_MAX).map(ToString::to_string)).join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// A table without borders. Cells are escaped.
pub fn table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header);
    table.add_rows(rows.map(|row| row.map(|cell| plain(&cell))));
    rendered(table)
}

/// The text of a table for stdout. In a narrow terminal, the columns move closer together. If that
/// is not enough, each row becomes a paragraph whose cells have their headings.
pub fn rendered(mut table: Table) -> String {
    let Some(columns) = layout::terminal_columns() else {
        return table.trim_fmt();
    };
    for padding in [(1, 1), (0, 1)] {
        for column in table.column_iter_mut() {
            column.set_padding(padding);
        }
        let text = table.trim_fmt();
        if text.lines().all(|line| line.width() <= columns) {
            return text;
        }
    }
    let paragraphs = table.row_iter().flat_map(|row| {
        let headings = table.header().into_iter().flat_map(Row::cell_iter);
        let cells = headings.zip(row.cell_iter());
        let cells =
            cells.map(|(heading, cell)| format!("{}: {} ", heading.content(), cell.content()));
        layout::fill(cells, columns, "", "  ")
    });
    Vec::from_iter(paragraphs.map(|line| line.trim_end().to_owned())).join("\n")
}
