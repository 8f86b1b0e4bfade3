//! The invariants of the logs, as assertions. The simulator checks them between steps, so none may scan a whole log.

use super::partition_log::Log;
use super::store::LogStore;

impl LogStore {
    /// Asserts the invariants of every online log.
    ///
    /// # Panics
    /// If one is broken, which is a bug of the broker.
    pub fn check(&self) {
        for log in self.logs.iter().flatten().filter(|log| log.is_online()) {
            if let Some(rule) = broken_rule(log) {
                panic!(
                    "{} violates `{rule}`: first base {}, durable start {}, start {}, synced {}, promised {}, written {}, end {}",
                    log.name(),
                    log.first_base,
                    log.durable_start,
                    log.start,
                    log.synced,
                    log.promised,
                    log.written,
                    log.end,
                );
            }
        }
    }
}

fn broken_rule(log: &Log) -> Option<&'static str> {
    macro_rules! require {
        ($($rule:expr),+) => {$(
            let holds: bool = $rule;
            if !holds {
                return Some(stringify!($rule));
            }
        )+};
    }
    require!(
        log.first_base <= log.durable_start,
        log.durable_start <= log.start,
        log.start <= log.end
    );
    require!(
        log.synced <= log.promised,
        log.promised <= log.written,
        log.written <= log.end
    );
    let [older @ .., active] = log.segments.as_slice() else {
        return Some("an online log has a segment");
    };
    require!(active.base <= log.end);
    if let Some(previous) = older.last() {
        require!(previous.base < active.base);
    }
    match (log.in_flight.front(), log.in_flight.back()) {
        (Some(oldest), Some(newest)) => {
            require!(log.written <= oldest.base, newest.last.next() == log.end);
        }
        _ => {
            require!(log.written == log.end);
        }
    }
    if let Some(cached) = log.hot.back() {
        require!(cached.last.next() == log.end);
    }
    if let [.., (previous_epoch, previous_start), (epoch, start)] = log.epochs.entries() {
        require!(previous_epoch < epoch, previous_start <= start);
    }
    None
}
