//! Two processes with one `node.id`: the newcomer waits and then gives up, and a process that has been replaced stops.

use std::time::Duration;

use trialog_base::config::{BrokerKey, Config, broker_key};
use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_wire::RegisterBrokerRecord;
use trialog_wire::ids::{LeaderEpoch, Uuid};

/// This broker's evidence of other processes that use its id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conflict {
    /// The committed metadata has shown this incarnation as the registered one.
    was_registered: bool,
    /// When another incarnation replaced this one in the metadata.
    replaced_at: Option<Instant>,
    /// Since when this broker waits for another incarnation to be fenced, and under which controller epoch.
    waiting: Option<(Instant, LeaderEpoch)>,
}

impl Conflict {
    /// Follows the committed registration of this broker's id.
    ///
    /// # Errors
    /// Another process has replaced this one and is serving. This one must stop, or both would act as the same replica.
    pub fn observe(
        &mut self,
        now: Instant,
        incarnation: Uuid,
        registered: &RegisterBrokerRecord,
    ) -> Result<(), String> {
        if registered.incarnation_id == incarnation {
            *self = Conflict {
                was_registered: true,
                ..Conflict::default()
            };
        } else if self.was_registered {
            // A fenced registration may come from the delayed request of a process that is dead.
            self.replaced_at.get_or_insert(now);
            if !registered.fenced {
                return Err(format!(
                    "{} has replaced this process. {ADVICE}",
                    describe(registered)
                ));
            }
        }
        Ok(())
    }

    /// Was this broker replaced less than a session ago? If it registered again at once, two processes could displace each other for ever.
    #[must_use]
    pub fn yields(&self, now: Instant, config: &Config) -> bool {
        let session = duration(config, broker_key::BROKER_SESSION_TIMEOUT_MS);
        self.replaced_at.is_some_and(|at| now.since(at) < session)
    }

    /// When this broker next stops yielding or waiting.
    pub fn next_deadline(&self, now: Instant, config: &Config) -> Option<Instant> {
        let session = duration(config, broker_key::BROKER_SESSION_TIMEOUT_MS);
        let deadlines = [
            self.replaced_at.map(|at| at + session),
            self.waiting.map(|(since, _)| since + wait_timeout(config)),
        ];
        deadlines.into_iter().flatten().filter(|at| *at > now).min()
    }

    /// Notes that this broker cannot register while `registered` is unfenced, and logs why.
    ///
    /// # Errors
    /// The other process has stayed alive for `initial.broker.registration.timeout.ms`. A clone that kept waiting would take over at that
    /// process's next restart.
    pub fn wait(
        &mut self,
        cx: &mut Cx,
        config: &Config,
        controller_epoch: LeaderEpoch,
        registered: &RegisterBrokerRecord,
    ) -> Result<(), String> {
        if self.waiting.is_none() {
            let message = format!(
                "{} is still registered, so this process waits for its session to expire. {ADVICE}",
                describe(registered)
            );
            let level = Level::Warn;
            cx.out.event(Event::Note { level, message });
        }
        // A new controller gives every broker a new session.
        self.waiting
            .take_if(|(_, epoch)| *epoch != controller_epoch);
        let (since, _) = *self.waiting.get_or_insert((cx.now.mono, controller_epoch));
        let timeout = wait_timeout(config);
        if cx.now.mono.since(since) < timeout {
            return Ok(());
        }
        Err(format!(
            "{} is still registered after {} ms (initial.broker.registration.timeout.ms). {ADVICE}",
            describe(registered),
            timeout.as_millis()
        ))
    }
}

const ADVICE: &str = "If both are meant to run, give one of them its own node.id and freshly formatted log directories";

fn describe(broker: &RegisterBrokerRecord) -> String {
    let address = broker.end_points.first();
    let address = address.map(|endpoint| format!(" at {}:{}", endpoint.host, endpoint.port));
    format!(
        "another broker with node.id={}{}",
        broker.broker_id,
        address.unwrap_or_default()
    )
}

fn wait_timeout(config: &Config) -> Duration {
    let timeout = duration(config, broker_key::INITIAL_BROKER_REGISTRATION_TIMEOUT_MS);
    // The session of a dead process must have time to expire.
    timeout.max(2 * duration(config, broker_key::BROKER_SESSION_TIMEOUT_MS))
}

fn duration(config: &Config, key: BrokerKey<i64>) -> Duration {
    Duration::from_millis(u64::try_from(config.get(key)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_broker_yields_exactly_until_its_deadline() {
        let config = Config::single(1, &["/data"], &[]).expect("valid");
        let (mut conflict, incarnation) = (Conflict::default(), Uuid([1; 16]));
        for incarnation_id in [incarnation, Uuid([2; 16])] {
            assert_eq!(conflict.next_deadline(Instant(5), &config), None);
            let registered = RegisterBrokerRecord {
                incarnation_id,
                fenced: true,
                ..Default::default()
            };
            assert_eq!(
                conflict.observe(Instant(5), incarnation, &registered),
                Ok(())
            );
        }
        let deadline = conflict
            .next_deadline(Instant(5), &config)
            .expect("it yields");
        assert!(conflict.yields(Instant(deadline.0 - 1), &config));
        assert!(!conflict.yields(deadline, &config));
        assert_eq!(conflict.next_deadline(deadline, &config), None);
    }
}
