//! Tests connections through tinyproxy.

use std::process::{Child, Command, Stdio};

use tempfile::TempDir;
use tokio::net::{TcpSocket, TcpStream};

use super::*;

struct Tinyproxy {
    process: Child,
    directory: TempDir,
    port: u16,
}

impl Tinyproxy {
    async fn start() -> Tinyproxy {
        // A socket that is bound but does not listen reserves the port, which tinyproxy can still share.
        let reservation = TcpSocket::new_v4().unwrap();
        reservation.set_reuseaddr(true).unwrap();
        reservation.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let port = reservation.local_addr().unwrap().port();
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("tinyproxy.conf");
        let settings =
            format!("Listen 127.0.0.1\nPort {port}\nTimeout 600\nLogLevel Connect\nBasicAuth dwell secret\n");
        std::fs::write(&file, settings).unwrap();
        let log = std::fs::File::create(directory.path().join("log")).unwrap();
        let process = Command::new("tinyproxy").arg("-dc").arg(file).stdout(log).stderr(Stdio::null()).spawn().unwrap();
        let mut proxy = Tinyproxy { process, directory, port };
        while TcpStream::connect(("127.0.0.1", port)).await.is_err() {
            assert!(proxy.process.try_wait().unwrap().is_none(), "{}", proxy.log());
            tokio::task::yield_now().await;
        }
        proxy
    }

    fn config(&self, allow: &str, password: &str) -> Config {
        let file = self.directory.path().join(password);
        std::fs::write(&file, format!("dwell:{password}\n")).unwrap();
        Config {
            allow: vec![allow.to_owned()],
            proxy: Some(format!("http://127.0.0.1:{}", self.port)),
            proxy_credentials_file: Some(file),
            ..Config::default()
        }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("log")).unwrap()
    }
}

impl Drop for Tinyproxy {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test]
#[ignore = "needs tinyproxy: `make test-cluster`"]
async fn http_and_https_are_tunneled_to_the_checked_address() {
    let proxy = Tinyproxy::start().await;
    let (tls_port, ca_file) = serve_tls().await;
    let config = Config { ca_file: Some(ca_file.path().to_owned()), ..proxy.config("127.0.0.1", "secret") };
    for (scheme, port) in [("http", serve(1, OK).await.destination.port), ("https", tls_port)] {
        let client = client_with(&format!("{scheme}://localhost:{port}"), &config);
        let mut kept = None;
        for _ in 0..2 {
            client.send(&mut kept, &mut false, empty).await.unwrap();
        }
        assert_eq!(proxy.log().matches(&format!("CONNECT 127.0.0.1:{port} ")).count(), 1, "{}", proxy.log());
    }
}

#[tokio::test]
#[ignore = "needs tinyproxy: `make test-cluster`"]
async fn the_proxy_resolves_only_names_that_an_entry_allows() {
    let proxy = Tinyproxy::start().await;
    for (host, allow) in [("localhost", "localhost"), ("localhost", "*"), ("a.invalid", "public")] {
        send(&client_with(&format!("https://{host}"), &proxy.config(allow, "secret"))).await.unwrap_err();
    }
    assert!(!proxy.log().contains("CONNECT a.invalid") && !proxy.log().contains("CONNECT localhost"));
    let result = send(&client_with("https://a.invalid", &proxy.config("*.invalid", "secret"))).await;
    assert!(matches!(result, Err(Failure::Proxy(_))), "{result:?}");
    assert!(proxy.log().contains("CONNECT a.invalid:443 "), "{}", proxy.log());
}

#[tokio::test]
#[ignore = "needs tinyproxy: `make test-cluster`"]
async fn a_refused_tunnel_sends_nothing_unless_the_entry_bypasses_the_proxy() {
    let proxy = Tinyproxy::start().await;
    let url = format!("http://127.0.0.1:{}", serve(1, OK).await.destination.port);
    let refused = client_with(&url, &proxy.config("127.0.0.1", "wrong"));
    assert!(!may_be_running(&refused, &mut None).await);
    let Err(Failure::Proxy(cause)) = send(&refused).await else { panic!("the proxy did not refuse") };
    assert!(cause.to_string().starts_with("it answered 40"), "{cause}");
    send(&client_with(&url, &proxy.config("127.0.0.1 proxy=none", "wrong"))).await.unwrap();
}
