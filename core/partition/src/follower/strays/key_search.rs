//! Proves that compaction has removed the records that the witnesses lack of a stray's segment.
//!
//! No batch shows whether compaction has removed it, or a last replica has lost it before all
//! witnesses copied that replica. Only the keys do: see [`MissingRecords`]. For example:
//!
//! 1. The segment has `a=1`, `b=1` and `c=1`, and a witness has none of them. Jobs collect the keys.
//! 2. At the end of the segment, or when the keys fill their memory, each witness is read from the
//!    first of those offsets. All have a later `a=2`.
//! 3. The stray's later segments are read. One has a tombstone for `b`.
//! 4. The witnesses confirm its leader epoch, so that tombstone was committed.
//! 5. Nothing explains `c=1`, so the segment stays. A tombstone that was written after the stray
//!    was set aside and has expired since looks the same as a loss.

use std::collections::BTreeSet;

use bytes::Bytes;
use trialog_base::work::Scanned;
use trialog_base::work::clean::{KeySource, MatchKeys, Matched, MissingRecords, WitnessBlock};
use trialog_log::Excerpt;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::{LeaderEpoch, Offset, ProducerId};

/// What a [`KeySearch`] needs next. An index is that of a witness.
#[derive(Debug)]
pub enum Action {
    Run(Box<MatchKeys>),
    /// A fetch of committed records.
    Fetch(usize, Offset),
    /// The witness must confirm that this epoch reaches this offset in its log.
    CheckEpoch(usize, Offset, LeaderEpoch),
    ReadNextExcerpt,
    ReadNextSegment,
    /// Everything in the segment is explained.
    Delete,
    /// Everything below this offset of the current excerpt is explained.
    KeepFrom(Offset),
    /// Nothing explains the record at this offset.
    Keep(Offset),
    /// The same, and the segment's remaining keys do not fit into the memory.
    GiveUp(Offset),
}

/// The response to [`Action::Fetch`].
#[derive(Clone, Debug)]
pub struct Fetched {
    pub records: Bytes,
    /// The first offset and the producer of each aborted transaction.
    pub aborted: BTreeSet<(Offset, ProducerId)>,
    pub last_stable_offset: Offset,
}

#[derive(Clone, Debug)]
pub struct KeySearch {
    phase: Phase,
    /// The result of the last job. Its records are empty while the next job has them.
    matched: Matched,
    /// The highest log start that a witness has reported. No search begins below it.
    log_start: Offset,
    /// The stray has had a hole since the last job.
    follows_hole: bool,
    witnesses: usize,
}

#[derive(Clone, Debug)]
enum Phase {
    /// The segment's next excerpt or its end is awaited.
    Idle,
    Collecting(Collection),
    Searching(WitnessSearch),
    LookingAhead(LookAhead),
    /// A witness checks the epoch of what the later segments have explained.
    Confirming {
        witness: usize,
        end: Offset,
        epoch: LeaderEpoch,
        first: Offset,
    },
}

/// The batches of an excerpt whose keys are collected.
#[derive(Clone, Debug)]
struct Collection {
    block: Bytes,
    /// The position and the last offset of each batch.
    batches: Vec<(u32, Offset)>,
    from: Offset,
    is_expired: bool,
    lacking_markers: BTreeSet<Offset>,
    /// The witnesses have another history from here on.
    held_below: Option<Offset>,
}

#[derive(Clone, Debug)]
struct WitnessSearch {
    witness: usize,
    /// The end of what it has returned.
    cursor: Offset,
    /// Its last stable offset in the first response. A busy log must not make the search endless.
    end: Option<Offset>,
    /// Its last response, until it is scanned.
    fetched: Option<Fetched>,
    cause: Cause,
}

/// Why the witnesses are searched, which decides what follows.
#[derive(Clone, Debug)]
enum Cause {
    MemoryFull(Collection),
    HeldBelow(Offset),
    SegmentEnd { has_later: bool },
}

#[derive(Clone, Copy, Debug)]
struct LookAhead {
    /// The first record that the witnesses have not explained.
    first: Offset,
    /// That of the current excerpt.
    epoch: LeaderEpoch,
}

impl KeySearch {
    pub fn new(missing: MissingRecords, witnesses: usize) -> KeySearch {
        KeySearch {
            phase: Phase::Idle,
            matched: Matched {
                missing,
                ..Matched::default()
            },
            log_start: Offset(0),
            follows_hole: false,
            witnesses,
        }
    }

    pub fn note_log_start(&mut self, start: Offset) {
        self.log_start = self.log_start.max(start);
    }

    /// Whether the excerpts are those of later segments, for [`KeySearch::on_later_excerpt`].
    pub fn is_looking_ahead(&self) -> bool {
        matches!(self.phase, Phase::LookingAhead(_))
    }

    /// The witnesses hold an excerpt, or only its part below an offset, except for the batches
    /// whose base offsets are `lacking`.
    pub fn on_excerpt_compared(
        &mut self,
        excerpt: &Excerpt,
        lacking: &BTreeSet<Offset>,
        is_expired: bool,
        held_below: Option<Offset>,
    ) -> Action {
        assert!(matches!(self.phase, Phase::Idle), "an excerpt is released");
        self.follows_hole |= excerpt.follows_hole;
        let is_relevant = !lacking.is_empty() || self.matched.first.is_some();
        let batches = select(excerpt, |header| {
            is_relevant && (header.is_control() || lacking.contains(&header.base_offset))
        });
        let markers = excerpt.batches.iter().filter(|header| header.is_control());
        let markers = markers.map(|header| header.base_offset);
        self.collect(Collection {
            lacking_markers: markers.filter(|base| lacking.contains(base)).collect(),
            block: excerpt.block.clone(),
            batches,
            from: excerpt.offsets.start,
            is_expired,
            held_below,
        })
    }

    pub fn on_later_excerpt(&mut self, excerpt: &Excerpt) -> Action {
        self.follows_hole |= excerpt.follows_hole;
        let batches = select(excerpt, |_| true);
        let (Phase::LookingAhead(look_ahead), Some(first)) =
            (&mut self.phase, excerpt.batches.first())
        else {
            return Action::ReadNextExcerpt;
        };
        look_ahead.epoch = first.leader_epoch;
        let positions = batches.into_iter().map(|(position, _)| position).collect();
        self.run(excerpt.block.clone(), positions, KeySource::LaterSegment)
    }

    pub fn on_segment_end(&mut self, has_later: bool) -> Action {
        match self.phase {
            Phase::Idle => self.search(0, Cause::SegmentEnd { has_later }),
            Phase::LookingAhead(_) if has_later => Action::ReadNextSegment,
            Phase::LookingAhead(look_ahead) => {
                Action::Keep(self.matched.first.unwrap_or(look_ahead.first))
            }
            _ => unreachable!("no excerpt was released while {:?}", self.phase),
        }
    }

    pub fn on_matched(&mut self, matched: Matched) -> Action {
        self.matched = matched;
        let matched = &self.matched;
        match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Collecting(mut collection) => {
                if let Some(offset) = matched.full_at {
                    collection.from = offset;
                    collection.batches.retain(|(_, last)| *last >= offset);
                    return self.search(0, Cause::MemoryFull(collection));
                }
                collection.batches.clear();
                self.collect(collection)
            }
            Phase::Searching(mut search) => match matched.resume_from {
                Some(first) if Some(search.cursor) < search.end => {
                    search.cursor = search.cursor.max(first);
                    self.fetch(search)
                }
                _ => self.search(search.witness + 1, search.cause),
            },
            Phase::LookingAhead(look_ahead) => match (matched.first, matched.explained_until) {
                (None, Some(end)) => self.confirm(0, end, look_ahead.epoch, look_ahead.first),
                _ => {
                    self.phase = Phase::LookingAhead(look_ahead);
                    Action::ReadNextExcerpt
                }
            },
            phase => unreachable!("no job runs while {phase:?}"),
        }
    }

    /// The records must then be scanned, for [`KeySearch::on_scanned`].
    pub fn on_fetched(&mut self, fetched: Fetched) {
        self.witness_search().fetched = Some(fetched);
    }

    /// The witness has no committed record at the offset of the last fetch, or after it.
    pub fn on_end_reached(&mut self) -> Action {
        let search = self.witness_search().clone();
        self.search(search.witness + 1, search.cause)
    }

    /// `None` if the batches are corrupt, or show nothing new.
    pub fn on_scanned(&mut self, scanned: &Scanned) -> Option<Action> {
        let witnesses = self.witnesses;
        let search = self.witness_search();
        let fetched = search.fetched.take().expect("its records were scanned");
        let end = scanned.batches.last()?.header.next_offset();
        if end <= search.cursor || scanned.batches.iter().any(|batch| !batch.crc_holds) {
            return None;
        }
        search.cursor = end;
        let source = KeySource::Witness(WitnessBlock {
            index: u8::try_from(search.witness).ok()?,
            is_last: search.witness + 1 == witnesses,
            is_first_block: search.end.is_none(),
            aborted: fetched.aborted,
        });
        search.end.get_or_insert(fetched.last_stable_offset);
        let batches = scanned.batches.iter().map(|batch| batch.at).collect();
        Some(self.run(fetched.records, batches, source))
    }

    /// The result of an [`Action::CheckEpoch`].
    pub fn on_epoch_checked(&mut self, agrees: bool) -> Action {
        match self.phase {
            Phase::Confirming { first, .. } if !agrees => Action::Keep(first),
            Phase::Confirming {
                witness,
                end,
                epoch,
                first,
            } => self.confirm(witness + 1, end, epoch, first),
            _ => unreachable!("no epoch is checked while {:?}", self.phase),
        }
    }

    fn collect(&mut self, collection: Collection) -> Action {
        if collection.batches.is_empty() {
            self.phase = Phase::Idle;
            return match collection.held_below {
                Some(offset) => self.search(0, Cause::HeldBelow(offset)),
                None => Action::ReadNextExcerpt,
            };
        }
        let source = KeySource::Segment {
            from: collection.from,
            is_expired: collection.is_expired,
            lacking_markers: collection.lacking_markers.clone(),
        };
        let positions = collection.batches.iter().map(|(position, _)| *position);
        let action = self.run(collection.block.clone(), positions.collect(), source);
        self.phase = Phase::Collecting(collection);
        action
    }

    /// Searches `witness` and those after it, unless everything is explained.
    fn search(&mut self, witness: usize, cause: Cause) -> Action {
        if let Some(from) = self
            .matched
            .search_from
            .filter(|_| witness < self.witnesses)
        {
            return self.fetch(WitnessSearch {
                witness,
                cursor: from.max(self.log_start),
                end: None,
                fetched: None,
                cause,
            });
        }
        match (self.matched.first, cause) {
            // Too few new keys would fit before each further search.
            (Some(first), Cause::MemoryFull(_)) if self.matched.is_half_full => {
                Action::GiveUp(first)
            }
            (_, Cause::MemoryFull(collection)) => self.collect(collection),
            (None, Cause::HeldBelow(offset)) => Action::KeepFrom(offset),
            (None, Cause::SegmentEnd { .. }) => Action::Delete,
            (Some(first), Cause::SegmentEnd { has_later: true }) => {
                let epoch = LeaderEpoch::NONE;
                self.phase = Phase::LookingAhead(LookAhead { first, epoch });
                Action::ReadNextSegment
            }
            (Some(first), Cause::HeldBelow(_) | Cause::SegmentEnd { .. }) => Action::Keep(first),
        }
    }

    fn fetch(&mut self, search: WitnessSearch) -> Action {
        let action = Action::Fetch(search.witness, search.cursor);
        self.phase = Phase::Searching(search);
        action
    }

    fn confirm(
        &mut self,
        witness: usize,
        end: Offset,
        epoch: LeaderEpoch,
        first: Offset,
    ) -> Action {
        if witness == self.witnesses {
            return Action::Delete;
        }
        self.phase = Phase::Confirming {
            witness,
            end,
            epoch,
            first,
        };
        Action::CheckEpoch(witness, end, epoch)
    }

    fn run(&mut self, block: Bytes, batches: Vec<u32>, source: KeySource) -> Action {
        Action::Run(Box::new(MatchKeys {
            block,
            batches,
            source,
            follows_hole: std::mem::take(&mut self.follows_hole),
            missing: std::mem::take(&mut self.matched.missing),
        }))
    }

    fn witness_search(&mut self) -> &mut WitnessSearch {
        match &mut self.phase {
            Phase::Searching(search) => search,
            phase => unreachable!("no witness is searched while {phase:?}"),
        }
    }
}

/// The position and the last offset of some batches of an excerpt.
fn select(excerpt: &Excerpt, is_selected: impl Fn(&BatchHeader) -> bool) -> Vec<(u32, Offset)> {
    let mut position = 0;
    let batches = excerpt.batches.iter().filter_map(|header| {
        let start = position;
        position += header.size() as u32;
        is_selected(header).then(|| (start, header.last_offset()))
    });
    batches.collect()
}
