//! Prints a message in a trace: its API, and the fields that have a value.

use std::fmt;

/// Displays a request or a response on one line.
pub struct Brief<'a>(pub &'a dyn fmt::Debug);

impl fmt::Display for Brief<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The alternate format has one field or element on each line.
        let text = format!("{:#?}", self.0);
        let mut lines = text.lines().map(str::trim);
        write!(
            f,
            "{}:",
            lines
                .next()
                .unwrap_or_default()
                .trim_end_matches(['(', '{', ' '])
        )?;
        let mut field = None;
        for line in lines {
            let (name, value) = line.split_once(": ").unzip();
            field = name.or(field);
            let Some(value) = value.unwrap_or(line).strip_suffix(',') else {
                continue;
            };
            let is_empty = [")", "]", "}", "[]", "None", "\"\""].contains(&value);
            if is_empty || value.starts_with("b\"") || field == Some("throttle_time_ms") {
                continue;
            }
            match field.take() {
                Some(name) => write!(f, " {name}={value}")?,
                None => write!(f, " {value}")?,
            }
        }
        Ok(())
    }
}
