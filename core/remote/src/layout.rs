//! The three objects of a segment, in the layout of Aiven's plugin for Apache Kafka. The manifest is written last and deleted first.

use std::ops::Range;

use bytes::Bytes;
use serde_json::{Map, Value, json};
use trialog_log::LogView;
use trialog_wire::Parts;
use trialog_wire::batch::crc32c;

use crate::catalog::PartitionKey;
use crate::records::Author;
use crate::segment::Segment;

/// The files in the `.indexes` object. Only the last may be absent.
const INDEXES: [&str; 5] = [
    "offset",
    "timestamp",
    "producerSnapshot",
    "leaderEpoch",
    "transaction",
];

/// The unit in which the plugin reads. Without compression and encryption it does not affect the object.
const CHUNK_BYTES: u32 = 4 << 20;

/// The `.indexes` object is read into memory, so a manifest cannot be trusted with its size.
const INDEXES_BYTES_MAX: u64 = 256 << 20;

/// Every release reads only 1 MiB of a manifest. The `.indexes` object has the epochs too.
const EPOCHS_MAX: usize = 20_000;

#[derive(Clone, Debug)]
pub struct ObjectNames(String);

impl ObjectNames {
    pub fn new(topic: &str, (id, index): PartitionKey, segment: &Segment) -> ObjectNames {
        ObjectNames(format!(
            "{topic}-{id}/{index}/{:020}-{}",
            segment.start.0, segment.id
        ))
    }

    pub fn of(view: &LogView, segment: &Segment) -> ObjectNames {
        ObjectNames::new(view.topic, (view.topic_id, view.partition), segment)
    }

    pub fn log(&self) -> String {
        format!("{}.log", self.0)
    }

    pub fn indexes(&self) -> String {
        format!("{}.indexes", self.0)
    }

    pub fn manifest(&self) -> String {
        format!("{}.rsm-manifest", self.0)
    }
}

/// What a reader may expect of a segment's batches. Their CRCs cover neither offsets nor epochs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Batches {
    /// No offset is missing, each batch has a leader epoch, and each index entry has the last
    /// offset of its batch.
    Regular,
    /// They were compacted, are of an old format, or were uploaded by other software.
    #[default]
    Unknown,
}

#[derive(Clone, Debug, Default)]
pub struct Manifest {
    /// Where each of [`INDEXES`] is in the `.indexes` object.
    ranges: [Range<usize>; 5],
    /// Their CRCs. The plugin and release 0.4.0 write none.
    checksums: [Option<u64>; 5],
    pub batches: Batches,
}

/// The error for a manifest that is intact, but of no use to a reader.
pub const UNSUPPORTED: &str =
    "describes a compressed or encrypted segment, which this release cannot read";

impl Manifest {
    /// The `.indexes` object and the manifest of a segment.
    pub fn encode(
        author: &Author,
        segment: &Segment,
        batches: Batches,
        files: [Bytes; 5],
    ) -> (Parts, Parts) {
        let size = segment.size;
        let mut metadata = describe(author, segment);
        // The plugin skips this object, but may reject unknown fields elsewhere.
        metadata["trialog"] = json!({
            "indexChecksums": files.each_ref().map(|file| crc32c(file)),
            "regularBatches": batches == Batches::Regular,
        });
        let (mut indexes, mut entries) = (Parts::new(), Vec::new());
        for (name, file) in INDEXES.into_iter().zip(files) {
            entries.push(match file.len() {
                0 if name == "transaction" => format!(r#""{name}":null"#),
                len => format!(r#""{name}":{{"position":{},"size":{len}}}"#, indexes.len()),
            });
            indexes.push(file);
        }
        let (entries, last) = (
            entries.join(","),
            size - size.saturating_sub(1) / CHUNK_BYTES * CHUNK_BYTES,
        );
        let manifest = format!(
            r#"{{"version":"1","chunkIndex":{{"type":"fixed","originalChunkSize":{CHUNK_BYTES},"originalFileSize":{size},"transformedChunkSize":{CHUNK_BYTES},"finalTransformedChunkSize":{last}}},"segmentIndexes":{{{entries}}},"compression":false,"remoteLogSegmentMetadata":{metadata}}}"#
        );
        (indexes, manifest.into_bytes().into())
    }

    /// The error completes a sentence about the object.
    pub fn decode(text: &[u8]) -> Result<Manifest, &'static str> {
        const DAMAGED: &str = "is damaged, or has an unknown version";
        let json = serde_json::from_slice::<Value>(text)
            .ok()
            .filter(|json| json["version"] == "1")
            .ok_or(DAMAGED)?;
        if json["compression"] != false || !json["encryption"].is_null() {
            return Err(UNSUPPORTED);
        }
        let extension = &json["remoteLogSegmentMetadata"]["trialog"];
        let mut manifest = Manifest {
            checksums: [0, 1, 2, 3, 4].map(|index| extension["indexChecksums"][index].as_u64()),
            ..Manifest::default()
        };
        if extension["regularBatches"] == true {
            manifest.batches = Batches::Regular;
        }
        for (name, range) in INDEXES.into_iter().zip(&mut manifest.ranges) {
            let entry = &json["segmentIndexes"][name];
            if name != "transaction" || !entry.is_null() {
                let field = |name: &str| {
                    entry[name]
                        .as_u64()
                        .filter(|bytes| *bytes <= INDEXES_BYTES_MAX)
                        .ok_or(DAMAGED)
                };
                *range =
                    field("position")? as usize..(field("position")? + field("size")?) as usize;
            }
        }
        Ok(manifest)
    }

    pub fn indexes_bytes(&self) -> usize {
        self.ranges
            .iter()
            .map(|range| range.end)
            .fold(1, usize::max)
    }

    /// The files in the `.indexes` object; `None` for a damaged one.
    pub fn split(&self, indexes: &Bytes) -> [Option<Bytes>; 5] {
        [0, 1, 2, 3, 4].map(|index| {
            let file = indexes.get(self.ranges[index].clone())?;
            let is_intact = self.checksums[index].is_none_or(|crc| crc == u64::from(crc32c(file)));
            is_intact.then(|| indexes.slice_ref(file))
        })
    }
}

/// What a restore from the bucket needs to know of a segment. The plugin writes the same fields,
/// and skips them when it reads.
fn describe(author: &Author, segment: &Segment) -> Value {
    let (topic_id, partition) = author.key;
    let epochs = segment
        .epochs
        .iter()
        .map(|(epoch, start)| (epoch.0.to_string(), start.0.into()));
    json!({
        "remoteLogSegmentId": {
            "topicIdPartition": {
                "topicId": topic_id.to_string(),
                "topicPartition": {"topic": author.topic.as_str(), "partition": partition.0},
            },
            "id": segment.id.to_string(),
        },
        "startOffset": segment.start.0,
        "endOffset": segment.end.0 - 1,
        "maxTimestampMs": segment.max_timestamp,
        "brokerId": author.broker_id,
        "eventTimestampMs": author.now_ms,
        "segmentLeaderEpochs": (epochs.len() <= EPOCHS_MAX).then(|| Map::from_iter(epochs)),
    })
}

#[cfg(test)]
mod tests {
    use trialog_wire::ids::{PartitionIndex, Uuid};

    use super::*;
    use crate::tests::{epochs, log_of};

    const FILES: [&str; 5] = ["a", "bb", "ccc", "d", ""];

    fn encode() -> (Bytes, String) {
        let author = Author {
            topic: "t".into(),
            key: (Uuid([4; 16]), PartitionIndex(3)),
            broker_id: 2,
            now_ms: 99,
        };
        let log = log_of(&[(10, 20, 4)]);
        let mut segment = log.segments().next().expect("a segment").clone();
        segment.epochs = epochs(&[(4, 10), (6, 15)]).entries().into();
        let (indexes, manifest) =
            Manifest::encode(&author, &segment, Batches::Regular, FILES.map(Bytes::from));
        (
            indexes.to_bytes(),
            String::from_utf8_lossy(&manifest.to_bytes()).into_owned(),
        )
    }

    #[test]
    fn a_manifest_describes_its_segment() {
        let manifest: Value = serde_json::from_str(&encode().1).expect("JSON");
        let expected = json!({
            "remoteLogSegmentId": {
                "topicIdPartition": {
                    "topicId": "BAQEBAQEBAQEBAQEBAQEBA",
                    "topicPartition": {"topic": "t", "partition": 3},
                },
                "id": "AAAAAAAAAAAAAAAAAAAAAA",
            },
            "startOffset": 10,
            "endOffset": 19,
            "maxTimestampMs": 20,
            "brokerId": 2,
            "eventTimestampMs": 99,
            "segmentLeaderEpochs": {"4": 10, "6": 15},
            "trialog": {
                "indexChecksums": FILES.map(|file| crc32c(file.as_bytes())),
                "regularBatches": true,
            },
        });
        assert_eq!(manifest["remoteLogSegmentMetadata"], expected);
    }

    #[test]
    fn a_damaged_index_is_detected_if_the_manifest_has_checksums() {
        let decode = |text: &str| {
            let manifest = Manifest::decode(text.as_bytes()).expect("a manifest");
            let files = manifest.split(&Bytes::from("abXcccd"));
            (files.iter().position(Option::is_none), manifest.batches)
        };
        let (_, text) = encode();
        assert_eq!(decode(&text), (Some(1), Batches::Regular));
        let (older, _) = text.split_once(",\"remoteLog").expect("the metadata");
        assert_eq!(decode(&format!("{older}}}")), (None, Batches::Unknown));
    }

    #[test]
    fn manifests_of_transformed_segments_are_rejected() {
        let (indexes, text) = encode();
        let manifest = Manifest::decode(text.as_bytes()).expect("a manifest");
        assert_eq!(
            manifest.split(&indexes),
            FILES.map(|file| Some(file.into()))
        );
        for transformed in ["true", r#"false,"encryption":{}"#] {
            let decoded = Manifest::decode(text.replace("false", transformed).as_bytes());
            assert!(decoded.is_err_and(|why| why.contains("compressed or encrypted")));
        }
    }
}
