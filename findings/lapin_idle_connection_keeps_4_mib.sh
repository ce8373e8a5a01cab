#!/usr/bin/env bash
# lapin 4.12.3 (crates.io): src/io_loop.rs, `FRAMES_STORAGE`, and src/buffer.rs, `grow`.
#
# A connection's buffers hold 32 frames of the negotiated size, and are zero-filled when they grow. With the 128 KiB
# frame size that RabbitMQ proposes, a connection uses more than 4 MiB of resident memory even if it has never carried a
# message. A client with 5000 idle connections therefore uses over 20 GiB. Setting a smaller `frame_max` in the URI
# reduces the memory use.
#
# Requires cargo, python3 and Linux. The script includes a stub broker. Prints the observed behavior, and fails if it
# has changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat >Cargo.toml <<'MANIFEST'
[package]
name = "idle"
edition = "2024"

[dependencies]
lapin = { version = "=4.12.3", default-features = false, features = ["tokio"] }
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
MANIFEST
cat >src/main.rs <<'PROGRAM'
fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("RssAnon:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

#[tokio::main]
async fn main() {
    let (uri, before) = (std::env::args().nth(1).unwrap(), resident_kib());
    let mut open = Vec::new();
    for _ in 0..10 {
        open.push(lapin::Connection::connect(&uri, Default::default()).await.unwrap());
    }
    println!("{}", (resident_kib() - before) / 10);
    std::process::exit(0);
}
PROGRAM
CARGO_TARGET_DIR=target cargo build --quiet
python3 - <<'PROGRAM'
import socket, struct, subprocess, threading

def say(client, method, fields):
    payload = struct.pack(">HH", 10, method) + fields
    client.sendall(struct.pack(">BHI", 1, 0, len(payload)) + payload + b"\xce")

def hear(reader):
    reader.read(struct.unpack(">BHI", reader.read(7))[2] + 1)

def serve():
    while True:
        client = server.accept()[0]
        clients.append(client)
        reader = client.makefile("rb")
        reader.read(8)
        say(client, 10, b"\0\x09\0\0\0\0\0\0\0\x05PLAIN\0\0\0\x05en_US")
        hear(reader)
        say(client, 30, struct.pack(">HIH", 2047, 131072, 0))
        hear(reader)
        hear(reader)
        say(client, 41, b"\0")

server, clients = socket.create_server(("127.0.0.1", 0)), []
threading.Thread(target=serve, daemon=True).start()
uri = f"amqp://127.0.0.1:{server.getsockname()[1]}/%2f"
usual, small = (int(subprocess.check_output(["target/debug/idle", uri + query], timeout=60)) for query in ["", "?frame_max=8192"])
print(f"an idle connection: {usual} KiB with frames of 128 KiB, {small} KiB with frames of 8 KiB")
assert usual > 3500 and small < 1000
PROGRAM
