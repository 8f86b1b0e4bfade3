//! `trialog chaos` with real applications: the README's command, and the examples with and without their mistakes.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use trialog_tests::broker::{binary, finish, full_or_smoke, java, kafka_jars, root, run};

const TIMEOUT: Duration = Duration::from_secs(600);

/// The exit code and stdout of shell commands.
fn shell(home: &Path, text: &str) -> (Option<i32>, String) {
    let script = format!("trialog() {{ \"$0\" \"$@\"; }}\n{text}");
    let (status, out, _) = finish(
        Command::new("sh")
            .args(["-c", &script])
            .arg(binary())
            .current_dir(home),
        TIMEOUT,
    );
    (status.code(), out)
}

#[test]
#[ignore = "needs kcat"]
fn a_loss_of_kcat_is_found_shrunk_and_replayed_until_it_is_fixed() {
    let readme = std::fs::read_to_string(root().join("README.md")).expect("the README");
    let block = readme
        .lines()
        .skip_while(|line| !line.starts_with("producer="));
    let [producer, shrink, fixed] = Vec::from_iter(block.take(3))[..] else {
        panic!("the README has three commands");
    };
    let producer = producer.replace("seq ", "seq -f PRIVATE%.0f ");
    let home = tempfile::tempdir().expect("a directory");
    // The runs mostly wait, so more of them at once keep the test short.
    let shrink = shrink.replace("--duration 20s", "--duration 4s --jobs 12");
    let script = format!("mkdir tmp; export TMPDIR=$PWD/tmp; {producer}\n{shrink}");
    let (code, out) = shell(home.path(), &script);
    assert!(
        code == Some(1)
            && out.contains("VIOLATED lost: rdkafka lost")
            && out.contains("Set acks=all")
            && out.contains("Reproduced `lost` in "),
        "{out}"
    );

    std::fs::remove_dir(home.path().join("tmp")).expect("no run has left a temporary file");

    let (_, printed) = out.split_once("Replay it with: ").expect("a command");
    let is_lost =
        |(code, out): (Option<i32>, String)| code == Some(1) && out.contains("VIOLATED lost");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let fixed = fixed.replace("--plan", "--repeat 2 --jobs 2 --plan");
            let (code, out) = shell(home.path(), &format!("{producer}\n{fixed}"));
            let lines = [
                "injected: ",
                "2 replays: 2 passed",
                "had reproduced its finding",
            ];
            assert!(
                code == Some(0) && lines.iter().all(|line| out.contains(line)),
                "{out}"
            );
        });
        // A single command hides the bug in up to 1 % of the cases.
        assert!(
            (0..2).any(|_| is_lost(shell(home.path(), printed))),
            "{out}"
        );
    });

    let (code, out) = shell(
        home.path(),
        "trialog sim replay chaos-runs/seed-1 --detail changes",
    );
    assert!(
        code == Some(1) && out.contains("at a write by rdkafka") && out.contains("steps exactly"),
        "{out}"
    );
    // The records and the application's arguments both have this word.
    assert_eq!(
        shell(home.path(), "grep -rl PRIVATE chaos-runs"),
        (Some(1), String::new())
    );
}

#[test]
fn an_isolated_plan_leaves_only_its_results_in_the_folder() {
    let home = tempfile::tempdir().expect("a directory");
    let script = r#"echo '{"isolated": true, "tail": "1s", "faults": [{"kind": "lost-response"}]}' > plan
        trialog chaos --plan plan --junit junit.xml -- cp plan state > /dev/null
        echo $? * chaos-runs/*/report.html; grep -c 'no client connected' junit.xml"#;
    let (code, out) = shell(home.path(), script);
    assert!(
        code == Some(0) && out.starts_with("2 chaos-runs junit.xml plan chaos-runs/seed-"),
        "{out}"
    );
}

#[test]
fn a_plan_with_a_count_is_repeated_until_a_run_does_not_pass() {
    let home = tempfile::tempdir().expect("a directory");
    let count = r#""count": {"reproductions": 5, "runs": 10},"#;
    for (count, option, expected) in [
        (count, "", "up to 10 times"),
        (count, "--repeat 3", "up to 3 times"),
        (count, "--seed 4", "1 replay: 1 violated (4)"),
        ("", "", "Replay the cluster's side"),
    ] {
        let script = format!(
            r#"echo '{{{count} "nodes": 1, "tail": "1s", "faults": [{{"kind": "lost-response"}}]}}' > plan
            trialog chaos --plan plan {option} -- false 2>&1"#
        );
        let (code, out) = shell(home.path(), &script);
        assert!(code == Some(1) && out.contains(expected), "{out}");
    }
}

#[test]
fn commands_that_fail_or_test_nothing_do_not_pass() {
    let home = tempfile::tempdir().expect("a directory");
    for (arguments, code, text) in [
        ("-- false", 1, "VIOLATED command-failed"),
        ("-- true", 2, "no client connected"),
        ("--startup 1s -- sleep 1000", 2, "no client connected"),
        ("-- ./absent", 64, "cannot run ./absent"),
        ("--disrupt kill", 64, "needs a command"),
        (
            "--shrink --check-command true -- true",
            64,
            "Add a --reset-command",
        ),
        (
            "--reset-command false -- true",
            78,
            "--reset-command ended with",
        ),
        (
            "--topic orders:1:9 -- true",
            78,
            "cannot create the topic orders",
        ),
    ] {
        let (status, out) = shell(home.path(), &format!("trialog chaos {arguments} 2>&1"));
        assert!(
            status == Some(code) && out.contains(text),
            "{arguments}: {status:?} {out}"
        );
    }
}

/// Runs a line of `cases.txt`, and returns the result and stderr.
fn run_example(case: &[&str], application: &Command, seed: u64, is_fixed: bool) -> (Value, String) {
    let home = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(binary());
    command
        .args([
            "chaos",
            "--json",
            "--duration",
            "40s",
            "--seed",
            &seed.to_string(),
        ])
        .args(&case[3..])
        .arg("--");
    command
        .arg(application.get_program())
        .args(application.get_args())
        .args(is_fixed.then_some("--fixed"));
    let (_, out, err) = finish(command.current_dir(home.path()), TIMEOUT);
    (
        serde_json::from_str(&out).unwrap_or_else(|_| panic!("{out}{err}")),
        err,
    )
}

/// The runs mostly wait, so the examples of a language run at once.
fn check_examples(language: &str, application: impl Fn(&str) -> Command + Sync) {
    let cases =
        std::fs::read_to_string(root().join("sim/examples/chaos/cases.txt")).expect("the cases");
    let cases = Vec::from_iter(
        cases
            .lines()
            .map(|line| Vec::from_iter(line.split_whitespace()))
            .filter(|case| case[0] == language),
    );
    assert!(!cases.is_empty());
    let application = &application;
    std::thread::scope(|scope| {
        for case in &cases {
            scope.spawn(move || {
                let is_caught = (1..=3).any(|seed| {
                    let (result, _) = run_example(case, &application(case[1]), seed, false);
                    result["findings"]
                        .as_array()
                        .expect("a list")
                        .iter()
                        .any(|finding| finding["cause"] == case[2])
                });
                assert!(is_caught, "{case:?}");
            });
            scope.spawn(move || {
                for seed in 1..=full_or_smoke(20, 1) {
                    let (result, err) = run_example(case, &application(case[1]), seed, true);
                    let (violation, lacking) =
                        (&result["violation"]["message"], &result["lacking"]);
                    assert_eq!(
                        result["verdict"], "passed",
                        "{}: {violation} {lacking}\n{result}\n{err}",
                        case[1]
                    );
                }
            });
        }
    });
}

#[test]
#[ignore = "needs python"]
fn python_examples_pass_only_without_their_mistakes() {
    check_examples("python", |name| {
        let mut command = Command::new(root().join(".cache/python/bin/python"));
        command
            .arg("-B")
            .arg(root().join(format!("sim/examples/chaos/python/{name}.py")));
        command
    });
}

#[test]
#[ignore = "needs go"]
fn go_examples_pass_only_without_their_mistakes() {
    let home = tempfile::tempdir().expect("a directory");
    let program = home.path().join("examples");
    run(
        Command::new("go")
            .args(["build", "-buildvcs=false", "-o"])
            .arg(&program)
            .current_dir(root().join("sim/examples/chaos/go")),
        TIMEOUT,
    );
    check_examples("go", |name| {
        let mut command = Command::new(&program);
        command.arg(name);
        command
    });
}

#[test]
#[ignore = "needs kafka"]
fn java_examples_pass_only_without_their_mistakes() {
    let classes = tempfile::tempdir().expect("a directory");
    let class_path = format!("{}:{}/*", classes.path().display(), kafka_jars().display());
    let sources = root()
        .join("sim/examples/chaos/java")
        .read_dir()
        .expect("the examples")
        .map(|entry| entry.expect("a file").path());
    run(
        Command::new("javac")
            .args(["-proc:none", "-cp", &class_path, "-d"])
            .arg(classes.path())
            .args(sources),
        TIMEOUT,
    );
    check_examples("java", |name| {
        // The last class path counts.
        let mut command = java("-cp");
        command.args([&class_path, name]);
        command
    });
}
