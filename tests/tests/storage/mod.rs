//! Power loss, damaged files, and full or stalled disks. Most of these tests mount a file system.

mod cleaner;
mod conformance;
mod corrupt_batch;
mod crashfs;
mod damage;
mod disk_full;
mod filled_disks;
mod flush_settings;
mod ignored_case;
mod journal_damage;
mod journal_volume;
mod outliving_write;
mod power;
mod power_loop;
mod stalled_directory;
mod stalled_disk;
mod stalled_start;
mod status_disks;
