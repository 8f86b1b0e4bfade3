//! How wrong the clocks of a plan may be.
//!
//! Brokers reject a timestamp that is too far from their own clock.
//! An operator who tightens these limits keeps the clocks within them, so drawn clock errors do too.

use trialog_sim_base::clock::SKEW_MS_MAX;

use super::Plan;

impl Plan {
    /// The smallest distance between a record's timestamp and a broker's clock that some topic rejects, in milliseconds.
    fn timestamp_limit_ms(&self) -> i64 {
        let configs = self.topics.iter().flat_map(|topic| &topic.configs);
        let limits = configs.chain(&self.properties).filter(|(name, _)| {
            matches!(
                name.strip_prefix("log.").unwrap_or(name),
                "message.timestamp.after.max.ms" | "message.timestamp.before.max.ms"
            )
        });
        limits
            .filter_map(|(_, ms)| ms.trim().parse().ok())
            .min()
            .unwrap_or(i64::MAX)
    }

    /// The largest error of a wall clock that the seed may draw, in milliseconds. It leaves half of the limit to latency and drift.
    pub(crate) fn skew_ms_max(&self) -> i64 {
        SKEW_MS_MAX.min(self.timestamp_limit_ms() / 2)
    }

    /// Whether one clock may be days off. Its node checks timestamps against it until it has read
    /// the other clocks, and trusts it if they stay silent for `trialog.clock.hold.ms`.
    pub(crate) fn tolerates_wrong_clock(&self) -> bool {
        let limits = [
            "trialog.clock.hold.ms",
            "message.timestamp.before.max.ms",
            "message.timestamp.after.max.ms",
        ];
        let configs = self.topics.iter().flat_map(|topic| &topic.configs);
        let mut names = configs.chain(&self.properties).map(|(name, _)| name);
        !names.any(|name| limits.contains(&name.strip_prefix("log.").unwrap_or(name)))
            && !super::draw::producers_expire(&self.properties)
    }
}
