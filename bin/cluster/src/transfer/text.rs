//! Builds the text of a result. It escapes what it is given, and shortens long lists.

use std::fmt::{self, Display};
use std::ops::Range;

use trialog_terminal::output::{plain, table};

const ROWS_MAX: usize = 30;

/// Paragraphs, with an empty line between them.
#[derive(Default)]
pub struct Text(String);

impl Text {
    pub fn paragraph(&mut self, line: impl Display) {
        self.escaped_paragraph(&plain(&line.to_string()));
    }

    /// Adds lines that are escaped already, such as a complete table.
    pub fn escaped_paragraph(&mut self, lines: &str) {
        if !self.0.is_empty() {
            self.0 += "\n\n";
        }
        self.0 += lines;
    }

    /// Adds an indented line to the last paragraph.
    pub fn detail(&mut self, line: impl Display) {
        self.0 += "\n  ";
        self.0 += &plain(&line.to_string());
    }

    /// Adds the first `lines` under a heading, or nothing if there are none.
    pub fn list(&mut self, heading: &str, lines: impl Iterator<Item = impl Display>) {
        let mut lines = lines.peekable();
        if lines.peek().is_some() {
            self.paragraph(heading);
        }
        for line in lines.by_ref().take(ROWS_MAX) {
            self.detail(line);
        }
        self.omit(lines.count());
    }

    /// Adds all `lines` under a heading, for a list that no later command can show.
    pub fn full_list(&mut self, heading: &str, lines: &[impl Display]) {
        if !lines.is_empty() {
            self.paragraph(heading);
        }
        for line in lines {
            self.detail(line);
        }
    }

    /// Adds a table of the first `rows`, or nothing if there are none.
    pub fn table<const N: usize>(
        &mut self,
        header: [&str; N],
        rows: impl Iterator<Item = [String; N]>,
    ) {
        let mut rows = rows.peekable();
        if rows.peek().is_some() {
            self.escaped_paragraph(&table(header, rows.by_ref().take(ROWS_MAX)));
        }
        self.omit(rows.count());
    }

    fn omit(&mut self, count: usize) {
        if count > 0 {
            self.detail(format_args!("and {count} more, which --json lists"));
        }
    }
}

impl Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The number of offsets in the partitions of a topic.
pub fn offset_count(partitions: &[Range<i64>]) -> String {
    let counts = partitions
        .iter()
        .map(|offsets| offsets.end.saturating_sub(offsets.start));
    counts.fold(0, i64::saturating_add).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_list_has_every_line() {
        let mut text = Text::default();
        text.full_list("Empty:", &[""; 0]);
        text.full_list("Groups:", &["a"; ROWS_MAX + 2]);
        let rows = "\n  a".repeat(ROWS_MAX + 2);
        assert_eq!(text.to_string(), format!("Groups:{rows}"));
    }

    #[test]
    fn a_list_is_escaped_and_shortened() {
        let mut text = Text::default();
        text.list("Empty:", std::iter::empty::<&str>());
        text.list("Groups:", std::iter::repeat_n("a\nb", ROWS_MAX + 2));
        let rows = "\n  a\\nb".repeat(ROWS_MAX);
        assert_eq!(
            text.to_string(),
            format!("Groups:{rows}\n  and 2 more, which --json lists")
        );
    }
}
