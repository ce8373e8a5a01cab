//! Whose command is next: of those who wait, the party that has had the least.
//!
//! That is start-time fair queueing (Goyal, Vin and Cheng, 1996), by the weight of commands. Who sends little waits for what is
//! under way, and for nothing that others have queued; who is alone has everything.
//!
//! What an exchange makes of a message is known when it is applied, and not before: one copy, or a thousand. So each such message
//! counts for the most that those of its party have cost lately, and a party has only some milliseconds of such work under way.
//!
//! All wait for what is under way. So a party that has company has no more under way than one large request, and rests after dear work: it has
//! half of the time at most, and a tenth for requests that are refused as too much work.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use dwell_machine::limits::{LOOKS_MAX, PUBLISH_MESSAGES_MAX};
use dwell_machine::{Command, Reply, Transact};
use dwell_shares::Share;
use tokio::time::Instant;

use super::pending::{ITEM_WEIGHT, Party, Pending};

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
/// After work that was in vain a party rests so many times as long as it took.
const RESTS_IN_VAIN: u32 = 9;
/// What took longer has waited for a disk, or for a majority.
const REST_MAX: Duration = Duration::from_millis(500);
/// A party with company that has so much weight under way begins nothing more.
const WEIGHT_UNDER_WAY_FULL: usize = PUBLISH_MESSAGES_MAX * ITEM_WEIGHT;
/// For so long after a party has handed a command over, all others have company.
const COMPANY: Duration = Duration::from_millis(100);
/// Beyond so many parties, those are forgotten that do nothing.
const REMEMBERED_MAX: usize = 10_000;

/// A command with its place among those that wait.
pub(super) struct Queued {
    pub party: Party,
    pub pending: Pending,
    pub _place: Share<Party>,
}

/// A command under way. To be given to [`Turns::end`], whatever becomes of its command.
#[must_use]
pub(super) struct Turn {
    party: Party,
    work: Work,
    /// What it counts for until then.
    looks: usize,
    weight: usize,
    begun: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    /// The command's weight says all.
    Plain,
    /// So many messages whose queues are to be found.
    Routing(usize),
    /// A step through a queue, or through the schedules in line, which may find as much as a step may.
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
    company: Company,
    waiting: usize,
    looks_under_way: usize,
}

/// The last two parties that have handed a command over, and when; the later one first.
#[derive(Default)]
struct Company([Option<(Party, Instant)>; 2]);

#[derive(Default)]
struct Lane {
    waiting: VecDeque<Queued>,
    /// The weight of what it has had.
    served: u64,
    weight_under_way: usize,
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
            self.lanes.retain(|_, lane| !lane.waiting.is_empty() || lane.weight_under_way + lane.looks_under_way > 0);
        }
        self.company.note(party);
        let lane = self.lanes.entry(party).or_default();
        lane.waiting.push_back(queued);
        self.waiting += 1;
        if lane.waiting.len() == 1 {
            self.line_up(party);
        }
    }

    /// The command whose turn it is. None if all that wait have to wait for a turn to end.
    pub fn pop(&mut self) -> Option<(Pending, Turn)> {
        let (served, party) = self.ready.pop_first()?;
        let lane = self.lanes.get_mut(&party)?;
        let mut pending = lane.waiting.pop_front()?.pending;
        let (work, weight) = (Work::of(&pending.command), pending.weight);
        let looks = match work {
            Work::Plain => 0,
            Work::Step => UNDER_WAY_FULL,
            Work::Routing(messages) => {
                // Of whom nothing is known the worst is expected.
                let looks = lane.looks_per_message().map_or(UNDER_WAY_FULL, |looks| looks * messages);
                pending.weight += looks.min(UNDER_WAY_FULL) * WEIGHT_PER_LOOK;
                looks.max(CHEAPEST)
            }
        };
        let turn = Turn { party, work, looks, weight, begun: Instant::now() };
        lane.weight_under_way += weight;
        lane.looks_under_way += looks;
        self.looks_under_way += looks;
        lane.served += pending.weight as u64;
        if lane.waiting.is_empty() {
            // A lane outlives its flood.
            lane.waiting.shrink_to(4);
        }
        self.served = served;
        self.waiting -= 1;
        self.line_up(party);
        Some((pending, turn))
    }

    /// How long to wait before a turn is ended whose command has cost so many looks: as long as it took, if it was dear and its
    /// party has company; and longer if it was refused for that.
    pub fn rest_after(&self, turn: &Turn, cost: usize, reply: &Reply) -> Option<Duration> {
        let rests = match reply {
            Reply::Refused(refusal) if refusal.is_of_too_much_work() => RESTS_IN_VAIN,
            _ if cost >= DEAR || turn.work == Work::Step => 1,
            _ => return None,
        };
        self.company.is_there_for(turn.party, turn.begun).then(|| (turn.begun.elapsed() * rests).min(REST_MAX))
    }

    /// With what the command has cost, in looks, if it was applied.
    pub fn end(&mut self, turn: Turn, cost: Option<usize>) {
        let Some(lane) = self.lanes.get_mut(&turn.party) else { return };
        lane.weight_under_way -= turn.weight;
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
        if lane.weight_under_way >= WEIGHT_UNDER_WAY_FULL && self.company.is_there_for(party, Instant::now()) {
            return;
        }
        if lane.looks_under_way < UNDER_WAY_FULL || Work::of(&first.pending.command) == Work::Plain {
            // No change for a party that is ready already: none of those has had less than who was served last.
            lane.served = lane.served.max(self.served);
            self.ready.insert((lane.served, party));
        }
    }
}

impl Company {
    fn note(&mut self, party: Party) {
        if self.0[0].is_some_and(|(last, _)| last != party) {
            self.0[1] = self.0[0];
        }
        self.0[0] = Some((party, Instant::now()));
    }

    /// True if another party has come since then, or shortly before.
    fn is_there_for(&self, party: Party, since: Instant) -> bool {
        self.0.iter().flatten().any(|(other, at)| *other != party && *at + COMPANY > since)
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
    fn of(command: &Command) -> Work {
        match command {
            Command::Publish(publish) | Command::Transact(Transact { publish, .. }) => {
                let routed =
                    publish.messages.iter().filter(|message| !message.exchange.is_empty() || message.aim.is_some());
                Some(routed.count()).filter(|messages| *messages > 0).map_or(Work::Plain, Work::Routing)
            }
            // It may fire the schedule.
            Command::ControlSchedule(_) => Work::Routing(1),
            Command::ReviseMatching(_) | Command::RedriveMatching(_) | Command::FireSchedules(_) => Work::Step,
            _ => Work::Plain,
        }
    }
}

#[cfg(test)]
mod tests {
    use dwell_machine::{Publish, PublishMessage, Refusal, ReviseMatching};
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
            let is_next = |_: &usize| {
                let (next, turn) = self.pop().unwrap();
                self.end(turn, None);
                next.command == *command
            };
            (0..commands).filter(is_next).count()
        }

        /// Lets go all that may, and ends it at this cost. How many they were.
        fn round(&mut self, cost: Option<usize>) -> usize {
            let begun: Vec<_> = std::iter::from_fn(|| self.pop()).collect();
            let commands = begun.len();
            begun.into_iter().for_each(|(_, turn)| self.end(turn, cost));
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
        turns.end(first, None);
        assert_eq!((turns.among_next(1, &step), turns.round(None), turns.waiting()), (1, 1, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_party_rests_after_dear_work_unless_it_is_alone() {
        let (mut turns, took) = (Turns::default(), Duration::from_millis(20));
        turns.hand_over("eve", 2, &publish("wide", 1));
        let turn = turns.pop().unwrap().1;
        tokio::time::advance(took).await;
        assert_eq!(turns.rest_after(&turn, LOOKS_MAX, &Reply::Done), None);
        turns.hand_over("ann", 1, &publish("", 1));
        assert_eq!(turns.rest_after(&turn, LOOKS_MAX, &Reply::Done), Some(took));
        assert_eq!(turns.round(None), 1);
        assert_eq!(
            [turns.rest_after(&turn, LOOKS_MAX, &Reply::Done), turns.rest_after(&turn, 100, &Reply::Done)],
            [Some(took), None]
        );
        let refused = Reply::Refused(Refusal::TooMuchRouting { limit: LOOKS_MAX });
        assert_eq!(turns.rest_after(&turn, LOOKS_MAX, &refused), Some(took * 9));
    }

    #[tokio::test(start_paused = true)]
    async fn a_party_has_one_large_request_under_way_while_others_are_there_and_all_of_them_when_it_is_alone() {
        let (mut turns, large) = (Turns::default(), publish("", PUBLISH_MESSAGES_MAX));
        turns.hand_over("ann", 1, &publish("", 1));
        assert_eq!(turns.round(None), 1);
        turns.hand_over("eve", 10, &large);
        assert_eq!([turns.round(None), turns.round(None)], [1, 1]);
        tokio::time::advance(COMPANY).await;
        assert_eq!(turns.round(None), 8);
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
        turns.end(first, None);
        assert_eq!(turns.round(None), 1);
    }
}
