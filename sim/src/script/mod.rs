//! Scripted scenarios: commands for one node or a cluster of three to five, with the expected output under each block.
//!
//! ```text
//! # Records acknowledged with acks=all survive a power cut.
//! create t 1
//! produce t-0 acks=all a b
//! power cut
//! read t-0
//! ----
//! created
//! offset 0
//! started
//! 0 a
//! 1 b
//! high watermark 2
//! ```
//!
//! Owns the parsing of scenarios and the comparison of their output; the world executes them. [`COMMANDS`] lists the commands.

mod command;

use std::collections::BTreeSet;

use trialog_core::mark::Mark;
use trialog_core::mutant::Mutant;
use trialog_sim_base::clock::SECOND;

use crate::world::Runner;
use command::Statement;

/// Ends the commands of a block. Their expected output follows, up to an empty line.
const SEPARATOR: &str = "----";
/// The maximum number of commands in a scenario.
const COMMANDS_MAX: usize = 1000;
/// The maximum size of a scenario's text, in bytes.
pub const BYTES_MAX: usize = 1 << 20;
/// The maximum duration of a scenario, in nanoseconds of simulated time.
const TIME_MAX: u64 = 3600 * SECOND;

/// The reference of the scenario commands.
pub const COMMANDS: &str = "\
A scenario is a list of blocks: commands (one per line), `----`, the expected output, and an empty line. Lines that
begin with # before a block are comments. Without `nodes`, it runs on one node.

  nodes 3 [off] [PROPERTY=VALUE...]   a new cluster of 3, 4 or 5 nodes; the first is the active controller, or all are
                                      off. {node} in a value is each node's id
  nodes 5 [static] voters 3 ...       the same with a dynamic quorum of the first nodes; `feature kraft.version 1`
                                      upgrades a static one
  nodes 3 controllers 1 ...           the same with a static quorum of the first nodes; the others are only brokers
  nodes 3 directories 2 ...           the same with two log directories on each node
  log directories 2                   a new node with two log directories
  create TOPIC PARTITIONS [PROPERTY=VALUE...]
                                      in a cluster also on=1,2,3/2,3,1 (replicas of each partition, leader first) or
                                      replicas=N
  delete TOPIC | grow TOPIC PARTITIONS | list | init
  produce TOPIC-N [acks=all|1|0] [timeout=MS] [at=MS] [step=MS] [by=PRODUCER/EPOCH/SEQUENCE] VALUE...
                                      a value such as k:1 has the key k, and k: is a tombstone
  read TOPIC-N [from=OFFSET | rack=RACK] | trim TOPIC-N OFFSET | epoch TOPIC-N EPOCH
  offset TOPIC-N earliest|latest|greatest|@MS
  relocate TOPIC-N DIR                move the replica to another log directory, such as /data/1
  configure broker default PROPERTY=[VALUE]...
  limit consumers BYTES               set the default user's consumer_byte_rate
  directories TOPIC-N                 the partition's directories on disk, without their random parts
  stray segments TOPIC-N              count the segments in its stray and corrupt logs
  send CALL | answer | hang up        a second client sends without waiting, reads the response, resets its connection
  half close                          the second client closes its sending side, and can still read
  sleep 500ms|20s
  clock NODE N days                   set its wall clock that far ahead of the true time; behind if N is negative
  leap NODE N days                    the same, and move its monotonic clock forward by as much
  crash | power cut [keeps all] | stop | start
  fail KIND [in DIR] | hold KIND [in DIR] | no room for FILE | disk full [to stay] | disk has room
  disk lacks fallocate                from now on it cannot allocate space without data, like NFS
  disk ignores case                   from now on `Orders-0` and `orders-0` are one directory, as on a Mac
  disk reports N%|N bytes free        the free space that the node measures until it restarts; writes still succeed
  disk freezes [in DIR] | disk hangs [in DIR] | disk resumes     writes block; syncs block; both complete again
  rot TOPIC-N byte=AT [cached]        flip a bit in the oldest segment; cached: the page cache keeps the intact byte
  slow work | memory BYTES | metadata batches of RECORDS | wait for transaction
  cache BYTES                         from the next start on, the size of the cache for old batches and indexes
  damage NODE KIND [TOPIC-N] HOW [COUNT]
                                      damage the newest such file of a node that is down. KIND is a row of the table of
                                      damage, such as journal or segment. HOW is missing, empty, shortened, zeroed-end,
                                      zeroed, flipped, or older (from `back up`). COUNT: begin so many journal records
                                      or batches before the end; default 1. With HOW matched, a shell pattern
                                      such as BASE.* removes several files, and COUNT selects the file
  back up NODE                        copy its disk
  bypass journal                      from the next start on, every batch is written to its segment at once, as a large
                                      one is

In a cluster only:
  on NODE COMMAND                     send the request to that node instead of the leader, or inject the fault there
  crash NODE... | power cut NODE...   they stay down until `start`; without NODE, all fail and restart
  stop NODE... | start NODE... | pause NODE 5s
  boot NODE...                        start, and do not wait until they serve
  terminate NODE...                   stop them all at once, and do not wait until they have ended
  restore NODE | roll back NODE       on a node that is down, bring the backup back as a file copy; as a block-level
                                      snapshot
  wipe NODE                           replace its disk with a freshly formatted one
  omit NODE PROPERTY                  remove a retention from the file of a stopped node
  format NODE standalone              in a dynamic quorum, format it as if it were the first node
  format NODE again                   empty its disk, and format it with its directory id and the initial voters
  renumber inodes NODE                its files keep their content and times, as at a mount without stable inodes
  lose objects TOPIC                  remove its segments from the object store
  deleted objects                     count the nodes' requests so far that delete an object
  remove quorum-state|trialog-vote [NODE...]    delete that file on these nodes, or on all; they must be down
  survivors                           after the only controller has lost its disk: each broker's metadata log, and how
                                      often it exited
  cut off NODE [from NODE] | heal     links between nodes; clients still reach all of them
  reject [to|from] NODE               until `heal`, a firewall resets its connections with other nodes, and refuses
                                      new ones
  settle                              wait until brokers and partitions no longer change
  describe TOPIC | copies TOPIC-N     leaders and ISRs; what the disk of each replica holds
  open session TOPIC-N                request a consumer's fetch session
  sessions TOPIC-N                    count the followers that replicate it in a fetch session
  configure TOPIC PROPERTY=[VALUE]... | feature NAME LEVEL
  configure broker NODE|default PROPERTY=[VALUE]...    a broker accepts only its own: write `on NODE` first
  elect TOPIC-N NODE|preferred|unclean | move TOPIC-N NODE,NODE...
  add voter NODE | remove voter NODE  one request to the active controller; also with `on NODE` and `send`
  voters                              the voters that each node uses
  wait for election                   until a new quorum leader has appended its first record
  controller | coordinator GROUP      print its node id; the next two commands go to the coordinator
  commit GROUP TOPIC-N OFFSET | committed GROUP TOPIC-N
  share join GROUP TOPIC | share fetch GROUP TOPIC-N   as the only member of a share group; `on NODE` sends the join
  coordinator transaction ID | init ID                 the same for a transactional id, and its InitProducerId
";

/// The reason why a scenario cannot run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScenarioError {
    /// The line number, from 1.
    pub line: usize,
    /// The description of the error.
    pub message: String,
}

/// A parsed scenario.
#[derive(Clone, Debug)]
pub struct Scenario {
    blocks: Vec<Block>,
}

#[derive(Clone, Debug, Default)]
struct Block {
    /// Comments and empty lines before it.
    before: Vec<String>,
    commands: Vec<(usize, String, Statement)>,
    /// The number of the line where the expected output starts, and its lines.
    expected: (usize, Vec<String>),
}

/// The result of running a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The scenario's text with the actual output.
    pub text: String,
    /// The differences from the expected output.
    pub differences: Vec<Difference>,
    /// The rare branches that the nodes took.
    pub marks: BTreeSet<Mark>,
}

/// A difference between the expected and the actual output. A block has at most one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The number of the first line that differs, from 1.
    pub line: usize,
    /// The command whose output differs.
    pub command: String,
    /// The expected lines.
    pub expected: Vec<String>,
    /// The actual lines.
    pub actual: Vec<String>,
}

impl Scenario {
    /// Parses a scenario without running it.
    ///
    /// # Errors
    /// The first invalid line.
    pub fn parse(text: &str) -> Result<Scenario, ScenarioError> {
        let error_at = |line, message| ScenarioError { line, message };
        if text.len() > BYTES_MAX {
            let message = format!("a scenario has at most {BYTES_MAX} bytes");
            return Err(error_at(1, message));
        }
        let mut lines = (1..).zip(text.lines()).peekable();
        let is_text = |line: &str| !line.chars().any(|c| c.is_control() && c != '\t');
        if let Some((at, _)) = lines.clone().find(|(_, line)| !is_text(line)) {
            let message = "not a text file: it has control characters";
            return Err(error_at(at, message.to_owned()));
        }
        let mut blocks = Vec::new();
        let mut block = Block::default();
        let (mut nodes, mut count) = (1, 0);
        while let Some((at, line)) = lines.next() {
            if line.trim().is_empty() || line.starts_with('#') {
                block.before.push(line.to_owned());
                continue;
            }
            let mut next = Some((at, line));
            // A newly written block may have no separator and no output yet.
            while let Some((at, line)) = next.filter(|(_, line)| *line != SEPARATOR) {
                let statement = Statement::parse(line, nodes);
                let statement = statement.map_err(|message| error_at(at, message))?;
                nodes = statement.nodes().unwrap_or(nodes);
                count += 1;
                if count > COMMANDS_MAX {
                    let message = format!("a scenario has at most {COMMANDS_MAX} commands");
                    return Err(error_at(at, message));
                }
                block.commands.push((at, line.to_owned(), statement));
                next = lines.next_if(|(_, line)| !line.trim().is_empty());
            }
            block.expected.0 = next.map_or(at + block.commands.len(), |(at, _)| at + 1);
            while let Some((_, line)) = lines.next_if(|(_, line)| !line.trim().is_empty()) {
                block.expected.1.push(line.to_owned());
            }
            blocks.push(std::mem::take(&mut block));
        }
        if count == 0 {
            return Err(error_at(1, "the scenario has no command".to_owned()));
        }
        blocks.push(block);
        Ok(Scenario { blocks })
    }

    /// Runs the scenario, optionally with a mutant enabled in the nodes.
    ///
    /// # Errors
    /// A line that starts an invalid world, or at which the scenario exceeds its time limit.
    pub fn run(self, mutant: Option<Mutant>) -> Result<Outcome, ScenarioError> {
        self.run_until(mutant, usize::MAX)
    }

    /// Whether the mutant changes the output. The run ends with the first block that differs.
    ///
    /// # Errors
    /// As [`Scenario::run`].
    pub fn detects(self, mutant: Mutant) -> Result<bool, ScenarioError> {
        Ok(!self.run_until(Some(mutant), 1)?.differences.is_empty())
    }

    fn run_until(
        self,
        mutant: Option<Mutant>,
        differences_max: usize,
    ) -> Result<Outcome, ScenarioError> {
        let mut runner = Runner::for_script(mutant, 1);
        let mut outcome = Outcome {
            text: String::new(),
            differences: Vec::new(),
            marks: BTreeSet::new(),
        };
        let mut emit = |line: &str| {
            outcome.text.push_str(line);
            outcome.text.push('\n');
        };
        let mut passed = 0;
        for block in self.blocks {
            block.before.iter().for_each(|line| emit(line));
            if block.commands.is_empty() {
                continue;
            }
            block.commands.iter().for_each(|(_, line, _)| emit(line));
            emit(SEPARATOR);
            // Each line of output, with the command that produced it.
            let mut output = Vec::new();
            for (line, command, statement) in block.commands {
                let error_at = |message| ScenarioError { line, message };
                if statement.nodes().is_some() {
                    passed += runner.now();
                }
                let text = statement.execute(&mut runner, mutant).map_err(error_at)?;
                outcome.marks.extend(runner.marks());
                if passed + runner.now() > TIME_MAX {
                    let hours = TIME_MAX / SECOND / 3600;
                    let message =
                        format!("the scenario takes more than {hours} h of simulated time");
                    return Err(error_at(message));
                }
                let lines = text.lines().map(|line| (command.clone(), line.to_owned()));
                output.extend(lines);
            }
            output.iter().for_each(|(_, line)| emit(line));
            outcome
                .differences
                .extend(difference(block.expected, output));
            if outcome.differences.len() == differences_max {
                break;
            }
        }
        Ok(outcome)
    }
}

/// The lines that remain after the common prefix and suffix of the expected and actual output are removed.
fn difference(
    (begins, mut expected): (usize, Vec<String>),
    mut actual: Vec<(String, String)>,
) -> Option<Difference> {
    let same = expected.iter().zip(&actual);
    let same = same.take_while(|(expected, (_, line))| *expected == line);
    let same = same.count();
    let command = actual.get(same).or(actual.last());
    let command = command.map(|(command, _)| command.clone());
    expected.drain(..same);
    actual.drain(..same);
    while expected.last().is_some() && expected.last() == actual.last().map(|(_, line)| line) {
        expected.pop();
        actual.pop();
    }
    if expected.is_empty() && actual.is_empty() {
        return None;
    }
    Some(Difference {
        line: begins + same,
        command: command.unwrap_or_default(),
        expected,
        actual: actual.into_iter().map(|(_, line)| line).collect(),
    })
}

/// Parses and runs a scenario.
///
/// # Errors
/// As [`Scenario::parse`] and [`Scenario::run`].
pub fn run(scenario: &str, mutant: Option<Mutant>) -> Result<Outcome, ScenarioError> {
    Scenario::parse(scenario)?.run(mutant)
}

#[cfg(test)]
mod tests;
