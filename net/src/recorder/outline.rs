//! The outline of an effect: its kind, its numbers, and digests of its redacted bytes. A recording stores one for each effect.

use std::fmt;

use trialog_base::io::{CloseWhy, DiskOp, Effect, Halt, Name, Token};
use trialog_base::work::Job;

use super::codec::{Item, Reader, Torn, Writer};
use super::digest::Digest;
use super::redact::Redactor;

/// Derives the type, its encoding, decoding and display from one table, so that a kind cannot be written without being readable.
macro_rules! outlines {
    ($($tag:literal => $kind:ident { $($field:ident),* })*) => {
        /// The parts of an effect that a replay compares.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Outline(Kind);

        #[derive(Clone, Debug, PartialEq, Eq)]
        enum Kind {
            $($kind { $($field: u64),* },)*
        }

        impl Item for Outline {
            fn put(&self, to: &mut Writer) {
                match self.0 {
                    $(Kind::$kind { $($field),* } => {
                        to.number($tag);
                        $(to.number($field);)*
                    })*
                }
            }

            #[deny(unreachable_patterns)]
            fn take(from: &mut Reader<'_>) -> Result<Outline, Torn> {
                match from.number()? {
                    $($tag => Ok(Outline(Kind::$kind { $($field: from.number()?),* })),)*
                    _ => Err(Torn),
                }
            }
        }

        impl fmt::Display for Outline {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self.0 {
                    $(Kind::$kind { $($field),* } => {
                        f.write_str(stringify!($kind))?;
                        $(show_field(f, stringify!($field), $field)?;)*
                    })*
                }
                Ok(())
            }
        }
    };
}

outlines! {
    0 => Connect { token, host_digest, port }
    1 => Send { conn, len, digest }
    2 => Pause { conn }
    3 => Resume { conn }
    4 => Close { conn, reason_digest }
    5 => FrameLimit { conn, limit }
    6 => Validate { token, len, rules_digest }
    7 => Scan { token, len }
    8 => FindTimestamp { token, len, target_digest, offset }
    9 => Halt { fatal }
    10 => MakeDir { token, parent, name_digest, dir }
    11 => OpenDir { token, parent, name_digest, dir }
    12 => CloseDir { token, dir }
    13 => RemoveDir { token, parent, name_digest }
    14 => List { token, dir, after_digest, limit }
    15 => Create { token, dir, name_digest, file }
    16 => Open { token, dir, name_digest, file }
    17 => CloseFile { token, file }
    18 => Rename { token, dir, from_digest, to_digest }
    19 => Unlink { token, dir, name_digest }
    20 => SyncDir { token, dir }
    21 => Write { token, file, at, len, digest }
    22 => Read { token, file, at, len }
    23 => Truncate { token, file, len }
    24 => Allocate { token, file, len }
    25 => Sync { token, root, files, files_digest }
    26 => Unpack { token, len }
    27 => MapKeys { token, len, batches_digest }
    28 => Clean { token, len, rules_digest }
    29 => SetModified { token, file, time }
    30 => WriteSynced { token, file, at, len, digest }
    31 => ListBatches { token, len }
    32 => DeadLetters { token, len, letters_digest }
    33 => ScanEach { token, blocks, len }
    34 => PlanMoves { token, partitions, conditions_digest }
    35 => Spill { conn }
    36 => SyncFileSystem { token, root, logs }
    37 => MatchKeys { token, len, batches_digest }
    40 => Sasl { conn, role_digest, len }
    41 => Object { token, key_digest, operation_digest, len }
}

impl Outline {
    /// Must be called for every effect, in order: `redactor` tracks them.
    pub(super) fn of(effect: &Effect, redactor: &mut Redactor) -> Outline {
        Outline(match effect {
            Effect::Connect {
                token, host, port, ..
            } => Kind::Connect {
                token: pack(*token),
                host_digest: Digest::of(host),
                port: u64::from(*port),
            },
            Effect::Send { conn, parts } => Kind::Send {
                conn: conn.0,
                len: parts.len() as u64,
                digest: Digest::of(redactor.sent(*conn, parts)),
            },
            Effect::Spill { conn } => Kind::Spill { conn: conn.0 },
            Effect::Pause { conn } => Kind::Pause { conn: conn.0 },
            Effect::Resume { conn } => Kind::Resume { conn: conn.0 },
            Effect::Close { conn, why } => Kind::Close {
                conn: conn.0,
                reason_digest: match why {
                    // A redacted request fails to decode at another byte.
                    CloseWhy::Malformed(_) => 0,
                    why => debug_digest(why),
                },
            },
            Effect::FrameLimit { conn, limit } => Kind::FrameLimit {
                conn: conn.0,
                limit: u64::from(*limit),
            },
            Effect::Work { token, job } => of_job(pack(*token), job),
            Effect::Sasl { conn, role, step } => Kind::Sasl {
                conn: conn.0,
                role_digest: debug_digest(role),
                len: step.token.0.len() as u64,
            },
            Effect::Object { token, request } => {
                redactor.requested(*token, &request.key);
                let (operation, len) = request.op.summary();
                Kind::Object {
                    token: pack(*token),
                    key_digest: Digest::of(&request.key),
                    operation_digest: Digest::of(operation),
                    len,
                }
            }
            Effect::Halt { halt } => Kind::Halt {
                fatal: u64::from(*halt != Halt::Clean),
            },
            Effect::Disk { token, op, .. } => {
                redactor.submitted(*token, op);
                of_disk(pack(*token), op, redactor)
            }
        })
    }
}

fn of_job(token: u64, job: &Job) -> Kind {
    match job {
        Job::Validate { records, rules } => Kind::Validate {
            token,
            len: records.len() as u64,
            rules_digest: debug_digest(rules),
        },
        Job::Scan { block } | Job::SkipCorruption { block, .. } => Kind::Scan {
            token,
            len: block.len() as u64,
        },
        Job::ScanEach(blocks) => Kind::ScanEach {
            token,
            blocks: blocks.len() as u64,
            len: blocks.iter().map(|block| block.len() as u64).sum(),
        },
        Job::Unpack { block } => Kind::Unpack {
            token,
            len: block.len() as u64,
        },
        Job::ListBatches(parts) => Kind::ListBatches {
            token,
            len: parts.len() as u64,
        },
        Job::DeadLetters(job) => Kind::DeadLetters {
            token,
            len: job.originals.len() as u64,
            letters_digest: debug_digest(&job.letters),
        },
        Job::PlanMoves(cluster) => Kind::PlanMoves {
            token,
            partitions: cluster.partitions.len() as u64,
            conditions_digest: debug_digest(&cluster.conditions),
        },
        Job::MapKeys(job) => Kind::MapKeys {
            token,
            len: job.block.len() as u64,
            batches_digest: debug_digest(&job.batches),
        },
        Job::MatchKeys(job) => Kind::MatchKeys {
            token,
            len: job.block.len() as u64,
            batches_digest: debug_digest(&(&job.batches, &job.source, job.follows_hole)),
        },
        Job::Clean(job) => Kind::Clean {
            token,
            len: job.block.len() as u64,
            rules_digest: debug_digest(&(&job.rules, job.end)),
        },
        Job::FindTimestamp {
            block,
            target,
            from,
        } => Kind::FindTimestamp {
            token,
            len: block.len() as u64,
            target_digest: debug_digest(target),
            offset: from.0.cast_unsigned(),
        },
    }
}

fn of_disk(token: u64, op: &DiskOp, redactor: &Redactor) -> Kind {
    let digest = |name: &Name| Digest::of(name.as_str());
    match op {
        DiskOp::MakeDir { parent, name, dir } => Kind::MakeDir {
            token,
            parent: parent.0,
            name_digest: digest(name),
            dir: dir.0,
        },
        DiskOp::OpenDir { parent, name, dir } => Kind::OpenDir {
            token,
            parent: parent.0,
            name_digest: digest(name),
            dir: dir.0,
        },
        DiskOp::CloseDir { dir } => Kind::CloseDir { token, dir: dir.0 },
        DiskOp::RemoveDir { parent, name } => Kind::RemoveDir {
            token,
            parent: parent.0,
            name_digest: digest(name),
        },
        DiskOp::List { dir, after, limit } => Kind::List {
            token,
            dir: dir.0,
            after_digest: after.as_ref().map_or(0, digest),
            limit: u64::from(*limit),
        },
        DiskOp::Create { dir, name, file } => Kind::Create {
            token,
            dir: dir.0,
            name_digest: digest(name),
            file: file.0,
        },
        DiskOp::Open { dir, name, file } => Kind::Open {
            token,
            dir: dir.0,
            name_digest: digest(name),
            file: file.0,
        },
        DiskOp::Close { file } => Kind::CloseFile {
            token,
            file: file.0,
        },
        DiskOp::Rename { dir, from, to } => Kind::Rename {
            token,
            dir: dir.0,
            from_digest: digest(from),
            to_digest: digest(to),
        },
        DiskOp::Unlink { dir, name } => Kind::Unlink {
            token,
            dir: dir.0,
            name_digest: digest(name),
        },
        DiskOp::SyncDir { dir } => Kind::SyncDir { token, dir: dir.0 },
        DiskOp::SyncFileSystem { root, logs } => Kind::SyncFileSystem {
            token,
            root: root.0,
            logs: u64::from(*logs),
        },
        DiskOp::Write { file, at, data } => Kind::Write {
            token,
            file: file.0,
            at: *at,
            len: data.len() as u64,
            digest: Digest::of(redactor.written(*file, data)),
        },
        DiskOp::WriteSynced { file, at, data } => Kind::WriteSynced {
            token,
            file: file.0,
            at: *at,
            len: data.len() as u64,
            digest: Digest::of(redactor.written(*file, data)),
        },
        DiskOp::Read { file, at, len, .. } => Kind::Read {
            token,
            file: file.0,
            at: *at,
            len: u64::from(*len),
        },
        DiskOp::Truncate { file, len } => Kind::Truncate {
            token,
            file: file.0,
            len: *len,
        },
        DiskOp::Allocate { file, len } => Kind::Allocate {
            token,
            file: file.0,
            len: *len,
        },
        DiskOp::SetModified { file, time } => Kind::SetModified {
            token,
            file: file.0,
            time: time.0.cast_unsigned(),
        },
        DiskOp::Sync { root, files } => Kind::Sync {
            token,
            root: root.0,
            files: files.len() as u64,
            files_digest: debug_digest(files),
        },
    }
}

fn pack(token: Token) -> u64 {
    (token.component as u64) << 60 ^ (u64::from(token.slot) << 32) ^ u64::from(token.generation)
}

fn debug_digest(value: &impl fmt::Debug) -> u64 {
    Digest::of(format!("{value:?}"))
}

fn show_field(f: &mut fmt::Formatter<'_>, name: &str, value: u64) -> fmt::Result {
    if name == "token" {
        let (owner, slot, generation) = (value >> 60, (value >> 32) & 0x0fff_ffff, value as u32);
        write!(f, " token {owner}/{slot}/{generation}")
    } else if name.ends_with("digest") {
        write!(f, " {name} {value:016x}")
    } else {
        write!(f, " {name} {value}")
    }
}
