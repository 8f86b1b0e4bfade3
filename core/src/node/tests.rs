//! End-to-end tests of a node: a client's frames go in and the broker's frames come out, over an in-memory disk.

mod acls;
mod altering;
mod audit;
mod batches;
mod clients;
mod cluster;
mod connections;
mod creation;
mod deletions;
mod describing;
mod durability;
mod events;
mod expiry;
mod fetch_sessions;
mod hostile;
mod new_logs;
mod offline;
mod offsets;
mod quotas;
mod replication;
mod rereads;
mod response_memory;
mod share_fetches;
mod strays;
mod wide_produce;
mod world;

use trialog_base::config::Config;
use trialog_format::Format;
use trialog_test_disk::Disk;
use trialog_wire::ids::Uuid;

/// Formats the log directory as `trialog format` does.
fn format(disk: &mut Disk, config: &Config) {
    let number = u8::try_from(config.node_id()).expect("a small one");
    format_as(disk, config, Uuid([8 + number; 16]));
}

/// The same, with this directory id.
fn format_as(disk: &mut Disk, config: &Config, directory: Uuid) {
    let directory_ids = [directory];
    let format = Format::new(config, "AAAAAAAAQACAAAAAAAAAAQ", &directory_ids);
    write_format(disk, &format);
}

fn write_format(disk: &mut Disk, format: &Format) {
    for file in format.files().expect("a good configuration").remove(0) {
        let dir = file.dir.map(|dir| format!("{dir}/")).unwrap_or_default();
        disk.put(&format!("{dir}{}", file.name), &file.content);
    }
}
