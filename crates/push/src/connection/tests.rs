use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use super::*;

mod slow;

const OK: &str = "HTTP/1.1 204 No Content\r\n\r\n";

fn client(url: &str, allow: &str, ca_file: Option<&Path>) -> HttpClient {
    let config = Config { allow: vec![allow.to_owned()], ca_file: ca_file.map(Path::to_path_buf), ..Config::default() };
    client_with(url, &config)
}

fn client_with(url: &str, config: &Config) -> HttpClient {
    let trust = Trust::load(config).unwrap();
    HttpClient::new("shop", Destination::parse(url).unwrap(), &trust, Duration::from_secs(60)).unwrap()
}

fn empty() -> impl Future<Output = Result<Request<Body>, Failure>> {
    std::future::ready(Ok(Request::new(Body::Inline(None))))
}

async fn send(client: &HttpClient) -> Result<(), Failure> {
    client.send(&mut None, &mut false, empty).await
}

/// Answers requests that have no body, until the client disconnects.
async fn answer(stream: impl AsyncRead + AsyncWrite + Unpin, response: &str) {
    let mut lines = BufReader::new(stream).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        if line.is_empty() {
            let _ = lines.get_mut().write_all(response.as_bytes()).await;
        }
    }
}

/// Returns a client of a server that accepts a number of connections, one after another.
async fn serve(connections: usize, response: &str) -> HttpClient {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let response = response.to_owned();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        for _ in 0..connections {
            let (stream, _) = listener.accept().await.unwrap();
            answer(stream, &response).await;
        }
    });
    client(&url, "127.0.0.1", None)
}

#[tokio::test]
async fn the_allow_list_applies_to_resolved_addresses() {
    let url = format!("http://localhost:{}", serve(2, OK).await.destination.port);
    for allow in ["localhost", "public", "localhost network=10.0.0.0/8"] {
        let result = send(&client(&url, allow, None)).await;
        assert!(matches!(result, Err(Failure::NotAllowed(_))), "{allow}: {result:?}");
    }
    for allow in ["127.0.0.0/8", "localhost network=127.0.0.0/8"] {
        send(&client(&url, allow, None)).await.unwrap();
    }
}

#[tokio::test]
async fn the_allow_list_applies_to_the_path_of_each_request() {
    let url = format!("http://127.0.0.1:{}/hooks", serve(2, OK).await.destination.port);
    let client = client(&url, &url, None);
    for (path, is_sent) in [("/admin", false), ("/hooks/a", true)] {
        let prepare = || std::future::ready(Ok(Request::post(path).body(Body::Inline(None)).unwrap()));
        assert_eq!(client.send(&mut None, &mut false, prepare).await.is_ok(), is_sent, "{path}");
    }
}

#[tokio::test]
async fn a_connection_is_reused_unless_it_is_closed_or_its_body_stalls() {
    let closing = "HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";
    let stalling = "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n";
    for (connections, response) in [(1, OK), (2, closing), (2, stalling)] {
        let client = serve(connections, response).await;
        let mut kept = None;
        for _ in 0..2 {
            client.send(&mut kept, &mut false, empty).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_request_is_repeated_only_if_a_reused_connection_breaks() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = client(&format!("http://{}", listener.local_addr().unwrap()), "127.0.0.1", None);
    let mut kept = None;
    tokio::spawn(async move {
        for responses in [vec![OK, ""], vec![OK, ""], vec![""], vec![OK]] {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            for response in responses {
                while !lines.next_line().await.unwrap().unwrap().is_empty() {}
                lines.get_mut().write_all(response.as_bytes()).await.unwrap();
            }
        }
    });
    for succeeds in [true, true, false] {
        assert_eq!(client.send(&mut kept, &mut false, empty).await.is_ok(), succeeds);
    }
}

#[tokio::test]
async fn a_redirect_fails_with_the_start_of_its_body() {
    let response = format!("HTTP/1.1 307 Moved\r\nlocation: /b\r\n\r\na\n{}", "b".repeat(100_000));
    let failure = send(&serve(1, &response).await).await.unwrap_err();
    assert_eq!(failure.to_string(), format!("HTTP 307: a {}", "b".repeat(510)));
}

#[tokio::test(start_paused = true)]
async fn a_silent_endpoint_times_out() {
    assert!(matches!(send(&serve(1, "").await).await, Err(Failure::Timeout(_))));
}

/// Makes an attempt that fails, and returns whether the endpoint may still be handling it.
async fn may_be_running(client: &HttpClient, kept: &mut Option<Connection>) -> bool {
    let mut may_be_running = false;
    client.send(kept, &mut may_be_running, empty).await.unwrap_err();
    may_be_running
}

#[tokio::test]
async fn only_a_request_without_a_response_may_be_running() {
    const ERROR: &str = "HTTP/1.1 500 Internal Server Error\r\ncontent-length: 0\r\n\r\n";
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = client(&format!("http://{}", listener.local_addr().unwrap()), "127.0.0.1", None);
    let server = tokio::spawn(async move {
        for responses in [vec![""], vec![ERROR, ""], vec![ERROR]] {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            for response in responses {
                while !lines.next_line().await.unwrap().unwrap().is_empty() {}
                lines.get_mut().write_all(response.as_bytes()).await.unwrap();
            }
        }
    });
    let mut kept = None;
    assert!(may_be_running(&client, &mut kept).await, "the connection was closed");
    assert!(!may_be_running(&client, &mut kept).await, "the endpoint has answered");
    assert!(may_be_running(&client, &mut kept).await, "the endpoint has answered only the repeated request");
    server.await.unwrap();
    assert!(!may_be_running(&client, &mut None).await, "the connection was refused");
}

#[tokio::test]
async fn an_aborted_request_may_be_running() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = client(&format!("http://{}", listener.local_addr().unwrap()), "127.0.0.1", None);
    let receive = async {
        let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
        lines.next_line().await.unwrap();
    };
    let mut kept = None;
    let mut may_be_running = false;
    tokio::select! {
        () = receive => {}
        result = client.send(&mut kept, &mut may_be_running, empty) => panic!("the request ended: {result:?}"),
    }
    assert!(may_be_running);
}

/// Starts an HTTPS server for `localhost`. Returns its port, and a file with its certificate.
async fn serve_tls() -> (u16, tempfile::NamedTempFile) {
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    assert!(read_authorities(file.path()).is_err());
    std::fs::write(file.path(), identity.cert.pem()).unwrap();
    let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
    let builder = ServerConfig::builder_with_provider(Arc::new(dwell_transport::crypto_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = builder.with_single_cert(vec![identity.cert.der().clone()], key);
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(stream) = acceptor.accept(stream).await {
                answer(stream, OK).await;
            }
        }
    });
    (port, file)
}

#[tokio::test]
async fn https_needs_a_trusted_certificate_for_the_host() {
    let (port, file) = serve_tls().await;
    let trusted = Some(file.path());
    for (host, ca_file, succeeds) in
        [("localhost", None, false), ("127.0.0.1", trusted, false), ("localhost", trusted, true)]
    {
        let result = send(&client(&format!("https://{host}:{port}"), "127.0.0.1", ca_file)).await;
        assert_eq!(result.is_ok(), succeeds, "{host}: {result:?}");
    }
}
