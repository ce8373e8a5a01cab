#!/usr/bin/env bash
# base2histogram 0.2.3 (crates.io, https://crates.io/crates/base2histogram/0.2.3), by which openraft 0.10.0-alpha.37 keeps the
# statistics of each Raft that is started, whether or not its feature `runtime-stats` is on.
#
# A histogram has 252 buckets, which are 2 KiB. But the first one of a process has the tables of all sixteen widths computed, the
# widest with 1.6 million buckets, and they are never given back: 25 MiB are allocated, of which some 20 are written to. Further histograms take what one expects.
#
# Needs cargo and the crates.io registry. Prints what it saw, and fails if that is not so any more.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkdir "$folder/src"
cat >"$folder/Cargo.toml" <<'MANIFEST'
[package]
name = "probe"
version = "0.0.0"
edition = "2021"

[dependencies]
allocation-counter = "=0.8.1"
base2histogram = "=0.2.3"

[workspace]
MANIFEST
cat >"$folder/src/main.rs" <<'PROGRAM'
use base2histogram::Histogram;

fn main() {
    for which in ["first", "second"] {
        let counted = allocation_counter::measure(|| drop(Histogram::<()>::new()));
        println!("the {which} histogram, made and dropped, leaves {} MiB", counted.bytes_current >> 20);
    }
}
PROGRAM
seen=$(CARGO_TARGET_DIR="$folder/target" cargo run --quiet --manifest-path "$folder/Cargo.toml")
echo "$seen"
expected="the first histogram, made and dropped, leaves 25 MiB
the second histogram, made and dropped, leaves 0 MiB"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: the first histogram keeps the tables of all widths"
