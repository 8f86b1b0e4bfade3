//! A node's environment in the benchmarks: its boot parameters, and a disk that keeps all of a small file and the beginning of a large one.

use std::collections::BTreeSet;

use trialog_base::config::Config;
use trialog_base::io::{Boot, DiskDone, DiskError, DiskOp, ListenerBoot, LogDirBoot};
use trialog_format::Format;
use trialog_wire::ids::{DirId, FileId, Uuid};

/// The log directories: how the node knows them, what it calls them, where they are here.
const ROOTS: [(DirId, &str, &str); 2] = [(DirId(1), "/d", "d"), (DirId(2), "/e", "e")];

/// So many bytes of a file are kept.
const KEPT: u64 = 32 << 20;

/// The test disk, without the writes that would fill the memory.
pub struct Disk {
    files: trialog_test_disk::Disk,
    /// The handles that this process has opened in the second log directory.
    second_dirs: BTreeSet<DirId>,
    second_files: BTreeSet<FileId>,
    /// Files of more than 64 KiB lose what is beyond.
    pub forgetful: bool,
    /// The second log directory can be written no more.
    pub second_fails: bool,
}

/// The boot parameters of a node with `config`.
pub fn boot(config: &Config) -> Boot {
    let roots = ROOTS.iter().take(config.log_dirs().len());
    Boot {
        boot_id: [1; 16],
        journal_dir: None,
        log_dirs: roots
            .map(|(dir, path, _)| LogDirBoot {
                dir: *dir,
                path: (*path).to_owned(),
                fingerprint: 0,
                created_ns: 0,
                copied: false,
            })
            .collect(),
        listeners: vec![ListenerBoot {
            name: "PLAINTEXT".to_owned(),
            host: "127.0.0.1".to_owned(),
            port: 9092,
        }],
    }
}

impl Disk {
    /// A disk that is formatted for `config`.
    pub fn formatted(config: &Config) -> Disk {
        let mut disk = trialog_test_disk::Disk::write_through(DirId(0));
        let ids = [Uuid([9; 16]), Uuid([10; 16])];
        let ids = &ids[..config.log_dirs().len()];
        let format = Format::new(config, "AAAAAAAAQACAAAAAAAAAAQ", ids);
        let files = format.files().expect("a good format");
        for ((dir, _, root), files) in ROOTS.iter().zip(files) {
            disk.add_root(root, *dir);
            for file in files {
                disk.put(&format!("{root}/{}", file.name), &file.content);
            }
        }
        Disk {
            files: disk,
            second_dirs: BTreeSet::new(),
            second_files: BTreeSet::new(),
            forgetful: false,
            second_fails: false,
        }
    }

    /// The process has ended: nothing is open but the log directories.
    pub fn close_all(&mut self) {
        self.files.close_all();
        self.second_dirs.clear();
        self.second_files.clear();
    }

    /// Carries an operation out.
    pub fn run(&mut self, op: DiskOp) -> Result<DiskDone, DiskError> {
        self.track_second_directory(&op);
        if let DiskOp::Write { file, at, .. } | DiskOp::WriteSynced { file, at, .. } = &op {
            if self.second_fails && self.second_files.contains(file) {
                return Err(DiskError::Failed);
            }
            let kept = if self.forgetful { 65_536 } else { KEPT };
            if *at >= kept {
                let is_synced = matches!(op, DiskOp::WriteSynced { .. });
                return Ok(if is_synced {
                    DiskDone::Synced
                } else {
                    DiskDone::Written
                });
            }
        }
        self.files.run(op)
    }

    fn track_second_directory(&mut self, op: &DiskOp) {
        let is_second = |dir: &DirId| *dir == ROOTS[1].0 || self.second_dirs.contains(dir);
        if let DiskOp::MakeDir { parent, dir, .. } | DiskOp::OpenDir { parent, dir, .. } = op
            && is_second(parent)
        {
            self.second_dirs.insert(*dir);
        } else if let DiskOp::Create { dir, file, .. } | DiskOp::Open { dir, file, .. } = op
            && is_second(dir)
        {
            self.second_files.insert(*file);
        }
    }
}
