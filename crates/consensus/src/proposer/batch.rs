//! Which commands share a log entry.

use std::time::Duration;

use dwell_machine::Command;
use dwell_shares::Shares;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::pending::{Hurry, ITEM_WEIGHT, Party, Pending};
use super::turns::{Queued, Turn, Turns};

/// Most commands of one log entry.
const BATCH_COMMANDS_MAX: usize = 1024;
/// A batch takes no further command once its commands weigh this much.
const BATCH_WEIGHT_MAX: usize = 1024 * 1024;

/// How long a command that is in no hurry waits for another to share a log entry with. Long enough for a client that was
/// sent a message to publish the next one as well; too short for anybody to notice.
const PATIENCE: Duration = Duration::from_millis(2);
/// So much is worth an entry of its own: then nothing waits.
const PATIENT_WEIGHT_MAX: usize = 64 * ITEM_WEIGHT;

/// What a command takes at least of the room for those that wait, so that one figure bounds their number and their bytes.
const PLACE_WEIGHT: usize = 64 * 1024;

/// A command of a batch, with the turn that is to be ended after it.
pub(super) type Taken = (Pending, Option<Turn>);

/// Who consumes goes first, and the timer: what is published waits for consumers, and would wait in vain while what they have
/// done stands behind further publishes. So their commands wait in a queue of their own; all others take [`Turns`].
#[derive(Clone)]
pub(super) struct Queues {
    first: mpsc::Sender<Pending>,
    /// Bounded by `room`.
    others: mpsc::UnboundedSender<Queued>,
    room: Shares<Party>,
}

impl Queues {
    /// For so many commands of those who consume, and as many others of a party that is alone.
    pub(super) fn new(commands_max: usize) -> (Queues, Batches) {
        let ((first, first_waiting), (others, others_waiting)) =
            (mpsc::channel(commands_max), mpsc::unbounded_channel());
        let room = Shares::new(2 * commands_max * PLACE_WEIGHT);
        (Queues { first, others, room }, Batches::new(first_waiting, others_waiting))
    }

    /// Waits for room. A closed queue drops the command, which whoever waits for its reply is told.
    pub(super) async fn send(&self, party: Party, pending: Pending) {
        match pending.command {
            Command::Attach(_)
            | Command::Detach(_)
            | Command::SetCredit(_)
            | Command::Receive(_)
            | Command::Ack(_)
            | Command::Nack(_)
            | Command::Extend(_)
            | Command::Release(_) => drop(self.first.send(pending).await),
            _ => {
                let _place = self.room.wait_for(party, pending.weight.clamp(PLACE_WEIGHT, self.room.whole() / 2)).await;
                drop(self.others.send(Queued { party, pending, _place }));
            }
        }
    }
}

/// Takes commands from the queues, and makes batches of them.
pub(super) struct Batches {
    first: mpsc::Receiver<Pending>,
    others: mpsc::UnboundedReceiver<Queued>,
    pub(super) turns: Turns,
    growing: Vec<Taken>,
    /// Of those in `growing`.
    weight: usize,
    /// One in `growing` is in a hurry.
    hurried: bool,
    /// When those in `growing` have waited long enough. Of no meaning while there are none.
    patient_until: Instant,
    /// Taken from a queue, and over the limit of `growing`.
    carried: Option<Taken>,
}

impl Batches {
    fn new(first: mpsc::Receiver<Pending>, others: mpsc::UnboundedReceiver<Queued>) -> Batches {
        let patient_until = Instant::now();
        Batches {
            first,
            others,
            turns: Turns::default(),
            growing: Vec::new(),
            weight: 0,
            hurried: false,
            patient_until,
            carried: None,
        }
    }

    /// Commands that are still in the queues.
    pub(super) fn waiting(&self) -> usize {
        self.first.len() + self.others.len() + self.turns.waiting()
    }

    /// All that waits, up to the limits of one entry; waits if there is nothing, or nothing that is in a hurry. None when
    /// there will be no more. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Vec<Taken>> {
        loop {
            self.take_what_waits();
            if self.hurried || self.weight >= PATIENT_WEIGHT_MAX {
                return Some(self.finish());
            }
            if self.growing.is_empty() {
                self.receive().await?;
            } else if !matches!(tokio::time::timeout_at(self.patient_until, self.receive()).await, Ok(Some(()))) {
                return Some(self.finish());
            }
        }
    }

    /// Takes in the next command of either queue. None when there will be no more. Cancel safe.
    async fn receive(&mut self) -> Option<()> {
        tokio::select! {
            biased;
            Some(next) = self.first.recv() => self.add((next, None)),
            Some(next) = self.others.recv() => self.turns.push(next),
            else => return None,
        }
        Some(())
    }

    /// Half of a batch is left for those who come second, so that nobody keeps them out by consuming and giving back.
    fn take_what_waits(&mut self) {
        let half =
            |batches: &Batches| batches.growing.len() < BATCH_COMMANDS_MAX / 2 && batches.weight < BATCH_WEIGHT_MAX / 2;
        let all = |batches: &Batches| batches.growing.len() < BATCH_COMMANDS_MAX && batches.weight < BATCH_WEIGHT_MAX;
        let first = |batches: &mut Batches| Some((batches.first.try_recv().ok()?, None));
        while let Ok(queued) = self.others.try_recv() {
            self.turns.push(queued);
        }
        self.take_while(half, first);
        self.take_while(all, |batches| batches.turns.pop().map(|(pending, turn)| (pending, Some(turn))));
        self.take_while(all, first);
    }

    fn take_while(&mut self, has_room: impl Fn(&Batches) -> bool, next: impl Fn(&mut Batches) -> Option<Taken>) {
        while self.carried.is_none()
            && has_room(self)
            && let Some(next) = next(self)
        {
            self.add(next);
        }
    }

    fn add(&mut self, taken: Taken) {
        if taken.0.is_abandoned() {
            if let Some(turn) = taken.1 {
                self.turns.end(turn, None);
            }
            return;
        }
        let Pending { weight, hurry, .. } = taken.0;
        if self.growing.is_empty() {
            self.patient_until = Instant::now() + PATIENCE;
        } else if self.weight + weight > BATCH_WEIGHT_MAX {
            self.carried = Some(taken);
            // What does not fit any more fills the batch.
            self.hurried = true;
            return;
        }
        self.weight += weight;
        self.hurried |= hurry == Hurry::Now;
        self.growing.push(taken);
    }

    fn finish(&mut self) -> Vec<Taken> {
        let batch = std::mem::take(&mut self.growing);
        (self.weight, self.hurried) = (0, false);
        if let Some(carried) = self.carried.take() {
            self.add(carried);
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use dwell_machine::limits::{CREDIT_MAX, HEADERS_MAX};
    use dwell_machine::{Ack, Attach, Binding, Publish, PublishMessage, Release};
    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    fn pending(command: Command, hurry: Hurry) -> Pending {
        Pending::new(command, hurry, oneshot::channel().0)
    }

    fn release() -> Pending {
        pending(Command::Release(Release::default()), Hurry::Now)
    }

    fn ack(leases: usize) -> Pending {
        pending(Command::Ack(Ack { leases: vec![Default::default(); leases], ..Ack::default() }), Hurry::None)
    }

    fn batches() -> (Queues, Batches) {
        Queues::new(2 * BATCH_COMMANDS_MAX)
    }

    impl Queues {
        fn hand_over(&self, pending: Pending) {
            let sent = tokio::task::unconstrained(self.send(Party::default(), pending)).now_or_never();
            assert!(sent.is_some(), "there is room");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_consumes_goes_first_and_leaves_half_of_a_batch_to_the_others() {
        let (queue, mut batches) = batches();
        let publish = || pending(Command::Publish(Publish::default()), Hurry::Now);
        for _ in 0..BATCH_COMMANDS_MAX {
            queue.hand_over(publish());
            queue.hand_over(ack(1));
        }
        for _ in 0..2 {
            let batch = batches.next().await.unwrap();
            let acks = batch.iter().take_while(|(pending, _)| matches!(pending.command, Command::Ack(_))).count();
            assert_eq!((acks, batch.len()), (BATCH_COMMANDS_MAX / 2, BATCH_COMMANDS_MAX));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_a_producer_sends_again_does_not_wait_behind_what_it_gave_up() {
        let (queue, mut batches) = batches();
        let messages = vec![PublishMessage { exchange: "events".into(), ..PublishMessage::default() }];
        let numbered = Command::Publish(Publish { messages, producer: Some(Default::default()) });
        (0..100).for_each(|_| queue.hand_over(pending(numbered.clone(), Hurry::Now)));
        let (reply, _waiting) = oneshot::channel();
        queue.hand_over(Pending::new(numbered, Hurry::Now, reply));
        assert_eq!((batches.next().await.unwrap().len(), batches.waiting()), (1, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn an_entry_has_few_attaches_with_much_credit_and_few_bindings_with_many_headers() {
        let attach = |credit| Command::Attach(Attach { credit, ..Attach::default() });
        let bind = |headers: usize| {
            let headers = (0..headers).map(|number| (number.to_string(), String::new())).collect();
            Command::Bind(Binding { headers, ..Binding::default() })
        };
        let in_one_entry = async |command: Command| {
            let (queue, mut batches) = batches();
            (0..100).for_each(|_| queue.hand_over(pending(command.clone(), Hurry::Now)));
            batches.next().await.unwrap().len()
        };
        for (small, large) in [(attach(1), attach(CREDIT_MAX)), (bind(0), bind(HEADERS_MAX))] {
            assert!(in_one_entry(small).await >= 10 * in_one_entry(large).await);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_party_without_room_leaves_room_for_others() {
        let (queue, _batches) = Queues::new(8);
        let send = |name| {
            queue.send(Party::named(name), pending(Command::Publish(Publish::default()), Hurry::Now)).now_or_never()
        };
        assert_eq!(std::iter::from_fn(|| send("eve")).count(), 8);
        assert!(send("ann").is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_in_no_hurry_goes_with_the_next_that_is() {
        let (queue, mut batches) = batches();
        queue.hand_over(ack(1));
        assert!(batches.next().now_or_never().is_none());
        queue.hand_over(release());
        let batch = batches.next().now_or_never().unwrap().unwrap();
        assert!(matches!(batch[..], [(Pending { command: Command::Ack(_), .. }, _), _]), "the order is kept");
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_in_no_hurry_waits_for_a_moment_only() {
        let (queue, mut batches) = batches();
        queue.hand_over(ack(1));
        let began = Instant::now();
        assert_eq!(batches.next().await.unwrap().len(), 1);
        assert!(began.elapsed() >= PATIENCE && began.elapsed() <= 2 * PATIENCE);
    }

    #[tokio::test(start_paused = true)]
    async fn many_that_are_in_no_hurry_do_not_wait() {
        let (queue, mut batches) = batches();
        queue.hand_over(ack(64));
        assert_eq!(batches.next().now_or_never().unwrap().unwrap().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_lost_at_the_limit_of_a_batch_nor_at_the_end() {
        let (queue, mut batches) = batches();
        for _ in 0..3 {
            queue.hand_over(ack(1500));
        }
        drop(queue);
        let mut sizes = Vec::new();
        while let Some(batch) = batches.next().await {
            sizes.push(batch.len());
        }
        assert_eq!(sizes, [1, 1, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_has_no_more_commands_than_one_entry_may() {
        let (queue, mut batches) = batches();
        for _ in 0..=BATCH_COMMANDS_MAX {
            queue.hand_over(release());
        }
        assert_eq!(batches.next().await.unwrap().len(), BATCH_COMMANDS_MAX);
        assert_eq!(batches.next().await.unwrap().len(), 1);
    }
}
