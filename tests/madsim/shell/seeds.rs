//! Runs each seed of a test in its own process, and reports the outcome.

use std::process::{Command, Output};

/// A planted bug is found by one of them.
const SEEDS: u64 = 20;

/// Runs one seed in a process of its own.
pub fn fresh(seed: u64, plant: Option<&str>) -> Output {
    fresh_of("one_seed", seed, plant)
}

pub fn said(output: &Output) -> String {
    let text = [output.stdout.as_slice(), output.stderr.as_slice()].concat();
    String::from_utf8_lossy(&text).into_owned()
}

/// Runs `test`, which runs one seed, with some of them, at full size with many.
pub fn every_seed_passes(test: &str) {
    let all = std::env::var("TRIALOG_TESTS").is_ok_and(|tests| tests == "all");
    for seed in 1..=if all { 25 } else { 5 } {
        let output = fresh_of(test, seed, None);
        assert!(
            output.status.success(),
            "SHELL_SEED={seed} tests/chore shell {test}\n{}",
            said(&output)
        );
    }
}

/// The seed from the environment.
pub fn seed_from_env() -> u64 {
    let variable = std::env::var("SHELL_SEED").ok();
    variable.and_then(|text| text.parse().ok()).unwrap_or(1)
}

pub fn conclude(seed: u64, outcome: Result<String, String>) {
    match outcome {
        Ok(line) => println!("{line}"),
        Err(violation) => panic!("seed {seed}: {violation}"),
    }
}

/// Which seed finds the planted bug first.
pub fn finds(plant: &str) -> Option<u64> {
    (1..=SEEDS).find(|seed| !fresh(*seed, Some(plant)).status.success())
}

fn fresh_of(test: &str, seed: u64, plant: Option<&str>) -> Output {
    let me = std::env::current_exe().expect("the test itself");
    let mut command = Command::new(me);
    command.args(["--exact", test, "--nocapture"]);
    command.env("SHELL_SEED", seed.to_string());
    match plant {
        Some(plant) => command.env("SHELL_PLANT", plant),
        None => command.env_remove("SHELL_PLANT"),
    };
    command.output().expect("it runs")
}
