//! Reports the logs that startup has renamed to `-stray`, in one line for each cause.

use trialog_base::event::{Event, Level};
use trialog_base::io::{Cx, Name};
use trialog_base::metadata_log::RECOVERY_OFFSET_STEP;
use trialog_wire::ids::Offset;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Strays {
    /// Logs whose partitions exist, but have no replica on this broker.
    reassigned: Option<Renamed>,
    /// Logs whose partitions are not in the metadata.
    unknown: Option<Renamed>,
}

/// A number of logs, with the path and the new name of the first.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Renamed {
    count: usize,
    path: String,
    name: Name,
}

impl Strays {
    pub fn add(&mut self, is_reassigned: bool, path: String, name: Name) {
        let logs = if is_reassigned {
            &mut self.reassigned
        } else {
            &mut self.unknown
        };
        logs.get_or_insert(Renamed {
            count: 0,
            path,
            name,
        })
        .count += 1;
    }

    /// `metadata_offset` shows whether the cluster has been through `trialog recover`.
    pub fn report(self, cx: &mut Cx, metadata_offset: Offset) {
        let mut note = |level, message| cx.out.event(Event::Note { level, message });
        if let Some(Renamed { count, path, name }) = self.reassigned {
            let replicas = match count {
                1 => "1 replica was".to_owned(),
                _ => format!("{count} replicas were"),
            };
            let (level, advice) = match metadata_offset.0 >= RECOVERY_OFFSET_STEP {
                true => (
                    Level::Warn,
                    "If `trialog recover` has undone a reassignment, these may be the only copies of their records: the broker deletes only what the in-sync replicas have",
                ),
                false => (
                    Level::Info,
                    "The broker deletes them once the in-sync replicas have confirmed their records",
                ),
            };
            note(
                level,
                format!(
                    "{replicas} reassigned to other brokers while this one was down. Each log stays as a -stray directory, for example {path} as {name}. {advice}"
                ),
            );
        }
        if let Some(Renamed { count, path, name }) = self.unknown {
            let others = match count {
                1 => String::new(),
                _ => format!(" In all, {count} such logs are renamed to -stray."),
            };
            note(
                Level::Warn,
                format!(
                    "{path} belongs to no topic in the metadata and is renamed to {name}.{others} If the topic was deleted, run `trialog cluster delete-strays --all`. Otherwise the node has the wrong metadata log: stop it, restore the right one, and rename the directory back"
                ),
            );
        }
    }
}
