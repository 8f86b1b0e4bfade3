//! Encodes a response that is mostly one long array, a chunk of items at a time.

use bytes::Bytes;
use trialog_wire::{EncodeError, ErrorCounts, Message, Parts, Writer, response_frame};

use super::connection::Response;
use super::context::RequestContext;

/// The most items in a chunk. Their count must take one byte in a compact array.
pub const ITEMS: usize = 100;

/// The items that are encoded so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chunks {
    items: u32,
    encoded: Parts,
    errors: ErrorCounts,
}

impl Chunks {
    /// Their size in bytes.
    pub fn len(&self) -> u64 {
        self.encoded.len() as u64
    }

    /// Adds the `items` of `chunk`, whose other fields have their defaults. In the encoding, `after` bytes follow the array.
    pub fn push<M: Message>(
        &mut self,
        chunk: &M,
        items: usize,
        version: i16,
        after: usize,
    ) -> Result<(), EncodeError> {
        let empty = encoded(&M::default(), version)?.len();
        let writer = encoded(chunk, version)?;
        for (code, count) in writer.errors().iter() {
            self.errors.add(code, count);
        }
        let bytes = writer.into_bytes();
        self.items += u32::try_from(items).unwrap_or(0);
        self.encoded
            .push(bytes.slice(empty - after..bytes.len() - after));
        Ok(())
    }

    /// Inserts the items into `head`, which has all other fields and an empty array.
    pub fn assemble<M: Message>(
        &self,
        ctx: &RequestContext,
        head: &M,
        after: usize,
    ) -> Result<Response, EncodeError> {
        let version = ctx.version;
        let head = response_frame(ctx.api, version, ctx.correlation_id, head)?.to_bytes();
        let split = head.len() - after;
        let mut count = Writer::new();
        let empty_count = if ctx.api.is_flexible(version) {
            count.uvarint(self.items + 1);
            1
        } else {
            count.uint32(self.items);
            4
        };
        let body = [head.slice(4..split - empty_count), count.into_bytes()];
        let length = body.iter().map(Bytes::len).sum::<usize>() + self.encoded.len() + after;
        let length = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
        let mut parts = Parts::from(Bytes::copy_from_slice(&length));
        body.into_iter().for_each(|bytes| parts.push(bytes));
        parts.append(self.encoded.clone());
        parts.push(head.slice(split..));
        Ok(Response::Frame(parts, self.errors))
    }
}

fn encoded<M: Message>(response: &M, version: i16) -> Result<Writer, EncodeError> {
    let mut writer = Writer::new();
    response.encode(&mut writer, version)?;
    Ok(writer)
}
