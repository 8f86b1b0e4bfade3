//! The commands as people use them: what they print, how they end, and what they say when something is wrong.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use kafka_protocol::records::Compression;
use rustix::process::Signal;
use trialog_tests::broker::{Kind, Setup, binary, finish, root};
use trialog_tests::cli::{Process, start_dev_with};
use trialog_tests::client::{Client, PLAIN, batch};
use trialog_tests::wait::until;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Runs `trialog` to its end in `home`: exit code, standard output, standard error.
fn trialog(home: &Path, arguments: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(binary());
    command.args(arguments).current_dir(home);
    let (status, out, err) = finish(&mut command, TIMEOUT);
    (status.code().expect("no signal ended it"), out, err)
}

fn config(home: &Path, port: u16) {
    let text = format!(
        "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:0\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@127.0.0.1:9093\nlog.dirs=data\n"
    );
    std::fs::write(home.join("server.properties"), text).expect("written");
}

/// `trialog dev` until it greets: the process, the address that it printed, and its data directory.
fn dev(arguments: &[&str]) -> (Process, String, String) {
    dev_as(&mut Command::new(binary()), None, arguments)
}

/// The same, where `trialog` is what is to be run, up to its first argument.
fn dev_as(
    trialog: &mut Command,
    stderr: Option<Stdio>,
    arguments: &[&str],
) -> (Process, String, String) {
    let (process, greeting) =
        start_dev_with(trialog.args(["dev", "--port", "0"]).args(arguments), stderr);
    (process, greeting.bootstrap, greeting.data)
}

#[test]
fn dev_serves_at_once_and_leaves_nothing() {
    let (mut child, address, data) = dev(&[]);
    let mut client = Client::connect(&address).expect("it listens");
    client.create_topic("first", 1, &[]).expect("a topic");
    let values = [b"hello".to_vec()];
    let batch = batch(&values, PLAIN, Compression::None);
    let produced = client.produce("first", 0, -1, batch);
    assert_eq!(produced.expect("an answer"), (0, 0));
    assert!(Path::new(&data).join("first-0").is_dir());
    child.signal(Signal::INT);
    assert_eq!(child.wait(), 0);
    assert!(!Path::new(&data).exists(), "its data is gone");
}

#[test]
fn two_signals_at_once_are_one() {
    let (mut child, _, _) = dev(&[]);
    child.signal(Signal::TERM);
    child.signal(Signal::INT);
    assert_eq!(child.wait(), 0, "it stopped gracefully");
}

/// Whatever this test was itself started with.
#[test]
fn the_end_of_the_terminal_is_a_stop() {
    let mut env = Command::new("env");
    let (mut child, _, data) = dev_as(env.arg("--default-signal=HUP").arg(binary()), None, &[]);
    child.signal(Signal::HUP);
    assert_eq!(child.wait(), 0);
    assert!(!Path::new(&data).exists(), "its data is gone");
}

/// As `nohup` starts it.
#[test]
fn a_node_under_nohup_outlives_its_terminal() {
    let mut shell = Command::new("sh");
    shell.args(["-c", "trap '' HUP; exec \"$@\"", "sh"]);
    let (mut child, address, _) = dev_as(shell.arg(binary()), None, &[]);
    child.signal(Signal::HUP);
    let mut client = Client::connect(&address).expect("it listens");
    for topic in ["one", "two", "three"] {
        client.create_topic(topic, 1, &[]).expect("it goes on");
    }
    child.signal(Signal::TERM);
    assert_eq!(child.wait(), 0);
}

/// `2>&1 | tee`, and tee is gone; or `2>> file` on a full disk.
#[test]
fn a_node_runs_without_a_reader_of_its_output() {
    let full = || std::fs::File::options().write(true).open("/dev/full");
    let (reader, closed) = std::io::pipe().expect("a pipe");
    drop(reader);
    for stderr in [Stdio::from(closed), full().expect("a device").into()] {
        let mut trialog = Command::new(binary());
        let talkative = trialog.env("TRIALOG_LOG", "debug");
        let (mut child, address, _) = dev_as(talkative, Some(stderr), &[]);
        let mut client = Client::connect(&address).expect("it listens");
        client.create_topic("unheard", 1, &[]).expect("a topic");
        let batch = batch(&[b"hello".to_vec()], PLAIN, Compression::None);
        let produced = client.produce("unheard", 0, -1, batch);
        assert_eq!(produced.expect("an answer"), (0, 0));
        child.signal(Signal::TERM);
        assert_eq!(child.wait(), 0);
    }
    let mut rejected = Command::new(binary());
    rejected.args(["start", "missing"]);
    let status = rejected.stderr(full().expect("a device")).status();
    assert_eq!(status.expect("it ends").code(), Some(78));
}

#[test]
fn dev_is_a_quorum_of_itself_whatever_its_number() {
    let (mut child, address, data) = dev(&["-X", "node.id=5"]);
    Client::connect(&address).expect("it listens");
    let meta = std::fs::read_to_string(Path::new(&data).join("meta.properties")).expect("text");
    assert!(meta.contains("node.id=5\n"), "{meta}");
    child.signal(Signal::TERM);
    assert_eq!(child.wait(), 0);
}

#[test]
fn dev_keeps_an_explicit_data_directory() {
    let home = tempfile::tempdir().expect("a home");
    let data_path = home.path().join("kept/here");
    let data_path = data_path.to_str().expect("text");
    let formatted =
        || std::fs::read(Path::new(data_path).join("meta.properties")).expect("formatted");
    let mut before = None;
    for _ in 0..2 {
        let (mut child, _, data) = dev(&["--data", data_path]);
        assert_eq!(data, data_path);
        child.signal(Signal::TERM);
        assert_eq!(child.wait(), 0);
        let now = formatted();
        assert_eq!(
            before.get_or_insert_with(|| now.clone()),
            &now,
            "formatted once"
        );
    }
}

/// A container's environment names a directory that holds another node's data.
#[test]
fn flags_of_dev_beat_the_environment_and_it_says_where_the_data_is() {
    let home = tempfile::tempdir().expect("a home");
    let data_path = |name: &str| home.path().join(name).display().to_string();
    let (mine, other, overridden) = (
        data_path("mine"),
        data_path("other"),
        data_path("overridden"),
    );
    let of_override = format!("log.dirs={overridden}");
    for (flags, want) in [
        (&["--data", &mine][..], &mine),
        (&[], &other),
        (&["--data", &mine, "-X", &of_override], &overridden),
    ] {
        let mut trialog = Command::new(binary());
        let trialog = trialog.env("KAFKA_LOG_DIRS", &other);
        let trialog = trialog.env("KAFKA_LISTENERS", "PLAINTEXT://127.0.0.1:1,CONTROLLER://:0");
        let trialog = trialog.env("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://127.0.0.1:1");
        let (mut child, address, data) = dev_as(trialog, None, flags);
        assert_eq!(&data, want, "{flags:?}");
        let mut client = Client::connect(&address).expect("it listens where --port said");
        let advertised = client.metadata().expect("an answer").brokers.remove(0);
        assert_eq!(
            format!("{}:{}", &*advertised.host, advertised.port),
            address
        );
        child.signal(Signal::TERM);
        assert_eq!(child.wait(), 0);
        assert!(
            Path::new(want).join("meta.properties").exists(),
            "it is kept"
        );
    }
}

#[test]
fn a_node_is_formatted_once_and_runs_once() {
    let home = tempfile::tempdir().expect("a home");
    let home = home.path();
    config(home, 0);
    let (code, out, _) = trialog(
        home,
        &["format", "-c", "server.properties", "-t", "some-cluster"],
    );
    assert_eq!(
        (code, out.as_str()),
        (0, "Formatted data for cluster some-cluster.\n")
    );
    let (code, _, err) = trialog(home, &["format", "-c", "server.properties"]);
    assert_eq!(code, 1);
    assert!(
        err.contains("already formatted") && err.contains("--ignore-formatted"),
        "{err}"
    );

    let mut start = Command::new(binary());
    let mut first = Process::spawn(start.args(["start", "server.properties"]).current_dir(home));
    until("the node is ready", || {
        assert_eq!(first.exit_status(), None, "it ended instead of serving");
        first.stderr().contains("Ready")
    });
    let (code, _, err) = trialog(home, &["start", "server.properties"]);
    assert_eq!(code, 1);
    assert!(err.contains("in use by another broker"), "{err}");
    first.stop();
    let log = first.stderr();
    assert!(log.contains("Stopped: everything is synced."), "{log}");
    assert!(
        home.join("data/.kafka_cleanshutdown").exists(),
        "the marker that Kafka looks for"
    );
}

#[test]
fn what_is_wrong_is_said_with_its_cause_and_what_to_do() {
    let home = tempfile::tempdir().expect("a home");
    let home = home.path();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("its address").port();
    config(home, port);
    std::fs::create_dir(home.join("empty")).expect("made");
    std::fs::write(home.join("escape"), r"log.dirs=C:\users").expect("written");
    std::fs::write(home.join("file"), "").expect("written");
    let start = |more: &[&str]| trialog(home, &[&["start", "server.properties"], more].concat());
    let cases = [
        (
            trialog(home, &["start", "missing"]),
            78,
            ["cannot read the configuration missing", "trialog dev"],
        ),
        (
            start(&["-X", "num.partitions=x"]),
            78,
            ["num.partitions", "-X name=value"],
        ),
        (
            start(&[]),
            1,
            ["data does not exist", "trialog format -c server.properties"],
        ),
        (start(&["-X", "oops"]), 64, ["oops", "name=value"]),
        (
            start(&["-X", "log.dirs=file"]),
            1,
            ["directory file", "Not a directory"],
        ),
        (
            trialog(home, &["format", "-c", "server.properties", "-t", "a b"]),
            78,
            ["cluster id", "one word"],
        ),
        (
            trialog(
                home,
                &[
                    "format",
                    "-c",
                    "server.properties",
                    "-f",
                    "future.version=1",
                ],
            ),
            78,
            ["future.version", "leave it out"],
        ),
        (
            trialog(home, &["start", "escape"]),
            78,
            [r"log.dirs=C:\users", "written twice"],
        ),
        (trialog(home, &["strat"]), 64, ["strat", "start"]),
        (
            trialog(home, &["dev", "--port", "0", "--data", "a,b"]),
            64,
            ["a,b", "comma"],
        ),
        (
            trialog(home, &["sim", "replay", "empty"]),
            64,
            ["empty", "--record"],
        ),
    ];
    for ((code, out, err), want, words) in cases {
        assert_eq!(code, want, "{out}{err}");
        assert!(out.is_empty(), "stdout is for results: {out}");
        for word in words {
            assert!(err.contains(word), "no {word} in: {err}");
        }
    }
    assert!(!home.join("a,b").exists(), "nothing was made");
    formats_as_advised(home);
    let misspelt = ["-X", "log.retention.hour=1"];
    let (code, _, err) = trialog(
        home,
        &[&["format", "-c", "server.properties"], &misspelt[..]].concat(),
    );
    assert_eq!(code, 0);
    assert!(err.contains("unknown property log.retention.hour"), "{err}");
    let (code, _, err) = start(&[]);
    assert_eq!(code, 1);
    assert!(
        err.contains("in use") && err.contains(&port.to_string()),
        "{err}"
    );
}

/// A node that was not formatted says how, and that is what formats it.
fn formats_as_advised(home: &Path) {
    let text = std::fs::read_to_string(home.join("server.properties")).expect("written");
    let (dynamic, port) = ("dynamic.properties", "127.0.0.1:19093");
    let lines = text.lines().map(|line| match line.split_once('=') {
        Some(("controller.quorum.voters", _)) => {
            format!("controller.quorum.bootstrap.servers={port}\n")
        }
        _ => format!("{line}\n"),
    });
    std::fs::write(home.join(dynamic), lines.collect::<String>()).expect("written");
    let dirs = "log.dirs=empty,new";
    for unformatted in ["empty is not formatted", "new is not formatted"] {
        let (code, _, err) = trialog(home, &["start", dynamic, "-X", dirs]);
        assert_eq!(code, 1);
        assert!(err.contains(unformatted), "{err}");
        let advised = err.split('`').nth(1).expect("a command");
        assert!(advised.contains("--standalone"), "{advised}");
        let words = shlex::split(advised).expect("a command for a shell");
        let words: Vec<&str> = words[1..].iter().map(String::as_str).collect();
        let (code, _, err) = trialog(home, &words);
        assert_eq!(code, 0, "{advised}: {err}");
        std::fs::remove_file(home.join("new/meta.properties")).expect("formatted");
    }
}

/// As in Kafka, the logs of a directory that cannot be opened are offline, and come back with it.
#[test]
fn a_node_starts_without_one_of_its_log_directories() {
    without_one_directory(|setup| setup);
}

/// The metadata of a cluster before KIP-858 does not say in which directory a log lies. No empty one takes its place.
#[test]
fn a_log_that_may_be_in_a_missing_directory_is_not_recreated() {
    without_one_directory(|setup| setup.with_feature("metadata.version=14"));
}

fn without_one_directory(formatted: impl Fn(Setup) -> Setup) {
    let home = tempfile::tempdir().expect("a home");
    let (first, second) = (home.path().join("first"), home.path().join("second"));
    let dirs = format!("{},{}", first.display(), second.display());
    let setup = Setup::new(Kind::Trialog, home.path(), &first).with("log.dirs", &dirs);
    let setup = formatted(setup);
    setup.format();
    let mut broker = setup.start();
    let mut client = broker.client();
    client.create_topic("spread", 4, &[]).expect("a topic");
    let produce = |client: &mut Client, partition| {
        let batch = batch(&[b"kept".to_vec()], PLAIN, Compression::None);
        let produced = client.produce("spread", partition, -1, batch);
        produced.expect("an answer")
    };
    for partition in 0..4 {
        assert_eq!(produce(&mut client, partition), (0, 0));
    }
    assert!(broker.stop().0.success());
    let here = |dir: &Path, partition| dir.join(format!("spread-{partition}")).is_dir();
    let lost: Vec<i32> = (0..4).filter(|n| here(&second, *n)).collect();
    assert_eq!(lost.len(), 2, "the logs are spread");

    let away = home.path().join("away");
    std::fs::rename(&second, &away).expect("moved");
    std::fs::write(&second, "").expect("no directory");
    let mut broker = setup.start();
    let mut client = broker.client();
    for partition in 0..4 {
        let (error, offset) = produce(&mut client, partition);
        assert_eq!((error, offset) == (0, 1), !lost.contains(&partition));
        assert_eq!(here(&first, partition), !lost.contains(&partition));
    }
    let said = broker.log_tail();
    assert!(said.contains("Not a directory"), "{said}");
    assert!(broker.stop().0.success());

    std::fs::remove_file(&second).expect("ours");
    std::fs::rename(&away, &second).expect("moved back");
    let mut broker = setup.start();
    let mut client = broker.client();
    for partition in 0..4 {
        let next = if lost.contains(&partition) { 1 } else { 2 };
        assert_eq!(produce(&mut client, partition), (0, next));
    }
    assert!(broker.stop().0.success());

    std::fs::rename(&first, &away).expect("moved");
    std::fs::write(&first, "").expect("no directory");
    let why = setup.try_start(TIMEOUT).map(|_| ()).unwrap_err();
    assert!(why.contains("holds the metadata log and failed"), "{why}");
}

#[test]
fn help_is_found_both_ways() {
    for words in [
        &["start"][..],
        &["format"],
        &["dev"],
        &["sim"],
        &["sim", "run"],
    ] {
        let (code, help_text, err) = trialog(root(), &[&["help"], words].concat());
        assert_eq!(code, 0, "{words:?}: {err}");
        let (_, flag, _) = trialog(root(), &[words, &["--help"]].concat());
        assert!(help_text.contains("Usage: trialog"), "{help_text}");
        assert_eq!(help_text, flag, "{words:?}");
    }
}

#[test]
fn the_command_line_beats_the_environment_beats_the_file() {
    let home = tempfile::tempdir().expect("a home");
    config(home.path(), 0);
    let formats = |directory: &str, arguments: &[&str]| {
        let mut command = Command::new(binary());
        command
            .args(["format", "-c", "server.properties"])
            .args(arguments);
        command
            .current_dir(home.path())
            .env("KAFKA_LOG_DIRS", "environment");
        let (status, out, err) = finish(&mut command, TIMEOUT);
        assert!(status.success(), "{err}");
        assert!(out.contains(&format!("Formatted {directory} ")), "{out}");
    };
    formats("environment", &[]);
    formats("flag", &["-X", "log.dirs=flag"]);
}

#[test]
fn a_listener_without_a_host_is_bound_to_loopback() {
    let home = tempfile::tempdir().expect("a home");
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"));
    let port = setup
        .bootstrap()
        .rsplit(':')
        .next()
        .expect("a port")
        .to_owned();
    let listeners = format!("PLAINTEXT://:{port},CONTROLLER://:0");
    let setup = setup.with("listeners", &listeners);
    setup.format();
    let broker = setup.start();
    assert!(
        broker.log_tail().contains("binds to 127.0.0.1 only"),
        "{}",
        broker.log_tail()
    );
    let sockets = std::fs::read_to_string("/proc/net/tcp").expect("the sockets");
    let port = format!("{:04X}", port.parse::<u16>().expect("a number"));
    let everywhere = format!(" 00000000:{port} ");
    let loopback = format!(" 0100007F:{port} ");
    assert!(
        sockets.contains(&loopback) && !sockets.contains(&everywhere),
        "{sockets}"
    );
}

#[test]
fn a_listener_that_others_reach_is_warned_of() {
    let home = tempfile::tempdir().expect("a home");
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"));
    let port = setup.bootstrap().replace("127.0.0.1:", "");
    let listeners = format!("PLAINTEXT://0.0.0.0:{port},CONTROLLER://127.0.0.1:0");
    let setup = setup.with("listeners", &listeners);
    setup.format();
    let log = setup.start().log_tail();
    let warns = |name: &str| {
        let warning = format!("Listener {name}://");
        let is_warning =
            |line: &str| line.contains(&warning) && line.contains("reachable from other");
        log.lines()
            .any(|line| line.contains("WARN") && is_warning(line))
    };
    assert!(warns("PLAINTEXT"), "{log}");
    assert!(!warns("CONTROLLER"), "{log}");
}

#[test]
fn the_list_of_mutants_describes_each_and_shows_the_default_set() {
    let list = |flags: &[&str]| trialog(root(), &[&["sim", "mutants", "--list"], flags].concat());
    let (code, text, err) = list(&[]);
    assert_eq!(code, 0, "{err}");
    assert!(
        text.lines().all(|line| line.chars().count() <= 100),
        "{text}"
    );
    // Only the line with a name is not indented.
    let unwrapped = text.replace("\n    ", " ");

    let (_, json, _) = list(&["--json"]);
    assert_eq!(
        unwrapped.lines().count(),
        trialog_sim::mutants::all().count()
    );
    assert_eq!(json.lines().count(), trialog_sim::mutants::all().count());
    for (line, object) in unwrapped.lines().zip(json.lines()) {
        let object: serde_json::Value = serde_json::from_str(object).expect("JSON");
        let is_default = !line.contains("Needs --only: ");
        assert_eq!(object["mutant"].as_str(), line.split(' ').next());
        assert_eq!(object["default"], is_default, "{line}");
        assert_eq!(object["why_missed"].is_null(), is_default, "{line}");
        let description = object["description"].as_str().expect("a description");
        let description = Vec::from_iter(description.split_whitespace()).join(" ");
        assert!(line.contains(&description), "{line}");
    }

    let (_, text, _) = list(&["--only", "VoteTwice"]);
    assert!(text.starts_with("VoteTwice\n    "), "{text}");
    assert_eq!(text.matches("World: ").count(), 1, "{text}");
    assert!(
        text.contains("World: quorum. Expected to violate: leader-epoch, "),
        "{text}"
    );
    let (_, json, _) = list(&["--only", "AckBeforeSync", "--json"]);
    let object: serde_json::Value = serde_json::from_str(&json).expect("one object");
    assert_eq!(
        (&object["world"], &object["nodes"]),
        (&"nodes".into(), &1.into())
    );
    assert!(
        object["expected_invariants"]
            .to_string()
            .contains("\"unsynced\""),
        "{json}"
    );

    let (code, _, err) = list(&["--seeds", "3"]);
    assert_eq!(code, 64, "a list runs no seeds: {err}");
}
