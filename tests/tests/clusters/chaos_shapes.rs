//! `trialog chaos` with each shape of application, with its limits, and with wrong options.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use trialog_tests::broker::{binary, finish, full_or_smoke, root};

/// Each example, the kind of its finding, and a fault that exposes it.
const SHAPES: [(&str, &str, &str); 16] = [
    ("outbox", "missing", "instance-kill"),
    ("split", "missing", "instance-kill"),
    ("filter", "missing", "instance-kill"),
    ("dead_letters", "missing", "instance-kill"),
    ("fan_out", "missing", "instance-kill"),
    ("database", "repeated", "instance-kill"),
    ("thread_pool", "reordered", "instance-kill"),
    ("protobuf", "missing", "instance-kill"),
    ("unique_ids", "repeated", "instance-kill"),
    ("key_order", "reordered", "lost-response"),
    ("secured", "duplicated", "lost-response"),
    ("counter", "check-failed", "instance-kill"),
    ("two_stages", "missing", "instance-kill"),
    ("join", "missing", "instance-kill"),
    ("stored_offsets", "missing", "instance-kill"),
    ("container", "missing", "instance-kill"),
];

/// The exit code and all output of a shell command.
pub(super) fn shell(home: &Path, text: &str) -> (Option<i32>, String) {
    let script = format!(
        "mkdir -p bin; ln -sf \"$0\" bin/trialog; PATH=$PWD/bin:$1/.cache/python/bin:$PATH\n{text}"
    );
    let mut command = Command::new("sh");
    command.args(["-c", &script]).arg(binary()).arg(root());
    // Cargo points it at a librdkafka without TLS.
    command.env_remove("LD_LIBRARY_PATH");
    let (status, out, err) = finish(command.current_dir(home), Duration::from_secs(1800));
    (status.code(), out + &err)
}

fn check_shape((shape, kind, fault): (&str, &str, &str), is_fixed: bool) {
    let home = tempfile::tempdir().expect("a directory");
    let small = format!("--nodes 1 --duration 1s --faults {fault} --without instance-pause");
    // A loss that no commit confirms, and a check that fails, are awaited for the entire recovery.
    let small = if ["outbox", "counter", "stored_offsets"].contains(&shape) && !is_fixed {
        small + " --recovery 15s"
    } else {
        small
    };
    let run = |variant, first, last| {
        let options = full_or_smoke("", &small);
        let (code, out) = shell(
            home.path(),
            &format!(
                "\"$1/sim/examples/chaos/shapes/run\" {shape} {variant} --seeds {first}..{last} --until-covered --junit \"$PWD/junit.xml\" {options}"
            ),
        );
        let xml = std::fs::read_to_string(home.path().join("junit.xml")).expect(&out);
        (code, xml + &out)
    };
    if is_fixed {
        let seeds = full_or_smoke(10, 1);
        let (code, out) = run("fixed", 1, seeds);
        assert!(
            code == Some(0) && out.contains(&format!(r#"tests="{seeds}" failures="0" errors="0""#)),
            "{shape}: {out}"
        );
    } else {
        // A small run has only one fault of each kind, and the application's timing varies.
        let is_caught = (1..=full_or_smoke(2, 6)).any(|seed| {
            let (code, out) = run("faulty", seed, seed);
            code == Some(1) && out.contains(&format!(r#"<failure type="{kind}""#))
        });
        assert!(is_caught, "{shape}");
    }
}

#[test]
#[ignore = "needs python"]
fn python_shapes_pass_only_without_their_mistakes() {
    for shapes in SHAPES.chunks(full_or_smoke(1, SHAPES.len())) {
        std::thread::scope(|scope| {
            for shape in shapes {
                scope.spawn(|| check_shape(*shape, true));
                scope.spawn(|| check_shape(*shape, false));
            }
        });
    }
}

fn check_all(cases: &[(&str, i32, &str)]) {
    std::thread::scope(|scope| {
        for (arguments, code, text) in cases {
            scope.spawn(move || {
                let home = tempfile::tempdir().expect("a directory");
                let (status, out) =
                    shell(home.path(), &format!("trialog chaos --nodes 1 {arguments}"));
                assert!(
                    status == Some(*code) && out.contains(text),
                    "{arguments}: {status:?} {out}"
                );
            });
        }
    });
}

#[test]
fn limits_and_broken_commands_are_named() {
    check_all(&[
        ("--memory 1MB -- sleep 1000", 2, "memory limit of 1000 kB"),
        (
            "--input a --processed-command false -- true",
            2,
            "the rule was not checked",
        ),
        (
            "--startup 1s --start-command true --kill-command false",
            2,
            "--kill-command ended with",
        ),
        (
            "--seeds 1..3 -- sh -c 'mkdir mine && test $TRIALOG_SEED != 2'",
            1,
            "3 seeds: 2 inconclusive (1, 3), 1 violated (2)",
        ),
        ("--seeds 1..2 -- ./absent", 64, "cannot run ./absent"),
        (
            "--seeds 1..2 --input a --processed out/ids -- true",
            64,
            "without a folder",
        ),
        (
            "--input a --processed-command 'echo 1' -- true",
            64,
            "earlier runs",
        ),
        (
            "--input a --feed 1 --feed-command yes -- true",
            78,
            "line 1",
        ),
        (
            "--seeds 1..2 --input a --processed-command 'cat bin/ids' -- sh -c 'echo 1 >bin/ids; false'",
            1,
            "2 seeds: 1 inconclusive (2), 1 violated (1)",
        ),
        (
            "--junit a.xml -- ./absent; cat a.xml",
            0,
            "the run did not finish",
        ),
        (
            r#"--input a --output b --feed 1 --feed-command "yes '{\"key\": \"a\"}'" -- true"#,
            64,
            "an id twice",
        ),
        ("--input a --join --output b -- true", 64, "several topics"),
        (
            "--input a,b --feed 1 --feed-command 'echo {}' -- true",
            78,
            "line 1: it needs a `topic`",
        ),
        ("--check-command '' -- true", 64, "expected a shell command"),
        (
            "--check-command true -- true",
            2,
            "ended before --check-command",
        ),
        ("--output a --ordered -- true", 64, "--match"),
        ("--output a -- true", 64, "--input"),
        ("--expected ids -- true", 64, "--output"),
        ("--output a --expected ids -- true", 2, "cannot read ids"),
        (
            "--output a --expected-command false -- true",
            2,
            "--expected-command ended with",
        ),
        (
            "--start-command true --kill-command true --disrupt pause",
            64,
            "needs --pause-command",
        ),
        (
            "--duration 2m --until-covered 1m -- true",
            64,
            "below the duration",
        ),
    ]);
}

/// Starts two descendants that hold a lock: an orphan in another session and without the
/// environment, and a producer in the group of `timeout`. It fails if earlier ones are left.
const START_SCRIPT: &str = r#"cat > start <<'END'
exec 9> lock-$TRIALOG_INSTANCE
flock -n 9 || exit 1
env -i setsid -f sleep 300 >&- 2>&-
touch started
timeout 300 python3 -c "
import itertools, time, confluent_kafka
producer = confluent_kafka.Producer({'bootstrap.servers': '$KAFKA_BOOTSTRAP_SERVERS'})
for number in itertools.count():
    producer.produce('orders', str(number))
    time.sleep(0.1)
"
END
"#;

#[test]
#[ignore = "needs python"]
fn python_behind_a_start_script_is_killed_and_leaves_no_process() {
    let home = tempfile::tempdir().expect("a directory");
    let run = "trialog chaos --nodes 1 --topic orders --instances 2 --faults instance-kill --duration 1s --until-covered -- sh start; test $? = 2 && flock -n lock-1 true && flock -n lock-2 true";
    let (code, out) = shell(home.path(), &format!("{START_SCRIPT}{run}"));
    assert_eq!(code, Some(0), "{out}");
    for line in [
        "  not tested: no fault exercised a property",
        "  covered: at a write: instance-kill",
        "  not exercised: acknowledged records",
        "  not checked: a loss before",
    ] {
        assert!(out.contains(line), "{out}");
    }

    let killed = "rm started; trialog chaos --nodes 1 -- sh start > log 2>&1 & until [ -e started ]; do sleep 0.1; done; kill -9 $!; flock -w 60 lock-1 true";
    let (code, out) = shell(home.path(), killed);
    assert_eq!(code, Some(0), "{out}");
}

#[test]
#[ignore = "needs kcat"]
fn kcat_gets_the_verdict_of_the_users_check() {
    let run = |check: &str| {
        format!(
            "--input a --match value --duration 1s --check-command '{check}' -- sh -c 'seq 3 | kcat -P -b $KAFKA_BOOTSTRAP_SERVERS -t a'"
        )
    };
    let reads_back = "kcat -C -e -q -b $KAFKA_BOOTSTRAP_SERVERS -t a | sort >read; sort | cmp - read && wc -l <read";
    check_all(&[
        // The run is too short for a fault, and so for a pass.
        (&run(reads_back), 2, "--check-command: 3\n"),
        (&run("echo 4 of 3; false"), 1, "--check-command: 4 of 3"),
        (&run("./absent"), 2, "cannot run --check-command"),
        (&run("exit 3"), 2, "only the exit code 1"),
        (
            &run("kill -INT $PPID; sleep 1000"),
            2,
            "the run ended before --check-command had passed",
        ),
    ]);
}

#[test]
#[ignore = "needs kcat"]
fn kcat_runs_that_share_their_results_are_inconclusive() {
    // Both runs start before either has a result.
    let run = |option: &str, file: &str| {
        let option = option.replace("FILE", file);
        format!(
            "--seeds 1..2 --jobs 2 --input a --match value --duration 1s {option} -- sh -c 'seq 3 | kcat -P -b $KAFKA_BOOTSTRAP_SERVERS -t a; touch bin/$TRIALOG_SEED; until [ -e bin/1 -a -e bin/2 ]; do sleep 0.1; done; seq 3 >>{file}' >out; grep -c 'share their results' out"
        )
    };
    let list = "--processed-command 'cat FILE'";
    let check = "--check-command 'sort -u FILE >seen; sort | cmp - seen'";
    check_all(&[
        (&run(list, "bin/ids"), 0, "2\n"),
        (&run(check, "bin/ids"), 0, "2\n"),
        (&run(list, "bin/ids-$TRIALOG_SEED"), 1, "0\n"),
        (&run(check, "ids"), 1, "0\n"),
    ]);
}

#[test]
#[ignore = "needs kcat"]
fn kcat_logs_in_or_learns_why_not() {
    let login = |users: &str, mechanism: &str| {
        format!(
            "--security-protocol SASL_SSL {users} -- kcat -L -m 10 -b {{bootstrap}} -X security.protocol=SASL_SSL -X ssl.ca.location={{ca}} -X sasl.mechanism={mechanism} -X sasl.username=a -X sasl.password=b"
        )
    };
    check_all(&[
        (&login("", "PLAIN"), 2, "1 brokers"),
        (&login("--sasl-user a:b", "PLAIN"), 2, "1 brokers"),
        (
            &login("--sasl-user a:c", "PLAIN"),
            1,
            "rejected: Authentication failed",
        ),
        (&login("", "SCRAM-SHA-256"), 1, "needs --sasl-user"),
        (
            "--security-protocol SSL -- kcat -L -m 10 -b {bootstrap}",
            1,
            "plaintext to a TLS listener",
        ),
        (
            "--security-protocol SSL -- kcat -L -m 10 -b {bootstrap} -X security.protocol=SSL",
            1,
            "rejected: TLS failed",
        ),
    ]);
}
