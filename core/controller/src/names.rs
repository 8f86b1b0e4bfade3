//! Topic names: which are valid, and which collide in metric names.
//!
//! Knows nothing of existing topics.

/// The longest name: with `-` and a partition number it is still a file name.
const NAME_BYTES_MAX: usize = 249;

/// Topics that the cluster itself writes to.
const INTERNAL: [&str; 3] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
];

/// The topic of the metadata log, which clients may not create.
pub(super) const CLUSTER_METADATA: &str = "__cluster_metadata";

/// Validates a topic name.
///
/// # Errors
/// Kafka's message for the invalid name.
pub fn check_topic_name(name: &str) -> Result<(), String> {
    let why = match name {
        "" => "the empty string is not allowed".to_owned(),
        "." | ".." => format!("'{name}' is not allowed"),
        _ if name.chars().count() > NAME_BYTES_MAX => {
            format!("the length of '{name}' is longer than the max allowed length {NAME_BYTES_MAX}")
        }
        _ if !name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b)) =>
        {
            format!(
                "'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"
            )
        }
        _ => return Ok(()),
    };
    Err(format!("Topic name is invalid: {why}"))
}

/// Is `name` a topic that the cluster itself writes to?
#[must_use]
pub fn is_internal_topic(name: &str) -> bool {
    INTERNAL.contains(&name)
}

/// Whether the name could collide with another in metric names, where `.` becomes `_`.
pub(super) fn may_collide(name: &str) -> bool {
    name.contains(['.', '_'])
}

/// The normalized form that colliding names share.
pub(super) fn unified(name: &str) -> String {
    name.replace('.', "_")
}
