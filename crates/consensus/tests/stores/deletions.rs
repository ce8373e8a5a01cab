//! Counts what deleted rows cost the state machine on the real store. Nothing is timed.

mod orders;
mod replica;
mod rescans;
