//! Servers that speak otherwise than the client.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

use std::time::Duration;

use dwell_client::{Client, ClientOptions, ConsumeOptions, Error, PublishMessage, PublisherOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// What an HTTP/2 client begins with.
const PREFACE_BYTES: usize = 24;
/// The frame that a call begins with.
const HEADERS: u8 = 1;

/// As a port of TLS answers one that comes without: SETTINGS, and, once there was a call, GOAWAY with INADEQUATE_SECURITY.
async fn port_of_tls() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await?;
                stream.read_exact(&mut [0; PREFACE_BYTES]).await?;
                loop {
                    let mut header = [0; 9];
                    stream.read_exact(&mut header).await?;
                    let [high, middle, low, kind, ..] = header;
                    stream.read_exact(&mut vec![0; u32::from_be_bytes([0, high, middle, low]) as usize]).await?;
                    if kind == HEADERS {
                        break;
                    }
                }
                stream.write_all(&[0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xc]).await?;
                stream.shutdown().await?;
                tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
            });
        }
    });
    address
}

#[tokio::test]
async fn a_client_without_tls_at_a_port_of_tls_is_told_so() {
    let address = port_of_tls().await;
    let options = ClientOptions::default().retry_deadline(Duration::from_secs(5));
    let client = Client::connect_with([&address], options).unwrap();
    let publisher = client.publisher(PublisherOptions::default());
    let (listed, consumed, published) = tokio::join!(
        client.list_queues(""),
        client.consume("q", ConsumeOptions::default()),
        publisher.publish_one(PublishMessage::new("q", "body")),
    );
    for error in [listed.unwrap_err(), consumed.unwrap_err(), published.unwrap_err()] {
        assert!(matches!(&error, Error::Tls(_)), "{error:?}");
        assert!(error.to_string().contains("speaks TLS at this port, and the client does not"), "{error}");
    }
}
