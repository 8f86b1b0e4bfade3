//! Faults between machines: links that carry nothing, or late, and power cuts that strike several machines at once.

use trialog_core::ids::ConnId;

use super::{Event, Stage, World};
use crate::check::About;
use crate::choice::Subsystem;
use crate::client::{MILLISECOND, SECOND};
use crate::faults::Fault;
use crate::machine::Target;
use crate::net::{MachineId, Outcome, Party, Way};

/// What is between two nodes has forgotten a connection of theirs until this time: for as long as faults strike.
pub(super) const FOR_GOOD: u64 = u64::MAX / 2;

impl World {
    /// Nothing passes between a machine and another one, in one direction or in both.
    pub(super) fn clog_link(&mut self, machine: MachineId, lasting: u64) {
        let other = self.another(machine);
        let (ways, word) = match self.choices.below(3, Subsystem::FaultShape, 400) {
            0 => (vec![(machine, other)], "to"),
            1 => (vec![(other, machine)], "from"),
            _ => (vec![(machine, other), (other, machine)], "to and from"),
        };
        self.fault_of(machine, About::Node, || {
            let (other, ms) = (other + 1, lasting / MILLISECOND);
            format!("traffic {word} node {other} is blocked for {ms} ms")
        });
        self.clog(&ways, lasting);
        self.count(Fault::LinkClog.name());
    }

    /// Nothing passes between a machine and all others.
    pub(super) fn isolate(&mut self, machine: MachineId, lasting: u64) {
        self.fault_of(machine, About::Node, || {
            let ms = lasting / MILLISECOND;
            format!("isolated from all other nodes for {ms} ms")
        });
        let others = (0..self.machines.len()).filter(|other| *other != machine);
        let ways = others.flat_map(|other| [(machine, other), (other, machine)]);
        self.clog(&ways.collect::<Vec<_>>(), lasting);
        self.count(Fault::Isolation.name());
    }

    pub(super) fn clog(&mut self, ways: &[(MachineId, MachineId)], lasting: u64) {
        let until = self.now + lasting;
        for (from, to) in ways.iter().copied() {
            self.net.clog(way(from, to), until);
            self.cuts_off([from, to], until);
        }
    }

    /// What passes between a machine and another one takes longer, and some of it very long.
    pub(super) fn slow_link(&mut self, machine: MachineId, lasting: u64) {
        let other = self.another(machine);
        let doublings = self.choices.below(8, Subsystem::FaultShape, 401);
        let longer = (2 * MILLISECOND) << doublings;
        self.fault_of(machine, About::Node, || {
            let (other, ms) = (other + 1, lasting / MILLISECOND);
            let longer = longer / MILLISECOND;
            format!("{longer} ms extra latency to and from node {other} for {ms} ms")
        });
        let until = self.now + lasting;
        self.net.slow(way(machine, other), until, longer);
        self.net.slow(way(other, machine), until, longer);
        // What set out at the end of it comes later still.
        self.cuts_off([machine, other], until + 100 * longer);
        self.count(Fault::SlowLink.name());
    }

    /// A connection between nodes is reset, or what is between them forgets it and tells nobody.
    pub(super) fn reset_link(&mut self) {
        let open: Vec<ConnId> = self.net.open(true).collect();
        let many = open.len() as u64;
        let nth = self.choices.below(many, Subsystem::FaultShape, 402);
        let Some(conn) = open.get(usize::try_from(nth).unwrap_or(0)).copied() else {
            return;
        };
        if self.choices.below(3, Subsystem::FaultShape, 403) == 0 {
            self.note(|| format!("FAULT {conn:?} is dropped silently"));
            self.net.lose(conn, FOR_GOOD);
            self.checker.connection_dropped_silently();
        } else {
            self.note(|| format!("FAULT reset of {conn:?}"));
            let mut out = Outcome::default();
            self.net.reset(self.now, conn, &mut self.choices, &mut out);
            self.came_of(out);
        }
        self.count(Fault::LinkReset.name());
    }

    /// All machines lose power at once, or all but one.
    pub(super) fn cut_powers(&mut self, machine: MachineId) {
        let all = self.choices.below(2, Subsystem::FaultShape, 404) == 0;
        for struck in 0..self.machines.len() {
            if all || struck != machine {
                self.die(struck, Fault::PowerCut);
            }
        }
        self.count(Fault::PowerCuts.name());
    }

    /// The controller is about to change the metadata. If that was waited for, one follower hears nothing of it, and of the two others one syncs
    /// late. Then the power of that one fails, and the third is cut off: those who are left may never have heard of the change.
    pub(super) fn leave_worst_majority(&mut self, leader: MachineId) {
        if !std::mem::take(&mut self.undermines) || self.stage != Stage::Safety {
            return;
        }
        let follower = self.another(leader);
        let others = (0..self.machines.len()).filter(|other| ![leader, follower].contains(other));
        let ways = others.flat_map(|behind| {
            let ways = [leader, follower].map(|from| [(from, behind), (behind, from)]);
            ways.into_iter().flatten()
        });
        let ways: Vec<_> = ways.collect();
        let (late, other) = match self.choices.below(2, Subsystem::FaultShape, 407) {
            0 => (leader, follower),
            _ => (follower, leader),
        };
        self.fault_of(late, About::Node, || {
            let other = other + 1;
            format!("only node {other} receives the new records, and this node syncs late")
        });
        self.clog(&ways, SECOND);
        let machine = &mut self.machines[late];
        machine.slow_until = machine.slow_until.max(self.now + SECOND);
        machine.held = Some(Target {
            what: "sync".to_owned(),
            root: Some(0),
        });
        let soon = (100 * MILLISECOND, SECOND);
        let after = self
            .choices
            .between(soon.0, soon.1, Subsystem::FaultShape, 406);
        let at = self.now + after;
        self.schedule(at, Event::Death(late, Fault::PowerCut));
        self.schedule(at, Event::Fault(other, Fault::Isolation));
        self.count(Fault::WorstMajority.name());
    }

    pub(super) fn cuts_off(&mut self, machines: [MachineId; 2], until: u64) {
        for machine in machines {
            let cut_off_until = &mut self.machines[machine].cut_off_until;
            *cut_off_until = until.max(*cut_off_until);
        }
    }

    /// Any machine but this one.
    fn another(&mut self, machine: MachineId) -> MachineId {
        let others = self.machines.len() as u64 - 1;
        let nth = self.choices.below(others, Subsystem::FaultShape, 405);
        (machine + 1 + usize::try_from(nth).unwrap_or(0)) % self.machines.len()
    }
}

pub(super) fn way(from: MachineId, to: MachineId) -> Way {
    Way {
        from: Party::Node(from),
        to: Party::Node(to),
    }
}
