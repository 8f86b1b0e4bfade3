//! A name that a client chose reaches no command's output, log or metric with its control and invisible characters intact.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use trialog_base::escape;
use trialog_tests::broker::{Kind, Setup, binary, free_address, run};
use trialog_tests::metrics;
use trialog_tests::wait::until;

/// CSI, a right-to-left override, an isolate, a zero-width space, a line separator, DEL, a Hangul filler and a tag.
const INVISIBLE: &str = "\u{9b}\u{202e}\u{2066}\u{200b}\u{2028}\u{7f}\u{3164}\u{e0041}";

fn assert_escaped(text: &str) {
    let raw = text
        .lines()
        .find(|line| line.contains(|c| INVISIBLE.contains(c)));
    assert_eq!(raw, None);
    assert!(text.contains("202e"), "the name is missing in: {text}");
}

/// Checks JSON lines, of which one must have the field `group`.
fn assert_decodes(text: &str, group: &str) {
    assert_escaped(text);
    let values = text
        .lines()
        .map(|line| serde_json::from_str(line).expect(line));
    let values: Vec<Value> = values.collect();
    assert!(values.iter().any(|value| value["group"] == group), "{text}");
}

#[test]
fn escaped_json_decodes_to_the_same_string_for_every_character() {
    let all = String::from_iter('\0'..=char::MAX) + "\\\u{202e}";
    let json = serde_json::to_string(&all).unwrap();
    let escaped = escape::output(&json);
    assert!(!escaped.contains(|c: char| c.is_control() || INVISIBLE.contains(c)));
    assert!(serde_json::from_str::<String>(&escaped).unwrap() == all);
    assert_eq!(escape::line("é\n\u{202e}日本"), r"é\n\u{202e}日本");
}

#[test]
fn invisible_characters_are_escaped_in_commands_logs_metrics_and_replays() {
    let home = tempfile::tempdir().unwrap();
    let recording = home.path().join("recording").display().to_string();
    let endpoint = free_address();
    let url = format!("http://{endpoint}");
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"))
        .with("offsets.topic.num.partitions", "1")
        .with_variable("TRIALOG_LOG_FORMAT", "json")
        .with_arguments(&["--record", &recording, "--metrics", &url]);
    setup.format();
    let mut broker = setup.start();
    let (cli, group) = (broker.cli(), format!("é{INVISIBLE}z"));

    cli.pipe("produce t", &group);
    let record = cli.text(&format!("consume t -e -g {group} --json"));
    assert_escaped(&record);
    assert_eq!(
        serde_json::from_str::<Value>(&record).unwrap()["value"],
        group
    );
    assert_eq!(cli.text("consume t -e"), format!("{group}\n"));
    assert_escaped(&cli.text("group list"));
    assert_decodes(&cli.text(&format!("group describe {group} --json")), &group);

    cli.text("group reset a\u{202e} -t t --to 0");
    cli.text(r"group reset a\u{202e} -t t --to 0");
    let mut scrape = String::new();
    until("the name and its escaped form have a series each", || {
        scrape = metrics::get(&endpoint, "/metrics").unwrap().1;
        scrape.contains(r#""a\\u{202e}""#) && scrape.contains(r#""a\\u{5c}u{202e}""#)
    });
    assert_escaped(&scrape);
    // Prometheus computes no quantile of a histogram without this bucket.
    assert!(scrape.contains(r#"le="+Inf""#), "{scrape}");

    assert!(broker.stop().0.success());
    assert_decodes(&broker.log(), &group);
    let replay = |flags: &[&str]| {
        let mut command = Command::new(binary());
        command.args(["sim", "replay", &recording]).args(flags);
        run(&mut command, Duration::from_secs(120))
    };
    assert_escaped(&replay(&["--detail", "io"]));
    assert_decodes(&replay(&["--json"]), &group);
}
