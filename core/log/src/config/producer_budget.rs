//! How much producer state a broker may have before it stops keeping producers for their arrival.

use trialog_base::config::Config;
use trialog_base::config::limits::Limit;
use trialog_base::config::memory::Budget;

/// The producer state of one or more logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducerUsage {
    pub ids: usize,
    pub bytes: usize,
}

/// Half of the limits on producer ids. Beyond it, producers expire by their timestamps alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerBudget {
    pub(crate) broker: ProducerUsage,
    pub(crate) log: ProducerUsage,
}

impl ProducerUsage {
    const UNLIMITED: ProducerUsage = ProducerUsage {
        ids: usize::MAX,
        bytes: usize::MAX,
    };

    #[must_use]
    pub fn plus(self, other: ProducerUsage) -> ProducerUsage {
        ProducerUsage {
            ids: self.ids.saturating_add(other.ids),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    pub fn fits(self, budget: ProducerUsage) -> bool {
        self.ids <= budget.ids && self.bytes <= budget.bytes
    }
}

impl Default for ProducerBudget {
    fn default() -> ProducerBudget {
        ProducerBudget {
            broker: ProducerUsage::UNLIMITED,
            log: ProducerUsage::UNLIMITED,
        }
    }
}

impl From<&Config> for ProducerBudget {
    fn from(config: &Config) -> ProducerBudget {
        let bytes = config.budget(Budget::ClientIds) as usize;
        let half_of = |limit, bytes: usize| {
            // As in `Config::producer_usage`, a limit that an operator has set counts only ids.
            let is_set = config.is_limit_set(limit) || config.is_limit_set(Limit::ProducerIds);
            ProducerUsage {
                ids: config.limit(limit) / 2,
                bytes: if is_set { usize::MAX } else { bytes / 2 },
            }
        };
        ProducerBudget {
            broker: half_of(Limit::ProducerIds, bytes),
            log: half_of(Limit::PartitionProducerIds, bytes / 2),
        }
    }
}
