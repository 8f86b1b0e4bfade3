//! Collects the pages of a listing, so that a failed request costs only its own page.

use std::collections::BTreeSet;
use std::mem;

use object_store::path::Path;

use super::{Bucket, BucketError, ErrorKind, error_of};
use crate::Page;
use crate::directory::is_unique_staging_name;

/// A listing of one folder that is in progress. See [`Bucket::list`].
pub struct Listing {
    bucket: Bucket,
    folder: String,
    position: Position,
    /// The most pages that any position has had.
    pages_max: usize,
}

#[derive(Default)]
struct Position {
    names: BTreeSet<String>,
    /// The token of each page after the first, up to the next one.
    tokens: BTreeSet<String>,
    next: Option<String>,
}

impl Listing {
    pub(super) fn new(bucket: Bucket, folder: &str) -> Listing {
        Listing {
            bucket,
            folder: folder.to_owned(),
            position: Position::default(),
            pages_max: 0,
        }
    }

    /// Reads until the listing has one page more than ever before. Returns the sorted names after
    /// the last page.
    ///
    /// # Errors
    /// If the store fails or denies it, or the bucket or the root is missing. The next call continues
    /// at the same page, or at the first one if the store cannot continue there.
    pub fn advance(&mut self) -> Result<Option<Vec<String>>, BucketError> {
        let folder = Path::parse(&self.folder)
            .map_err(|_| BucketError::new(ErrorKind::Failed, "the folder is invalid"))?;
        while self.position.tokens.len() <= self.pages_max {
            let token = self.position.next.clone();
            let page = self.bucket.store.list(folder.clone(), token);
            let (names, next) = match page.map_err(error_of)? {
                Page::Names { names, next } => (names, next),
                Page::TokenRejected(failure) => return Err(self.restart(failure.cause)),
            };
            // A bucket has temporary files too if a directory was copied there.
            let names = names.into_iter();
            (self.position.names).extend(names.filter(|name| !is_unique_staging_name(name)));
            let Some(next) = next else {
                return Ok(Some(Vec::from_iter(mem::take(&mut self.position).names)));
            };
            if !self.position.tokens.insert(next.clone()) {
                return Err(self.restart("the store's listing repeats a page".to_owned()));
            }
            self.position.next = Some(next);
        }
        self.pages_max += 1;
        Ok(None)
    }

    fn restart(&mut self, cause: String) -> BucketError {
        self.position = Position::default();
        BucketError::new(ErrorKind::Failed, cause)
    }
}
