//! The simulator through the built binary: seeds in bulk, and one hash however a seed is run.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::process::{Command, Output};

use serde_json::Value;
use trialog_core::mark::{self, Mark};
use trialog_sim::{Options, script};
use trialog_tests::broker::{binary, full_or_smoke, root};

/// The kinds of fault that are injected in some seed.
const FAULTS: usize = 21;
/// The median seed must commit in at least this percentage of its fault phase, by the least number of
/// seeds. The median of a few can be a storm's.
const COMMIT_PERCENT_MIN: [(usize, u64); 2] = [(30, 50), (8, 35)];
/// Of five or more seeds, the best must commit in this percentage.
const BEST_COMMIT_PERCENT_MIN: u64 = 50;
/// So many three-node seeds must exercise every served API.
const SEEDS_FOR_ALL_APIS: usize = 40;
/// A smaller sweep may miss so many APIs, which is fewer than any type of group has.
const UNEXERCISED_APIS_MAX: usize = 1;
/// A smaller sweep may miss the rarest branches.
const SEEDS_FOR_ALL_MARKS: usize = 420;
/// A full sweep adds these three-node seeds. Few default seeds damage files, and fewer remove a closed segment.
const DAMAGE_SEEDS: [&str; 4] = ["--faults", "files-damaged", "--seeds", "1..20"];
/// The marks that a scenario must reach in place of a seed. A hole is accepted when no replica has its records, but a seed removes
/// segments only where another replica has them, and that replica rarely deletes them before the repair.
const MARKS_OF_SCENARIOS: [(&str, &str); 2] = [
    ("HoleAccepted", "removed_segment.txt"),
    ("HoleAccepted", "cluster_removed_deleted_segment.txt"),
];

fn trialog(arguments: &[&str]) -> Output {
    Command::new(binary())
        .env("TRIALOG_SIM_STRICT", "1")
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

/// Runs the binary with its JSON output in a file of `target/test-logs`, where the progress of a long run is visible.
fn logged(file: &str, arguments: &[&str]) -> Output {
    let logs = root().join("target/test-logs");
    fs::create_dir_all(&logs).expect("a directory for logs");
    let path = logs.join(file);
    let mut output = Command::new(binary())
        .env("TRIALOG_SIM_STRICT", "1")
        .args(arguments)
        .arg("--json")
        .stdout(File::create(&path).expect("a log file"))
        .output()
        .expect("the binary runs");
    output.stdout = fs::read(path).expect("the log file");
    output
}

/// The served APIs that none of the seeds has exercised.
fn unexercised_apis(reports: &[Value]) -> Vec<&'static str> {
    let mut apis = trialog_sim::coverage::Coverage::default().unexercised_apis();
    for report in reports {
        let missed = report["unexercised_apis"].as_array().expect("a list");
        apis.retain(|api| missed.iter().any(|name| name == api));
    }
    apis
}

/// `tests/run sweep` raises the number of seeds through `TRIALOG_SWEEP_SEEDS`.
#[test]
fn seeds_violate_no_invariant() {
    let total: usize = std::env::var("TRIALOG_SWEEP_SEEDS")
        .map_or(full_or_smoke(112, 14), |total| {
            total.parse().expect("a number of seeds")
        });
    let (of_five, of_three) = (total / 14, total * 5 / 14);
    let (mut objects, mut failures) = (Vec::new(), Vec::new());
    for (nodes, count) in [
        ("1", total - of_three - of_five),
        ("3", of_three),
        ("5", of_five),
    ] {
        let seeds = format!("1..{count}");
        let ran = logged(
            &format!("seeds-{nodes}.jsonl"),
            &["sim", "run", "--nodes", nodes, "--seeds", &seeds],
        );
        let reports = self::objects(&ran);
        for report in reports.iter().filter(|one| one["verdict"] != "passed") {
            failures.push(format!(
                "--nodes {nodes} --seed {}: {} {}",
                report["seed"], report["verdict"], report["violation"]
            ));
        }
        if !ran.status.success() {
            let stderr = String::from_utf8_lossy(&ran.stderr);
            failures.push(format!("--nodes {nodes}: {}: {stderr}", ran.status));
        }
        let mut percents = Vec::from_iter(reports.iter().map(|one| one["commit_percent"].as_u64()));
        percents.sort_unstable();
        if let Some((_, min)) = COMMIT_PERCENT_MIN.iter().find(|(seeds, _)| count >= *seeds)
            && percents.get(percents.len() / 2).copied().flatten() < Some(*min)
        {
            failures.push(format!("--nodes {nodes}: too few commits: {percents:?}"));
        }
        if count >= 5 && percents.last().copied().flatten() < Some(BEST_COMMIT_PERCENT_MIN) {
            failures.push(format!(
                "--nodes {nodes}: no seed commits much: {percents:?}"
            ));
        }
        if nodes == "3" && reports.len() >= SEEDS_FOR_ALL_APIS {
            let apis = unexercised_apis(&reports[..SEEDS_FOR_ALL_APIS]);
            failures.extend(apis.iter().map(|api| format!("never exercised: {api}")));
        }
        objects.extend(reports);
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert_eq!(objects.len(), total);
    let apis = unexercised_apis(&objects);
    assert!(
        apis.len() <= UNEXERCISED_APIS_MAX,
        "never exercised: {apis:?}"
    );
    if total >= SEEDS_FOR_ALL_MARKS {
        objects.extend(run_damage_seeds());
    }
    let reached: BTreeSet<&str> = objects
        .iter()
        .filter_map(|object| object["marks"].as_object())
        .flat_map(|marks| marks.keys().map(String::as_str))
        .collect();
    let never = |mark: &Mark| {
        let name = format!("{mark:?}");
        !reached.contains(name.as_str())
            && MARKS_OF_SCENARIOS.iter().all(|(other, _)| *other != name)
    };
    let never: Vec<Mark> = mark::ALL.into_iter().filter(never).collect();
    println!("no seed reached {never:?}");
    let never_max = match total >= SEEDS_FOR_ALL_MARKS {
        true => 0,
        false => mark::ALL.len() / 4,
    };
    assert!(never.len() <= never_max, "no seed reached {never:?}");
    let faults: BTreeSet<&str> = objects
        .iter()
        .filter_map(|object| object["faults"].as_object())
        .flat_map(|faults| faults.keys().map(String::as_str))
        .collect();
    assert!(faults.len() >= FAULTS, "{faults:?}");
    assert_properties_change(&objects);
}

fn run_damage_seeds() -> Vec<Value> {
    let arguments = [&["sim", "run", "--nodes", "3"], &DAMAGE_SEEDS[..]].concat();
    let ran = logged("seeds-damage.jsonl", &arguments);
    let reports = objects(&ran);
    for report in &reports {
        let (seed, violation) = (&report["seed"], &report["violation"]);
        assert_eq!(
            report["verdict"], "passed",
            "seed {seed} of {arguments:?}: {violation}"
        );
    }
    let stderr = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{arguments:?}: {stderr}");
    reports
}

#[test]
fn scenarios_reach_the_marks_that_seeds_do_not() {
    for (mark, file) in MARKS_OF_SCENARIOS {
        let text = fs::read_to_string(root().join("tests/scenarios").join(file));
        let outcome = script::run(&text.expect("a scenario"), None).expect("it runs");
        let mut reached = outcome.marks.iter().map(|mark| format!("{mark:?}"));
        assert!(reached.any(|name| name == mark), "{file} misses {mark}");
    }
}

/// Every property gets another value in a full sweep. A small one has only a few property admins.
fn assert_properties_change(reports: &[Value]) {
    let mut unchanged = trialog_sim::changeable_properties();
    let unchanged_max = match reports.len() {
        SEEDS_FOR_ALL_MARKS.. => 0,
        28.. => unchanged.len() / 3,
        _ => unchanged.len() / 2,
    };
    for report in reports {
        unchanged.retain(|name| report["property_changes"][name].is_null());
    }
    println!("no seed changed {unchanged:?}");
    assert!(
        unchanged.len() <= unchanged_max,
        "no seed changed {unchanged:?}"
    );
}

/// In a batch, alone in a process of its own, replayed, and in this test, whose profile differs from the binary's under `--all`.
#[test]
fn a_seed_has_one_hash_however_it_is_run() {
    let seeds: u64 = full_or_smoke(40, 4);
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

/// Searches for three mutants, or for the entire default set if `tests/run mutants` sets `TRIALOG_MUTANT_STARTS`. The same seeds must pass
/// without a mutant.
#[test]
fn mutants_are_found_and_replayed() {
    let few = "ForgetDirectorySync,ServeAboveHighWatermark,DropMetadataRecordAtReplay";
    let starts = std::env::var("TRIALOG_MUTANT_STARTS");
    let size = match &starts {
        Ok(starts) => ["--starts", starts],
        Err(_) => ["--only", few],
    };
    let found = logged("mutants.jsonl", &[&["sim", "mutants"], &size[..]].concat());
    let stderr = String::from_utf8_lossy(&found.stderr);
    assert_eq!(found.status.code(), Some(0), "{stderr}");
    let bugs = objects(&found);
    for bug in &bugs {
        assert_eq!(bug["killed"], true, "{bug}");
    }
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
fn the_store_survives_a_crash_after_every_disk_operation() {
    let mut unreached = vec!["TornTailCut", "JournalReplayed", "JournalFileRecycled"];
    // A third of the seeds miss one of them.
    for seed in 1..=12 {
        let run = trialog(&["sim", "storage", "--seed", &seed.to_string(), "--json"]);
        let reports = objects(&run);
        assert_eq!(run.status.code(), Some(0), "{reports:?}");
        unreached.retain(|mark| !reports[0]["marks"][mark].is_u64());
        if seed >= full_or_smoke(4, 1) && unreached.is_empty() {
            return;
        }
    }
    panic!("no seed reached {unreached:?}");
}

#[test]
fn a_storage_mutant_is_found_and_replayed() {
    let found = trialog(&[
        "sim",
        "mutants",
        "--starts",
        "1",
        "--only",
        "JournalWithoutLock",
        "--json",
    ]);
    let violation = &objects(&found)[0]["violation"];
    let line = violation["replay"].as_str().expect("a replay line");
    let again = trialog(&Vec::from_iter(line.split_whitespace().skip(1)));
    assert_eq!(again.status.code(), Some(1), "{line}");
    let trace = String::from_utf8(again.stdout).expect("text");
    assert!(
        trace.contains(violation["message"].as_str().expect("a message")),
        "{trace}"
    );
    assert!(
        trace.contains("meta.properties lets Apache Kafka ignore them"),
        "{trace}"
    );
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
