//! `sim soak`, and the small worlds that it runs.

use serde_json::Value;
use trialog_tests::broker::full_or_smoke;

use super::plans::Home;

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

#[test]
fn a_soak_saves_a_failure_that_replays() {
    let home = Home::new();
    for (options, files) in [
        (
            "single --mutant ForgetDirectorySync --shrink-for 1s",
            "plan.json\nreport.html\nreport.txt\n",
        ),
        ("quorum --mutant FetchBeforeSync", "report.txt\n"),
    ] {
        let soak = format!("soak --first-seed 1 --max-causes 1 --jobs 1 --worlds {options}");
        let summary = &home.json(1, &soak)[0];
        let (saved, _) = home.run(0, "cat soak/summary-1.json");
        assert_eq!(saved.parse::<Value>().expect("JSON"), *summary);
        let cause = &summary["causes"][0];
        assert_eq!(home.run(0, &format!("ls {}", cause["directory"])).0, files);
        for violation in [&cause["shrunk"], &cause["examples"][0]["violation"]] {
            let (trace, _) = home.run(1, text(&violation["replay"]));
            let message = trialog_sim::trace::prose(text(&violation["message"]));
            assert!(trace.contains(&message), "{violation}");
        }
    }
}

#[test]
fn the_replication_world_passes_and_finds_its_mutants() {
    let home = Home::new();
    let last = full_or_smoke(8, 3);
    let all = home.json(0, &format!("replication --seeds 1..{last}"));
    let alone = home.json(0, &format!("replication --seed {last}"));
    assert_eq!(all[last - 1]["hash"], alone[0]["hash"]);
    let mutants = ["CountDivergedCopy", "DetectLateFetchByOffset"];
    for mutant in &mutants[..full_or_smoke(2, 1)] {
        // The search also requires that its seed passes without the mutant.
        let found = &home.json(0, &format!("mutants --starts 1 --only {mutant}"))[0];
        let (trace, _) = home.run(1, text(&found["replay"]));
        assert!(trace.contains("FAULT node"), "{found}");
    }
}

#[test]
fn the_replication_world_imports_and_finds_the_mutants_of_imports() {
    let home = Home::new();
    let mut mutants = vec![
        "AcceptWriteDuringImport",
        "AppendMarkerDuringImport",
        "ImportAfterPromotion",
        "AcknowledgeUncommittedImport",
        "RenumberRepeatedImport",
        "ImportLocalProducerId",
    ];
    mutants.truncate(full_or_smoke(mutants.len(), 2));
    let found = home.json(
        0,
        &format!("mutants --starts 1 --only {}", mutants.join(",")),
    );
    let killed = found.iter().filter(|line| line["killed"] == true);
    let mut killed = Vec::from_iter(killed.map(|line| text(&line["mutant"])));
    killed.sort_unstable();
    mutants.sort_unstable();
    assert_eq!(killed, mutants);

    let replay = text(&found[0]["replay"]);
    let (trace, _) = home.run(1, replay);
    assert!(trace.contains("import: nodes="), "{replay}");
    let mut words = replay.split(' ').skip_while(|word| *word != "--seed");
    let seed = words.nth(1).expect("a seed");
    let healthy = &home.json(0, &format!("replication --seed {seed}"))[0];
    assert!(healthy["imported_batches"].as_u64() > Some(0), "{healthy}");
}

#[test]
fn the_shortest_soak_runs_one_seed_of_each_world() {
    let home = Home::new();
    let summary = &home.json(0, "soak --for 0s --first-seed 1 --worlds quorum,groups")[0];
    let worlds = summary["worlds"].as_array().expect("a list");
    assert!(worlds.iter().map(|world| &world["passed"]).eq([1, 1]));
    let (_, error) = home.run(1, "touch file; trialog sim soak --out file");
    assert!(error.contains("cannot write file"), "{error}");
}

#[test]
fn the_small_worlds_pass_with_the_same_hash_in_any_batch() {
    let home = Home::new();
    for world in ["quorum", "groups", "transactions"] {
        let all = home.json(0, &format!("{world} --seeds 1..40"));
        let shard = home.json(0, &format!("{world} --seeds 1..40 --shard 1/20"));
        assert!(
            shard
                .iter()
                .map(|run| &run["hash"])
                .eq([&all[0]["hash"], &all[20]["hash"]])
        );
        assert_ne!(all[0]["hash"], all[20]["hash"]);
        home.run(64, &format!("trialog sim {world} --actions 3..1"));
    }
}

#[test]
fn the_small_worlds_find_and_shrink_mutants() {
    let home = Home::new();
    for (world, mutant, work) in [
        ("quorum", "FetchWhileTruncating", "steps"),
        ("groups", "GiveBeforeRevoked", "requests"),
        ("transactions", "AcceptOppositeEndTxn", "requests"),
    ] {
        let found = home.json(
            0,
            &format!("mutants --starts 1 --world {world} --only {mutant}"),
        );
        let replay = text(&found[0]["replay"]).trim_start_matches("trialog sim ");
        let original = &home.json(1, replay)[0];
        let shrunk = &home.json(1, &format!("{replay} --shrink-for 10m"))[0];
        assert!(shrunk[work].as_u64() < original[work].as_u64(), "{replay}");
    }
}

/// A new voter whose log does not list it loses its vote files, and another voter is removed.
#[test]
fn a_new_voter_completes_its_survey() {
    assert_eq!(Home::new().json(0, "quorum --seed 7700002").len(), 1);
}

/// A rotated fetch meets a partition in a failed log directory before its first one with records.
#[test]
fn a_failed_partition_leaves_the_first_batch_to_the_next() {
    assert_eq!(Home::new().json(0, "run --seed 209 --strict").len(), 1);
}

/// Without an ELR, the only member of the ISR is an added replica, and restarts.
#[test]
fn a_leaving_replica_completes_no_reassignment() {
    let reports = Home::new().json(0, "run --seed 199 --nodes 3 --strict");
    assert_eq!(reports.len(), 1);
}

/// A voter has only begun to catch up when a fault would replace the disks of another.
#[test]
fn a_voter_that_catches_up_is_no_part_of_a_majority() {
    let seed = "run --seed 753008728543 --duration 6s --nodes 3 --strict";
    assert_eq!(Home::new().json(0, seed).len(), 1);
}

/// In these seeds a removed voter has uncommitted records that no voter has.
#[test]
fn a_removed_voter_does_not_block_a_survey() {
    for seed in [1020, 1180] {
        let reports = Home::new().json(0, &format!("quorum --seed {seed}"));
        assert_eq!(reports.len(), 1);
    }
}

#[test]
fn the_scheduler_world_passes_and_finds_a_starvation_and_its_other_mutants() {
    let home = Home::new();
    home.json(0, "scheduler --seeds 1..100");
    let mutants = "YieldToEverySync,AwaitStalledTransfer,OvertakeQueuedTransfer,IgnoreWriteWindow,IgnoreMeasuredRate";
    let found = home.json(0, &format!("mutants --starts 1 --only {mutants}"));
    assert!(found.len() == 5 && found.iter().all(|line| line["killed"] == true));
    let starved = found
        .iter()
        .find(|line| line["mutant"] == "YieldToEverySync");
    let (trace, _) = home.run(1, text(&starved.expect("a result")["replay"]));
    assert!(
        trace.contains("still waits for the end of a sync"),
        "{trace}"
    );
}

#[test]
fn a_suspicion_fails_only_a_strict_run_and_its_replay_says_so() {
    let home = Home::new();
    let run = |code, line: &str| home.run(code, &format!("export TRIALOG_SIM_STRICT=0; {line}"));
    let nodes = "sim run --seed 3 --duration 5s --mutant ForgetFetchSession --out runs";
    let small = "sim scheduler --seeds 1..5 --mutant IgnoreWriteWindow";
    let soak = "sim soak --for 0s --first-seed 1 --worlds scheduler --mutant IgnoreWriteWindow";
    for command in [nodes, "sim merge runs", small, soak] {
        let (out, _) = run(0, &format!("trialog {command}"));
        assert!(out.ends_with(" with a suspicion\n"), "{out}");
        let (_, paragraph) = out.split_once("suspicion of ").expect(&out);
        let (_, replay) = paragraph.split_once("replay with: ").expect(&out);
        let replay = replay.lines().next().expect("a command");
        assert!(replay.ends_with(" --strict"), "{replay}");
        run(1, replay);
    }

    let (lenient, _) = run(0, &format!("trialog {nodes} --json"));
    let (strict, _) = run(1, &format!("trialog {nodes} --json --strict"));
    let [lenient, strict] = [lenient, strict].map(|out| out.parse::<Value>().expect("JSON"));
    assert_eq!(lenient["verdict"], "passed");
    assert_eq!(strict["violation"]["grade"], "suspicion");
    for field in ["invariant", "at_ms", "message"] {
        assert_eq!(lenient["suspicion"][field], strict["violation"][field]);
    }
    // A saved plan is strict by itself, and so is every command of the tests.
    run(1, "trialog sim replay runs/3/plan.json");
    home.run(1, &format!("trialog {small}"));
}
