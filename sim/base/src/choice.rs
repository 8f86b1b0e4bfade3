//! Keyed randomness. No two subjects share a stream, so removing a fault or client leaves the draws of the others unchanged.
//!
//! [`Draws`] is the stream of one element of a plan. [`Choices`] holds the streams of a running network, disk or client.

use std::collections::BTreeMap;

use trialog_base::rng::{keyed, scale};

/// The random stream of one fault, client, topic or property.
#[derive(Clone, Debug)]
pub struct Draws {
    seed: u64,
    subject: u64,
    count: u64,
}

impl Draws {
    /// The stream of the element `id` among those called `label`.
    pub fn new(seed: u64, label: &str, id: u64) -> Draws {
        let subject = label
            .bytes()
            .fold(0, |hash, byte| keyed(hash, id, [u64::from(byte)]));
        Draws {
            seed,
            subject,
            count: 0,
        }
    }

    /// The next 64 uniform bits.
    pub fn word(&mut self) -> u64 {
        self.count += 1;
        keyed(self.seed, self.subject, [self.count])
    }

    /// A number below `bound`; 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        scale(self.word(), bound)
    }

    /// An index into a list of this length.
    pub fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    /// A number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    /// A multiple of a millisecond in `low..=high` ms, in nanoseconds.
    pub fn millis(&mut self, low: u64, high: u64) -> u64 {
        self.between(low, high) * 1_000_000
    }

    /// A number in `-max..=max`.
    pub fn around_zero(&mut self, max: i64) -> i64 {
        self.below(2 * max.unsigned_abs() + 1) as i64 - max
    }

    /// True once in `count` times.
    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// One of `options`, which must not be empty.
    pub fn pick<T: Copy>(&mut self, options: &[T]) -> T {
        options[self.index(options.len())]
    }

    /// One of `options`, if there are any.
    pub fn choose<T>(&mut self, options: impl IntoIterator<Item = T>) -> Option<T> {
        let options = Vec::from_iter(options);
        let index = self.index(options.len());
        options.into_iter().nth(index)
    }
}

/// The part of the running world that draws. The numbers key the draws: changing one changes every run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u64)]
pub enum Subsystem {
    /// How long a disk operation takes.
    DiskLatency = 4,
    /// Whether a disk operation fails.
    DiskFault,
    /// The effect of a process crash on operations in flight.
    CrashLoss,
    /// The effect of a power loss on unsynced bytes and directory entries.
    PowerLoss,
    /// How long bytes travel.
    NetLatency,
    /// How a send is split into chunks.
    NetChunk,
    /// How long a job of work takes.
    WorkLatency,

    /// A client's next action.
    Client = 12,
    /// The seed that the node is given.
    NodeSeed = 14,
}

/// The source of all choices of one run.
#[derive(Clone, Debug)]
pub struct Choices {
    keys: [u64; 2],
    /// The number of draws so far, by subsystem and subject.
    counts: [BTreeMap<u64, u64>; Subsystem::NodeSeed as usize + 1],
}

impl Choices {
    /// All choices of the run of `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Choices {
        Choices::of_machine(seed, 0)
    }

    /// The choices of one machine in the run of `seed`.
    #[must_use]
    pub fn of_machine(seed: u64, machine: usize) -> Choices {
        Choices {
            keys: [seed, seed ^ 0x7472_6961_6c6f_6721 ^ (machine as u64) << 56],
            counts: Default::default(),
        }
    }

    /// The next 64 uniform bits in the stream of `subsystem` and `subject`.
    pub fn word(&mut self, subsystem: Subsystem, subject: u64) -> u64 {
        let nth = self.counts[subsystem as usize].entry(subject).or_default();
        *nth += 1;
        keyed(
            self.keys[0],
            self.keys[1],
            [subsystem as u64, subject, *nth],
        )
    }

    /// A number below `bound`; 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64, subsystem: Subsystem, subject: u64) -> u64 {
        scale(self.word(subsystem, subject), bound)
    }

    /// A number from `low` to `high`, both included.
    pub fn between(&mut self, low: u64, high: u64, subsystem: Subsystem, subject: u64) -> u64 {
        low + self.below(high.saturating_sub(low) + 1, subsystem, subject)
    }

    /// True `per_million` times in a million.
    pub fn happens(&mut self, per_million: u32, subsystem: Subsystem, subject: u64) -> bool {
        per_million > 0 && self.below(1_000_000, subsystem, subject) < u64::from(per_million)
    }

    /// One of `options`, each as likely as the others.
    pub fn pick<T: Copy>(&mut self, options: &[T], subsystem: Subsystem, subject: u64) -> T {
        let nth = self.below(options.len() as u64, subsystem, subject);
        options[usize::try_from(nth).unwrap_or(0)]
    }

    /// A delay in nanoseconds: mostly near `typical`, at times many times it. The tail is what reorders things.
    pub fn delay(&mut self, typical: u64, subsystem: Subsystem, subject: u64) -> u64 {
        let word = self.word(subsystem, subject);
        let spread = typical / 2 + scale(word, typical);
        match word & 0x3f {
            0 => spread.saturating_mul(30),
            1..=4 => spread.saturating_mul(6),
            _ => spread,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draws_for_one_subject_do_not_affect_the_others() {
        let mut quiet = Choices::new(7);
        let mut busy = Choices::new(7);
        for _ in 0..10 {
            busy.word(Subsystem::NetLatency, 1);
        }
        assert_eq!(
            quiet.word(Subsystem::DiskLatency, 1),
            busy.word(Subsystem::DiskLatency, 1)
        );
        assert_eq!(
            quiet.word(Subsystem::NetLatency, 2),
            busy.word(Subsystem::NetLatency, 2)
        );
        assert_ne!(
            quiet.word(Subsystem::NetLatency, 1),
            busy.word(Subsystem::NetLatency, 1)
        );
    }

    #[test]
    fn bounds_hold() {
        let mut choices = Choices::new(1);
        assert!((0..1000).all(|n| (3..=5).contains(&choices.between(
            3,
            5,
            Subsystem::Client,
            n % 3
        ))));
        assert!((0..100).all(|_| !choices.happens(0, Subsystem::Client, 0)));
        assert!((0..100).all(|_| choices.happens(1_000_000, Subsystem::Client, 0)));
        assert_eq!(choices.pick(&[9], Subsystem::Client, 0), 9);
    }
}
