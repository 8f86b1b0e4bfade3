//! Bytes to send or write, as an ordered list of slices: inline headers and shared payloads, never joined.

use std::fmt;

use bytes::{Bytes, BytesMut};

/// Slices that follow each other. Cloning shares the bytes.
#[derive(Clone, Default)]
pub struct Parts {
    slices: Slices,
    len: usize,
}

/// A small batch is a single slice, which needs no allocation here.
#[derive(Clone)]
enum Slices {
    One(Bytes),
    Any(Vec<Bytes>),
}

impl Default for Slices {
    #[inline]
    fn default() -> Slices {
        Slices::Any(Vec::new())
    }
}

impl Parts {
    /// Nothing yet.
    #[must_use]
    #[inline]
    pub fn new() -> Parts {
        Parts::default()
    }

    /// Nothing yet, with the memory for so many slices.
    #[must_use]
    pub fn with_capacity(slices: usize) -> Parts {
        Parts {
            slices: Slices::Any(Vec::with_capacity(slices)),
            len: 0,
        }
    }

    /// Adds `slice` at the end; an empty one is dropped.
    #[inline]
    pub fn push(&mut self, slice: Bytes) {
        if slice.is_empty() {
            return;
        }
        self.len += slice.len();
        match &mut self.slices {
            Slices::Any(slices) if slices.capacity() == 0 => self.slices = Slices::One(slice),
            Slices::Any(slices) => slices.push(slice),
            Slices::One(first) => {
                let mut slices = Vec::with_capacity(4);
                slices.extend([std::mem::take(first), slice]);
                self.slices = Slices::Any(slices);
            }
        }
    }

    /// Adds all of `other` at the end.
    pub fn append(&mut self, other: Parts) {
        match other.slices {
            Slices::One(slice) => self.push(slice),
            Slices::Any(slices) => slices.into_iter().for_each(|slice| self.push(slice)),
        }
    }

    /// Bytes in all slices together.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// True if there are no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The slices, none of them empty.
    #[must_use]
    #[inline]
    pub fn slices(&self) -> &[Bytes] {
        match &self.slices {
            Slices::One(slice) => std::slice::from_ref(slice),
            Slices::Any(slices) => slices,
        }
    }

    /// All bytes, contiguous: the slice itself if there is just one, else a copy.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        if let [only] = self.slices() {
            return only.clone();
        }
        let mut joined = BytesMut::with_capacity(self.len);
        for slice in self.slices() {
            joined.extend_from_slice(slice);
        }
        joined.freeze()
    }
}

impl PartialEq for Parts {
    fn eq(&self, other: &Parts) -> bool {
        self.slices() == other.slices()
    }
}

impl Eq for Parts {}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts")
            .field("slices", &self.slices())
            .field("len", &self.len)
            .finish()
    }
}

impl From<Bytes> for Parts {
    #[inline]
    fn from(slice: Bytes) -> Parts {
        let mut parts = Parts::new();
        parts.push(slice);
        parts
    }
}

impl From<Vec<u8>> for Parts {
    fn from(bytes: Vec<u8>) -> Parts {
        Parts::from(Bytes::from(bytes))
    }
}
