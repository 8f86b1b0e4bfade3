//! Bounds how long a record has waited by what `top` has seen, because its timestamp may be an event
//! time: a record that was not in an earlier sample has arrived since.

use std::time::{Duration, Instant};

/// Two earlier ends of one partition. The bound is at most about twice the true wait.
#[derive(Clone, Copy)]
pub struct Arrivals {
    /// The latest end that the group has reached, and when it was the end.
    reached: Option<(i64, Instant)>,
    /// The end that the group must reach next.
    goal: (i64, Instant),
}

impl Arrivals {
    /// Adds a sample, in which the group's next record is at `next` and the partition ends at `end`.
    pub fn after(earlier: Option<Arrivals>, next: i64, end: i64, time: Instant) -> Arrivals {
        let present = (end, time);
        let goal = earlier.map_or(present, |earlier| earlier.goal);
        let marks = [Some(present), Some(goal), earlier.and_then(|it| it.reached)];
        Arrivals {
            reached: marks.into_iter().flatten().find(|(end, _)| *end <= next),
            goal: if goal.0 <= next { present } else { goal },
        }
    }

    /// The longest that the next record can have waited at `time`.
    pub fn wait_max(self, time: Instant) -> Duration {
        self.reached
            .map_or(Duration::MAX, |(_, since)| time - since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_end_that_the_group_has_passed_bounds_the_wait() {
        let (start, mut arrivals) = (Instant::now(), None);
        let samples = [
            (0, 10),
            (10, 20),
            (15, 30),
            (25, 40),
            (40, 40),
            (40, 50),
            (5, 50),
        ];
        let waits = samples.into_iter().zip(0..).map(|((next, end), second)| {
            let time = start + Duration::from_secs(second);
            let arrivals = arrivals.insert(Arrivals::after(arrivals, next, end, time));
            arrivals.wait_max(time).as_secs()
        });
        assert_eq!(Vec::from_iter(waits), [u64::MAX, 1, 2, 2, 0, 1, u64::MAX]);
    }
}
