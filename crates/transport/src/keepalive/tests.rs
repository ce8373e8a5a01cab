use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::time::{advance, sleep, timeout};

use super::acks::{PING, PING_ACK, PING_BYTES};
use super::*;
use crate::connection::PREFACE_BYTES;

const SECOND: Duration = Duration::from_secs(1);
/// The amount of data that may need 16 seconds.
const MIB: usize = 1 << 20;

/// Returns a server's connection after it has sent `bytes`, and the client's end.
async fn server_that_sent(bytes: usize) -> (KeepAlive, DuplexStream) {
    let (near, mut far) = duplex(2 * MIB);
    let mut server = KeepAlive::server(Connection::new(near));
    far.write_all(&[0; PREFACE_BYTES]).await.unwrap();
    server.write_all(&vec![0; bytes]).await.unwrap();
    server.flush().await.unwrap();
    far.read_exact(&mut vec![0; bytes]).await.unwrap();
    (server, far)
}

fn client(link: &Link, address: &str, buffer_bytes: usize) -> (KeepAlive, DuplexStream) {
    let (near, far) = duplex(buffer_bytes);
    (KeepAlive::client(Connection::new(near), link.clone(), address.to_owned()), far)
}

/// Returns the number of whole seconds until the connection times out.
async fn lifetime_s(connection: &mut KeepAlive) -> u64 {
    let started = Instant::now();
    assert_eq!(connection.read_to_end(&mut Vec::new()).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    started.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn a_client_has_time_to_download_until_it_acknowledges_a_ping() {
    let (mut server, _client) = server_that_sent(MIB).await;
    assert_eq!(lifetime_s(&mut server).await, 5 + 16);

    let (mut server, mut client) = server_that_sent(MIB).await;
    let acknowledge = async {
        let mut ping = [0; PING_BYTES];
        client.read_exact(&mut ping).await.unwrap();
        let data_frame = [0, 0, 2, 0, 0, 0, 0, 0, 1, 7, 7];
        for byte in [&data_frame[..], &PING_ACK, ping.strip_prefix(&PING).unwrap()].concat() {
            client.write_u8(byte).await.unwrap();
            tokio::task::yield_now().await;
        }
    };
    assert_eq!(tokio::join!(lifetime_s(&mut server), acknowledge).0, 5);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_freezes_in_a_fast_stream_has_time_only_for_the_data_between_pings() {
    const FRAME_BYTES: usize = MIB / 4;
    let (mut server, mut client) = server_that_sent(0).await;
    for frames in 1..=16_u64 {
        server.write_all(&vec![0; FRAME_BYTES]).await.unwrap();
        server.flush().await.unwrap();
        let mut output = vec![0; FRAME_BYTES + PING_BYTES];
        timeout(SECOND, client.read_exact(&mut output)).await.unwrap().unwrap();
        assert_eq!(output[FRAME_BYTES..], [&PING[..], &(frames * FRAME_BYTES as u64).to_be_bytes()].concat());
    }
    assert_eq!(lifetime_s(&mut server).await, 5 + 8);
}

#[tokio::test(start_paused = true)]
async fn an_uploading_client_is_pinged_without_acknowledging_but_never_inside_a_frame() {
    let (mut server, mut client) = server_that_sent(1).await;
    let upload = async {
        for _ in 0..100 {
            client.write_all(&[1; 2048]).await.unwrap();
            let mut ping = [0; PING_BYTES];
            timeout(SECOND / 2, client.read_exact(&mut ping)).await.unwrap().unwrap();
            assert!(ping.starts_with(&PING));
        }
    };
    tokio::select! {
        () = upload => {}
        seconds = lifetime_s(&mut server) => panic!("the upload was cut off after {seconds} s"),
    }
    server.write_all(b"half a frame").await.unwrap();
    lifetime_s(&mut server).await;
    drop(server);
    let mut rest = Vec::new();
    client.read_to_end(&mut rest).await.unwrap();
    assert_eq!(rest, b"half a frame");
}

#[tokio::test(start_paused = true)]
async fn input_counts_while_a_write_blocks_and_is_not_lost() {
    let (mut client, mut node) = client(&Link::new(SECOND, SECOND), "a", 64);
    let started = Instant::now();
    let ping = async {
        for byte in 0..20 {
            node.write_u8(byte).await.unwrap();
            sleep(SECOND / 2).await;
        }
    };
    let (written, ()) = tokio::join!(client.write_all(&[0; 65]), ping);
    assert_eq!((written.unwrap_err().kind(), started.elapsed().as_secs()), (io::ErrorKind::TimedOut, 10));
    let mut input = [0; 20];
    client.read_exact(&mut input).await.unwrap();
    assert!(input.into_iter().eq(0..20));
}

#[tokio::test(start_paused = true)]
async fn only_a_mistaken_timeout_raises_the_timeout_and_only_during_transfers() {
    let link = Link::new(SECOND, 10 * SECOND);
    let lifetime_after = async |address, upload_bytes| {
        let (mut client, mut node) = client(&link, address, MIB);
        node.write_u8(0).await.unwrap();
        client.write_all(&vec![0; upload_bytes]).await.unwrap();
        lifetime_s(&mut client).await
    };
    assert_eq!(lifetime_after("dead", MIB).await, 1);
    assert_eq!(lifetime_after("slow", MIB).await, 1);
    assert_eq!(lifetime_after("slow", MIB).await, 4);
    assert_eq!(lifetime_after("slow", MIB).await, 10);
    link.patience(Duration::ZERO).await;
    assert_eq!(lifetime_after("slow", 1).await, 1);
    for (pause_s, expected_s) in [(200, 10), (200, 10), (300, 1)] {
        sleep(pause_s * SECOND).await;
        assert_eq!(lifetime_after("slow", MIB).await, expected_s, "after {pause_s} s without silence");
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_is_busy_only_until_its_output_is_confirmed() {
    // The first acknowledgement may be for a ping that preceded the data.
    for (acks, expected_s) in [(1, 16), (2, 6)] {
        let link = Link::new(60 * SECOND, 60 * SECOND);
        let (mut client, mut node) = client(&link, "a", MIB);
        client.write_all(&vec![0; MIB]).await.unwrap();
        let started = Instant::now();
        let acknowledge = async {
            for _ in 0..acks {
                sleep(SECOND * 55 / 100).await;
                node.write_all(&[&PING_ACK[..], &[0; 8]].concat()).await.unwrap();
            }
            link.patience(Duration::ZERO).await;
        };
        tokio::select! {
            () = acknowledge => assert_eq!(started.elapsed().as_secs(), expected_s),
            seconds = lifetime_s(&mut client) => panic!("the link was still busy after {seconds} s"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_strict_client_counts_its_own_pauses_and_returns_no_late_data() {
    let (near, mut node) = duplex(64);
    let mut client = KeepAlive::strict_client(Connection::new(near), 2 * SECOND);
    for _ in 0..3 {
        advance(SECOND).await;
        node.write_u8(1).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), 1);
    }
    advance(2 * SECOND).await;
    node.write_u8(2).await.unwrap();
    assert_eq!(client.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
}
