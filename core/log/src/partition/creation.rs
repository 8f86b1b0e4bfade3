//! Creates the directory and the first files of a new log.

use trialog_base::io::{Cx, DiskOp};
use trialog_base::mutate;
use trialog_wire::ids::{FileId, Offset, Uuid};

use super::contents::Contents;
use crate::disk::{Io, LogPlan, Step, files};
use crate::format::checkpoint::{PARTITION_METADATA, encode_partition_metadata};
use crate::format::names::{LOG, file_name, name, topic_marker};
use crate::format::truncation::{self, TruncationFile};
use crate::instrumentation::Mutant;

pub fn create_files(cx: &mut Cx<'_>, io: &mut Io, data: &Contents, segment: FileId) {
    let (metadata, marker) = (io.ops.new_file(), io.ops.new_file());
    let (folder, topic_id) = (data.folder(), data.identity.topic_id);
    // The contents must be durable before the file has its name: after a restart nothing would sync it.
    let temporary = name(format!("{PARTITION_METADATA}.tmp"));
    mutate!(cx.mutants, Mutant::TrustUnsyncedPartitionMetadata
        => let temporary = name(PARTITION_METADATA));
    let make_directory = DiskOp::MakeDir {
        parent: folder.root,
        name: name(data.identity.name()),
        dir: folder.handle,
    };
    let mut create = vec![
        folder.create(temporary.clone(), metadata),
        folder.create(file_name(Offset(0), LOG), segment),
    ];
    let mut write = vec![Step::write(
        metadata,
        0,
        encode_partition_metadata(topic_id),
    )];
    if topic_id != Uuid::METADATA_TOPIC {
        create.push(folder.create(topic_marker(topic_id), marker));
        write.push(Step::close(marker));
    }
    // The empty segment is synced by the round that covers its first batch.
    let sync = folder.sync_files(vec![metadata]);
    let mut stages = vec![vec![Step::new(make_directory)], create, write, vec![sync]];
    // Once `partition.metadata` exists, recovery compares the log with the journal. So the count that voids old entries comes first.
    if data.offsets.truncations > 0 {
        let file = TruncationFile {
            truncations: data.offsets.truncations,
            ..TruncationFile::default()
        };
        stages.extend(files::replace(
            cx,
            io,
            folder,
            truncation::FILE,
            file.encode(),
        ));
    }
    stages.extend([
        vec![folder.rename(temporary, name(PARTITION_METADATA))],
        folder.sync(cx.mutants),
        folder.parent().sync(cx.mutants),
    ]);
    mutate!(cx.mutants, Mutant::TrustNameOfNewLog => stages.pop());
    stages.push(vec![Step::close(metadata)]);
    data.run(cx, io, stages, LogPlan::Created);
}
