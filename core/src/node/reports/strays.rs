//! Lists a broker's strays, and the repairs that wait for space.

use std::collections::BTreeMap;

use trialog_extension::report::stray::{
    Class, ListedStray, STRAYS_MAX, StrayReport, Total, WaitingRepair,
};
use trialog_log::{Stray, StrayKind};
use trialog_partition::follower::{Followers, deletion_id};
use trialog_partition::repair::Repair;

use super::Node;

const REPAIRS_MAX: usize = 10;

pub(super) fn collect(node: &Node) -> StrayReport {
    let Node {
        store, followers, ..
    } = node;
    let bytes_of = |stray: &Stray| stray.size.map_or(0, |size| size.bytes);
    let obstacle_of = |id| followers.strays.obstacle(id).map(ToString::to_string);
    let classified = store
        .strays()
        .map(|stray| (class_of(followers, stray), stray));
    let mut strays = Vec::from_iter(classified);
    strays.sort_by_key(|(class, _)| *class);
    let mut totals: BTreeMap<(usize, Class), (u64, u64)> = BTreeMap::new();
    for (class, stray) in &strays {
        let (count, bytes) = totals.entry((stray.dir, *class)).or_default();
        *count += 1;
        *bytes = bytes.saturating_add(bytes_of(stray));
    }
    let totals = totals
        .into_iter()
        .map(|((dir, class), (count, bytes))| Total {
            class,
            count,
            bytes,
            log_dir: node.config.absolute_dir(dir).to_owned(),
        });
    let repairs = &node.partitions.repairs;
    let waiting = repairs.new_logs().filter_map(|(log, repair)| match repair {
        Repair::AwaitingSpace {
            missing_bytes,
            stray,
        } => Some((log, stray, missing_bytes)),
        _ => None,
    });
    let waiting = waiting
        .take(REPAIRS_MAX)
        .filter_map(|(log, stray, missing_bytes)| {
            let view = store.view(log)?;
            Some(WaitingRepair {
                partition: format!("{}-{}", view.topic, view.partition),
                missing_bytes,
                obstacle: obstacle_of(stray).unwrap_or_default(),
            })
        });
    let broker_epoch = node.image.broker_epoch(node.id);
    let listed = strays
        .into_iter()
        .take(STRAYS_MAX)
        .map(|(class, stray)| ListedStray {
            class,
            id: deletion_id(broker_epoch, stray),
            bytes: bytes_of(stray),
            path: store.path_of_stray(stray),
            reason: match stray.kind {
                StrayKind::Manual => {
                    "`trialog recover`, a failed move or a damaged topic id has left it".to_owned()
                }
                StrayKind::Untagged => "its name has no topic id".to_owned(),
                _ => obstacle_of(stray.id).unwrap_or_default(),
            },
        });
    StrayReport {
        totals: totals.collect(),
        repairs: waiting.collect(),
        strays: listed.collect(),
    }
}

fn class_of(followers: &Followers, stray: &Stray) -> Class {
    match stray.kind {
        StrayKind::Untagged => Class::Earlier,
        _ if followers.strays.needs_operator(stray) => Class::Kept,
        StrayKind::Repairing => Class::Repairing,
        _ => Class::Pending,
    }
}
