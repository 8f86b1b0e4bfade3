//! Random client actions in any order: every request gets a response, and an abandoned group becomes empty.

use trialog_base::rng::{Purpose, Rng};

use super::*;

const CLIENTS: [&str; 4] = ["a", "b", "c", "d"];

/// A seeded source of random choices.
struct Draws {
    rng: Rng,
    drawn: u64,
}

impl Draws {
    fn below(&mut self, end: usize) -> usize {
        self.drawn += 1;
        let bits = self.rng.bits(Purpose::MemberId, 0, self.drawn);
        usize::from(bits[0]) % end
    }
}

/// Matches responses to pending requests, and updates each client from its JoinGroup response.
fn receive(scenario: &mut Scenario, pending: &mut BTreeMap<Waiter, usize>, clients: &mut [Client]) {
    for (waiter, response) in std::mem::take(&mut scenario.responses) {
        let Some(client) = pending.remove(&waiter) else {
            panic!("no request for {response:?}");
        };
        if let Response::JoinGroup(response) = response {
            clients[client].id = response.member_id;
            clients[client].generation = response.generation_id;
        }
    }
}

fn act(scenario: &mut Scenario, draws: &mut Draws, client: &mut Client) -> Option<Waiter> {
    match draws.below(12) {
        0..=3 => Some(scenario.join(client)),
        4 => {
            let names = [&["range"][..], &["range", "sticky"], &["sticky", "range"]];
            *client = client.clone().with_protocols(names[draws.below(3)]);
            Some(scenario.join(client))
        }
        5..=7 => {
            let member = client.id.clone();
            Some(scenario.sync(client, &[member]))
        }
        8 => {
            scenario.heartbeat(client);
            None
        }
        9 => {
            *client = client.restarted();
            Some(scenario.join(client))
        }
        10 => {
            scenario.leave(client, 2, Vec::new());
            None
        }
        _ => {
            let seconds = [0, 1, 3, 9, 30][draws.below(5)];
            scenario.pass(Duration::from_secs(seconds));
            None
        }
    }
}

#[test]
fn every_request_gets_a_response_in_any_order() {
    let mut stable = 0;
    for seed in 0..40 {
        let mut draws = Draws {
            rng: Rng::new([seed; 32]),
            drawn: 0,
        };
        let mut scenario = Scenario::new(&[("group.max.size", "3")]);
        let mut clients = CLIENTS.map(consumer);
        for client in &mut clients[..2] {
            client.instance = Some(client.name);
        }
        clients[3].version = 3;
        let mut pending = BTreeMap::from([(scenario.join(&clients[0]), 0)]);
        for _ in 0..150 {
            let index = draws.below(CLIENTS.len());
            let waiter = act(&mut scenario, &mut draws, &mut clients[index]);
            pending.extend(waiter.map(|waiter| (waiter, index)));
            receive(&mut scenario, &mut pending, &mut clients);
            stable += usize::from(scenario.state() == State::Stable);
            if draws.below(100) == 0 {
                scenario.restart();
                pending.clear();
            }
        }
        scenario.pass(Duration::from_secs(600));
        receive(&mut scenario, &mut pending, &mut clients);
        assert_eq!(pending, BTreeMap::new(), "seed {seed}");
        assert_eq!(scenario.state(), State::Empty, "seed {seed}");
        assert_eq!(scenario.bench.next_in(), None, "seed {seed}");
    }
    assert!(stable > 100, "only {stable} moments with a stable group");
}
