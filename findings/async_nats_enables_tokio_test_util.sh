#!/usr/bin/env bash
# async-nats 0.51.0 with tryhard 0.5.2 and tokio 1.54.1: depending on the NATS client enables tokio's `test-util` feature
# for the whole program, in release builds too. The client's retry library requests the feature as a normal dependency.
# The feature replaces tokio's clock with one that can be paused. A server that is built in one cargo command with a NATS
# load generator is therefore not the server that ships.
#
# Output seen:
#   tokio feature "test-util"
#   tryhard v0.5.2
#   tryhard v0.5.2
#   `-- async-nats v0.51.0
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
cargo init --quiet --name finding --vcs none
cargo add --quiet --no-default-features --features jetstream async-nats@=0.51.0
cargo update --quiet tryhard --precise 0.5.2
cargo update --quiet tokio --precise 1.54.1
cargo tree --quiet --edges normal,features --invert tokio --prefix none >features
{
    grep --max-count=1 --after-context=1 test-util features | sed 's/ (\*)$//'
    cargo tree --quiet --edges normal --invert tryhard --depth 1 --charset ascii
} | tee output
diff output - <<'EXPECTED'
tokio feature "test-util"
tryhard v0.5.2
tryhard v0.5.2
`-- async-nats v0.51.0
EXPECTED
