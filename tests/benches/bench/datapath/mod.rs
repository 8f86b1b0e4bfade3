//! The data path beside a warmed Apache Kafka, in one table. docs/performance.md describes the method.
//!
//! All load comes from other programs, so the figures do not depend on how this one was compiled.

mod backlog;
mod clients;
mod cold_reads;
mod commits;
mod day;
mod delayed_file;
mod device;
mod instructions;
mod loads;
mod logins;
mod moves;
mod perf;
mod rates;
mod restart;
mod rows;
mod settings;
mod table;
mod target;
mod volume;

use self::rows::{Group, Row};
pub use self::settings::Settings;
pub use self::table::COLD;
use self::table::{Column, Table};
use self::target::Target;

/// Prints the table. Returns false if a row has failed.
pub fn run(settings: &Settings) -> bool {
    let table = &mut Table::begin(settings);
    for group in rows::GROUPS {
        measure_group(settings, table, group);
    }
    restart::add_rows(settings, table);
    day::add_rows(settings, table);
    instructions::add_rows(settings, table);
    eprintln!("It took {} s.", settings.elapsed().as_secs());
    table.is_complete()
}

/// The rows of a group share their nodes, so the JVMs stay warm.
fn measure_group(settings: &Settings, table: &mut Table, group: &Group) {
    let label = |row: &Row| format!("{} | {}", group.name, row.label(settings));
    let rows = group.rows.iter();
    let rows = Vec::from_iter(rows.filter(|row| settings.selects(&label(row), row.presence)));
    if rows.is_empty() {
        return;
    }
    let volumes = group.disk.mount(group.nodes);
    let mut targets = Target::both(settings, group, &volumes);
    for row in rows {
        table.add(&label(row), row.columns, |column: Column| {
            let all_pids = Vec::from_iter(targets.iter().flat_map(Target::pids));
            let target = targets.iter_mut().find(|it| it.kind() == column.kind());
            let target = target.expect("a target of each kind");
            target.prepare(all_pids);
            let partitions = settings.scaled(row.partitions);
            target.warm_sample(|target| row.load.sample(target, partitions, column))
        });
    }
}
