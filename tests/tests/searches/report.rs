//! The HTML report in headless Chromium. `tests/browser/report.js` operates the page.

use std::process::Command;
use std::time::Duration;

use trialog_core::mutant;
use trialog_sim::trace::Rank;
use trialog_sim::{Subject, html, trace_plan};
use trialog_tests::broker::{binary, finish, root, run};

use crate::simulation::explain::failing;

const TIMEOUT: Duration = Duration::from_secs(300);
const HOSTILE: &str =
    "</script><!--<script><img src=x onerror=window.injected=1>\"'&amp; /* data */";

/// Checks the page in a window of this width, and returns its markup up to the scripts.
fn operate(page: &str, width: u32) -> String {
    operate_with(include_str!("../../browser/report.js"), page, width)
}

fn operate_with(script: &str, page: &str, width: u32) -> String {
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("report.html");
    std::fs::write(&file, format!("{page}<script>{script}</script>")).expect("a file");
    let mut browser = Command::new(std::env::var_os("CHROMIUM").unwrap_or("chromium".into()));
    browser
        .args([
            "--headless",
            "--disable-gpu",
            "--disable-quic",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--dump-dom",
        ])
        .args(
            rustix::process::geteuid()
                .is_root()
                .then_some("--no-sandbox"),
        )
        .arg(format!("--window-size={width},900"))
        .arg(format!("--user-data-dir={}/profile", home.path().display()))
        .arg(&file);
    let document = run(&mut browser, TIMEOUT);
    let body = document
        .lines()
        .find(|line| line.contains("<body"))
        .unwrap_or(&document);
    assert!(body.contains("data-result=\"ok\""), "{body}");
    let (markup, _) = document
        .split_once("<script id=\"data\"")
        .expect("the data");
    markup.to_owned()
}

#[test]
#[ignore = "needs chromium"]
fn a_passing_run_has_a_working_report() {
    let home = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(binary());
    command
        .current_dir(home.path())
        .args(["sim", "report", "-o", "new/run.html"])
        .arg(root().join("sim/examples/acks-1.json"));
    run(&mut command, TIMEOUT);
    let page = std::fs::read_to_string(home.path().join("new/run.html")).expect("the report");
    let markup = operate(&page, 1400);
    assert!(
        markup.contains("no checker found a violation") && markup.contains("add --expect no-loss")
    );
    assert!(markup.contains("<p id=\"mutant\" hidden"));
}

#[test]
#[ignore = "needs chromium"]
fn hostile_names_stay_text_in_a_narrow_window() {
    let mut plan = failing(const { mutant::named("IgnoreHeartbeat") }, 3, |subject| {
        matches!(subject, Subject::Group(..))
    });
    plan.description = HOSTILE.to_owned();
    let (mut report, mut trace) = trace_plan(&plan, Rank::Idle);
    report.violation.as_mut().expect("a violation").message = HOSTILE.to_owned();
    for event in &mut trace.events {
        let names = [
            &mut event.client,
            &mut event.group,
            &mut event.partition,
            &mut event.transactional_id,
        ]
        .into_iter()
        .flatten();
        for name in names.filter(|name| !name.starts_with("__")) {
            name.insert_str(0, HOSTILE);
        }
    }
    let markup = operate(
        &html(
            &plan,
            &report,
            &trace,
            &format!("trialog sim replay {HOSTILE}"),
        ),
        500,
    );
    let escaped = HOSTILE
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;");
    for expected in [
        format!("\"description\">{escaped}"),
        "<p id=\"mutant\"><b>Mutant</b> IgnoreHeartbeat is on".to_owned(),
        format!("<p>{escaped}</p>"),
        format!("replay {escaped}"),
        format!(">{escaped}group-"),
        format!(">{escaped}topic-"),
    ] {
        assert!(markup.contains(&expected), "{expected}");
    }
}

#[test]
#[ignore = "needs chromium, kcat"]
fn a_chaos_report_opens_on_the_finding_with_the_applications_words() {
    let home = tempfile::tempdir().expect("a directory");
    let script = r#"echo "$HOSTILE"; n=0
        while n=$((n + 1)); do echo "order-$n" | kcat -b "$KAFKA_BOOTSTRAP_SERVERS" -P -E -t orders -p 2; sleep 0.2; done"#;
    std::fs::write(home.path().join("shop.sh"), script).expect("a file");
    let arguments = "chaos --seed 1 --nodes 1 --topic orders:3 --faults lost-response --duration 8s \
        --record-payloads -- sh shop.sh --password=SECRET";
    let mut command = Command::new(binary());
    command
        .current_dir(home.path())
        .env("HOSTILE", HOSTILE)
        .args(arguments.split(' '));
    let (_, out, err) = finish(&mut command, TIMEOUT);
    assert!(
        out.contains(HOSTILE) && out.contains("library  librdkafka"),
        "{out}{err}"
    );
    let page = std::fs::read_to_string(home.path().join("chaos-runs/seed-1/report.html"))
        .expect("the report");
    assert!(!page.contains("SECRET"));
    operate_with(include_str!("../../browser/chaos.js"), &page, 1400);
}
