//! Doing a producer's command once, however often it is sent.

use crate::command::ProducerSequence;
use crate::key::{self, Timer, TimerKind};
use crate::limits::{PRODUCER_IDLE_MS, PRODUCER_WINDOW};
use crate::machine::{Machine, Step};
use crate::outcome::{outcome_of, record_of};
use crate::record::{self, ForgetRecord, OutcomeRecord, ProducerRecord};
use crate::reply::{PublishResult, Refusal, Reply};
use crate::store::{Store, StoreError, StoreRead, Table};

/// To delete an outcome takes about as long as to write so many bytes.
const OUTCOME_BYTES: usize = 256;

/// What is known of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerView {
    /// The number of its last command.
    pub last_sequence: u64,
    /// The first number whose outcome is remembered.
    pub oldest_sequence: u64,
    /// Machine time of its last command.
    pub last_seen_ms: u64,
    /// It takes no next number: see [`ProducerSequence::ends_if_refused`].
    pub has_ended: bool,
}

/// Stands between the user's name and the producer's own id; neither has one.
const AFTER_USER: char = '\n';

/// A producer's id where users are told apart: it is its user's.
pub fn of_user(user: &str, producer_id: &str) -> String {
    format!("{user}{AFTER_USER}{producer_id}")
}

/// The id as the producer knows it.
fn own_id(producer_id: &str) -> &str {
    producer_id.rsplit_once(AFTER_USER).map_or(producer_id, |(_, own_id)| own_id)
}

impl Machine {
    /// What is known of a producer. `None`: it never sent anything, or was forgotten; its next number is 1.
    pub fn producer(&self, store: &impl StoreRead, producer_id: &str) -> Result<Option<ProducerView>, StoreError> {
        let value = store.get(Table::Producers, producer_id.as_bytes())?;
        let before_users = || store.get(Table::Producers, own_id(producer_id).as_bytes());
        let Some(value) = value.map_or_else(before_users, |value| Ok(Some(value)))? else { return Ok(None) };
        let row: ProducerRecord = record::decode(Table::Producers, value)?;
        Ok(Some(ProducerView {
            last_sequence: row.last_sequence,
            oldest_sequence: oldest_remembered(row.last_sequence),
            last_seen_ms: self.to_wall(row.last_seen_ms),
            has_ended: row.has_ended,
        }))
    }
}

/// What a producer numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Numbered {
    Publish,
    Revision,
}

impl Numbered {
    fn may_be_answered_with(self, reply: &Reply) -> bool {
        match reply {
            Reply::Published { .. } => self == Numbered::Publish,
            Reply::Revised { .. } => self == Numbered::Revision,
            _ => true,
        }
    }
}

/// The first number of which a producer's outcome is remembered.
fn oldest_remembered(last_sequence: u64) -> u64 {
    last_sequence.saturating_add(1).saturating_sub(PRODUCER_WINDOW).max(1)
}

impl<S: Store> Step<'_, S> {
    /// Does the work if this command of the producer was not done before; otherwise repeats the answer.
    pub fn once(
        &mut self,
        producer: Option<ProducerSequence>,
        kind: Numbered,
        work: impl FnOnce(&mut Self) -> Result<Reply, StoreError>,
    ) -> Result<Reply, StoreError> {
        let Some(producer) = producer else { return work(self) };
        let row = self.read_producer(&producer.producer_id)?;
        // It goes on with the numbers that it had when ids were nobody's.
        let last = if row.is_some() { row } else { self.read_producer(own_id(&producer.producer_id))? };
        let last_sequence = last.map_or(0, |row| row.last_sequence);
        if producer.sequence <= last_sequence {
            return self.repeat_outcome(&producer, kind, last_sequence);
        }
        if row.is_some_and(|row| row.has_ended) {
            let producer_id = own_id(&producer.producer_id).to_owned();
            return Ok(Reply::Refused(Refusal::ProducerEnded { producer_id, last: last_sequence }));
        }
        if producer.sequence != last_sequence + 1 {
            return Ok(Reply::Refused(Refusal::SequenceGap {
                producer_id: own_id(&producer.producer_id).to_owned(),
                expected: last_sequence + 1,
                got: producer.sequence,
            }));
        }
        let reply = work(self)?;
        self.remember_outcome(producer, row, &reply);
        Ok(reply)
    }

    fn read_producer(&self, producer_id: &str) -> Result<Option<ProducerRecord>, StoreError> {
        if let Some(row) = self.machine.changed_producers.get(producer_id) {
            return Ok(Some(*row));
        }
        match self.store.get(Table::Producers, producer_id.as_bytes())? {
            Some(value) => record::decode(Table::Producers, value).map(Some),
            None => Ok(None),
        }
    }

    fn repeat_outcome(
        &self,
        producer: &ProducerSequence,
        kind: Numbered,
        last_sequence: u64,
    ) -> Result<Reply, StoreError> {
        let own_id = own_id(&producer.producer_id);
        let find = |producer_id: &str| self.store.get(Table::Outcomes, &key::outcome(producer_id, producer.sequence));
        let value = find(&producer.producer_id)?;
        let Some(value) = value.map_or_else(|| find(own_id), |value| Ok(Some(value)))? else {
            return Ok(Reply::Refused(Refusal::SequenceTooOld {
                producer_id: own_id.to_owned(),
                oldest: oldest_remembered(last_sequence),
                got: producer.sequence,
            }));
        };
        let row: OutcomeRecord = record::decode(Table::Outcomes, value)?;
        // If one of the two does not say what was asked, or says it otherwise, there is nothing to compare.
        let is_comparable = row.digest != 0 && producer.digest != 0 && row.digest_rule == producer.digest_rule;
        let differs = is_comparable && row.digest != producer.digest;
        let mut reply = outcome_of(row);
        if differs || !kind.may_be_answered_with(&reply) {
            return Ok(Reply::Refused(Refusal::SequenceReused {
                producer_id: own_id.to_owned(),
                sequence: producer.sequence,
            }));
        }
        if let Reply::Published { results, .. } = &mut reply {
            self.look_at_firsts(results)?;
        }
        Ok(reply)
    }

    /// Where those stand now that the messages of a first answer were duplicates of.
    fn look_at_firsts(&self, results: &mut [PublishResult]) -> Result<(), StoreError> {
        for result in results {
            let PublishResult::Routed(copies) = result else { continue };
            for copy in copies {
                if copy.first.is_some() {
                    let queue_id = self.machine.queue_names.get(&copy.queue).copied();
                    copy.first = Some(self.first_state(queue_id, copy.sequence)?);
                }
            }
        }
        Ok(())
    }

    /// A refused command takes its number as well: those behind it are on their way already.
    fn remember_outcome(&mut self, producer: ProducerSequence, before: Option<ProducerRecord>, reply: &Reply) {
        let number = match before {
            Some(row) => row.number,
            None => self.meet_producer(&producer.producer_id),
        };
        let outcome_key = key::outcome(&producer.producer_id, producer.sequence);
        let ProducerSequence { digest, digest_rule, .. } = producer;
        let outcome = OutcomeRecord { digest, digest_rule, ..record_of(reply) };
        self.store.insert(Table::Outcomes, &outcome_key, record::encode(&outcome));
        if let Some(forgotten) = producer.sequence.checked_sub(PRODUCER_WINDOW).filter(|sequence| *sequence > 0) {
            self.store.delete(Table::Outcomes, &key::outcome(&producer.producer_id, forgotten));
        }
        let has_ended =
            producer.ends_if_refused && matches!(reply, Reply::Refused(_)) && self.machine.has_retry_rules();
        let row =
            ProducerRecord { last_sequence: producer.sequence, last_seen_ms: self.elapsed_ms(), number, has_ended };
        self.machine.changed_producers.insert(producer.producer_id, row);
    }

    /// Gives a producer its number, and the timer that will ask whether it is still there.
    pub fn meet_producer(&mut self, producer_id: &str) -> u64 {
        self.machine.meta.last_producer += 1;
        let number = self.machine.meta.last_producer;
        self.arm_producer(producer_id, number, self.elapsed_ms());
        number
    }

    fn arm_producer(&mut self, producer_id: &str, number: u64, last_seen_ms: u64) {
        let at_ms = last_seen_ms.saturating_add(PRODUCER_IDLE_MS);
        let timer = Timer { at_ms, kind: TimerKind::Producer, queue: 0, sequence: number };
        self.put_window(timer, record::encode(&ForgetRecord { name: producer_id.to_owned() }));
    }

    /// Forgets a producer that was not heard of for long; otherwise its timer asks again later.
    pub fn fire_producer(&mut self, forget: &ForgetRecord) -> Result<(), StoreError> {
        let producer_id = forget.name.as_str();
        let Some(row) = self.read_producer(producer_id)? else { return Ok(()) };
        if row.last_seen_ms.saturating_add(PRODUCER_IDLE_MS) > self.elapsed_ms() {
            self.arm_producer(producer_id, row.number, row.last_seen_ms);
            return Ok(());
        }
        self.store.delete(Table::Producers, producer_id.as_bytes());
        for sequence in oldest_remembered(row.last_sequence)..=row.last_sequence {
            self.store.delete(Table::Outcomes, &key::outcome(producer_id, sequence));
            self.spend_bytes(OUTCOME_BYTES);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, DeclareQueue, ProducerSequence, Publish, PublishMessage, QueueSettings};
    use crate::store::MemoryStore;

    #[test]
    fn a_producers_numbers_are_its_users_and_go_on_from_when_they_were_nobodys() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        let mut run = |command: Command| machine.apply(&mut store, 1, vec![command]).unwrap().replies.remove(0);
        run(Command::adopt_current_format());
        run(Command::DeclareQueue(DeclareQueue {
            queue: "q".into(),
            settings: QueueSettings::default(),
            ..Default::default()
        }));
        let publish = |sequence| {
            let producer = Some(ProducerSequence { producer_id: "orders".into(), sequence, ..Default::default() });
            Command::Publish(Publish {
                messages: vec![PublishMessage { routing_key: "q".into(), ..PublishMessage::default() }],
                producer,
            })
        };
        let stored = |reply: &Reply| match reply {
            Reply::Published { results, duplicate, .. } => (results.clone(), *duplicate),
            other => panic!("{other:?}"),
        };
        let (first, _) = stored(&run(publish(1)));
        assert_eq!(
            stored(&run(publish(1).of_user("ada"))),
            (first, true),
            "it had sent it before it was known as a user's"
        );
        let (second, _) = stored(&run(publish(2).of_user("ada")));
        assert_eq!(stored(&run(publish(2).of_user("ada"))), (second.clone(), true));
        let (others, is_repeated) = stored(&run(publish(2).of_user("eve")));
        assert!(!is_repeated && others != second, "another user's number is no repetition");
        let gap = Refusal::SequenceGap { producer_id: "orders".into(), expected: 3, got: 7 };
        assert_eq!(run(publish(7).of_user("ada")), Reply::Refused(gap));
        assert_eq!(machine.producer(&store, &of_user("ada", "orders")).unwrap().unwrap().last_sequence, 2);
    }
}
