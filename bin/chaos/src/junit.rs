//! Writes JUnit XML with a test case for each seed. An inconclusive seed is an error, because CI
//! systems show a skipped test as a success.

use std::fs;
use std::path::Path;

use trialog_runs::source::unwritable;
use trialog_sim::Verdict;
use trialog_sim::trace::printable;
use trialog_terminal::exit::Failure;

use super::outcome::Outcome;

const UNFINISHED: &str = r#"<testsuite name="trialog chaos" tests="1" failures="0" errors="1">
<testcase classname="trialog.chaos" name="run">
<error type="inconclusive" message="the run did not finish"/>
</testcase>
</testsuite>"#;

/// The file that stays if the command ends without a verdict.
pub fn write_unfinished(path: &Path) -> Result<(), Failure> {
    save(path, UNFINISHED)
}

pub fn write(path: &Path, outcomes: &[Outcome]) -> Result<(), Failure> {
    let count = |verdict| {
        outcomes
            .iter()
            .filter(|outcome| outcome.verdict() == verdict)
            .count()
    };
    let suite = format!(
        "<testsuite name=\"trialog chaos\" tests=\"{}\" failures=\"{}\" errors=\"{}\" time=\"{}\">\n{}</testsuite>",
        outcomes.len(),
        count(Verdict::Violated),
        count(Verdict::Inconclusive),
        seconds(outcomes.iter().map(|outcome| outcome.wall_ms).sum()),
        String::from_iter(outcomes.iter().map(test_case)),
    );
    save(path, &suite)
}

fn save(path: &Path, suite: &str) -> Result<(), Failure> {
    let xml = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n{suite}\n</testsuites>\n"
    );
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(path, xml))
        .map_err(|error| unwritable(path, &error))
}

fn test_case(outcome: &Outcome) -> String {
    let text = Vec::from_iter(outcome.lines().iter().map(|line| escape(line))).join("\n");
    let problem = |element: &str, kind: &str, message: &str| {
        format!(
            "<{element} type=\"{}\" message=\"{}\">{text}</{element}>",
            escape(kind),
            escape(message)
        )
    };
    let body = match (&outcome.violation, outcome.lacking.first()) {
        (Some(violation), _) => problem("failure", &violation.invariant, &violation.message),
        (None, Some(reason)) => problem("error", "inconclusive", reason),
        (None, None) => format!("<system-out>{text}</system-out>"),
    };
    format!(
        "<testcase classname=\"trialog.chaos\" name=\"seed {}\" time=\"{}\">\n{body}\n</testcase>\n",
        outcome.seed,
        seconds(outcome.wall_ms)
    )
}

fn seconds(ms: u64) -> String {
    format!("{}.{:03}", ms / 1000, ms % 1000)
}

/// XML has no way to write control characters, U+FFFE or U+FFFF.
fn escape(line: &str) -> String {
    printable(line.to_owned())
        .replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}")
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_client_stays_text() {
        let xml = test_case(&Outcome::absent(1, "\"><b>&\0\u{ffff}".to_owned()));
        assert!(xml.contains("message=\"&quot;&gt;&lt;b&gt;&amp;"), "{xml}");
        assert!(
            !xml.contains("<b>") && !xml.contains(['\0', '\u{ffff}']),
            "{xml}"
        );
    }
}
