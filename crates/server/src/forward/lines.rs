//! The connections by which calls are passed on to one leader.
//!
//! All calls of a connection share its window. What the leader does not read, because that client does not read its confirms or has to
//! wait for its turn, fills it. So whoever has calls under way has them all on one connection, and has it alone while there are enough.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use crate::asker::Asker;

/// Each takes a place at the leader's peer port, once it is used.
const LINES: usize = 8;

/// Connections, and who is on which.
pub(super) struct Lines<C> {
    /// Each is held here, and by the seats on it.
    lines: [Arc<C>; LINES],
    seats: HashMap<Asker, Weak<Seat<C>>>,
}

/// Somebody's place on a connection, which all his calls hold.
pub(super) struct Seat<C>(Arc<C>);

impl<C> Lines<C> {
    /// `connect` is to make a connection only when it is used.
    pub fn new(mut connect: impl FnMut() -> C) -> Lines<C> {
        Lines { lines: std::array::from_fn(|_| Arc::new(connect())), seats: HashMap::new() }
    }

    /// The one that he has; or a new one, where the fewest others are.
    pub fn seat(&mut self, asker: &Asker) -> Arc<Seat<C>> {
        if let Some(seat) = self.seats.get(asker).and_then(Weak::upgrade) {
            return seat;
        }
        if self.seats.len() == self.seats.capacity() {
            self.seats.retain(|_, seat| seat.strong_count() > 0);
        }
        let emptiest = self.lines.iter().min_by_key(|line| Arc::strong_count(line)).unwrap_or(&self.lines[0]);
        let seat = Arc::new(Seat(emptiest.clone()));
        self.seats.insert(asker.clone(), Arc::downgrade(&seat));
        seat
    }
}

impl<C> Seat<C> {
    /// The connection.
    pub fn line(&self) -> &C {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_has_calls_under_way_keeps_a_line_that_others_avoid() {
        let mut numbers = 0..;
        let mut lines = Lines::new(|| numbers.next().unwrap());
        let mut seat = |user: usize| lines.seat(&Asker::User(user.to_string().into()));
        let first = seat(0);
        assert!((1..1000).all(|user| *seat(user).line() == 1), "one after the other, they need one line");
        assert_eq!(seat(0).line(), first.line());
        let together: Vec<_> = (0..2 * LINES).map(seat).collect();
        assert!(together.iter().enumerate().all(|(user, seat)| *seat.line() == user % LINES));
        assert!(lines.seats.len() < 100, "who has gone is forgotten");
    }
}
