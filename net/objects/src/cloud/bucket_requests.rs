//! The requests that only commands send: conditional writes, long reads and listings.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use object_store::list::PaginatedListOptions;
use object_store::path::{DELIMITER, Path};
use object_store::{Error, GetOptions, PutMode};
use tokio::time::timeout;
use trialog_wire::wire::Parts;

use super::responses::Outcome;
use super::{Cloud, explain, panics, payload, responses, root_cause};
use crate::failure::Failure;
use crate::{Creation, Page};

/// Azure would send 5,000.
const PAGE_KEYS_MAX: usize = 1000;

impl Cloud {
    pub(crate) async fn put_new(&self, key: &Path, data: &Parts) -> Result<Creation, Failure> {
        let path = self.path_of(key);
        let send = || {
            let (store, _) = self.writer();
            let put = store.put_opts(&path, payload(data), PutMode::Create.into());
            panics::catch(responses::observe(put))
        };
        let (mut result, mut outcome) = send().await?;
        if outcome
            .as_ref()
            .is_some_and(|outcome| outcome.needs_checksum)
        {
            self.needs_checksums.store(true, Ordering::Relaxed);
            (result, outcome) = send().await?;
        }
        match (result, outcome) {
            (Ok(_), _) => Ok(Creation::Created),
            (
                Err(_),
                Some(Outcome {
                    creation: Some(creation),
                    ..
                }),
            ) => Ok(creation),
            (Err(Error::NotImplemented { .. }), _) => Ok(Creation::Unsupported),
            (Err(error), outcome) => Err(explain(&error, outcome)),
        }
    }

    /// Reads the part of `range` that the object has. The range must not be empty. The size of
    /// that part is unknown, so the timeout applies to each pause of the server.
    pub async fn read(
        &self,
        key: &Path,
        range: Range<u64>,
        idle_timeout: Duration,
    ) -> Result<Bytes, Failure> {
        let stalled = || {
            let seconds = idle_timeout.as_secs();
            Failure::other(format!("the server sent nothing for {seconds} s"))
        };
        let options = GetOptions::new().with_range(Some(range));
        let path = self.path_of(key);
        let get = panics::catch(responses::observe(self.plain.get_opts(&path, options)));
        let response = match timeout(idle_timeout, get).await.map_err(|_| stalled())?? {
            (Ok(response), _) => response,
            (Err(_), Some(outcome)) if outcome.is_empty => return Ok(Bytes::new()),
            (Err(error), outcome) => return Err(explain(&error, outcome)),
        };
        let length = response.range.end.saturating_sub(response.range.start) as usize;
        let mut bytes: Vec<u8> = Vec::with_capacity(length);
        let mut chunks = response.into_stream();
        while let Some(chunk) = timeout(idle_timeout, chunks.next())
            .await
            .map_err(|_| stalled())?
        {
            let chunk = chunk.map_err(|error| {
                Failure::other(format!("the response ended early: {}", root_cause(&error)))
            })?;
            bytes.extend_from_slice(&chunk);
            if bytes.len() > length {
                break;
            }
        }
        if bytes.len() != length {
            return Err(Failure::other(
                "the response does not match its Content-Range",
            ));
        }
        Ok(bytes.into())
    }

    /// A page of the objects directly in `folder`. The first page has no token.
    pub(crate) async fn list(&self, folder: &Path, token: Option<String>) -> Result<Page, Failure> {
        let folder = self.path_of(folder);
        let prefix = (!folder.as_ref().is_empty()).then(|| format!("{folder}{DELIMITER}"));
        let has_token = token.is_some();
        let options = PaginatedListOptions {
            delimiter: Some(DELIMITER.into()),
            max_keys: Some(PAGE_KEYS_MAX),
            page_token: token,
            ..PaginatedListOptions::default()
        };
        let list = self.plain.list_paginated(prefix.as_deref(), options);
        let page = match panics::catch(responses::observe(list)).await? {
            (Ok(page), _) => page,
            (Err(_), Some(outcome)) if has_token && outcome.is_bad_request => {
                return Ok(Page::TokenRejected(outcome.failure));
            }
            (Err(error), outcome) => return Err(explain(&error, outcome)),
        };
        let names = (page.result.objects.iter())
            // Some tools mark a folder with an empty object of its name.
            .filter(|object| object.location != folder)
            .filter_map(|object| object.location.filename());
        Ok(Page::Names {
            names: names.map(str::to_owned).collect(),
            next: page.page_token.filter(|token| !token.is_empty()),
        })
    }
}
