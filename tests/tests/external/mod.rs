//! Checks that are scripts or builds of their own. As tests, they share the queue with all others.
//!
//! Each test is a group of `tests/run`, by its name.

use std::process::Command;
use std::time::Duration;

use trialog_tests::broker::{binary, finish, full_or_smoke, root, run};

/// The runner's timeout, in `.config/nextest.toml`, is shorter.
const TIMEOUT: Duration = Duration::from_secs(4 * 3600);

/// A command in the repository's root.
fn command(line: &str) -> Command {
    let mut command = Command::new("env");
    command.args(line.split(' ')).current_dir(root());
    command.env("TRIALOG_BINARY", binary());
    // Build scripts watch these, so the values of this package would make Cargo build again.
    for (name, _) in std::env::vars_os() {
        let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"];
        if (prefixes.iter()).any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command
}

fn check(line: &str) -> String {
    let output = run(&mut command(line), TIMEOUT);
    println!("{output}");
    output
}

#[test]
#[ignore = "needs rustfmt"]
fn format() {
    check("cargo fmt --all --check");
}

/// The licences and the bans of `.deny.toml`.
#[test]
#[ignore = "needs deny"]
fn licences() {
    check("cargo deny --locked check licenses bans sources");
}

/// Apache Kafka's integration tests: one of each class, or all under `tests/run upstream`.
#[test]
#[ignore = "needs upstream"]
fn sample() {
    let selection = std::env::var("TRIALOG_UPSTREAM").unwrap_or_else(|_| "sample".to_owned());
    check(&format!("tests/upstream/run --{selection}"));
}

#[test]
#[ignore = "needs packaging"]
fn packaging() {
    check("tests/packages/run");
}

#[test]
#[ignore = "needs site"]
fn site() {
    check("tests/chore site");
}

/// The command without the simulator. A test build lints that code, and does not replace the binary
/// that other tests use.
#[test]
#[ignore = "needs cargo"]
fn minimal() {
    let line = "cargo test --locked --no-default-features --bin trialog -- without_the_simulator";
    let (status, out, err) = finish(&mut command(line), TIMEOUT);
    assert!(status.success() && out.contains(" 1 passed"), "{out}{err}");
    assert!(!err.contains("warning: `trialog"), "{err}");
}

#[test]
#[ignore = "needs cargo, rustfmt"]
fn shell() {
    check("tests/madsim/run --test shell");
}

/// A seed of the example gives the same run in each process, and another seed a different one.
#[test]
#[ignore = "needs cargo, git, rustfmt"]
fn testkit() {
    let hash_of = |seed: u64| {
        let output = check(&format!(
            "MADSIM_TEST_SEED={seed} tests/madsim/run --test power_cut -- --nocapture"
        ));
        let (_, hash) = output.split_once("hash of the run: ").expect("a hash");
        hash.lines().next().expect("a line").to_owned()
    };
    let first = hash_of(1);
    assert_eq!(first, hash_of(1));
    assert_ne!(first, hash_of(2));
    // A user's build compiles the core once more, so the small size only resolves its dependencies.
    let subcommand = full_or_smoke("test", "tree");
    check(&format!("tests/madsim/as-a-user {subcommand} --quiet"));
}
