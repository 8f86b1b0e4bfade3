//! Builds the stages that write small files.

use bytes::Bytes;
use trialog_base::io::{Cx, DiskOp, Name};
use trialog_wire::ids::FileId;

use super::file_reads::CHUNK;
use super::io::Io;
use super::step::{Folder, Stage, Step};
use crate::format::names::name;

/// Creates the files, in place of any existing ones, and syncs their contents but not their directory entries.
pub fn write(io: &mut Io, folder: Folder, files: Vec<(Name, Bytes)>) -> Vec<Stage> {
    let (mut create, mut write, mut ids) = (Vec::new(), Vec::new(), Vec::new());
    for (name, content) in files {
        let file = io.ops.new_file();
        create.extend([
            folder.unlink(name.clone()),
            folder.create(name, file).scoped(),
        ]);
        write.extend(write_chunks(file, 0, content));
        ids.push(file);
    }

    let sync = (!ids.is_empty()).then(|| folder.sync_files(ids));
    vec![create, write, Vec::from_iter(sync)]
}

/// Writes `content` at `position`, in operations of bounded size.
pub fn write_chunks(file: FileId, position: u64, content: Bytes) -> impl Iterator<Item = Step> {
    (0..content.len()).step_by(CHUNK as usize).map(move |at| {
        let end = content.len().min(at + CHUNK as usize);
        Step::write(file, position + at as u64, content.slice(at..end))
    })
}

/// Opens an existing file until the plan ends.
pub fn open(io: &mut Io, folder: Folder, name: Name) -> (FileId, Step) {
    let file = io.ops.new_file();
    (file, Step::new(folder.open(name, file)).scoped())
}

/// The two stages that open a file until the plan ends, and create it if it is missing.
pub fn open_or_create(io: &mut Io, folder: Folder, name: Name) -> (FileId, [Step; 2]) {
    let create = folder.create(name.clone(), io.ops.new_file()).if_exists();
    let file = io.ops.new_file();
    (
        file,
        [create, Step::new(folder.open(name, file))].map(Step::scoped),
    )
}

/// Replaces each file atomically and durably: writes a temporary file, syncs it, renames it, and syncs the directory.
pub fn replace_all(
    cx: &mut Cx<'_>,
    io: &mut Io,
    folder: Folder,
    mut files: Vec<(Name, Bytes)>,
) -> Vec<Stage> {
    let mut rename = Vec::new();
    for (file, _) in &mut files {
        let temporary = name(format!("{file}.tmp"));
        rename.push(folder.rename(temporary.clone(), std::mem::replace(file, temporary)));
    }
    let mut stages = write(io, folder, files);
    stages.extend([rename, folder.sync(cx.mutants)]);
    stages
}

/// [`replace_all`] for one file.
pub fn replace(
    cx: &mut Cx<'_>,
    io: &mut Io,
    folder: Folder,
    file: &str,
    content: Bytes,
) -> Vec<Stage> {
    replace_all(cx, io, folder, vec![(name(file), content)])
}

/// `stages` without those that sync files. Only mutants call this.
pub fn without_file_syncs(stages: &[Stage]) -> Vec<Stage> {
    let is_sync = |step: &Step| matches!(step.op, DiskOp::Sync { .. });
    let kept = stages.iter().filter(|stage| !stage.iter().any(is_sync));
    kept.cloned().collect()
}
