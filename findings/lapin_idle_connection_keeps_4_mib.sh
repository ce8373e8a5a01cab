#!/usr/bin/env bash
# lapin 4.12.3 (crates.io): src/io_loop.rs, `FRAMES_STORAGE`, and src/buffer.rs, `grow`.
#
# A connection's buffers have room for 32 frames of the size that was agreed, and are filled with zeros when they grow to it. With the
# 128 KiB that RabbitMQ proposes, a connection that has never carried a message has more than 4 MiB resident: 5000 idle ones take over
# 20 GiB in their client. Asking for smaller frames, by `frame_max` in the URI, shrinks it.
#
# Needs cargo, python3 and Linux; no broker: a few lines here play one. Prints what it saw, and fails if that is not so any more.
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
