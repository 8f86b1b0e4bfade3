//! A setting of a group: a group-level override within the broker's bounds, or else the broker's default.

use std::time::Duration;

use trialog_base::config::{BrokerKey, GroupKey};
use trialog_metadata::Resource;
use trialog_wire::Str;

use crate::CoordinatorContext;

/// The properties of one setting.
pub(crate) struct Setting {
    /// The group-level property.
    pub group: GroupKey<i64>,
    pub broker: BrokerKey<i64>,
    pub min: Option<BrokerKey<i64>>,
    pub max: Option<BrokerKey<i64>>,
}

impl Setting {
    /// The group's effective value.
    pub fn of(&self, ctx: &CoordinatorContext, group: &Str) -> i64 {
        let value = group_property(ctx, group, self.group.name);
        match value.and_then(|value| value.trim().parse::<i64>().ok()) {
            // The bounds of the broker may have changed since the property was set.
            Some(value) => value
                .min(self.max.map_or(i64::MAX, |max| ctx.config.get(max)))
                .max(self.min.map_or(i64::MIN, |min| ctx.config.get(min))),
            None => ctx.config.get(self.broker),
        }
    }

    /// The same, for a 32-bit field of a response.
    pub fn int32_of(&self, ctx: &CoordinatorContext, group: &Str) -> i32 {
        i32::try_from(self.of(ctx, group)).unwrap_or(i32::MAX)
    }
}

/// The group-level override of the property `name`.
pub(crate) fn group_property<'a>(
    ctx: &CoordinatorContext<'a>,
    group: &Str,
    name: &str,
) -> Option<&'a String> {
    let resource = Resource {
        kind: Resource::GROUP,
        name: group.clone(),
    };
    ctx.image.config(&resource).get(name)
}

/// Converts a timeout from a request or a property. A negative one becomes zero.
pub(crate) fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
