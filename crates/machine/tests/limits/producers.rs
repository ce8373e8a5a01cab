//! Tests the number and the lifetime of durable producers.

use dwell_machine::limits::{DURABLE_PRODUCERS_MAX, PRODUCER_IDLE_MS};
use dwell_machine::*;

use crate::limits::fixture::Fixture;

fn request(id: impl ToString, sequence: u64, position: &'static str) -> Command {
    let producer_id = id.to_string();
    let position = position.into();
    let producer = Some(ProducerSequence { producer_id, sequence, position, ..Default::default() });
    Command::Transact(Transact { acks: Vec::new(), publish: Publish { messages: Vec::new(), producer } })
}

fn delete(producer_id: String) -> Command {
    Command::DeleteProducer(DeleteProducer { producer_id })
}

const APPLIED: Reply = Reply::Published { results: Vec::new(), due_times_ms: Vec::new(), duplicate: false };

#[test]
fn durable_producers_count_against_their_user_until_they_are_deleted() {
    let mut fixture = Fixture::new();
    let by_ada = |id: usize, sequence| request(id, sequence, "a").scoped_to_user("ada");
    let half = DURABLE_PRODUCERS_MAX / 2;
    (0..half).for_each(|id| assert_eq!(fixture.run(by_ada(id, 1)), APPLIED));
    fixture.machine = Machine::open(&fixture.store).unwrap();
    assert!(matches!(fixture.run(by_ada(half, 1)), Reply::Refused(Refusal::UserQuotaExceeded { .. })));
    assert_eq!(fixture.run(by_ada(0, 2)), APPLIED);
    assert_eq!(fixture.run(delete(scoped_to_user("ada", "0"))), Reply::Done);
    assert_eq!(fixture.run(by_ada(half, 1)), APPLIED, "the limit must not use up the number");

    (0..half).for_each(|id| assert_eq!(fixture.run(request(id, 1, "a")), APPLIED));
    let full = Refusal::TooManyProducers { limit: DURABLE_PRODUCERS_MAX };
    assert_eq!(fixture.run(request(half, 1, "a")), Reply::Refused(full));
    assert_eq!(fixture.run(request(half, 1, "")), APPLIED);
}

#[test]
fn a_producer_that_became_durable_outlives_its_idle_timer_and_its_user() {
    let mut fixture = Fixture::new();
    for (user, when) in [("root", PutUserWhen::First), ("ada", PutUserWhen::New)] {
        let put = PutUser { user: user.into(), when: when.into(), administrator: Some(true), ..Default::default() };
        fixture.run(Command::PutUser(put));
    }
    for (sequence, position) in [(1, ""), (2, "a"), (3, "")] {
        assert_eq!(fixture.run(request("p", sequence, position).scoped_to_user("ada")), APPLIED);
    }
    let removed = fixture.run(Command::RemoveUser(RemoveUser { user: "ada".into() }));
    assert!(matches!(removed, Reply::UserRemoved { .. }), "{removed:?}");
    fixture.at_ms += 2 * PRODUCER_IDLE_MS;
    fixture.run(Command::Release(Release::default()));

    let id = scoped_to_user("ada", "p");
    let kept = fixture.machine.producer(&fixture.store, &id).unwrap().unwrap();
    assert_eq!((kept.last_sequence, kept.position), (3, "a".into()));
    assert_eq!(fixture.run(delete(id)), Reply::Done);
    assert!(fixture.store.rows().all(|row| !matches!(row.0, Table::Producers | Table::Outcomes | Table::Positions)));
}
