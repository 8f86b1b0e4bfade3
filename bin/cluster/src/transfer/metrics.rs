//! The progress of a command as OpenMetrics text.

use std::fmt::Display;

use trialog_transfer::Progress;

/// Decides which metrics a command has, and their prefix.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Family {
    Mirror,
    Backup,
    Restore,
    Verify,
}

/// The ages grow while a command hangs. They count from `started_ms` until the first success.
pub fn render(family: Family, progress: &Progress, started_ms: i64, now_ms: i64) -> String {
    let mut page = Page {
        prefix: match family {
            Family::Mirror => "trialog_mirror",
            Family::Backup => "trialog_backup",
            Family::Restore => "trialog_restore",
            Family::Verify => "trialog_verify",
        },
        text: String::new(),
    };
    page.header(
        "lag_offsets",
        "gauge",
        "Offsets that remain to be copied or verified.",
    );
    for (topic, lag) in &progress.lag {
        page.sample(&format!("lag_offsets{{topic=\"{}\"}}", label(topic)), lag);
    }
    page.gauge(
        "stopped_topics",
        "Topics that need an operator.",
        progress.stopped.len(),
    );
    page.counter(
        "bytes",
        "Bytes of the batches that were read.",
        progress.bytes,
    );
    if matches!(family, Family::Mirror | Family::Backup) {
        let age = |time_ms: Option<i64>| {
            let age_ms = now_ms.saturating_sub(time_ms.unwrap_or(started_ms));
            age_ms.max(0) as f64 / 1000.0
        };
        page.counter(
            "skipped_offsets",
            "Offsets that the source deleted before they were copied.",
            progress.skipped_offsets,
        );
        page.gauge(
            "age_seconds",
            "The copy has all records that are older than this.",
            age(progress.covers_ms),
        );
        page.gauge(
            "group_offsets_age_seconds",
            "Time since the copied group offsets were read.",
            age(progress.groups_ms),
        );
    }
    if family == Family::Backup {
        page.gauge(
            "point",
            "The number of the newest complete point, or 0.",
            progress.point.unwrap_or(0),
        );
    }
    page.text
}

struct Page {
    prefix: &'static str,
    text: String,
}

impl Page {
    fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.header(name, "gauge", help);
        self.sample(name, value);
    }

    fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.header(name, "counter", help);
        self.sample(&format!("{name}_total"), value);
    }

    fn header(&mut self, name: &str, kind: &str, help: &str) {
        let prefix = self.prefix;
        self.text += &format!("# HELP {prefix}_{name} {help}\n# TYPE {prefix}_{name} {kind}\n");
    }

    fn sample(&mut self, series: &str, value: impl Display) {
        self.text += &format!("{}_{series} {value}\n", self.prefix);
    }
}

/// A source or a backup may have any text as a topic's name.
fn label(value: &str) -> String {
    value
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_counts_from_the_start_until_the_first_success() {
        let progress = Progress {
            bytes: 9,
            lag: [("a\"\n".to_owned(), 4)].into(),
            covers_ms: Some(8500),
            ..Progress::default()
        };
        let text = render(Family::Backup, &progress, 3000, 10_000);
        assert_eq!(
            Vec::from_iter(text.lines().filter(|line| !line.starts_with('#'))),
            [
                r#"trialog_backup_lag_offsets{topic="a\"\n"} 4"#,
                "trialog_backup_stopped_topics 0",
                "trialog_backup_bytes_total 9",
                "trialog_backup_skipped_offsets_total 0",
                "trialog_backup_age_seconds 1.5",
                "trialog_backup_group_offsets_age_seconds 7",
                "trialog_backup_point 0",
            ]
        );
        assert!(!render(Family::Restore, &progress, 0, 0).contains("age_seconds"));
    }
}
