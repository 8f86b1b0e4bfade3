//! The sustained rate on a limited disk, with the journal on a second one.

use std::path::Path;

use super::comparison::with_final_sync;
use super::settings::Settings;
use super::table::Tables;
use super::target::{Placement, Target};

const RUN_SECONDS: f64 = 60.0;
/// The partitions and the node's MiB of each row.
const ROWS: [(u64, u64); 3] = [(12, 2048), (1_000, 2048), (1_000, 512)];

pub fn table(settings: &Settings, tables: &mut Tables, limited: &Placement, volume: &Path) {
    tables.begin(
        "A second volume",
        "Partitions | Memory, MiB | MB/s | p99 ms | Peak RSS MB",
    );
    for (partitions, mib) in ROWS
        .into_iter()
        .filter(|row| settings.selects_partitions(row.0))
    {
        let run = || {
            let journal = tempfile::tempdir_in(volume).expect("a temporary directory");
            let mut placement = limited.clone();
            placement.properties = vec![
                ("trialog.journal.dir", journal.path().display().to_string()),
                ("trialog.memory.bytes", (mib << 20).to_string()),
            ];
            let mut target = Target::both(settings, 1, &placement).remove(0);
            target.prepare(Vec::new());
            let topic = target.create_topic(settings.scaled(partitions));
            target.settle();
            let run = target.perf(&topic, &settings.durations(0.0, RUN_SECONDS));
            let rate = with_final_sync(run.stored_bytes() / 1e6, run.mb_per_second());
            vec![rate, run.latencies_ms()[1], run.usage.peak_rss_mb]
        };
        tables.row(&format!("{partitions} | {mib}"), || settings.medians(run));
    }
}
