//! Fuzzing guided by coverage: libFuzzer changes bytes, keeps those that reach code which none before them reached, and goes
//! on from there. It complements the property tests of the same decoders, shares their samples and bounds, and looks for
//! panics.
//!
//! A process has one subject, which the variable `SUBJECT` names. `make fuzz` runs them all.

#![no_main]
#![allow(clippy::unwrap_used, reason = "a panic is what is looked for")]

mod change;
mod conversations;
mod entries;
mod greetings;
mod manifests;
mod ports;
mod requests;
mod rows;
mod subject;
mod tokens;

use std::sync::LazyLock;

use libfuzzer_sys::{fuzz_mutator, fuzz_target};

use subject::Subject;

/// What this process is about.
static SUBJECT: LazyLock<Subject> = LazyLock::new(|| {
    let name = std::env::var("SUBJECT").unwrap_or_default();
    match name.as_str() {
        "conversations" => conversations::subject(),
        "entries" => entries::subject(),
        "greetings" => greetings::subject(),
        "manifests" => manifests::subject(),
        "ports" => ports::subject(),
        "requests" => requests::subject(),
        "rows" => rows::subject(),
        "tokens" => tokens::subject(),
        _ => panic!("SUBJECT is `{name}`, and must name a file of tests/fuzz/src that has a subject"),
    }
});

fuzz_target!(|input: &[u8]| (SUBJECT.read)(input));

fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    change::change(&SUBJECT, data, size, max_size, seed)
});
