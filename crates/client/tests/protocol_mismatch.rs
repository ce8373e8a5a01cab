//! Tests the errors reported when the client and server use different protocols.

use std::time::Duration;

use dwell_client::{Client, ClientOptions, ConsumeOptions, Error, PublishMessage, PublisherOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// The length of the HTTP/2 client preface.
const PREFACE_BYTES: usize = 24;
/// The type code of an HTTP/2 `HEADERS` frame, which starts a request.
const HEADERS: u8 = 1;

/// Starts a server that responds to a plaintext client as a TLS port would, and returns the server's address. The
/// server sends `SETTINGS`, and then answers the first call with a `GOAWAY` frame that carries `INADEQUATE_SECURITY`.
async fn tls_port() -> String {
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
async fn plaintext_to_a_tls_port_is_reported() {
    let address = tls_port().await;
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
        assert!(error.to_string().contains("requires TLS, but the client connected without it"), "{error}");
    }
}
