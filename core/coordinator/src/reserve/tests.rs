//! Tests of the rules of the reserve, on a state that is only a size for each id.

use trialog_base::event::Requester;

use super::*;

const RESERVE_BYTES: usize = 1_600_000;
const MEMBER_BYTES: usize = 1_000;

struct State {
    reserve: Reserve,
    sizes: BTreeMap<String, usize>,
}

impl State {
    /// A state at its limit, which has these ids.
    fn new(ids: impl IntoIterator<Item = String>) -> State {
        let mut state = State {
            reserve: Reserve::default(),
            sizes: ids.into_iter().map(|id| (id, 0)).collect(),
        };
        state.reserve.bytes = RESERVE_BYTES;
        state
    }

    fn request(&mut self, host: &'static str, name: &str, kind: GrowthKind) -> Result<(), Blame> {
        let client = Requester {
            user: "user".into(),
            client_id: "client".into(),
            address: host.into(),
        };
        let applicant = Applicant {
            client: Some(&client),
            name,
        };
        let id = (PartitionIndex(0), name.to_owned().into());
        let loan = self.reserve.loan(&id, applicant, self.size(name), kind);
        self.reserve.check(&loan, kind, MEMBER_BYTES)?;
        *self.sizes.entry(name.to_owned()).or_default() += MEMBER_BYTES;
        self.reserve.spent_bytes += MEMBER_BYTES;
        self.reserve.lend(&id, loan, self.size(name));
        Ok(())
    }

    fn join(&mut self, host: &'static str, name: &str) -> Result<(), Blame> {
        let kind = if self.sizes.contains_key(name) {
            GrowthKind::Addition
        } else {
            GrowthKind::NewId
        };
        self.request(host, name, kind)
    }

    /// Joins the groups of these names until a join is rejected. Returns how many have succeeded.
    fn fill(&mut self, host: &'static str, name: impl Fn(usize) -> String) -> (usize, Blame) {
        let rejection = |count| Some((count, self.join(host, &name(count)).err()?));
        (0..10_000).find_map(rejection).expect("a rejection")
    }

    fn size(&self, name: &str) -> Footprint {
        Footprint {
            state_bytes: self.sizes.get(name).copied().unwrap_or(0),
            id_bytes: 0,
        }
    }
}

/// A name that shares its stem with no other.
fn word(number: usize) -> String {
    let letters = number.to_string().into_bytes().into_iter();
    letters.map(|digit| char::from(digit + 55)).collect()
}

#[test]
fn new_ids_stop_at_the_part_of_their_application_or_host() {
    let mut state = State::new(["orders".to_owned()]);
    let numbered = |number| format!("test-{number}");
    assert_eq!(state.fill("a", numbered), (100, Blame::NewIds));
    assert_eq!(state.join("b", "test-100"), Err(Blame::NewIds));
    assert_eq!(state.join("a", "test-99"), Ok(()));
    assert_eq!(state.fill("a", word), (700, Blame::Host));
    assert_eq!(state.join("a", "orders"), Ok(()));
    assert_eq!(state.join("b", "billing"), Ok(()));
}

#[test]
fn an_application_stops_at_half_of_what_is_free_and_its_members_continue() {
    let mut state = State::new([]);
    let (members, blame) = state.fill("a", |_| "large".to_owned());
    assert_eq!((members, blame), (800, Blame::Growth(801_000)));
    assert_eq!(state.fill("a", |_| "next".to_owned()).0, 400);
    assert_eq!(state.join("a", "orders"), Ok(()));

    let mut grow = || state.request("a", "large", GrowthKind::Known).ok();
    assert_eq!(std::iter::from_fn(&mut grow).count(), 99);
    assert_eq!(state.join("a", "billing"), Ok(()));
}

#[test]
fn a_host_that_enlarges_unrelated_ids_leaves_an_eighth() {
    let mut state = State::new((0..2_000).map(word));
    assert_eq!(state.fill("a", word), (1_400, Blame::Host));
    assert_eq!(state.join("b", "orders"), Ok(()));
}

#[test]
fn only_known_members_grow_once_others_have_spent_the_reserve() {
    let mut state = State::new(["orders".to_owned()]);
    state.reserve.spent_bytes = RESERVE_BYTES;
    assert_eq!(state.join("a", "orders"), Err(Blame::Bystander));
    assert_eq!(state.request("a", "orders", GrowthKind::Known), Ok(()));
}

#[test]
fn members_that_time_out_repay_their_loan() {
    let mut state = State::new((0..4).map(|number| format!("app-{number}")));
    for _ in 0..3 {
        assert_eq!(state.fill("a", |at| format!("app-{}", at % 4)).0, 800);
        state.sizes.values_mut().for_each(|size| *size = 0);
        state.reserve.spent_bytes = 0;
        while let Some(id) = state.reserve.next_to_measure() {
            state.reserve.measure(&id, state.size(&id.1));
        }
        assert!(state.reserve.debts.is_empty());
    }
}
