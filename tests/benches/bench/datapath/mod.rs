//! The data path beside a warmed Apache Kafka. docs/performance.md describes the tables and the method.
//!
//! All load comes from `trialog perf`, so the figures do not depend on how this program was compiled.

mod comparison;
mod device;
mod instructions;
mod journal_volume;
mod latency;
mod perf;
mod scale;
mod settings;
mod sustained;
mod table;
mod target;

use trialog_tests::cluster::NODES;

pub use self::comparison::COLUMNS as COMPARISON_COLUMNS;
pub use self::settings::Settings;
use self::settings::Subject;
use self::table::Tables;
use self::target::{Placement, Target};

/// Prints the tables. Returns false if a row failed or was skipped.
pub fn run(settings: &Settings) -> bool {
    let tables = &mut Tables::new(settings);
    if settings.selects(Subject::Disk) {
        sustained::disk(settings, tables);
    }
    if let Some(limited) = settings.limited_dir.clone().map(Placement::new) {
        if settings.selects(Subject::Limited) {
            comparison::on_limited_disk(settings, tables, &limited);
        }
        if let Some(volume) = &settings.journal_dir
            && settings.selects(Subject::JournalVolume)
        {
            journal_volume::table(settings, tables, &limited, volume);
        }
    }
    let local = Placement::new(std::env::temp_dir());
    let mut targets = Target::both(settings, 1, &local);
    if settings.selects(Subject::Local) {
        comparison::on_machine(settings, tables, &mut targets);
    }
    if settings.selects(Subject::Sustained) {
        sustained::table(
            settings,
            tables,
            &mut targets,
            "Sustained load",
            sustained::ONE_REPLICA,
        );
    }
    if settings.selects(Subject::Latency) {
        latency::table(settings, tables, &mut targets);
    }
    drop(targets);
    if settings.selects(Subject::Instructions) {
        instructions::table(settings, tables);
    }
    if settings.selects(Subject::Recovery) {
        scale::recovery(settings, tables);
    }
    if settings.selects(Subject::Idle) {
        scale::idle_partitions(settings, tables);
    }
    let mut targets = Target::both(settings, NODES, &local);
    if settings.selects(Subject::SustainedReplicas) {
        let title = "Sustained load on three replicas";
        sustained::table(
            settings,
            tables,
            &mut targets,
            title,
            sustained::THREE_REPLICAS,
        );
    }
    drop(targets);
    eprintln!("It took {} s.", settings.elapsed().as_secs());
    tables.is_complete()
}
