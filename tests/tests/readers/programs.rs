//! Runs all readers on a ledger.

use std::collections::BTreeMap;
use std::process::Command;
use std::thread;

use tempfile::TempDir;
use trialog_tests::broker::{root, run};
use trialog_tests::wait::TIMEOUT;

use super::expected::{Expected, Partition, Record};
use super::strict;

/// Owns the executable of `tests/libraries/go/reader`.
pub struct Readers(TempDir);

impl Readers {
    pub fn build() -> Readers {
        let home = tempfile::tempdir().expect("a directory");
        let mut build = Command::new("go");
        build
            .args(["build", "-buildvcs=false", "-ldflags=-s -w", "-o"])
            .arg(home.path())
            .arg("./reader")
            .current_dir(root().join("tests/libraries/go"));
        // The first build also compiles the libraries.
        run(&mut build, 5 * TIMEOUT);
        Readers(home)
    }

    /// All readers read at the same time. `leader` must lead every partition.
    pub fn check(&self, leader: &str, expected: &Expected) {
        thread::scope(|scope| {
            for library in ["kafka-go", "franz-go"] {
                scope.spawn(move || {
                    expected.assert_read(library, &self.read(library, leader, expected))
                });
            }
            expected.assert_read("the strict reader", &strict::read(leader, expected));
        });
    }

    /// The release of Kafka that franz-go takes a broker for.
    pub fn guess_release(&self, broker: &str) -> String {
        let mut command = Command::new(self.0.path().join("reader"));
        let guess = run(command.args(["guess", broker]), TIMEOUT);
        guess.trim_end().to_owned()
    }

    fn read(
        &self,
        library: &str,
        servers: &str,
        expected: &Expected,
    ) -> BTreeMap<Partition, Vec<Record>> {
        let mut command = Command::new(self.0.path().join("reader"));
        command.args([library, servers]);
        for ((topic, index), last) in expected.last_offsets() {
            command.arg(format!("{topic} {index} {last}"));
        }
        let mut read: BTreeMap<Partition, Vec<Record>> = BTreeMap::new();
        for line in run(&mut command, TIMEOUT).lines() {
            let [topic, index, offset, bytes, text] = Vec::from_iter(line.splitn(5, ' '))[..]
            else {
                panic!("{library} printed `{line}`");
            };
            let partition = (topic.to_owned(), index.parse().expect("an index"));
            read.entry(partition).or_default().push(Record {
                offset: offset.parse().expect("an offset"),
                bytes: bytes.parse().expect("a size"),
                text: text.to_owned(),
            });
        }
        read
    }
}
