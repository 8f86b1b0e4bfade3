//! `trialog-length-BASE-BYTES.deleted`: a [marker](super::marker_name) of the length of a closed segment.
//!
//! Without it, a lost segment would look like the work of retention, and a shortened one like that
//! of compaction. The marker is created after its segment is synced, and is durably removed before
//! anything deletes or replaces the segment.

use std::collections::BTreeMap;
use std::fmt;

use trialog_base::io::Name;
use trialog_wire::ids::Offset;

use super::marker_name::{MarkerName, Version};
use super::truncation::Target;

const NAME: MarkerName = MarkerName {
    infix: ".length-",
    prefix: "trialog-length-",
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LengthMarker {
    pub base: Offset,
    pub bytes: u64,
    version: Version,
}

/// A closed segment that contradicts its marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mismatch {
    pub marker: LengthMarker,
    /// `None` if the segment is missing.
    pub found_bytes: Option<u64>,
    /// The base of the next segment that exists.
    pub next_base: Option<Offset>,
}

impl LengthMarker {
    pub fn new(base: Offset, bytes: u64) -> LengthMarker {
        LengthMarker {
            base,
            bytes,
            version: Version::Two,
        }
    }

    pub fn name(self) -> Name {
        NAME.format(self.version, self.base, &self.bytes.to_string())
    }

    /// The inverse of [`name`](LengthMarker::name).
    pub fn parse(text: &str) -> Option<LengthMarker> {
        let (version, base, digits) = NAME.parse(text)?;
        let bytes = digits.parse().ok()?;
        let marker = LengthMarker {
            base,
            bytes,
            version,
        };
        (marker.name().as_str() == text).then_some(marker)
    }

    /// Compares the marker with the `lengths` of the log's segments. A `pending` truncation may
    /// already have shortened or removed the segment.
    pub fn check(
        self,
        lengths: &BTreeMap<Offset, u64>,
        pending: Option<Target>,
    ) -> Option<Mismatch> {
        let next = lengths.range(self.base.next()..).next();
        let found_bytes = lengths.get(&self.base).copied();
        let is_truncated = match pending {
            None => false,
            Some(Target::All(_)) => true,
            // It keeps the segment in which the log will end.
            Some(Target::To(end)) if found_bytes.is_none() => self.base > end,
            // It shortens that one only after the removal of the later ones is durable.
            Some(Target::To(end)) => next.is_none() || self.base >= end,
        };
        (!is_truncated && found_bytes != Some(self.bytes)).then_some(Mismatch {
            marker: self,
            found_bytes,
            next_base: next.map(|(base, _)| *base),
        })
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.found_bytes {
            None => write!(f, "is missing")?,
            Some(bytes) => write!(f, "has {bytes} bytes")?,
        }
        let closed = self.marker.bytes;
        write!(f, ", although it was closed with {closed} bytes")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marker(base: i64, bytes: u64) -> LengthMarker {
        LengthMarker::new(Offset(base), bytes)
    }

    #[test]
    fn only_the_exact_name_is_a_marker() {
        let name = "trialog-length-7-300.deleted";
        assert_eq!(marker(7, 300).name().as_str(), name);
        assert_eq!(LengthMarker::parse(name), Some(marker(7, 300)));
        for (from, to) in [("300", "0300"), ("300", ""), ("length", "log")] {
            assert_eq!(LengthMarker::parse(&name.replace(from, to)), None);
        }
    }

    #[test]
    fn version_1_is_read() {
        let marker = LengthMarker::parse("00000000000000000007.length-300.deleted");
        assert_eq!(
            marker.map(|marker| (marker.base, marker.bytes)),
            Some((Offset(7), 300))
        );
    }

    #[test]
    fn a_truncation_excuses_only_the_segments_that_it_reaches() {
        let lengths = BTreeMap::from([(Offset(0), 100), (Offset(10), 50), (Offset(20), 0)]);
        let differs = |marker: LengthMarker, pending| marker.check(&lengths, pending).is_some();
        assert!(!differs(marker(0, 100), None));
        assert!(differs(marker(5, 100), None));
        assert!(differs(marker(10, 100), None));
        assert!(differs(marker(10, 100), Some(Target::To(Offset(20)))));
        assert!(differs(marker(10, 100), Some(Target::To(Offset(19)))));
        assert!(!differs(marker(20, 100), Some(Target::To(Offset(21)))));
        assert!(!differs(marker(10, 100), Some(Target::To(Offset(8)))));
        assert!(differs(marker(5, 100), Some(Target::To(Offset(7)))));
        assert!(!differs(marker(5, 100), Some(Target::To(Offset(4)))));
        assert!(!differs(marker(5, 100), Some(Target::All(Offset(30)))));
    }
}
