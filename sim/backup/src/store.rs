//! A model of the store. A command may be killed at each of its writes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use trialog_sim_harness::Detail;
use trialog_transfer_core::backup::Repairer;
use trialog_transfer_core::io::{
    Error, Fetch, Found, Host, Response, Result, Store, TopicPartition, Unusable,
};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::Parts;

use crate::actions::Action;
use crate::world::World;

/// The error that stands for the end of a process.
pub const KILLED: &str = "the process is killed";

#[derive(Default)]
pub struct Objects {
    pub stored: BTreeMap<String, Bytes>,
    pub archived: BTreeSet<String>,
    /// The writes that were started, and that a kill loses.
    pub uploads: Vec<(String, Parts)>,
    pub was_damaged: bool,
    /// The true time at which each point was stored.
    pub point_times: BTreeMap<u64, i64>,
    pub corrupt_points: BTreeSet<u64>,
    /// The points that no later one builds on. Some are intact again.
    pub abandoned_points: BTreeSet<u64>,
    /// A restore holds its point, so an expiry may run between its reads.
    pub is_held: bool,
    /// The store fails the reads with these numbers. The next one has number `reads`.
    pub outage: Range<u64>,
    pub reads: u64,
}

impl World {
    /// Loses, corrupts or archives a data object or an index.
    pub fn damage(&mut self) {
        // The newest data is in few points, so that earlier ones stay intact.
        let (folders, count) = self.draws.pick(&[
            (&["data/", "indexes/"][..], usize::MAX),
            (&["data/"][..], 3),
        ]);
        let keys = self.objects.stored.keys().rev();
        let keys = keys.filter(|key| folders.iter().any(|folder| key.starts_with(folder)));
        let Some(key) = self.draws.choose(keys.take(count)).cloned() else {
            return;
        };
        let fault = self.draws.pick(&["lost", "corrupt", "archived"]);
        self.objects.was_damaged = true;
        self.note(&format!("{key} is {fault}"));
        match fault {
            "lost" => drop(self.objects.stored.remove(&key)),
            "archived" => drop(self.objects.archived.insert(key)),
            _ => drop(self.flip_bit(&key)),
        }
    }

    /// Returns the intact object.
    pub fn flip_bit(&mut self, key: &str) -> Bytes {
        let object = self.objects.stored.get_mut(key).expect("it is stored");
        let mut bytes = object.to_vec();
        let at = self.draws.index(bytes.len());
        bytes[at] ^= 0x40;
        std::mem::replace(object, bytes.into())
    }

    pub fn survive(&mut self) -> Result<()> {
        if self.suffers(Action::Kill, 50) {
            self.note(KILLED);
            return Err(Error::fatal(KILLED));
        }
        Ok(())
    }
}

impl Store for World {
    fn list(&mut self, folder: &str) -> Result<Vec<String>> {
        let names = self
            .objects
            .stored
            .keys()
            .filter_map(|key| key.strip_prefix(folder)?.strip_prefix('/'));
        Ok(names.map(str::to_owned).collect())
    }

    fn exists(&mut self, key: &str) -> Result<bool> {
        Ok(self.objects.stored.contains_key(key))
    }

    fn prefetch(&mut self, _: &str, _: Range<u64>) {}

    fn read(&mut self, key: &str, range: Range<u64>) -> Result<Found<Bytes>> {
        if self.objects.is_held && self.suffers(Action::Expire, 8) {
            self.objects.is_held = false;
            self.note("all points expire during the restore");
            let skew_ms = self.skew_of_expiry();
            // The restore shows the result.
            let _ = self.expire_with_skew(0, skew_ms);
            self.objects.is_held = true;
        }
        let is_down = self.objects.outage.contains(&self.objects.reads);
        self.objects.reads += 1;
        Ok(match self.objects.stored.get(key) {
            _ if is_down => Err(Unusable::Unreadable("the store is down".to_owned())),
            None => Err(Unusable::Missing),
            Some(_) if self.objects.archived.contains(key) => {
                Err(Unusable::Unreadable("it is archived".to_owned()))
            }
            Some(bytes) => Ok(bytes
                .slice(bytes.len().min(range.start as usize)..bytes.len().min(range.end as usize))),
        })
    }

    fn put(&mut self, key: &str, data: Parts) -> Result<()> {
        self.survive()?;
        self.try_put(key, data)
    }

    fn try_put(&mut self, key: &str, data: Parts) -> Result<()> {
        self.hash.text(key);
        self.trace(Detail::Io, || format!("write {key}"));
        if let Some(Ok(number)) = key.strip_prefix("points/").map(str::parse) {
            self.objects.point_times.insert(number, self.time_ms);
        }
        self.objects.archived.remove(key);
        self.objects.stored.insert(key.to_owned(), data.to_bytes());
        Ok(())
    }

    fn put_new(&mut self, key: &str, data: Bytes) -> Result<Bytes> {
        if !self.exists(key)? {
            self.put(key, data.into())?;
        }
        Ok(self.objects.stored[key].clone())
    }

    fn start_put(&mut self, key: String, data: Parts) -> Result<()> {
        self.objects.uploads.push((key, data));
        if self.draws.one_in(2) {
            self.finish_puts()
        } else {
            Ok(())
        }
    }

    fn finish_puts(&mut self) -> Result<()> {
        std::mem::take(&mut self.objects.uploads)
            .into_iter()
            .try_for_each(|(key, data)| self.put(&key, data))
    }

    fn delete(&mut self, mut keys: Vec<String>) -> Result<()> {
        while !keys.is_empty() {
            self.survive()?;
            let key = keys.swap_remove(self.draws.index(keys.len()));
            self.trace(Detail::Io, || format!("delete {key}"));
            self.objects.stored.remove(&key);
        }
        Ok(())
    }
}

impl Repairer for World {
    fn store(&mut self) -> &mut dyn Store {
        self
    }

    fn fetch(
        &mut self,
        partition: &TopicPartition,
        topic_id: Uuid,
        offset: i64,
    ) -> Result<Response> {
        let fetch = Fetch {
            partition: partition.clone(),
            topic_id,
            offset,
            last_epoch: None,
            created_ms: 0,
            survey: 0,
        };
        World::fetch(self, fetch).result
    }
}
