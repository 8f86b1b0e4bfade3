//! The audit trail: one line for each administrative change, with the client that has made it.
//!
//! Only the changes that applications also make in their normal work are limited. Any other limit
//! would let a large request hide a small one.

use std::fmt::Display;

use tokio::time::Instant;
use trialog_base::acl::{self, Acl, Operation, ResourceType};
use trialog_base::config::topic_key::MIN_INSYNC_REPLICAS;
use trialog_base::event::{AdminChange, AuditEvent, Level, OffsetReset, Requester};
use trialog_extension::Owner;
use trialog_sasl::url::HIDDEN;
use trialog_wire::wire::{F64Bits, Str};

use super::limiter::{Limiter, Quota};
use super::shorten;
use crate::recorder::has_secret;

/// The `tracing` target of the lines, by which a filter can select them.
pub const AUDIT_TARGET: &str = "trialog::audit";

/// For DeleteRecords. The subject is the client, because an application that purges its topics all
/// the time must not hide the deletions of others.
const PURGES: Quota = Quota {
    per_subject: 200,
    total: 1_000,
};
/// For resets of offsets. The subject is one client's group and topic.
const RESETS: Quota = Quota {
    per_subject: 10,
    total: 1_000,
};
/// The most items of a list in one field.
const ITEMS_MAX: usize = 100;

/// `audit!([limiter, quota, subject;] requester, event name, fields…; message)`
macro_rules! audit {
    ($limiter:expr, $quota:expr, $subject:expr; $by:expr, $name:expr, $($rest:tt)+) => {
        let subject = (&$by.user, &$by.address, $subject);
        if tracing::enabled!(tracing::Level::DEBUG) || $limiter.allows(Instant::now(), Level::Info, $name, subject, $quota) {
            audit!($by, $name, $($rest)+);
        }
    };
    ($by:expr, $name:expr, $($field:ident $(= $value:expr)?),+; $message:literal) => {
        tracing::info!(target: AUDIT_TARGET, event = $name, $($field $(= $value)?,)+
            user = non_empty(&$by.user), address = non_empty(&$by.address),
            client_id = shorten(&$by.client_id), audit = true, $message)
    };
}

pub(super) fn log(limiter: &mut Limiter, event: &AuditEvent) {
    for change in &event.changes {
        log_change(limiter, &event.by, change);
    }
}

fn log_change(limiter: &mut Limiter, by: &Requester, change: &AdminChange) {
    match change {
        AdminChange::AclCreated(acl) => log_acl(by, "acl_created", acl, "Created"),
        AdminChange::AclDeleted(acl) => log_acl(by, "acl_deleted", acl, "Deleted"),
        AdminChange::Config {
            kind,
            resource,
            property,
            value,
            previous,
        } => {
            let [value, previous] =
                [value, previous].map(|text| Some(shown(property, text.as_ref()?)));
            // Logged by the active controller. `kind` is `topic`, `broker`, `group` or `client-metrics`, and `resource` is empty for
            // all brokers.
            audit!(by, "config_changed", kind, resource = shorten(resource),
                property = shorten(property), value, previous; "Changed a property.");
        }
        AdminChange::CredentialSet {
            name,
            mechanism,
            is_replacement,
        } => {
            // Logged by the active controller. `name` is the SCRAM user, and `replaced` is true if a password was overwritten.
            audit!(by, "credential_set", name = shorten(name), mechanism = mechanism.name(),
                replaced = is_replacement; "Set a user's password.");
        }
        AdminChange::CredentialDeleted { name, mechanism } => {
            // Logged by the active controller.
            audit!(by, "credential_deleted", name = shorten(name), mechanism = mechanism.name();
                "Deleted a user's password.");
        }
        AdminChange::Quota {
            entity,
            key,
            value,
            previous,
        } => {
            let entity = list(entity, |(kind, name)| {
                format!("{kind}={}", name.as_deref().map_or("<default>", shorten))
            });
            let number = |bits: &F64Bits| f64::from_bits(bits.0);
            // Logged by the active controller.
            audit!(by, "quota_changed", entity, quota = shorten(key), value = value.as_ref().map(number),
                previous = previous.as_ref().map(number); "Changed a quota.");
        }
        AdminChange::TopicCreated {
            topic,
            id,
            partitions,
            replication_factor,
            configs,
        } => {
            // The controller has added this one.
            let lowered = (MIN_INSYNC_REPLICAS.name, Owner::LOWERED_MIN_ISR);
            let configs = configs
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_str()));
            let configs = Vec::from_iter(configs.filter(|config| *config != lowered));
            let configs = (!configs.is_empty()).then(|| {
                list(&configs, |(name, value)| {
                    format!("{name}={}", shown(name, value))
                })
            });
            // Logged by the active controller, also for an automatic creation.
            audit!(by, "topic_created", topic = topic.as_str(), topic_id = id.to_string(), partitions,
                replication_factor, configs; "Created a topic.");
        }
        AdminChange::TopicDeleted { topic, id } => {
            // Logged by the active controller.
            audit!(by, "topic_deletion_requested", topic = topic.as_str(), topic_id = id.to_string();
                "Deleted a topic at a client's request.");
        }
        AdminChange::PartitionsAdded {
            topic,
            partitions,
            previous,
        } => {
            // Logged by the active controller.
            audit!(by, "partitions_added", topic = topic.as_str(), partitions, previous;
                "Added partitions to a topic.");
        }
        AdminChange::RecordsDeleted { log, offsets } => {
            // Logged by the partition leader. `end` is the first offset that stays.
            audit!(limiter, PURGES, (); by, "records_deleted", log, start = offsets.start.0,
                end = offsets.end.0; "Deleted records at a client's request.");
        }
        AdminChange::Reassignment {
            topic,
            partition,
            replicas,
            previous,
        } => {
            // Logged by the active controller, when a move starts or is cancelled. `replicas` is the target.
            audit!(by, "partition_reassigned", topic = topic.as_str(), partition = partition.0,
                replicas = numbers(replicas), previous = numbers(previous);
                "Changed the target replicas of a partition.");
        }
        AdminChange::LogDirectory {
            topic,
            partition,
            path,
        } => {
            // Logged by the replica, when a move starts or is cancelled.
            audit!(by, "log_dir_assigned", topic = topic.as_str(), partition = partition.0,
                path = shorten(path); "Changed the target log directory of a replica.");
        }
        AdminChange::Election {
            topic,
            partition,
            leader,
            previous,
            is_unclean,
        } => {
            // Logged by the active controller, or a read-only leader whose wait is ended.
            audit!(by, "leader_elected", topic = topic.as_str(), partition = partition.0, leader = leader.0,
                previous = previous.0, unclean = is_unclean; "Elected a leader at a client's request.");
        }
        AdminChange::Feature {
            name,
            level,
            previous,
        } => {
            // Logged by the active controller.
            audit!(by, "feature_changed", feature = shorten(name), value = level, previous;
                "Changed the level of a feature.");
        }
        AdminChange::VoterAdded(node, directory) => {
            // Logged by the active controller.
            audit!(by, "voter_added", node = node.0, directory_id = directory.to_string(); "Added a voter.");
        }
        AdminChange::VoterRemoved(node, directory) => {
            // Logged by the active controller.
            audit!(by, "voter_removed", node = node.0, directory_id = directory.to_string(); "Removed a voter.");
        }
        AdminChange::BrokerUnregistered(node) => {
            // Logged by the active controller.
            audit!(by, "broker_unregistered", node = node.0; "Unregistered a broker.");
        }
        AdminChange::ControllerUnregistered(node) => {
            // Logged by the active controller.
            audit!(by, "controller_unregistered", node = node.0; "Unregistered a controller.");
        }
        AdminChange::TransactionEnded {
            topic,
            partition,
            producer,
            is_commit,
        } => {
            // Logged by the partition leader, for `transaction abort`.
            audit!(by, "transaction_ended", topic = topic.as_str(), partition = partition.0,
                producer_id = producer.0, committed = is_commit; "Ended a transaction at a client's request.");
        }
        AdminChange::GroupDeleted(group) => {
            // Logged by the group coordinator.
            audit!(by, "group_deleted", group = shorten(group); "Deleted a group, with its offsets.");
        }
        AdminChange::MemberRemoved { group, member } => {
            // Logged by the group coordinator.
            audit!(by, "member_removed", group = shorten(group), member = shorten(member);
                "Removed a group member at a client's request.");
        }
        AdminChange::OffsetsReset {
            group,
            topic,
            offsets,
        } => {
            // Logged by the group coordinator. `offsets` lists `partition:previous->new`, or `partition:new` for a first offset or a
            // share group.
            audit!(limiter, RESETS, (group, topic); by, "offsets_reset", group = shorten(group), topic = topic.as_str(),
                offsets = list(offsets, reset); "Reset the offsets of a group.");
        }
        AdminChange::OffsetsDeleted {
            group,
            topic,
            partitions,
        } => {
            // Logged by the group coordinator. A share group has no `partitions`.
            audit!(by, "offsets_deleted", group = shorten(group), topic = topic.as_str(),
                partitions = partitions.as_deref().map(numbers); "Deleted offsets of a group.");
        }
    }
}

fn log_acl(by: &Requester, event: &str, acl: &Acl, verb: &str) {
    let permission = if acl.permission_type == acl::ALLOW {
        "Allow"
    } else {
        "Deny"
    };
    let pattern = if acl.pattern_type == acl::PREFIXED {
        "Prefixed"
    } else {
        "Literal"
    };
    // Logged as `acl_created` or `acl_deleted` by the active controller.
    audit!(by, event, permission, principal = shorten(&acl.principal), host = shorten(&acl.host),
        operation = Operation::from_code(acl.operation).map(Operation::name),
        resource_type = ResourceType::from_code(acl.resource_type).map(ResourceType::name),
        pattern, resource = shorten(&acl.resource_name); "{verb} an ACL.");
}

/// The value of a property, unless it may be a secret.
fn shown<'a>(property: &str, value: &'a str) -> &'a str {
    if has_secret(property, value) {
        HIDDEN
    } else {
        shorten(value)
    }
}

/// `partition:previous->offset`
fn reset(reset: &OffsetReset) -> String {
    let previous = reset.previous.map(|offset| format!("{offset}->"));
    let previous = previous.unwrap_or_default();
    format!("{}:{previous}{}", reset.partition, reset.offset)
}

fn numbers(items: &[impl Display]) -> String {
    list(items, ToString::to_string)
}

fn list<T>(items: &[T], text: impl Fn(&T) -> String) -> String {
    let mut texts = Vec::from_iter(items.iter().take(ITEMS_MAX).map(text));
    if items.len() > ITEMS_MAX {
        texts.push(format!("+{} more", items.len() - ITEMS_MAX));
    }
    texts.join(",")
}

/// A broker that creates a topic on its own controller has no user and no address.
fn non_empty(text: &Str) -> Option<&str> {
    (!text.is_empty()).then(|| shorten(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_may_be_a_secret_is_hidden() {
        assert_eq!(shown("retention.ms", "1000"), "1000");
        for (property, value) in [
            ("ssl.key.password", "x"),
            ("listener.name.a.plain.sasl.jaas.config", "x"),
            ("my.plugin.token", "x"),
            ("sasl.oauthbearer.jwks.endpoint.url", "scheme://me:x@idp"),
        ] {
            assert_eq!(shown(property, value), HIDDEN, "{property}");
        }
    }

    #[test]
    fn a_long_list_says_how_much_it_omits() {
        assert_eq!(numbers(&[3, 1]), "3,1");
        assert!(numbers(&Vec::from_iter(0..150)).ends_with(",98,99,+50 more"));
    }
}
