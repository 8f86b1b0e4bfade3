//! Fits the memory plan to the machine, and reports it at the start.

use std::num::NonZeroU64;

use trialog_base::config::Config;
use trialog_base::config::memory::Budget;
use trialog_net::machine;
use trialog_platform::allocator;

/// Gives the node an equal share of the memory among `nodes`, unless `trialog.memory.bytes` is set.
pub fn plan(mut config: Config, nodes: NonZeroU64) -> Config {
    let available = machine::memory_bytes();
    let source = match (config.trialog_memory_bytes(), available) {
        (Some(_), _) => "from trialog.memory.bytes",
        (None, None) => "assumed, because trialog.memory.bytes is not set",
        (None, Some(_)) if nodes.get() > 1 => "this node's share of the machine or cgroup",
        (None, Some(_)) => "from the machine or cgroup",
    };
    if let Some(bytes) = available {
        config = config.with_detected_memory(bytes / nodes);
    }
    tracing::info!(
        "Memory: {} MiB, {source}. Budgets in MiB: {}.",
        config.memory_bytes() >> 20,
        list(&config, |_| true)
    );
    for warning in warnings(&config, available) {
        tracing::warn!("{warning}");
    }
    if let Err(error) = allocator::start_trimming() {
        tracing::warn!("Cannot start the thread that returns free memory to the system: {error}.");
    }
    config
}

fn warnings(config: &Config, available: Option<u64>) -> Vec<String> {
    let memory = config.memory_bytes();
    let mut warnings = Vec::new();
    if let Some(available) = available.filter(|available| *available < memory) {
        warnings.push(format!(
            "trialog.memory.bytes is {} MiB, but the machine or cgroup allows only {} MiB, so the node may be killed under load. Remove the property, or add memory.",
            memory >> 20,
            available >> 20
        ));
    }
    let sizes = Budget::ALL.iter().map(|budget| config.budget(*budget));
    let total = sizes.fold(0, u64::saturating_add);
    if total > memory {
        let is_raised = |budget: Budget| config.budget(budget) > budget.default_bytes(memory);
        warnings.push(format!(
            "The memory budgets add up to {} MiB, but the node has only {} MiB, so it may be killed under load. Lower the properties that set these budgets (in MiB): {}.",
            total >> 20,
            memory >> 20,
            list(config, is_raised)
        ));
    }
    warnings
}

fn list(config: &Config, is_listed: impl Fn(Budget) -> bool) -> String {
    let budgets = Budget::ALL.iter().filter(|budget| is_listed(**budget));
    let items = budgets.map(|budget| format!("{} {}", budget.name(), config.budget(*budget) >> 20));
    Vec::from_iter(items).join(", ")
}
