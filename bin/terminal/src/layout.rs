//! Fits text to a terminal, which would otherwise break its lines within words and commands.
//!
//! Output for a pipe or a file keeps its long lines, so that scripts can match them.

use std::io;

use rustix::termios::tcgetwinsize;
use unicode_width::UnicodeWidthStr;

/// The greatest width of a help page. Clap wraps earlier on a narrow terminal, or without one.
pub const HELP_COLUMNS: usize = 120;

/// What continues a command on the next line.
const CONTINUATION: &str = " \\";

/// The width of stdout, if it is a terminal with a size.
pub fn terminal_columns() -> Option<usize> {
    let size = tcgetwinsize(io::stdout()).ok()?;
    (size.ws_col > 0).then_some(size.ws_col.into())
}

/// `text` for stdout.
pub fn fitted(text: String) -> String {
    terminal_columns().map_or_else(|| text.clone(), |columns| fit(&text, columns))
}

/// Breaks `text` into lines of at most `columns`, unless a word is longer.
pub fn wrap(text: &str, columns: usize, first_indent: &str, later_indent: &str) -> Vec<String> {
    fill(text.split_whitespace(), columns, first_indent, later_indent)
}

/// Puts as many `parts` on each line as fit, with a space between them. It never breaks a part.
pub fn fill(
    parts: impl IntoIterator<Item = impl AsRef<str>>,
    columns: usize,
    first_indent: &str,
    later_indent: &str,
) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for part in parts {
        let part = part.as_ref();
        match lines.last_mut() {
            Some(line) if line.width() + part.width() < columns => *line += &format!(" {part}"),
            Some(_) => lines.push(format!("{later_indent}{part}")),
            None => lines.push(format!("{first_indent}{part}")),
        }
    }
    lines
}

/// Continues a long command on further lines, so that it can still be pasted. A line begins with a
/// flag, and never within quotes.
pub fn command(text: &str, columns: usize, indent: &str) -> String {
    let mut parts: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match parts.last_mut() {
            Some(part) if !word.starts_with('-') || shlex::split(part).is_none() => {
                *part += &format!(" {word}");
            }
            _ => parts.push(word.to_owned()),
        }
    }
    let columns = columns.saturating_sub(CONTINUATION.len());
    fill(parts, columns, indent, &format!("{indent}  ")).join(&format!("{CONTINUATION}\n"))
}

fn fit(text: &str, columns: usize) -> String {
    let lines = text.split('\n').map(|line| fit_line(line, columns));
    Vec::from_iter(lines).join("\n")
}

/// A command is a line that begins with `trialog`, the rest of a line from `: trialog`, or text
/// between backticks. Only a command that needs more than a line is broken.
fn fit_line(line: &str, columns: usize) -> String {
    if line.width() <= columns {
        return line.to_owned();
    }
    let text = line.trim_start();
    let indent = &line[..line.len() - text.len()];
    if text.starts_with("trialog ") {
        return command(text, columns, indent);
    }
    if let Some((before, after)) = line.split_once(": trialog ") {
        let before = fit_line(&format!("{before}:"), columns);
        let after = command(&format!("trialog {after}"), columns, &format!("{indent}  "));
        return format!("{before}\n{after}");
    }
    let width = columns.saturating_sub(indent.len());
    let lines = fill(unbreakable_parts(text, width), columns, indent, indent).into_iter();
    let lines = lines.map(|line| {
        if line.width() > columns {
            command(line.trim_start(), columns, indent)
        } else {
            line
        }
    });
    Vec::from_iter(lines).join("\n")
}

/// The words and the commands of `text`. A list that exceeds `width` can break after its commas.
fn unbreakable_parts(text: &str, width: usize) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match parts.last_mut() {
            Some(open) if open.matches('`').count() % 2 == 1 => *open += &format!(" {word}"),
            _ => parts.extend(broken_list(word, width)),
        }
    }
    parts
}

/// Splits `word` into as few parts as `width` allows. No two adjacent parts fit on one line, so no
/// space gets between them.
fn broken_list(word: &str, width: usize) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    for item in word.split_inclusive(',') {
        match parts.last_mut() {
            Some(part) if part.width() + item.width() <= width => *part += item,
            _ => parts.push(item.to_owned()),
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sentence_breaks_between_words_and_before_a_command() {
        let text = "Short.\n  If it is lost, run `trialog cluster drain 3` and wait.";
        let lines = [
            "Short.",
            "  If it is lost, run",
            "  `trialog cluster drain 3` and",
            "  wait.",
        ];
        assert_eq!(fit(text, 32), lines.join("\n"));
    }

    #[test]
    fn a_long_list_breaks_after_a_comma_and_gains_no_space() {
        assert_eq!(fit("list 0:1,0:2,0:3,0:4", 12), "list\n0:1,0:2,0:3,\n0:4");
    }

    #[test]
    fn a_long_command_can_still_be_pasted() {
        let command = "trialog transaction abort --topic 'a -b' --partition 0 --start-offset 17";
        for line in [format!("End it with: {command}"), format!("  {command}")] {
            let text = fit(&line, 32);
            assert!(text.lines().all(|line| line.len() <= 32), "{text}");
            let pasted = &text[text.find("trialog").expect("the command")..];
            assert_eq!(
                shlex::split(&pasted.replace("\\\n", "")),
                shlex::split(command)
            );
        }
    }
}
