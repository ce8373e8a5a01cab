#!/usr/bin/env bash
# Found in h2 0.4.20 (crates.io), with default settings.
#
# A client closes its connection with ENHANCE_YOUR_CALM if too many small DATA frames are unread, although the server
# stays far within the flow control windows. A slow reader of one response therefore fails every stream. The same bytes
# in one frame are accepted. h2 charges each unread frame for the bytes by which it is shorter than 256, against a budget
# that `Builder::data_frame_budget` documents and sets. The server side has the same budget.
#
# Requires cargo and access to crates.io. Prints the observed behavior, and fails if it has changed.
#
# Output seen:
#   1 x 4000 bytes: the next call is answered
#   100 x 20 bytes: the next call is answered
#   200 x 20 bytes: Some(ENHANCE_YOUR_CALM), too_many_data_frames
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
h2 = "=0.4.20"
http = "1"
tokio = { version = "=1.54.1", features = ["io-util", "macros", "rt"] }

[profile.dev]
debug = false

[workspace]
MANIFEST
cat >"$folder/src/main.rs" <<'PROGRAM'
use http::{Request, Response};

/// Answers the first call with `frames` frames of `bytes` bytes, and later calls with headers only.
async fn serve(socket: tokio::io::DuplexStream, frames: usize, bytes: usize) {
    let mut connection = h2::server::handshake(socket).await.unwrap();
    let (_request, mut first) = connection.accept().await.unwrap().unwrap();
    let mut body = first.send_response(Response::new(()), false).unwrap();
    for _ in 0..frames {
        body.send_data(vec![0; bytes].into(), false).unwrap();
    }
    while let Some(Ok((_, mut next))) = connection.accept().await {
        let _ = next.send_response(Response::new(()), true);
    }
}

async fn call_twice(frames: usize, bytes: usize) -> Result<(), h2::Error> {
    let (near, far) = tokio::io::duplex(1 << 20);
    tokio::spawn(serve(far, frames, bytes));
    let (mut client, connection) = h2::client::handshake(near).await?;
    tokio::spawn(connection);

    let request = || Request::get("http://probe/").body(()).unwrap();
    let _unread = client.send_request(request(), true)?.0.await?;
    client.ready().await?.send_request(request(), true)?.0.await?;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    for (frames, bytes) in [(1, 4000), (100, 20), (200, 20)] {
        match call_twice(frames, bytes).await {
            Ok(()) => println!("{frames} x {bytes} bytes: the next call is answered"),
            Err(error) => {
                let text = error.to_string();
                println!("{frames} x {bytes} bytes: {:?}, {}", error.reason(), text.split('"').nth(1).unwrap_or(&text));
            }
        }
    }
}
PROGRAM
seen=$(CARGO_TARGET_DIR="$folder/target" cargo run --quiet --manifest-path "$folder/Cargo.toml")
echo "$seen"
expected="1 x 4000 bytes: the next call is answered
100 x 20 bytes: the next call is answered
200 x 20 bytes: Some(ENHANCE_YOUR_CALM), too_many_data_frames"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: 4,000 unread bytes close a connection whose window is 65,535 bytes"
