//! Brokers with an authorizer, and the users who run commands against them.

use std::cell::RefCell;
use std::process::Command;

use tempfile::NamedTempFile;
use trialog_tests::broker::{Kind, Setup, binary, free_address};
use trialog_tests::cli::{Cli, Outcome, Process};
use trialog_tests::cluster::Cluster;
use trialog_tests::wait::{Wait, until};

/// The users who can log in. They have no rights at first.
pub const USERS: [&str; 9] = ["u0", "u1", "u2", "u3", "u4", "u5", "u6", "u7", "u8"];

/// Adds a listener for [`USERS`] at `address`. The anonymous user of the others is a super user.
pub fn secure(setup: Setup, address: &str) -> Setup {
    let users = USERS
        .map(|user| format!(" user_{user}=\"secret\""))
        .concat();
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    setup
        .with_listener("LOGIN", "SASL_PLAINTEXT", address)
        .with_all(&[
            ("sasl.enabled.mechanisms", "PLAIN"),
            (
                "listener.name.login.plain.sasl.jaas.config",
                &format!("{module} required{users};"),
            ),
            ("authorizer.class.name", authorizer),
            ("super.users", "User:ANONYMOUS"),
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "1"),
            // A fetch returns one batch, so that a move cannot end before its throttle applies.
            ("replica.fetch.max.bytes", "1024"),
        ])
}

/// Three nodes, and the addresses at which [`USERS`] reach them.
pub fn start_cluster() -> (Cluster, Vec<String>) {
    let addresses = RefCell::new(Vec::new());
    let cluster = Cluster::start_with(Kind::Trialog, &[], |setup| {
        let address = free_address();
        addresses.borrow_mut().push(address.clone());
        secure(setup, &address)
    });
    (cluster, addresses.into_inner())
}

/// Creates a topic whose only replica is on `broker`.
pub fn create_on(admin: &Cli, topic: &str, broker: i32) {
    admin.text(&format!("topic create {topic} -p 1 -r 1"));
    admin.text(&format!(
        "cluster reassign {topic} -p 0 --replicas {broker} -y --throttle none"
    ));
}

/// Creates a topic that broker 1 leads, and whose preferred replica on broker 2 lags for hours.
pub fn create_lagging(admin: &Cli, topic: &str) {
    create_on(admin, topic, 1);
    for bytes in [100_000, 100_000, 100_000, 100_000, 1] {
        admin.pipe(&format!("produce {topic}"), "x".repeat(bytes));
    }
    let command = format!("cluster reassign {topic} -p 0 --replicas 2,1 -y --throttle 1");
    // The move and its throttle outlast the command.
    let _command = admin.spawn(&command);
    until("the move has started", || {
        admin.status(&[]).stdout.contains("1 under-replicated")
    });
}

/// The client properties of one user.
pub struct User(NamedTempFile);

impl User {
    pub fn new(name: &str, servers: &[String]) -> User {
        let file = NamedTempFile::new().expect("a file");
        let properties = format!(
            "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username={name}\nsasl.password=secret\n",
            servers.join(",")
        );
        std::fs::write(&file, properties).expect("a file");
        User(file)
    }

    /// Runs a command as this user. For `mirror`, it is the user at the source.
    pub fn run(&self, arguments: &str) -> Outcome {
        Outcome::of(&mut self.command(arguments))
    }

    pub fn spawn(&self, arguments: &str) -> Process {
        Process::spawn(&mut self.command(arguments))
    }

    /// Repeats a command until it exits with `code`, and its output has all `parts`.
    #[track_caller]
    pub fn expect(&self, arguments: &str, code: i32, parts: &[&str]) -> Outcome {
        Wait::SLOW.until_ok(arguments, || {
            let outcome = self.run(arguments);
            let text = words(&outcome);
            if outcome.code == code && parts.iter().all(|part| text.contains(part)) {
                Ok(outcome)
            } else {
                Err(outcome)
            }
        })
    }

    fn command(&self, arguments: &str) -> Command {
        let flag = if arguments.starts_with("mirror") {
            "--from-config"
        } else {
            "--command-config"
        };
        let mut command = Command::new(binary());
        command
            .args(arguments.split(' '))
            .arg(flag)
            .arg(self.0.path());
        command
    }
}

/// All output on one line, so that it does not matter where a command has wrapped it.
pub fn words(outcome: &Outcome) -> String {
    Vec::from_iter(outcome.text().split_whitespace()).join(" ")
}
