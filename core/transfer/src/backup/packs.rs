//! Reads the extents of a pack, from the pack itself or from its rest.
//!
//! Indexes never change, so a repair or an expiry cannot move an extent. They write `NAME.rest`
//! instead, which lists its own extents. Its first line is `trialog-backup 2 rest LENGTH`. An index
//! of that length follows, whose positions count from its end.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use trialog_wire::Parts;
use trialog_wire::batch::crc32c;

use super::catalog;
use super::format::{
    Document, ENTIRE, Extent, HistoryId, Index, OBJECT_BYTES_MAX, Pack, split_line,
};
use crate::Run;
use crate::io::{Found, Result, Store, Unusable};

pub const REST_SUFFIX: &str = ".rest";
const REST_PREFIX: &str = "trialog-backup 2 rest ";
/// Enough for the index of nearly every rest.
const REST_INDEX_BYTES: u64 = 64 << 10;

/// The contents of a rest.
pub type Runs = BTreeMap<HistoryId, Run>;

pub fn rest_key(name: &str) -> String {
    Pack::key(name) + REST_SUFFIX
}

/// Announces a [`load`].
pub fn prefetch(store: &mut dyn Store, pack: &Pack) {
    if pack.listed_bytes() > 0 {
        store.prefetch(&Pack::key(&pack.name), span(pack));
    }
}

/// The run of each listed extent. After an expiry, it may begin later than its extent.
pub fn load(store: &mut dyn Store, pack: &Pack) -> Result<Vec<Found<Run>>> {
    let span = span(pack);
    let part = if pack.listed_bytes() > 0 {
        store.read(&Pack::key(&pack.name), span.clone())?
    } else {
        Ok(Bytes::new())
    };
    let mut runs = Vec::from_iter(
        pack.extents
            .iter()
            .map(|extent| slice(&part, span.start, extent)),
    );
    if runs.iter().all(Found::is_ok) {
        return Ok(runs);
    }
    let rest = read_rest(store, &pack.name)?;
    for (extent, run) in pack.extents.iter().zip(&mut runs) {
        match &rest {
            Ok(rest) if run.is_err() => {
                if let Some(found) = rest
                    .get(&extent.history)
                    .filter(|found| found.to == extent.to)
                {
                    *run = Ok(found.clone());
                }
            }
            Err(why @ Unusable::Unreadable(_)) if run.is_err() => *run = Err(why.clone()),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(runs)
}

/// As [`load`], for a reader of `point` that must not take an outage for damage.
pub fn load_despite_outage(
    store: &mut dyn Store,
    point: u64,
    pack: &Pack,
) -> Result<Vec<Found<Run>>> {
    catalog::read_despite_outage(
        store,
        point,
        |store| load(store, pack),
        |runs| runs.iter().any(catalog::is_unreadable),
    )
}

/// The intact extents of a rest.
pub fn read_rest(store: &mut dyn Store, name: &str) -> Result<Found<Runs>> {
    Ok(store.read(&rest_key(name), ENTIRE)?.and_then(|object| {
        let (pack, at) = rest_index(&object)?;
        let data = Ok(object.slice(at..));
        let runs = pack.extents.iter();
        Ok(runs
            .filter_map(|extent| Some((extent.history, slice(&data, 0, extent).ok()?)))
            .collect())
    }))
}

/// The extents and the size of a rest, if its first bytes show them.
pub fn describe_rest(store: &mut dyn Store, name: &str) -> Result<Option<Pack>> {
    let head = store.read(&rest_key(name), 0..REST_INDEX_BYTES)?;
    let found = head.and_then(|head| rest_index(&head)).ok();
    Ok(found.map(|(pack, at)| Pack {
        bytes: pack.bytes + at as u64,
        ..pack
    }))
}

pub fn encode_rest(name: &str, runs: &Runs) -> Result<Parts> {
    let mut data = Parts::new();
    let pack = append(name.to_owned(), 0, &mut data, runs);
    let index = Index {
        backup_id: String::new(),
        packs: vec![pack],
    };
    let index = index.encode()?;
    let mut object = Parts::from(format!("{REST_PREFIX}{}\n", index.len()).into_bytes());
    object.push(index.into());
    object.append(data);
    Ok(object)
}

/// Appends the runs to an object, and describes it.
pub fn append(name: String, class: u8, data: &mut Parts, runs: &Runs) -> Pack {
    let size = |len: usize| u32::try_from(len).expect("an object is far below 4 GiB");
    let extents = runs.iter().map(|(history, run)| {
        let at = size(data.len());
        data.push(run.batches.clone());
        Extent {
            history: *history,
            from: run.from,
            to: run.to,
            at,
            len: size(run.batches.len()),
            crc: crc32c(&run.batches),
        }
    });
    let extents = extents.collect();
    Pack {
        name,
        extents,
        bytes: data.len() as u64,
        class,
    }
}

/// The index of a rest, and where its batches begin.
fn rest_index(object: &[u8]) -> Found<(Pack, usize)> {
    let (line, body) = split_line(object);
    let len = line
        .strip_prefix(REST_PREFIX)
        .and_then(|len| len.trim_end().parse().ok());
    let index = len.and_then(|len: usize| body.get(..len));
    let index = index.ok_or_else(|| Unusable::damaged("its header is wrong"))?;
    let pack = Index::decode(index)?.packs.pop();
    let pack = pack.ok_or_else(|| Unusable::damaged("its index is empty"))?;
    Ok((pack, line.len() + index.len()))
}

/// The bytes from the first to the last listed extent.
fn span(pack: &Pack) -> Range<u64> {
    let ranges = pack.extents.iter().map(Extent::bytes);
    let start = ranges.clone().map(|range| range.start).min().unwrap_or(0);
    let end = ranges.map(|range| range.end).max().unwrap_or(0);
    start..end.min(start + OBJECT_BYTES_MAX)
}

/// The run of `extent` in a part of its object that starts at byte `at`.
fn slice(part: &Found<Bytes>, at: u64, extent: &Extent) -> Found<Run> {
    let range = extent.bytes();
    let range = (range.start - at) as usize..(range.end - at) as usize;
    let batches = match part {
        _ if range.is_empty() => Bytes::new(),
        Err(why) => return Err(why.clone()),
        Ok(part) if range.end > part.len() => {
            return Err(Unusable::Damaged("is truncated".to_owned()));
        }
        Ok(part) => part.slice(range),
    };
    if crc32c(&batches) != extent.crc {
        return Err(Unusable::damaged("a checksum is wrong"));
    }
    Ok(Run {
        from: extent.from,
        to: extent.to,
        batches,
    })
}
