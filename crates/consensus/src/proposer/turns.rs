//! Whose command is next: of those who wait, the party that has had the least.
//!
//! That is start-time fair queueing (Goyal, Vin and Cheng, 1996), by the weight of commands. Who sends little waits for what is
//! under way, and for nothing that others have queued; who is alone has everything.
//!
//! What an exchange makes of a message is known when it is applied, and not before: one copy, or a thousand. So each such message
//! counts for the most that those of its party have cost lately, and a party has only some milliseconds of such work under way.
//!
//! All wait while such work is applied. So a party rests after it, if others are there: it has half of the time at most.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use dwell_machine::limits::LOOKS_MAX;
use dwell_machine::{Command, Transact};
use dwell_shares::Share;
use tokio::time::Instant;

use super::pending::{Party, Pending};

/// A party that has so many looks under way begins nothing more whose cost is open.
const UNDER_WAY_FULL: usize = LOOKS_MAX;
/// What such a command counts for at least: nobody has more than 64 under way that turn out dearer than those before.
const CHEAPEST: usize = UNDER_WAY_FULL.div_ceil(64);
/// So that the most looks that one command may take fill a batch.
const WEIGHT_PER_LOOK: usize = 20;
/// After so long a message that was dear counts half.
const HALF_LIFE: Duration = Duration::from_secs(10);
/// From so many looks on, a command is followed by a rest.
const DEAR: usize = UNDER_WAY_FULL / 2;
/// What took longer has waited for a disk, or for a majority.
const REST_MAX: Duration = Duration::from_millis(500);
/// Beyond so many parties, those are forgotten that do nothing.
const REMEMBERED_MAX: usize = 10_000;

/// A command with its place among those that wait.
pub(super) struct Queued {
    pub party: Party,
    pub pending: Pending,
    pub _place: Share<Party>,
}

/// Work whose cost is open. To be given to [`Turns::end`], whatever becomes of its command.
#[must_use]
pub(super) struct Turn {
    party: Party,
    work: Work,
    /// What it counts for until then.
    looks: usize,
    begun: Instant,
    /// How many commands of other parties had gone by then.
    others_gone: u64,
}

#[derive(Clone, Copy)]
enum Work {
    /// So many messages whose queues are to be found.
    Routing(usize),
    /// A step through a queue, which may find as many messages as a step may.
    Step,
}

/// The commands that wait, each party's in their order.
#[derive(Default)]
pub(super) struct Turns {
    lanes: BTreeMap<Party, Lane>,
    /// Parties whose first command may go, by what they have had.
    ready: BTreeSet<(u64, Party)>,
    /// What the party had had whose turn it was last. Who comes begins there: nobody saves turns up.
    served: u64,
    /// How many commands have gone.
    gone: u64,
    waiting: usize,
    looks_under_way: usize,
}

#[derive(Default)]
struct Lane {
    waiting: VecDeque<Queued>,
    /// The weight of what it has had.
    served: u64,
    /// How many of its commands have gone.
    gone: u64,
    looks_under_way: usize,
    /// What a routed message has cost, in looks, and when.
    dearest: Option<(usize, Instant)>,
}

impl Turns {
    /// Commands that wait.
    pub fn waiting(&self) -> usize {
        self.waiting
    }

    /// What the turns count for that have not ended.
    pub fn looks_under_way(&self) -> usize {
        self.looks_under_way
    }

    /// Behind the others of its party.
    pub fn push(&mut self, queued: Queued) {
        let party = queued.party;
        if self.lanes.len() >= REMEMBERED_MAX && !self.lanes.contains_key(&party) {
            self.lanes.retain(|_, lane| !lane.waiting.is_empty() || lane.looks_under_way > 0);
        }
        let lane = self.lanes.entry(party).or_default();
        lane.waiting.push_back(queued);
        self.waiting += 1;
        if lane.waiting.len() == 1 {
            self.line_up(party);
        }
    }

    /// The command whose turn it is. None if all that wait have to wait for a turn to end.
    pub fn pop(&mut self) -> Option<(Pending, Option<Turn>)> {
        let (served, party) = self.ready.pop_first()?;
        let lane = self.lanes.get_mut(&party)?;
        let mut pending = lane.waiting.pop_front()?.pending;
        let turn = Work::of(&pending.command).map(|work| {
            let looks = match work {
                Work::Step => UNDER_WAY_FULL,
                Work::Routing(messages) => {
                    // Of whom nothing is known the worst is expected.
                    let looks = lane.looks_per_message().map_or(UNDER_WAY_FULL, |looks| looks * messages);
                    pending.weight += looks.min(UNDER_WAY_FULL) * WEIGHT_PER_LOOK;
                    looks.max(CHEAPEST)
                }
            };
            lane.looks_under_way += looks;
            self.looks_under_way += looks;
            Turn { party, work, looks, begun: Instant::now(), others_gone: self.gone - lane.gone }
        });
        lane.served += pending.weight as u64;
        if lane.waiting.is_empty() {
            // A lane outlives its flood.
            lane.waiting.shrink_to(4);
        }
        lane.gone += 1;
        self.gone += 1;
        self.served = served;
        self.waiting -= 1;
        self.line_up(party);
        Some((pending, turn))
    }

    /// How long to wait before a turn is ended whose command has cost so many looks: as long as it took, if it was dear and others
    /// came meanwhile.
    pub fn rest_after(&self, turn: &Turn, cost: usize) -> Option<Duration> {
        let lane = self.lanes.get(&turn.party)?;
        let has_company = self.gone - lane.gone > turn.others_gone || self.waiting > lane.waiting.len();
        let is_dear = cost >= DEAR || matches!(turn.work, Work::Step);
        (has_company && is_dear).then(|| turn.begun.elapsed().min(REST_MAX))
    }

    /// With what the command has cost, in looks, if it was applied.
    pub fn end(&mut self, turn: Turn, cost: Option<usize>) {
        let Some(lane) = self.lanes.get_mut(&turn.party) else { return };
        lane.looks_under_way -= turn.looks;
        self.looks_under_way -= turn.looks;
        if let (Work::Routing(messages), Some(cost)) = (turn.work, cost) {
            let looks = cost.div_ceil(messages);
            if Some(looks) >= lane.looks_per_message() {
                lane.dearest = Some((looks, Instant::now()));
            }
        }
        self.line_up(turn.party);
    }

    fn line_up(&mut self, party: Party) {
        let Some(lane) = self.lanes.get_mut(&party) else { return };
        let Some(first) = lane.waiting.front() else { return };
        if lane.looks_under_way < UNDER_WAY_FULL || Work::of(&first.pending.command).is_none() {
            // No change for a party that is ready already: none of those has had less than who was served last.
            lane.served = lane.served.max(self.served);
            self.ready.insert((lane.served, party));
        }
    }
}

impl Lane {
    fn looks_per_message(&self) -> Option<usize> {
        let (looks, at) = self.dearest?;
        let halves = at.elapsed().as_secs() / HALF_LIFE.as_secs();
        Some(looks.checked_shr(u32::try_from(halves).unwrap_or(u32::MAX)).unwrap_or(0))
    }
}

impl Work {
    /// None if the command's weight says all.
    fn of(command: &Command) -> Option<Work> {
        match command {
            Command::Publish(publish) | Command::Transact(Transact { publish, .. }) => {
                let routed =
                    publish.messages.iter().filter(|message| !message.exchange.is_empty() || message.aim.is_some());
                Some(routed.count()).filter(|messages| *messages > 0).map(Work::Routing)
            }
            // It may fire the schedule.
            Command::ControlSchedule(_) => Some(Work::Routing(1)),
            Command::ReviseMatching(_) | Command::RedriveMatching(_) => Some(Work::Step),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use dwell_machine::{Publish, PublishMessage, ReviseMatching};
    use dwell_shares::Shares;
    use tokio::sync::oneshot;

    use super::super::pending::Hurry;
    use super::*;

    fn publish(exchange: &str, messages: usize) -> Command {
        let message = PublishMessage { exchange: exchange.into(), ..PublishMessage::default() };
        Command::Publish(Publish { messages: vec![message; messages], producer: None })
    }

    impl Turns {
        fn hand_over(&mut self, name: &str, times: usize, command: &Command) {
            let party = Party::named(name);
            for _ in 0..times {
                let pending = Pending::new(command.clone(), Hurry::Now, oneshot::channel().0);
                self.push(Queued { party, pending, _place: Shares::new(1).take(party, 1).unwrap() });
            }
        }

        /// How often this one is among so many next commands.
        fn among_next(&mut self, commands: usize, command: &Command) -> usize {
            (0..commands).filter(|_| self.pop().unwrap().0.command == *command).count()
        }

        /// Lets go all that may, and ends it at this cost. How many they were.
        fn round(&mut self, cost: Option<usize>) -> usize {
            let begun: Vec<_> = std::iter::from_fn(|| self.pop()).collect();
            let commands = begun.len();
            begun.into_iter().filter_map(|(_, turn)| turn).for_each(|turn| self.end(turn, cost));
            commands
        }
    }

    #[test]
    fn who_comes_late_does_not_wait_behind_a_flood_and_has_as_much_from_then_on() {
        let (mut turns, large, small) = (Turns::default(), publish("", 10), publish("", 1));
        turns.hand_over("eve", 1000, &large);
        assert_eq!(turns.among_next(500, &large), 500);
        turns.hand_over("ann", 1000, &small);
        assert_eq!(turns.among_next(1, &small), 1);
        assert_eq!(turns.among_next(110, &small), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn messages_count_for_the_dearest_of_their_party_and_that_is_forgotten_little_by_little() {
        let mut turns = Turns::default();
        turns.hand_over("eve", 1000, &publish("wide", 1));
        assert_eq!([turns.round(None), turns.round(Some(1))], [1, 1], "nobody knew what they cost");
        assert_eq!(turns.round(Some(LOOKS_MAX)), 64);
        assert_eq!([turns.round(Some(1)), turns.round(Some(1))], [1, 1]);
        tokio::time::advance(HALF_LIFE * 3).await;
        assert_eq!(turns.round(Some(1)), 8);
        assert_eq!(turns.looks_under_way(), 0);
    }

    #[test]
    fn a_party_that_waits_for_its_own_work_keeps_its_order_and_holds_up_nobody() {
        let (mut turns, step) = (Turns::default(), Command::ReviseMatching(ReviseMatching::default()));
        turns.hand_over("eve", 2, &step);
        turns.hand_over("eve", 1, &publish("", 1));
        let (_, first) = turns.pop().unwrap();
        assert!(turns.pop().is_none());
        turns.hand_over("ann", 1, &step);
        assert_eq!(turns.round(Some(0)), 1);
        turns.end(first.unwrap(), None);
        assert_eq!((turns.among_next(1, &step), turns.round(None), turns.waiting()), (1, 1, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_party_rests_after_dear_work_unless_it_is_alone() {
        let (mut turns, took) = (Turns::default(), Duration::from_millis(20));
        turns.hand_over("eve", 2, &publish("wide", 1));
        let turn = turns.pop().unwrap().1.unwrap();
        tokio::time::advance(took).await;
        assert_eq!(turns.rest_after(&turn, LOOKS_MAX), None);
        turns.hand_over("ann", 1, &publish("", 1));
        assert_eq!(turns.rest_after(&turn, LOOKS_MAX), Some(took));
        assert_eq!(turns.round(None), 1);
        assert_eq!([turns.rest_after(&turn, LOOKS_MAX), turns.rest_after(&turn, 100)], [Some(took), None]);
    }

    #[test]
    fn only_parties_that_do_nothing_are_forgotten() {
        let mut turns = Turns::default();
        turns.hand_over("eve", 2, &publish("wide", 1));
        let (_, first) = turns.pop().unwrap();
        for name in 0..2 * REMEMBERED_MAX {
            turns.hand_over(&name.to_string(), 1, &publish("", 1));
            assert_eq!(turns.round(None), 1);
        }
        assert!(turns.lanes.len() <= REMEMBERED_MAX);
        turns.end(first.unwrap(), None);
        assert_eq!(turns.round(None), 1);
    }
}
