//! `trialog-remote-N`: the replay of one partition of the metadata topic up to an offset. It only shortens a start, so it is safe to delete.

use bytes::Bytes;
use bytes::{Buf, BufMut};
use trialog_base::io::Name;
use trialog_base::time::Instant;
use trialog_wire::batch::crc32c;
use trialog_wire::ids::{LeaderEpoch, Offset, PartitionIndex, Uuid};

use crate::binding::{STAMP_SHARD, Stamps};
use crate::catalog::Catalog;
use crate::segment::{Segment, State};

/// A node replays the partition in place of a snapshot of another version.
const VERSION: u16 = 3;

pub fn name(shard: usize) -> Name {
    trialog_log::format::names::name(format!("trialog-remote-{shard}"))
}

/// Format: version, id of the metadata topic, next offset, the stamps, the partitions with
/// their segments, CRC.
pub fn encode(catalog: &Catalog, topic: Uuid, shard: usize, next: Offset) -> Bytes {
    let mut file = Vec::new();
    file.put_u16(VERSION);
    file.put_slice(&topic.0);
    file.put_i64(next.0);
    if shard == STAMP_SHARD {
        catalog.stamps.encode(&mut file);
    }
    for ((id, index), log) in catalog.logs.iter().filter(|(_, log)| log.shard == shard) {
        file.put_slice(&id.0);
        file.put_i32(index.0);
        file.put_u32(log.topic.as_bytes().len() as u32);
        file.put_slice(log.topic.as_bytes());
        file.put_i64(log.deleted_end.0);
        file.put_u8(log.is_deleted.into());
        file.put_u32(log.segments().len() as u32);
        for segment in log.segments() {
            file.put_slice(&segment.id.0);
            file.put_i64(segment.start.0);
            file.put_i64(segment.end.0);
            file.put_u32(segment.size);
            file.put_i64(segment.max_timestamp);
            file.put_i64(segment.arrival_ms);
            file.put_i8(segment.state as i8);
            file.put_u32(segment.epochs.len() as u32);
            for (epoch, start) in &segment.epochs {
                file.put_i32(epoch.0);
                file.put_i64(start.0);
            }
        }
    }
    file.put_u32(crc32c(&file));
    file.into()
}

/// The partitions and the next offset; `None` if the file is damaged, or belongs to another version or metadata topic.
pub fn decode(file: &[u8], topic: Uuid, shard: usize, now: Instant) -> Option<(Catalog, Offset)> {
    let (mut body, crc) = file.split_last_chunk()?;
    let body = &mut body;
    if crc32c(body) != u32::from_be_bytes(*crc)
        || body.try_get_u16().ok()? != VERSION
        || uuid(body)? != topic
    {
        return None;
    }
    let (mut catalog, next) = (Catalog::default(), offset(body)?);
    if shard == STAMP_SHARD {
        catalog.stamps = Stamps::decode(body)?;
    }
    while !body.is_empty() {
        let log = catalog
            .logs
            .entry((uuid(body)?, PartitionIndex(body.try_get_i32().ok()?)))
            .or_default();
        let len = body.try_get_u32().ok()? as usize;
        log.topic = str::from_utf8(body.split_off(..len)?)
            .ok()?
            .to_owned()
            .into();
        (log.shard, log.deleted_end, log.is_deleted) =
            (shard, offset(body)?, body.try_get_u8().ok()? != 0);
        for _ in 0..body.try_get_u32().ok()? {
            log.insert(Segment {
                id: uuid(body)?,
                start: offset(body)?,
                end: offset(body)?,
                size: body.try_get_u32().ok()?,
                max_timestamp: body.try_get_i64().ok()?,
                arrival_ms: body.try_get_i64().ok()?,
                state: State::from_id(body.try_get_i8().ok()?)?,
                epochs: (0..body.try_get_u32().ok()?)
                    .map(|_| Some((LeaderEpoch(body.try_get_i32().ok()?), offset(body)?)))
                    .collect::<Option<_>>()?,
                since: now,
            });
        }
    }
    Some((catalog, next))
}

fn uuid(body: &mut &[u8]) -> Option<Uuid> {
    Some(Uuid(body.try_get_u128().ok()?.to_be_bytes()))
}

fn offset(body: &mut &[u8]) -> Option<Offset> {
    body.try_get_i64().ok().map(Offset)
}
