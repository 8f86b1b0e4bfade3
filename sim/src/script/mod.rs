//! Scripted scenarios: stories about one node or a cluster of three to five, with what it answered under each block of lines.
//!
//! ```text
//! # What acks=all acknowledged survives a power cut.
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
//! Owns the reading of stories and what they are held to; the world lets them happen. [`COMMANDS`] says what can stand there.

mod command;

use trialog_core::mutant::Mutant;

use crate::client::SECOND;
use crate::world::World;
use command::Order;

/// What ends the commands of a block. Their answers follow, up to an empty line.
const ANSWERS: &str = "----";
/// A story has no more commands.
const COMMANDS_MAX: usize = 1000;
/// The text of a story is no longer, in bytes.
pub const BYTES_MAX: usize = 1 << 20;
/// What a story tells takes no longer, in nanoseconds of simulated time.
const TIME_MAX: u64 = 3600 * SECOND;

/// What a story can say.
pub const COMMANDS: &str = "\
A scenario is a list of blocks: commands (one per line), `----`, the expected output, and an empty line. Lines that
begin with # before a block are comments. Without `nodes`, it runs on one node.

  nodes 3 [off] [PROPERTY=VALUE...]   a new cluster of 3, 4 or 5 nodes; the first is the active controller, or all are off
  nodes 5 [static] voters 3 ...       the same with a dynamic quorum of the first nodes; `feature kraft.version 1` upgrades a static one
  nodes 3 controllers 1 ...           the same with a static quorum of the first nodes; the others are only brokers
  nodes 3 directories 2 ...           the same with two log directories on each node
  log directories 2                   a new node with two log directories
  create TOPIC PARTITIONS [PROPERTY=VALUE...]
                                      in a cluster also on=1,2,3/2,3,1 (replicas of each partition, leader first) or replicas=N
  delete TOPIC | grow TOPIC PARTITIONS | list | init
  produce TOPIC-N [acks=all|1|0] [at=MS] [step=MS] [by=PRODUCER/EPOCH/SEQUENCE] VALUE...
  read TOPIC-N [from=OFFSET] | trim TOPIC-N OFFSET | epoch TOPIC-N EPOCH
  offset TOPIC-N earliest|latest|greatest|@MS
  relocate TOPIC-N DIR                move the replica to another log directory, such as /data/1
  configure broker default PROPERTY=[VALUE]...
  directories TOPIC-N                 the partition's directories on disk, without their random parts
  send CALL | answer | hang up        a second client sends without waiting, reads the response, disconnects
  sleep 500ms|20s
  crash | power cut [keeps all] | stop | start
  fail KIND [in DIR] | hold KIND [in DIR] | no room for FILE | disk full [to stay] | disk has room
  disk freezes [in DIR] | disk hangs [in DIR] | disk resumes     writes block; syncs block; both complete again
  rot TOPIC-N byte=AT | slow work | memory BYTES | metadata batches of RECORDS | wait for transaction

In a cluster only:
  on NODE COMMAND                     send the request to that node instead of the leader, or inject the fault there
  crash NODE... | power cut NODE...   they stay down until `start`; without NODE, all fail and restart
  stop NODE... | start NODE... | pause NODE 5s
  boot NODE...                        start, and do not wait until they serve
  back up NODE                        copy its disk; the next three commands need the node to be down
  restore NODE | roll back NODE       bring the backup back as a file copy; as a block-level snapshot
  wipe NODE                           replace its disk with a freshly formatted one
  remove quorum-state|trialog-vote [NODE...]    delete that file on these nodes, or on all; they must be down
  survivors                           after the only controller has lost its disk: each broker's metadata log, and how often it exited
  cut off NODE [from NODE] | heal     links between nodes; clients still reach all of them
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
  coordinator transaction ID | init ID                 the same for a transactional id, and its InitProducerId
";

/// Why a story cannot be told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mistake {
    /// The line, from 1 on.
    pub line: usize,
    /// What is wrong with it.
    pub message: String,
}

/// A story that was understood.
#[derive(Clone, Debug)]
pub struct Story {
    blocks: Vec<Block>,
}

#[derive(Clone, Debug, Default)]
struct Block {
    /// Comments and empty lines before it.
    before: Vec<String>,
    commands: Vec<(usize, String, Order)>,
    /// What was answered when it was written, and the line where that begins.
    answers: (usize, Vec<String>),
}

/// What came of a story.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Told {
    /// The story with the answers that it got.
    pub text: String,
    /// Where these are not as they were written.
    pub differences: Vec<Difference>,
}

/// Answers that are not as they were written: at most one difference a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The line where they part, from 1 on.
    pub line: usize,
    /// The command that was answered otherwise.
    pub command: String,
    /// What was written.
    pub written: Vec<String>,
    /// What was answered.
    pub answered: Vec<String>,
}

impl Story {
    /// Understands a story; nothing happens yet.
    ///
    /// # Errors
    /// The first line that cannot be understood.
    pub fn parse(text: &str) -> Result<Story, Mistake> {
        let mistake = |line, message| Mistake { line, message };
        if text.len() > BYTES_MAX {
            let message = format!("a scenario has at most {BYTES_MAX} bytes");
            return Err(mistake(1, message));
        }
        let mut lines = (1..).zip(text.lines()).peekable();
        let is_text = |line: &str| !line.chars().any(|c| c.is_control() && c != '\t');
        if let Some((at, _)) = lines.clone().find(|(_, line)| !is_text(line)) {
            let message = "not a text file: it has control characters";
            return Err(mistake(at, message.to_owned()));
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
            // Who has just written the commands has no answers yet.
            while let Some((at, line)) = next.filter(|(_, line)| *line != ANSWERS) {
                let order = Order::parse(line, nodes);
                let order = order.map_err(|message| mistake(at, message))?;
                nodes = order.nodes().unwrap_or(nodes);
                count += 1;
                if count > COMMANDS_MAX {
                    let message = format!("a scenario has at most {COMMANDS_MAX} commands");
                    return Err(mistake(at, message));
                }
                block.commands.push((at, line.to_owned(), order));
                next = lines.next_if(|(_, line)| !line.trim().is_empty());
            }
            block.answers.0 = next.map_or(at + block.commands.len(), |(at, _)| at + 1);
            while let Some((_, line)) = lines.next_if(|(_, line)| !line.trim().is_empty()) {
                block.answers.1.push(line.to_owned());
            }
            blocks.push(std::mem::take(&mut block));
        }
        if count == 0 {
            return Err(mistake(1, "the scenario has no command".to_owned()));
        }
        blocks.push(block);
        Ok(Story { blocks })
    }

    /// Lets it happen, with a rule of the nodes broken or none.
    ///
    /// # Errors
    /// A line that begins a world which cannot be, or at which the story has taken too long.
    pub fn tell(self, mutant: Option<Mutant>) -> Result<Told, Mistake> {
        let mut world = World::for_script(mutant, 1);
        let mut told = Told {
            text: String::new(),
            differences: Vec::new(),
        };
        let mut say = |line: &str| {
            told.text.push_str(line);
            told.text.push('\n');
        };
        let mut passed = 0;
        for block in self.blocks {
            block.before.iter().for_each(|line| say(line));
            if block.commands.is_empty() {
                continue;
            }
            block.commands.iter().for_each(|(_, line, _)| say(line));
            say(ANSWERS);
            // Each line of the answers, with the command that got it.
            let mut answers = Vec::new();
            for (line, command, order) in block.commands {
                let mistake = |message| Mistake { line, message };
                if order.nodes().is_some() {
                    passed += world.now();
                }
                let answer = order.happen(&mut world, mutant).map_err(mistake)?;
                if passed + world.now() > TIME_MAX {
                    let hours = TIME_MAX / SECOND / 3600;
                    let message =
                        format!("the scenario takes more than {hours} h of simulated time");
                    return Err(mistake(message));
                }
                let lines = answer
                    .lines()
                    .map(|line| (command.clone(), line.to_owned()));
                answers.extend(lines);
            }
            answers.iter().for_each(|(_, line)| say(line));
            told.differences.extend(difference(block.answers, answers));
        }
        Ok(told)
    }
}

/// What is between the answers at the beginning and at the end that are as they were written.
fn difference(
    (begins, mut written): (usize, Vec<String>),
    mut answers: Vec<(String, String)>,
) -> Option<Difference> {
    let same = written.iter().zip(&answers);
    let same = same.take_while(|(written, (_, answer))| *written == answer);
    let same = same.count();
    let command = answers.get(same).or(answers.last());
    let command = command.map(|(command, _)| command.clone());
    written.drain(..same);
    answers.drain(..same);
    while written.last().is_some() && written.last() == answers.last().map(|(_, answer)| answer) {
        written.pop();
        answers.pop();
    }
    if written.is_empty() && answers.is_empty() {
        return None;
    }
    Some(Difference {
        line: begins + same,
        command: command.unwrap_or_default(),
        written,
        answered: answers.into_iter().map(|(_, answer)| answer).collect(),
    })
}

/// Reads a story and lets it happen.
///
/// # Errors
/// As [`Story::parse`] and [`Story::tell`].
pub fn run(story: &str, mutant: Option<Mutant>) -> Result<Told, Mistake> {
    Story::parse(story)?.tell(mutant)
}

#[cfg(test)]
mod tests;
