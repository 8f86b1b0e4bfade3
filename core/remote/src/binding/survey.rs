//! Looks in this broker's store for signs of the cluster other than the marker. It writes nothing.

use std::cmp::Reverse;

use trialog_base::object::{ObjectDone, ObjectError, ObjectOp};
use trialog_extension::report::store::Sample;

use super::Stamp;
use super::objects::{GET, Names, stamp_of};
use crate::catalog::Catalog;
use crate::checks::{Checks, is_conclusive};
use crate::consumer::Consumer;
use crate::context::Context;
use crate::layout::ObjectNames;

const SAMPLED_PARTITIONS: usize = 8;

pub struct Findings {
    /// No request has failed. Otherwise the other fields prove nothing.
    pub is_conclusive: bool,
    /// The store has denied every request.
    pub is_denied: bool,
    pub owner: Option<Stamp>,
    pub proposal: Option<Stamp>,
    pub sample: Sample,
}

#[derive(Clone, Debug)]
pub struct Survey {
    /// Reads the owner, the proposal, and the sizes of the sampled copies.
    checks: Checks,
    recorded_sizes: Vec<u32>,
}

impl Survey {
    /// `None` while the catalog may lack copies.
    pub fn start(ctx: &mut Context, consumer: &Consumer, names: &Names) -> Option<Survey> {
        (consumer.lagging(ctx) == 0 && ctx.is_connected).then_some(())?;
        let mut copies = Vec::from_iter(sample(&consumer.catalog));
        copies.dedup();
        let recorded_sizes = Vec::from_iter(copies.iter().map(|(_, size)| *size));
        let heads = copies.into_iter().map(|(key, _)| (key, ObjectOp::Head));
        let stamps = [(names.owner(), GET), (names.proposal(), GET)];
        let checks = Checks::start(ctx, stamps.into_iter().chain(heads));
        Some(Survey {
            checks,
            recorded_sizes,
        })
    }

    pub fn poll(&mut self, ctx: &mut Context) -> Option<Findings> {
        let results = self.checks.poll(ctx)?;
        let ([owner, proposal], heads) = results.split_first_chunk()?;
        let copies = heads.iter().zip(&self.recorded_sizes);
        let found = copies.filter(|(head, size)| **head == Ok(ObjectDone::Size((**size).into())));
        Some(Findings {
            is_conclusive: results.iter().all(is_conclusive),
            is_denied: results
                .iter()
                .all(|result| *result == Err(ObjectError::Denied)),
            owner: stamp_of(owner),
            proposal: stamp_of(proposal),
            sample: Sample {
                sampled: heads.len(),
                found: found.count(),
            },
        })
    }
}

/// The keys and sizes of the first and the last copy of the partitions with the newest records.
fn sample(catalog: &Catalog) -> impl Iterator<Item = (String, u32)> {
    let mut partitions = Vec::from_iter(catalog.logs.iter().filter_map(|(key, log)| {
        let finished = || log.segments().filter(|segment| segment.is_finished());
        Some((*key, log, [finished().next()?, finished().next_back()?]))
    }));
    partitions.sort_by_key(|(.., [_, last])| Reverse(last.max_timestamp));
    partitions.truncate(SAMPLED_PARTITIONS);
    partitions.into_iter().flat_map(|(key, log, copies)| {
        copies.map(|copy| (ObjectNames::new(&log.topic, key, copy).log(), copy.size))
    })
}
