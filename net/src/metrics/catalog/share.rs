//! The metrics of share groups.

use std::fmt;

use trialog_base::event::Delivery;

use super::{Encoder, Labels, Number, OffsetGauges, Snapshot, Text};

impl Snapshot {
    pub(super) fn share_groups(&self, out: &mut Encoder) -> fmt::Result {
        let (share, counters) = (&self.gauges.share, &self.counters);
        out.gauge(
            "trialog_share_sessions",
            "Open share sessions.",
            share.sessions,
        )?;
        out.gauge(
            "trialog_share_partitions",
            "Share partitions that this broker leads and has loaded.",
            share.partitions,
        )?;
        out.gauges(
            "trialog_share_group_members",
            "Members of a share group.",
            share
                .groups
                .iter()
                .map(|(id, members)| ([("group", Text(id))], *members)),
        )?;
        out.gauges(
            "trialog_share_group_progress",
            "A share group's start offset plus the later records that are complete. The lag is the high watermark minus this.",
            share.offsets.iter().map(|row| (labels(row), row.offset)),
        )?;
        out.counters(
            "trialog_share_records_total",
            "Records of share groups that were acquired, accepted, released, rejected, renewed, expired, exhausted or dead_lettered. dead_letter_skipped counts those whose letter for the default topic could not be written.",
            Delivery::NAMES.into_iter().zip(counters.share_records).map(|(step, count)| ([("step", Text(step))], count)),
        )?;
        out.counter(
            "trialog_share_dead_letter_failures_total",
            "Failed attempts to write dead letters.",
            counters.dead_letter_failures,
        )
    }
}

fn labels(row: &OffsetGauges) -> Labels<'_, 3> {
    let (group, topic, partition) = &row.key;
    [
        ("group", Text(group)),
        ("topic", Text(topic)),
        ("partition", Number(*partition)),
    ]
}
