//! The simulator through the built binary: seeds in bulk, and one hash however a seed is run.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Output};

use serde_json::Value;
use trialog_core::mark::Mark;
use trialog_sim::Options;

/// Kinds of fault that strike some seed.
const FAULTS: usize = 21;

fn trialog(arguments: &[&str]) -> Output {
    Command::new(trialog_tests::broker::binary())
        .args(arguments)
        .output()
        .expect("the binary runs")
}

fn objects(output: &Output) -> Vec<Value> {
    String::from_utf8(output.stdout.clone())
        .expect("text")
        .lines()
        .map(|line| serde_json::from_str(line).expect("one object a line"))
        .collect()
}

fn hashes(objects: &[Value]) -> BTreeMap<u64, String> {
    objects
        .iter()
        .map(|object| {
            let seed = object["seed"].as_u64().expect("a seed");
            (seed, object["hash"].as_str().expect("a hash").to_owned())
        })
        .collect()
}

/// A few seeds for every change, thousands in the full run. Each report is left in `target/test-logs/seeds.jsonl`.
#[test]
fn seeds_hold_every_promise() {
    let seeds = format!("1..{}", trialog_tests::broker::full_or_smoke(10_000, 16));
    let ran = trialog(&["sim", "run", "--seeds", &seeds, "--json"]);
    let logs = trialog_tests::broker::root().join("target/test-logs");
    std::fs::create_dir_all(&logs).expect("a directory for logs");
    std::fs::write(logs.join("seeds.jsonl"), &ran.stdout).expect("written");
    let mut objects = objects(&ran);
    let alone = objects.len() as u64;
    let clusters = format!("1..{}", trialog_tests::broker::full_or_smoke(2_000, 10));
    let of_three = trialog(&["sim", "run", "--nodes", "3", "--seeds", &clusters, "--json"]);
    objects.extend(self::objects(&of_three));
    let apart = format!("1..{}", trialog_tests::broker::full_or_smoke(1_000, 2));
    let of_five = trialog(&["sim", "run", "--nodes", "5", "--seeds", &apart, "--json"]);
    objects.extend(self::objects(&of_five));
    let said = |wanted: &str| {
        let one = objects.iter().find(|object| object["verdict"] == wanted);
        one.map(Value::to_string).unwrap_or_default()
    };
    assert_eq!(said("violated"), "");
    for ran in [&ran, &of_three, &of_five] {
        assert_eq!(ran.status.code(), Some(0), "{}", said("inconclusive"));
    }
    assert_eq!(alone, trialog_tests::broker::full_or_smoke(10_000, 16));
    let reached: BTreeSet<&str> = objects
        .iter()
        .filter_map(|object| object["marks"].as_object())
        .flat_map(|marks| marks.keys().map(String::as_str))
        .collect();
    let never = |mark: &Mark| !reached.contains(format!("{mark:?}").as_str());
    let never: Vec<Mark> = Mark::ALL.into_iter().filter(never).collect();
    // A few seeds cannot reach the rarest branches.
    let never_max = trialog_tests::broker::full_or_smoke(0, Mark::ALL.len() / 4);
    assert!(never.len() <= never_max, "no seed reached {never:?}");
    let faults: BTreeSet<&str> = objects
        .iter()
        .filter_map(|object| object["faults"].as_object())
        .flat_map(|faults| faults.keys().map(String::as_str))
        .collect();
    assert!(faults.len() >= FAULTS, "{faults:?}");
}

/// In a batch, alone in a process of its own, replayed, and in this test, whose profile differs from the binary's under `--all`.
#[test]
fn a_seed_has_one_hash_however_it_is_run() {
    let seeds: u64 = trialog_tests::broker::full_or_smoke(500, 8);
    let short = ["--duration", "2s"];
    let run = |seeds: [&str; 2]| {
        let arguments = [&["sim", "run", "--json"], &seeds[..], &short].concat();
        hashes(&objects(&trialog(&arguments)))
    };
    let batch = run(["--seeds", &format!("1..{seeds}")]);
    let distinct: BTreeSet<&String> = batch.values().collect();
    assert_eq!(
        distinct.len() as u64,
        seeds,
        "different seeds do different things"
    );
    for (seed, hash) in &batch {
        let options = Options {
            duration_ms: 2000,
            probes: seed % 3 == 0,
            ..Options::default()
        };
        let here = format!("{:016x}", trialog_sim::run(*seed, &options).hash);
        assert_eq!(here, *hash, "in this build, seed {seed}");
    }
    for seed in ["1", "3", "4"] {
        let hash = &batch[&seed.parse().expect("a number")];
        let alone = run(["--seed", seed]);
        assert!(alone.values().eq([hash]), "alone, seed {seed}");
        let replayed = trialog(&[&["sim", "replay", seed], &short[..]].concat());
        let log = String::from_utf8(replayed.stdout).expect("text");
        let last = log.lines().last().unwrap_or_default();
        assert!(last.contains(hash), "replayed, seed {seed}: {last}");
        assert!(log.lines().count() > 1000, "the log has the events");
    }
}

/// The simulator on trial: bugs that a few seeds find, at full size all that a search of its size finds. The healthy node is innocent of the
/// same seeds. The README's own bug, AckBeforeSync, is hunted where its commands are run.
#[test]
fn planted_bugs_are_found_printed_and_replayed() {
    let few = "ForgetDirectorySync,ServeAboveHighWatermark,DropMetadataRecordAtReplay";
    let size = trialog_tests::broker::full_or_smoke(["--seeds", "2000"], ["--only", few]);
    let found = trialog(&[&["sim", "mutants", "--json"], &size[..]].concat());
    let bugs = objects(&found);
    for bug in &bugs {
        assert_eq!(bug["killed"], true, "{bug}");
    }
    assert_eq!(found.status.code(), Some(0), "{bugs:?}");
    assert!(bugs.len() >= few.split(',').count(), "{bugs:?}");
    let line = bugs[0]["replay"].as_str();
    let line = line.expect("the line that replays it");
    let words: Vec<&str> = line.split_whitespace().skip(1).collect();
    let again = trialog(&words);
    assert_eq!(again.status.code(), Some(1), "{line}");
    let log = String::from_utf8(again.stdout).expect("text");
    assert!(log.contains("VIOLATED"), "{line}");
}

#[test]
fn wrong_usage_is_code_64() {
    for wrong in [
        vec!["sim", "run", "--seeds", "9..1"],
        vec!["sim", "run", "--duration", "a while"],
        vec!["sim", "mutants", "--only", "Nobody"],
        vec!["sim", "mutants", "--only", "AckBeforeSync,Nobody"],
        vec!["sim", "replay"],
        vec!["sim", "dance"],
    ] {
        assert_eq!(trialog(&wrong).status.code(), Some(64), "{wrong:?}");
    }
}

#[test]
fn a_run_that_does_too_little_says_what_it_lacked() {
    // The last of all seeds, and nothing after it.
    let seed = u64::MAX.to_string();
    let short = ["--seed", &seed, "--duration", "1ms"];
    for json in [&[][..], &["--json"]] {
        let ran = trialog(&[&["sim", "run"], &short[..], json].concat());
        assert_eq!(ran.status.code(), Some(2));
        let text = String::from_utf8(ran.stdout).expect("text");
        assert!(text.contains(" kinds of fault of at least 3"), "{text}");
        assert!(text.contains(&seed), "{text}");
        assert_eq!(text.matches(" kinds of fault").count(), 1, "{text}");
    }
    let again = trialog(&["sim", "replay", &seed, "--duration", "1ms"]);
    let text = String::from_utf8(again.stdout).expect("text");
    let last = text.lines().last().unwrap_or_default();
    assert!(last.contains(" kinds of fault of at least 3"), "{last}");
}
