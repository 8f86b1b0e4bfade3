//! Runs the commands of the README and of the manual's pages. Only the ports differ.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use kafka_protocol::records::Compression;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use trialog_tests::broker::{binary, finish, free_port, root};
use trialog_tests::client::{Client, PLAIN, batch};
use trialog_tests::ports::reserve_port;

const TIMEOUT: Duration = Duration::from_secs(300);

const README: &str = "README.md";
const DEPLOYMENT: &str = "docs/deployment.md";
const SIMULATION: &str = "docs/simulation.md";

/// The shell blocks of a page, in order.
fn blocks(page: &str) -> Vec<String> {
    let text = std::fs::read_to_string(root().join(page)).expect("the page");
    let blocks = text
        .split("```")
        .filter_map(|part| part.strip_prefix("sh\n"));
    blocks.map(str::to_owned).collect()
}

/// The first block of `page` that begins with `start`.
fn block(page: &str, start: &str) -> String {
    let found = blocks(page)
        .into_iter()
        .find(|block| block.starts_with(start));
    found.unwrap_or_else(|| panic!("{page} has no block that begins with `{start}`"))
}

/// An empty working directory. A link to the binary under test stands in for an installation.
fn installed() -> tempfile::TempDir {
    let home = tempfile::tempdir().expect("a home");
    std::fs::create_dir(home.path().join("tools")).expect("created");
    symlink(binary(), home.path().join("tools/trialog")).expect("linked");
    home
}

fn shell(home: &Path, text: &str) -> Command {
    let path = std::env::var("PATH").expect("a path");
    let mut command = Command::new("sh");
    command.args(["-ec", text]).current_dir(home);
    command.env("PATH", format!("{}/tools:{path}", home.display()));
    command
}

/// Runs commands to their end, which must be good; what they print.
fn run(home: &Path, text: &str) -> String {
    let (status, out, err) = finish(&mut shell(home, text), TIMEOUT);
    assert!(status.success(), "{text}: {status}\n{out}{err}");
    out
}

/// A node in the foreground of a shell.
struct Node(Child);

impl Node {
    /// Begins `line`; what it prints to standard output.
    fn begin(home: &Path, line: &str) -> (Node, BufReader<ChildStdout>) {
        let mut command = shell(home, &format!("exec {line}"));
        command.env("TRIALOG_DEV_PORT", "0");
        command.stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().expect("it starts");
        let out = BufReader::new(child.stdout.take().expect("a pipe"));
        (Node(child), out)
    }

    fn ends_at(mut self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).expect("our child");
        assert_eq!(self.0.wait().expect("it ends").code(), Some(0));
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Produces and consumes a record, in a topic that already has `before` records.
fn round_trip(address: &str, before: usize) {
    let connected = (0..1000).find_map(|_| {
        std::thread::sleep(Duration::from_millis(20));
        let mut client = Client::connect(address).ok()?;
        client.serves(false).then_some(client)
    });
    let mut client = connected.expect("it serves");
    if before == 0 {
        client.create_topic("t", 1, &[]).expect("a topic");
    }
    let batch = batch(&[b"hello".to_vec()], PLAIN, Compression::None);
    let produced = client.produce("t", 0, -1, batch).expect("an answer");
    assert_eq!(produced, (0, before as i64));
    let read = client.read_all("t", 0).expect("the records");
    assert_eq!(read.len(), before + 1);
}

#[test]
fn every_block_of_the_readme_has_a_test() {
    let blocks = blocks(README);
    let starts: Vec<&str> = blocks
        .iter()
        .filter_map(|block| block.lines().next())
        .collect();
    assert_eq!(
        starts,
        [
            "cargo run -- dev",
            "trialog topic create greetings --partitions 4",
            "producer='while seq 100; do sleep 0.1; done | kcat -P -b {bootstrap} -t orders'",
            "trialog sim run --nodes 3 --duration 6s --seed 1",
            "trialog sim replay 1 --mutant AckBeforeSync",
            "trialog dev kill 2",
            "tests/run",
            // The release workflow runs this one.
            "cargo install --locked --path bin",
        ]
    );
}

#[test]
fn a_node_is_formatted_started_recorded_and_replayed() {
    let home = installed();
    let port = free_port();
    let (address, home) = (format!("127.0.0.1:{port}"), home.path());
    let text = block(DEPLOYMENT, "cat > server.properties");
    let text = text
        .replace("9092", &port.to_string())
        .replace("9093", &free_port().to_string());
    let (prepare, start) = text.trim_end().rsplit_once('\n').expect("lines");
    let out = run(home, prepare);
    assert!(out.starts_with("Formatted data for cluster "), "{out}");
    let (node, _) = Node::begin(home, start);
    round_trip(&address, 0);
    node.ends_at(Signal::TERM);

    let text = block("docs/recording.md", "trialog start");
    let (start, replay) = text.trim_end().split_once('\n').expect("two lines");
    let (node, _) = Node::begin(home, start);
    round_trip(&address, 1);
    node.ends_at(Signal::TERM);
    let out = run(home, replay);
    assert!(out.contains("effects as recorded by release"), "{out}");
}

/// The `trialog` commands of a page: the lines of its shell blocks, and then those in its text.
fn commands(page: &str) -> Vec<String> {
    let text = std::fs::read_to_string(root().join(page)).expect("the page");
    let blocks = blocks(page).concat();
    let prose = text.split("```").step_by(2);
    let spans = prose.flat_map(|part| part.split('`').skip(1).step_by(2));
    let all = blocks.lines().chain(spans);
    let commands = all.filter(|command| command.starts_with("trialog "));
    commands.map(str::to_owned).collect()
}

#[test]
fn the_commands_of_the_operators_pages_work() {
    let (home, port) = (installed(), free_port());
    let (address, home) = (format!("127.0.0.1:{port}"), home.path());
    let text = block(DEPLOYMENT, "cat > server.properties")
        .replace("9092", &port.to_string())
        .replace("9093", &free_port().to_string())
        .replace("log.dirs=data", "log.dirs=data,disk2");
    let (prepare, start) = text.trim_end().rsplit_once('\n').expect("lines");
    run(home, prepare);
    let start =
        format!("{start} -X group.initial.rebalance.delay.ms=0 -X offsets.topic.num.partitions=1");
    let (node, _) = Node::begin(home, &start);
    round_trip(&address, 0);
    let run_against_node = |text: &str| {
        let text = text.replace("/disk2", "\"$(pwd -P)\"/disk2");
        run(
            home,
            &format!("export TRIALOG_BOOTSTRAP_SERVER={address}\n{text}"),
        )
    };
    run_against_node(
        "trialog topic create orders
         seq 10 | trialog produce orders
         trialog consume orders --group billing --count 1",
    );

    let mut all = Vec::new();
    for page in ["upgrading", "changelog", "production", "troubleshooting"] {
        all.extend(commands(&format!("docs/{page}.md")));
    }
    // The text also mentions these by name only.
    all.retain(|command| command != "trialog dump" && !command.starts_with("trialog recover"));
    all.retain(|command| !command.starts_with("trialog sim"));
    all.extend(blocks("docs/log-directories.md"));
    all.extend(blocks("docs/compaction.md"));
    let (offline, online): (Vec<_>, Vec<_>) = all
        .iter()
        .partition(|command| command.starts_with("trialog dump"));
    for command in online {
        run_against_node(&command.replace("127.0.0.1:9092", &address));
    }
    let group = run_against_node("trialog group describe billing");
    assert!(group.contains("Lag: 8\n"), "one record is skipped: {group}");
    assert!(home.join("disk2/orders-0").is_dir());
    node.ends_at(Signal::TERM);
    assert!(!offline.is_empty());
    for command in offline {
        run(home, command);
    }

    std::fs::write(home.join("disk2/orders-0/00000000000000000000.log"), []).expect("emptied");
    let page = std::fs::read_to_string(root().join("docs/operations.md")).expect("the page");
    let recoveries = page
        .lines()
        .filter(|line| line.starts_with("trialog recover --partitions"));
    let [dry_run, recovery] = Vec::from_iter(recoveries)[..] else {
        panic!("two commands");
    };
    let plan = run(home, dry_run);
    assert!(plan.contains("Lost: offsets 0 to 9."), "{plan}");
    // The test has no terminal for the confirmation.
    assert!(run(home, &format!("{recovery} --yes")).starts_with(&plan));
    run(home, "trialog dump --verify data disk2");
}

#[test]
fn the_production_properties_survive_a_lost_disk_and_kafkas_defaults_do_not() {
    let (home, page) = (installed(), "docs/production.md");
    let text = std::fs::read_to_string(root().join(page)).expect("the page");
    let mut parts = text.split("```");
    let properties = parts.find_map(|part| part.strip_prefix("properties\n"));
    let file = home.path().join("server.properties");
    let commands = block(page, "trialog sim risk");
    let risk = commands.lines().next().expect("a command");
    // One seed and few incidents keep the test short.
    let simulate = |properties: &str, incidents: &str| {
        std::fs::write(&file, properties).expect("written");
        run(
            home.path(),
            &format!("{risk} --seeds 1..1 --incident {incidents}"),
        )
    };
    let properties = properties.expect("a block of properties");
    let out = simulate(properties, "disk-lost,power-fails");
    assert_eq!(out.matches(" 0 lost,").count(), 2, "{out}");
    let out = simulate("", "disk-lost --kafka-replication");
    assert!(
        out.contains("lost, as default.replication.factor=1"),
        "{out}"
    );
}

/// Four digits that make free ports before a 1, a 2 and a 3, and the next four do, too.
fn free_prefix() -> u16 {
    // Even, so that two tests never share a port; and below the ports from 32768 on, which the system gives to clients.
    let first = free_port() % 50;
    let mut prefixes = (0..50).map(|nth| 2200 + 2 * ((first + nth) % 50));
    let all_free = |prefix: &u16| {
        let ports = (1..=3).flat_map(|n| [prefix * 10 + n, (prefix + 1) * 10 + n]);
        ports.into_iter().all(reserve_port)
    };
    prefixes.find(all_free).expect("free ports")
}

/// Moves the brokers' ports 1909N and the controllers' ports 1919N.
fn with_ports(text: &str, prefix: u16) -> String {
    let text = text
        .replace(":1909", ":BROKER")
        .replace(":1919", &format!(":{}", prefix + 1));
    text.replace(":BROKER", &format!(":{prefix}"))
}

#[test]
fn three_nodes_are_one_cluster() {
    let home = installed();
    let prefix = free_prefix();
    let text = block(DEPLOYMENT, "cluster_id=");
    let text = with_ports(&text, prefix);
    let mut command = shell(home.path(), &format!("{text}wait"));
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut nodes = command.process_group(0).spawn().expect("it starts");
    let brokers = |n: u16| {
        let address = format!("127.0.0.1:{}", prefix * 10 + n);
        let metadata = Client::connect(&address).and_then(|mut client| client.metadata());
        metadata.map_or(0, |metadata| metadata.brokers.len())
    };
    let together = (0..3000).any(|_| {
        std::thread::sleep(Duration::from_millis(20));
        (1..=3).all(|n| brokers(n) == 3)
    });
    kill_process_group(Pid::from_child(&nodes), Signal::KILL).expect("our children");
    nodes.wait().expect("it ends");
    assert!(together, "each knows all three");
}

#[test]
fn a_disk_is_replaced() {
    let (home, prefix) = (installed(), free_prefix());
    let steps = [
        block(DEPLOYMENT, "cluster_id="),
        block("docs/operations.md", "start()"),
        block("docs/operations.md", "stop 3"),
    ];
    let text = with_ports(&steps.concat(), prefix);
    let script = format!("trap 'kill -KILL 0' EXIT\n{text}stop 3\ntrialog dump node3/orders-0");
    let (_, printed, errors) = finish(shell(home.path(), &script).process_group(0), TIMEOUT);
    let records = printed.matches("record offset=").count();
    assert_eq!(records, 100, "{printed}{errors}");
}

#[test]
#[ignore = "needs openssl"]
fn the_secured_cluster_of_the_manual_works() {
    let (home, prefix) = (installed(), free_prefix());
    let text = blocks("docs/security.md").concat();
    let lines = text.lines().map(str::trim_start).collect::<Vec<_>>();
    let text = with_ports(&lines.join("\n"), prefix);
    // The shell leads a process group, and ends the nodes with itself.
    let script = format!("trap 'kill -KILL 0' EXIT\n{text}");
    let (_, printed, errors) = finish(shell(home.path(), &script).process_group(0), TIMEOUT);
    assert!(printed.ends_with("hello\n"), "{printed}{errors}");
}

#[test]
fn the_quick_start_works() {
    let home = installed();
    let dev = block(README, "cargo run").replace("cargo run --", "trialog");
    let (node, mut out) = Node::begin(home.path(), dev.trim_end());
    let mut line = String::new();
    out.read_line(&mut line).expect("text");
    let address = line.trim_end().strip_prefix("bootstrap.servers=");
    let address = address.expect("the address first");
    round_trip(address, 0);
    let run_against_node = |text: &str| {
        run(
            home.path(),
            &format!("export TRIALOG_BOOTSTRAP_SERVER={address}\n{text}"),
        )
    };
    let printed = run_against_node(&block(README, "trialog topic create"));
    assert_eq!(printed.matches("hello ").count(), 10, "{printed}");
    assert!(printed.contains("Lag: 990\n"), "{printed}");
    let printed = run_against_node(&blocks("docs/commands.md").concat());
    assert!(
        printed.contains(r#""key":"alice","value":"3 apples""#),
        "{printed}"
    );
    node.ends_at(Signal::INT);
    let mut rest = String::new();
    out.read_to_string(&mut rest).expect("text");
    assert!(rest.contains("Data: ") && rest.contains("Try:"), "{rest}");
}

#[test]
fn a_node_of_a_cluster_is_killed_and_comes_back() {
    let home = installed();
    let (cluster, mut out) = Node::begin(home.path(), "trialog dev -n 3");
    let mut line = String::new();
    out.read_line(&mut line).expect("text");
    assert_eq!(line.matches("127.0.0.1:").count(), 3, "{line}");
    let text = block(README, "trialog dev kill 2");
    let lines: Vec<&str> = text.lines().collect();
    let [kill, status, restart] = lines[..] else {
        panic!("three commands: {text}");
    };
    run(home.path(), kill);
    let (code, out, err) = finish(&mut shell(home.path(), status), TIMEOUT);
    assert_eq!(code.code(), Some(1), "something is wrong: {out}{err}");
    // The controller may have fenced it already.
    let names = ["Broker 2 ", "Node 2 is down"];
    assert!(names.iter().any(|name| out.contains(name)), "{out}");
    let out = run(home.path(), restart);
    assert!(out.contains("node 2 serves clients"), "{out}");
    cluster.ends_at(Signal::INT);
}

#[test]
fn seeds_pass_and_a_mutant_fails() {
    let home = installed();
    let out = run(home.path(), &block(README, "trialog sim run"));
    assert!(out.contains("seed 1: passed"), "{out}");
    let replay = block(README, "trialog sim replay");
    let (status, out, err) = finish(&mut shell(home.path(), &replay), TIMEOUT);
    assert_eq!(status.code(), Some(1), "{err}");
    assert!(out.contains("VIOLATED"), "{err}");

    let readme = std::fs::read_to_string(root().join(README)).expect("the README");
    let (_, after) = readme
        .split_once(&format!("{replay}```\n```text\n"))
        .expect("the output follows the command");
    for line in after.lines().take_while(|line| *line != "```") {
        assert!(
            err.contains(line),
            "the README's output is stale:\n{line}\nTake its lines from this:\n{err}"
        );
    }
}

#[test]
fn the_pictured_report_shows_a_lost_record() {
    let home = installed();
    std::os::unix::fs::symlink(
        trialog_tests::broker::root().join("sim"),
        home.path().join("sim"),
    )
    .expect("a link");
    run(home.path(), &block(SIMULATION, "trialog sim report"));
    let page = std::fs::read_to_string(home.path().join("report.html")).expect("the report");
    assert!(page.contains("permitted-loss") && page.contains("TRUNCATES offsets"));
}

#[test]
fn the_simulation_examples_work() {
    let home = installed();
    let example = |start| run(home.path(), &block(SIMULATION, start));
    let out = example("trialog sim mutants");
    let found = out
        .lines()
        .any(|line| line.trim_start().starts_with("AckBeforeSync "));
    assert!(found && out.contains("seeds: 0 violated"), "{out}");
    example("trialog sim replay");
    let last = run(home.path(), "tail -n 1 events.log");
    assert!(last.starts_with("seed 7: passed, hash "), "{last}");
    let out = example("cat > failover.txt");
    assert!(out.contains("high watermark 1"), "{out}");
}
