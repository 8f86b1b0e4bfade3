//! Every scenario in `tests/scenarios` produces its expected output.
//!
//! `TRIALOG_REWRITE=1 tests/chore test scenarios::` saves the actual output instead; read the diff.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use trialog_sim::script;
use trialog_tests::broker::{binary, finish};

pub fn scenarios() -> Vec<PathBuf> {
    let folder = trialog_tests::broker::root().join("tests/scenarios");
    let mut scenarios: Vec<PathBuf> = std::fs::read_dir(folder)
        .expect("the scenarios")
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "txt"))
        .collect();
    scenarios.sort();
    scenarios
}

#[test]
fn every_scenario_has_its_expected_output() {
    let scenarios = scenarios();
    assert!(scenarios.len() >= 5, "only {} stories", scenarios.len());
    let mut wrong = Vec::new();
    for path in scenarios {
        let written = std::fs::read_to_string(&path).expect("a story");
        let actual = output_of(&path, &written);
        if std::env::var_os("TRIALOG_REWRITE").is_some() {
            std::fs::write(&path, &actual).expect("the story is written");
        } else if actual != written {
            wrong.push(difference(&path, &written, &actual));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn output_of(path: &Path, written: &str) -> String {
    match script::run(written, None) {
        Ok(output) => output.text,
        Err(mistake) => panic!("{}:{}: {}", path.display(), mistake.line, mistake.message),
    }
}

#[test]
fn wrong_expected_output_is_detected() {
    let scenario = "list\n----\nt: 1 partitions\n";
    let actual = script::run(scenario, None).expect("it is understood").text;
    assert_eq!(actual, "list\n----\nno topics\n");
    assert!(script::run("dance\n----\n", None).is_err());
}

/// Runs `trialog sim script`, with this file as stdin where there is one: exit code, standard output, standard error.
fn command(arguments: &[&str], stdin: Option<&Path>) -> (i32, String, String) {
    let mut command = Command::new("sh");
    let stdin = stdin.unwrap_or(Path::new("/dev/null"));
    command.args(["-c", r#"in=$1; shift; exec "$@" < "$in""#, "sh"]);
    command.arg(stdin).arg(binary()).args(["sim", "script"]);
    let (status, out, err) = finish(command.args(arguments), Duration::from_secs(20));
    (status.code().expect("no signal ended it"), out, err)
}

#[test]
fn the_command_runs_compares_and_writes() {
    let home = tempfile::tempdir().expect("a home");
    let file = home.path().join("story.txt");
    let path = file.to_str().expect("text");
    std::fs::write(&file, "list\n----\nt: 1 partitions\n").expect("written");
    let right = "list\n----\nno topics\n";

    let (code, out, err) = command(&[path], None);
    assert_eq!((code, out.as_str()), (1, right), "{err}");
    for line in [
        "story.txt:3: unexpected output for `list`",
        "- t: 1 partitions",
        "+ no topics",
    ] {
        assert!(err.contains(line), "{err}");
    }
    let (code, out, err) = command(&["--json", path], None);
    let json: serde_json::Value = serde_json::from_str(&out).expect("an object");
    assert_eq!((code, err.as_str()), (1, ""));
    assert_eq!(
        (&json["as_written"], &json["trace"]),
        (&false.into(), &right.into())
    );
    assert_eq!(json["differences"][0]["line"], 3);

    let (code, out, err) = command(&["--write", path], None);
    assert_eq!((code, out.as_str()), (0, ""), "{err}");
    assert_eq!(std::fs::read_to_string(&file).expect("a story"), right);
    assert_eq!(command(&[path], None), (0, right.to_owned(), String::new()));
    assert_eq!(
        command(&["-"], Some(&file)),
        (0, right.to_owned(), String::new())
    );
}

#[test]
fn invalid_input_is_rejected_before_any_scenario_runs() {
    let home = tempfile::tempdir().expect("a home");
    let file = home.path().join("story.txt");
    let path = file.to_str().expect("text");
    std::fs::write(&file, "list\n").expect("written");
    let jump = home.path().join("jump.txt");
    std::fs::write(&jump, "list\njump\n").expect("written");
    let jump = jump.to_str().expect("text");
    for (arguments, word) in [
        (vec![], "FILE"),
        (vec!["nowhere.txt"], "nowhere.txt"),
        (vec![path, jump], "jump.txt:2: cannot parse `jump`"),
        (vec!["/dev/zero"], "bytes"),
        (vec![home.path().to_str().expect("text")], "directory"),
        (vec!["--write", "-"], "--write"),
        (vec!["--mutant", "None", path], "unknown mutant"),
    ] {
        let (code, out, err) = command(&arguments, None);
        assert_eq!((code, out.as_str()), (64, ""), "{arguments:?}: {err}");
        assert!(err.contains(word), "{arguments:?}: {err}");
    }
}

fn difference(path: &Path, written: &str, actual: &str) -> String {
    let same = written
        .lines()
        .zip(actual.lines())
        .take_while(|(a, b)| a == b)
        .count();
    format!(
        "{}:{}: written {:?}, happened {:?}",
        path.display(),
        same + 1,
        written.lines().nth(same).unwrap_or("(the end)"),
        actual.lines().nth(same).unwrap_or("(the end)")
    )
}
