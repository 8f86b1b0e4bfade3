//! The long poll: a fetch that has too little waits for its partitions, its session or its timeout.

use super::{FetchWait, Places, Slot};
use crate::api::connection::Answer;
use crate::api::{Api, Rooms, Waiting};
use crate::fetch::session::LOOKED_AT;
use crate::fetch::{FetchKey, TopicRef};
use crate::ids::{LogId, RequestId};
use crate::io::Cx;
use crate::mark::Mark;
use crate::mutant::Mutant;
use crate::wire::Parts;

impl Api {
    pub(super) fn await_data(&mut self, rooms: &mut Rooms, mut wait: FetchWait) {
        self.connections.hold(wait.asked.id, wait.large_bytes());
        let session = wait.context.session();
        if let Some(id) = session {
            self.session_waits.insert(id, wait.asked.id);
        }
        for slot in wait.slots.iter().filter(|_| session.is_none()) {
            if let Some(partition) = slot.log.and_then(|log| rooms.partitions.of_mut(log)) {
                partition.watch(wait.asked.id, wait.reader.is_follower());
            }
        }
        let places = &mut wait.places;
        for (at, slot) in wait.slots.iter_mut().enumerate() {
            // What was read is read again when there is enough: the fetch holds nothing while it waits.
            slot.result.records = Parts::new();
            places.readable += slot.readable;
            places.by_log.extend(slot.log.map(|log| (log, at)));
            if session.is_some() {
                places.by_key.insert(slot.result.key.clone(), at);
            }
        }
        wait.watching = true;
        self.timers.insert((wait.deadline, wait.asked.id));
        self.requests.insert(wait.asked.id, Waiting::Fetch(wait));
    }

    /// The high watermark of a partition has moved, or the partition has failed: a fetch that waits on it may have enough.
    pub(in crate::api) fn wake_fetch(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        id: RequestId,
        log: LogId,
    ) {
        let Some(Waiting::Fetch(wait)) = self.requests.get_mut(&id) else {
            return;
        };
        if !wait.watching {
            return;
        }
        let most = wait.max_bytes;
        let at = wait.places.by_log.get(&log);
        let Some(slot) = at.and_then(|at| wait.slots.get_mut(*at)) else {
            return;
        };
        let before = slot.readable;
        slot.count(rooms, cx, log, wait.reader, most);
        let urgent = slot.is_urgent();
        wait.places.readable = wait.places.readable - before + slot.readable;
        if (urgent || wait.places.readable >= wait.min_bytes)
            && let Some(Waiting::Fetch(wait)) = self.requests.remove(&id)
        {
            cx.out.mark(Mark::FetchWokenByAppend);
            self.complete_fetch(rooms, cx, wait);
        }
    }

    /// A partition has moved: it is due in the sessions that it names, of consumers or of followers.
    pub(in crate::api) fn mark_sessions(
        &mut self,
        rooms: &mut Rooms,
        log: LogId,
        followers: bool,
    ) -> Vec<(i32, FetchKey)> {
        let Some(partition) = rooms.partitions.of_mut(log) else {
            return Vec::new();
        };
        let sessions: Vec<i32> = partition.sessions(followers).collect();
        let mut due = Vec::with_capacity(sessions.len());
        for id in sessions {
            let (topic_id, topic) = (partition.topic_id, &partition.topic);
            match self.sessions.mark_due(id, topic_id, topic, partition.index) {
                Some(key) => due.push((id, key)),
                None => partition.unsubscribe(id),
            }
        }
        due
    }

    /// A partition has moved: fetches that wait in its sessions may have enough.
    pub(in crate::api) fn wake_sessions(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        log: LogId,
        followers: bool,
    ) {
        for (session, key) in self.mark_sessions(rooms, log, followers) {
            self.wake_in_session(rooms, cx, session, log, key);
        }
    }

    /// Followers are told at once that a log starts elsewhere: whoever deleted records waits for them.
    pub(in crate::api) fn hurry_followers(&mut self, rooms: &mut Rooms, cx: &mut Cx, log: LogId) {
        for (session, key) in self.mark_sessions(rooms, log, true) {
            self.wake_in_session(rooms, cx, session, log, key);
            let waiting = self.session_waits.get(&session).copied();
            if let Some(id) = waiting
                && let Some(Waiting::Fetch(wait)) = self.requests.remove(&id)
            {
                self.complete_fetch(rooms, cx, wait);
            }
        }
    }

    /// The partition `key` is due in `session`: a fetch that waits there looks at it, too.
    pub(in crate::api) fn wake_in_session(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        session: i32,
        log: LogId,
        key: FetchKey,
    ) {
        let Some(request) = self.session_waits.get(&session).copied() else {
            return;
        };
        let Some(Waiting::Fetch(wait)) = self.requests.get_mut(&request) else {
            return;
        };
        if wait.slots.len() >= LOOKED_AT && !wait.places.by_key.contains_key(&key) {
            // One step answers the fetch, so it must not grow further. The partition stays due for the next one.
            if let Some(Waiting::Fetch(wait)) = self.requests.remove(&request) {
                self.complete_fetch(rooms, cx, wait);
            }
            return;
        }
        let Some(ask) = self.sessions.take(session, &key) else {
            return;
        };
        let Places { by_log, by_key, .. } = &mut wait.places;
        match by_key.get(&key).map(|at| (*at, wait.slots.get_mut(*at))) {
            Some((at, Some(slot))) => {
                slot.log = Some(log);
                by_log.insert(log, at);
            }
            Some((_, None)) | None => {
                if cx.mutants.has(Mutant::SleepThroughQuietPartition) {
                    return;
                }
                by_log.insert(log, wait.slots.len());
                by_key.insert(key.clone(), wait.slots.len());
                wait.slots.push(Slot::new(key, ask, Ok(log)));
            }
        }
        self.wake_fetch(rooms, cx, request, log);
    }

    /// Tells partitions of sessions that have left them. Returns how many, a piece at most.
    pub(in crate::api) fn retire_sessions(&mut self, rooms: &mut Rooms) -> usize {
        let mut told = 0;
        while told < LOOKED_AT
            && let Some((id, key)) = self.sessions.next_left()
        {
            told += 1;
            let topic = match &key.topic {
                TopicRef::Id(id) => Some(*id),
                TopicRef::Name(name) => rooms.image.topics.id(name),
            };
            let partition = topic.and_then(|topic| rooms.partitions.find_mut(topic, key.partition));
            if let Some(partition) = partition {
                partition.unsubscribe(id);
            }
        }
        told
    }

    /// The fetch has waited long enough.
    pub(in crate::api) fn expire_fetch(&mut self, rooms: &mut Rooms, cx: &mut Cx, wait: FetchWait) {
        cx.out.mark(Mark::FetchTimedOut);
        self.complete_fetch(rooms, cx, wait);
    }

    /// Ends the wait with whatever there is.
    fn complete_fetch(&mut self, rooms: &mut Rooms, cx: &mut Cx, mut wait: FetchWait) {
        self.stop_watching(rooms, &mut wait);
        self.look(rooms, cx, &mut wait);
        if wait.reading > 0 {
            self.requests.insert(wait.asked.id, Waiting::Fetch(wait));
        } else {
            self.answer_fetch(rooms, cx, wait);
        }
    }

    fn stop_watching(&mut self, rooms: &mut Rooms, wait: &mut FetchWait) {
        if !std::mem::take(&mut wait.watching) {
            return;
        }
        self.timers.remove(&(wait.deadline, wait.asked.id));
        let session = wait.context.session();
        if let Some(id) = session
            && self.session_waits.get(&id) == Some(&wait.asked.id)
        {
            self.session_waits.remove(&id);
        }
        for slot in wait.slots.iter().filter(|_| session.is_none()) {
            if let Some(partition) = slot.log.and_then(|log| rooms.partitions.of_mut(log)) {
                partition.unwatch(wait.asked.id);
            }
        }
    }

    /// The peer is gone: nobody waits for the fetch, nor for its reads.
    pub(in crate::api) fn abandon_fetch(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        mut wait: FetchWait,
    ) {
        self.stop_watching(rooms, &mut wait);
        for read in wait.slots.iter().filter_map(|slot| slot.reading) {
            self.reads.remove(&read);
            rooms.store.give_up_read(cx, read);
        }
        let keys = wait.slots.iter().map(|slot| &slot.result.key);
        self.sessions.give_back(wait.context, keys);
        self.connections
            .finish(wait.asked.id, Answer::Silent, cx.out);
    }
}
