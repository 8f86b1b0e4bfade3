//! Redacts the metadata log and its snapshots. The core decodes these itself, so everything but the secrets stays, with new checksums.

use bytes::Bytes;
use trialog_base::config::secrets::is_secret;
use trialog_sasl::url;
use trialog_wire::wire::batch::{self, BatchView, Compression, LOG_OVERHEAD, PREFIX_LEN, varlong};
use trialog_wire::wire::{MetadataRecord, Str};

use super::mask::{CRC, Mask};

/// As [`is_secret`], and true for a URL that may hold a password.
pub(crate) fn has_secret(property: &str, value: &str) -> bool {
    is_secret(property) || url::is_secret(property, value)
}

pub(super) fn erase_if_secret(mask: &mut Mask<'_>, property: &str, value: Option<&Str>) {
    if let Some(value) = value.filter(|value| has_secret(property, value)) {
        mask.erase_text(value);
    }
}

/// A redacted copy of a block of batches.
pub(super) fn redact(block: &Bytes) -> Bytes {
    let mut mask = Mask::new(block);
    redact_within(&mut mask, block);
    mask.finish()
}

/// A valid batch stays valid. A corrupt or incomplete one stays so, and loses its records.
pub(super) fn redact_within(mask: &mut Mask<'_>, block: &Bytes) {
    let mut end = 0;
    for batch in batch::batches(block).map_while(Result::ok) {
        end += batch.bytes.len();
        let is_valid = batch.crc_holds();
        if !is_valid || erase_secrets(mask, &batch).is_none() {
            mask.erase(&batch.records());
        }
        let redacted = mask.edit(&batch.bytes);
        let crc = batch::checksum(redacted) ^ u32::from(!is_valid);
        redacted[CRC].copy_from_slice(&crc.to_be_bytes());
    }
    // The length and the magic byte decide which error the rest causes.
    for (index, byte) in mask.edit(&block[end..]).iter_mut().enumerate() {
        if !(8..LOG_OVERHEAD).contains(&index) && index != PREFIX_LEN {
            *byte = 0;
        }
    }
}

/// `None` if the records cannot be decoded.
fn erase_secrets(mask: &mut Mask<'_>, batch: &BatchView) -> Option<()> {
    if batch.header.is_control() {
        return Some(());
    }
    if batch.header.compression() != Some(Compression::None) {
        return None;
    }
    let mut records = batch.records();
    while !records.is_empty() {
        let mut record = take_sized(&mut records)?;
        // Attributes, timestamp delta, offset delta, key.
        for _ in 0..3 {
            take_varint(&mut record)?;
        }
        take_sized(&mut record)?;
        let (record, _) = MetadataRecord::decode_value(take_sized(&mut record)?).ok()?;
        match record {
            MetadataRecord::Config(config) => {
                erase_if_secret(mask, &config.name, config.value.as_ref());
            }
            MetadataRecord::UserScramCredential(credential) => {
                mask.erase(&credential.salt);
                mask.erase(&credential.stored_key);
                mask.erase(&credential.server_key);
            }
            _ => {}
        }
    }
    Some(())
}

fn take_varint(bytes: &mut Bytes) -> Option<i64> {
    let (value, len) = varlong(bytes)?;
    *bytes = bytes.slice(len..);
    Some(value)
}

/// A length-prefixed field; empty if it is null.
fn take_sized(bytes: &mut Bytes) -> Option<Bytes> {
    let len = usize::try_from(take_varint(bytes)?).unwrap_or(0);
    (len <= bytes.len()).then(|| bytes.split_to(len))
}
