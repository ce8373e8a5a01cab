//! Coverage-guided fuzzing with libFuzzer. The fuzz targets use the same seed inputs and memory limits as the decoders'
//! property tests.
//!
//! Each process fuzzes one target, selected by the `FUZZ_TARGET` environment variable. `make -C tests fuzz` runs them all.

#![no_main]
#![allow(clippy::unwrap_used, reason = "fuzz targets report failures by panicking")]

mod amqp;
mod amqp1;
mod amqp1_sessions;
mod entries;
mod manifests;
mod mutator;
mod ports;
mod requests;
mod rows;
mod target;
mod tls;
mod tokens;

use std::sync::LazyLock;

use libfuzzer_sys::{fuzz_mutator, fuzz_target};

use target::Target;

/// The target that this process fuzzes.
static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = std::env::var("FUZZ_TARGET").unwrap_or_default();
    match name.as_str() {
        "amqp" => amqp::target(),
        "amqp1" => amqp1::target(),
        "amqp1_sessions" => amqp1_sessions::target(),
        "entries" => entries::target(),
        "tls" => tls::target(),
        "manifests" => manifests::target(),
        "ports" => ports::target(),
        "requests" => requests::target(),
        "rows" => rows::target(),
        "tokens" => tokens::target(),
        _ => panic!("FUZZ_TARGET must name a target module in tests/fuzz/src, such as `amqp` (got `{name}`)"),
    }
});

fuzz_target!(|input: &[u8]| (TARGET.read)(input));

fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    mutator::mutate(&TARGET, data, size, max_size, seed)
});
