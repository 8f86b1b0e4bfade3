//! Explains the patterns that `trialog_client::view` has found, and what to do about them. No text
//! has a final period.

/// For the patterns of hidden topics.
#[must_use]
pub fn explain_topics(hidden: &[String]) -> String {
    format!(
        "topics may be missing, because the user may not describe those that match '{}'. Allow that, name the topics with --topics, or pass --exclude",
        hidden.join("|")
    )
}

/// For the patterns of hidden groups.
#[must_use]
pub fn explain_groups(hidden: &[String]) -> String {
    format!(
        "group offsets may be missing, because the user may not describe the groups that match '{}'. Allow that, name the groups with --groups, or pass --exclude-groups",
        hidden.join("|")
    )
}
