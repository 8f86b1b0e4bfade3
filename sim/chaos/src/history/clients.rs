//! The clients of the application: their processes, their group memberships, and their activity over time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;

use trialog_sim_base::clock::SECOND;
use trialog_wire::wire::{ApiKey, Reader};

use super::{Exchange, Failure};
use crate::library::{Library, Signs, Software};

/// One start of one instance of the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process {
    /// The instance, from 1.
    pub instance: usize,
    /// The number of its earlier starts.
    pub incarnation: u32,
}

/// A client id within one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientNo(usize);

#[derive(Debug, Default)]
pub struct Clients {
    /// Whether the application has several instances, which names must distinguish.
    pub has_instances: bool,
    /// The library of all clients, if the user has named it.
    pub library: Option<&'static Library>,
    /// The observation is over. A member that leaves now was stopped, and its group stays responsible for its backlog.
    pub is_stopping: bool,
    list: Vec<Client>,
    numbers: BTreeMap<(String, Option<Process>), ClientNo>,
    /// The groups whose last sign was a heartbeat, and not a member that left.
    active_groups: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub struct Client {
    pub name: String,
    pub process: Option<Process>,
    pub connections: usize,
    /// A fault has ended its process.
    pub is_terminated: bool,
    /// By the second of the run.
    pub activity: BTreeMap<u64, Activity>,
    /// Its last error for each API key, and (`None`) its last request without a response.
    failures: BTreeMap<Option<i16>, Failure>,
    members: BTreeSet<Member>,
    signs: Signs,
}

/// A later variant hides an earlier one in the same second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    Requests,
    Reads,
    Writes,
    Errors,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    pub group: String,
    pub id: String,
    pub protocol: Protocol,
    pub is_static: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    Classic,
    Consumer,
    Share,
    Streams,
}

impl Clients {
    pub fn connect(&mut self, client_id: &str, process: Option<Process>) -> ClientNo {
        let client = *self
            .numbers
            .entry((client_id.to_owned(), process))
            .or_insert_with(|| {
                let id = if client_id.is_empty() {
                    "an unnamed client"
                } else {
                    client_id
                };
                let name = match process.filter(|_| self.has_instances) {
                    Some(process) => format!("{id} (instance {})", process.instance),
                    None => id.to_owned(),
                };
                self.list.push(Client {
                    name,
                    process,
                    signs: Signs::new(client_id),
                    ..Client::default()
                });
                ClientNo(self.list.len() - 1)
            });
        self.list[client.0].connections += 1;
        client
    }

    pub(super) fn disconnect(&mut self, client: ClientNo) {
        self.list[client.0].connections -= 1;
    }

    pub(super) fn on_request(&mut self, exchange: &Exchange<'_>, api: ApiKey, body: &Reader) {
        self.list[exchange.client.0]
            .signs
            .on_request(api, exchange.version, body);
    }

    pub(crate) fn software(&self, client: ClientNo) -> Option<Software<'_>> {
        self[client].signs.software(self.library)
    }

    /// The library of the application, unless it has several or an unknown one.
    pub(crate) fn common_software(&self) -> Option<Software<'_>> {
        let mut all = self.iter().filter_map(|client| {
            let software = client.signs.software(self.library);
            // A client that has handled no record may have sent too little to be recognized.
            let is_active = client
                .activity
                .values()
                .any(|activity| *activity > Activity::Requests);
            (is_active || software.is_some()).then_some(software)
        });
        let first = all.next()??;
        all.all(|other| other.is_some_and(|other| other.library.name == first.library.name))
            .then_some(first)
    }

    pub(super) fn note(&mut self, client: ClientNo, now: u64, activity: Activity) {
        let noted = self.list[client.0]
            .activity
            .entry(now / SECOND)
            .or_insert(activity);
        *noted = activity.max(*noted);
    }

    pub fn on_failure(&mut self, client: ClientNo, failure: Failure) {
        if !self.is_stopping {
            let key = failure.code.map(|_| failure.api.code());
            self.list[client.0].failures.insert(key, failure);
        }
    }

    /// The last failures of a client in the last process of its instance that had any. Heartbeats
    /// go on failing in the background, and must not hide the error that the application has seen.
    pub fn last_failures(&self, client: ClientNo) -> impl Iterator<Item = Failure> {
        let mut processes = self
            .list
            .iter()
            .filter(|other| other.name == self[client].name);
        let last = processes.rfind(|other| !other.failures.is_empty());
        last.into_iter()
            .flat_map(|client| client.failures.values().copied())
    }

    pub(super) fn on_heartbeat(&mut self, client: ClientNo, member: Member) {
        self.active_groups.insert(member.group.clone());
        let members = &mut self.list[client.0].members;
        // Only the first heartbeat of the consumer protocol must have the instance id.
        if !member.id.is_empty()
            && !members
                .iter()
                .any(|known| known.group == member.group && known.id == member.id)
        {
            members.insert(member);
        }
    }

    pub(super) fn on_leave(&mut self, group: &str) {
        if !self.is_stopping {
            self.active_groups.remove(group);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Client> {
        self.list.iter()
    }

    pub fn active_groups(&self) -> &BTreeSet<String> {
        &self.active_groups
    }

    /// Takes the member ids that a client has used, for their eviction.
    pub fn take_members(&mut self, client: ClientNo) -> BTreeSet<Member> {
        std::mem::take(&mut self.list[client.0].members)
    }

    /// The same for all clients of a process.
    pub fn take_members_of(&mut self, process: Process) -> Vec<Member> {
        self.of_process(process)
            .flat_map(|client| std::mem::take(&mut client.members))
            .collect()
    }

    pub fn terminate(&mut self, process: Process) {
        self.of_process(process)
            .for_each(|client| client.is_terminated = true);
    }

    fn of_process(&mut self, process: Process) -> impl Iterator<Item = &mut Client> {
        self.list
            .iter_mut()
            .filter(move |client| client.process == Some(process))
    }
}

impl Index<ClientNo> for Clients {
    type Output = Client;

    fn index(&self, client: ClientNo) -> &Client {
        &self.list[client.0]
    }
}
