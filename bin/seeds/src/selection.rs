//! The arguments that select seeds.

use std::str::FromStr;
use std::time::{Duration, Instant};

/// Seeds from the first to the last, both included: `7..99`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds {
    /// The first seed.
    pub first: u64,
    /// The last seed, which is not below the first.
    pub last: u64,
}

impl Seeds {
    /// All of the seeds.
    pub fn range(self) -> std::ops::RangeInclusive<u64> {
        self.first..=self.last
    }
}

impl FromStr for Seeds {
    type Err = String;
    fn from_str(text: &str) -> Result<Seeds, String> {
        let (first, last) = text
            .split_once("..")
            .ok_or_else(|| "expected an inclusive range, such as 1..20".to_owned())?;
        let number = |text: &str| {
            text.trim_start_matches('=')
                .parse::<u64>()
                .map_err(|_| format!("`{text}` is not a seed: expected a non-negative integer"))
        };
        let (first, last) = (number(first)?, number(last)?);
        match first <= last {
            true => Ok(Seeds { first, last }),
            false => Err(format!("{first} is above {last}")),
        }
    }
}

/// The seeds that equal `index` modulo `count`. Shards can therefore be numbered from 0 or from 1.
#[derive(Clone, Copy)]
pub struct Shard {
    /// The number of this shard.
    pub index: u64,
    /// The number of shards.
    pub count: u64,
}

impl Shard {
    /// The shard's seeds in an inclusive range. Once `time_limit` has passed, no further seed
    /// follows the first.
    pub fn seeds(
        self,
        [first, last]: [u64; 2],
        time_limit: Option<Duration>,
    ) -> impl Iterator<Item = u64> {
        let (Shard { index, count }, start) = (self, Instant::now());
        let has_time = move |seed: &u64| {
            seed - first < count || time_limit.is_none_or(|limit| start.elapsed() < limit)
        };
        (first..=last)
            .filter(move |seed| seed % count == index % count)
            .take_while(has_time)
    }
}

impl FromStr for Shard {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Shard, Self::Err> {
        let shard = text.split_once('/').and_then(|(index, count)| {
            Some(Shard {
                index: index.parse().ok()?,
                count: count.parse().ok()?,
            })
        });
        shard
            .filter(|shard| (1..=100_000).contains(&shard.count) && shard.index <= shard.count)
            .ok_or("expected I/N, such as 2/8, with I at most N and N from 1 to 100000")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_read_as_people_write_them() {
        assert_eq!("3..7".parse(), Ok(Seeds { first: 3, last: 7 }));
        for wrong in ["3", "7..3", "a..b", ".."] {
            assert!(wrong.parse::<Seeds>().is_err(), "{wrong}");
        }
    }
}
