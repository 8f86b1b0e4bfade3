//! The flush properties. In Kafka they add syncs; here they remove the sync before each commit, so setting one earns a warning.

/// The warning for a broker or topic property that relaxes flushing; `None` for any other property or value.
#[must_use]
pub fn warning(name: &str, value: &str) -> Option<String> {
    let number = value.trim().parse::<i64>().ok();
    let number = number.filter(|number| *number != i64::MAX)?;
    let condition = match name {
        "flush.ms" | "log.flush.interval.ms" | "log.flush.scheduler.interval.ms" if number > 0 => {
            " unless flush.messages is 1"
        }
        "flush.messages" | "log.flush.interval.messages" if number > 1 => "",
        _ => return None,
    };
    Some(format!(
        "{name}={number} weakens durability{condition}: records are acknowledged before they are synced, so a power loss can take them. Remove the property to sync before every commit"
    ))
}
