mod client_certificates;

use std::path::Path;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::Tcp;

/// A test CA that issues certificate files.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Authority {
    fn new() -> Authority {
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = parameters.self_signed(&key).unwrap().pem();
        Authority { issuer: Issuer::new(parameters, key), pem }
    }

    /// Writes `ca.pem`, plus a `cert.pem` and `key.pem` issued for `name`.
    fn sign(&self, name: &str, directory: &Path) -> TlsFiles {
        self.issue(&CertificateParams::new([name.to_owned()]).unwrap(), directory)
    }

    fn issue(&self, parameters: &CertificateParams, directory: &Path) -> TlsFiles {
        let key = KeyPair::generate().unwrap();
        let certificate = parameters.signed_by(&key, &self.issuer).unwrap();
        let path = |file: &str| directory.join(file);
        std::fs::create_dir_all(directory).unwrap();
        std::fs::write(path("ca.pem"), &self.pem).unwrap();
        std::fs::write(path("cert.pem"), certificate.pem()).unwrap();
        std::fs::write(path("key.pem"), key.serialize_pem()).unwrap();
        TlsFiles { identity: Some((path("cert.pem"), path("key.pem"))), authority: Some(path("ca.pem")) }
    }
}

/// Starts an echo server and returns its address.
async fn echo(transport: &dyn Transport) -> String {
    let port = dwell_local_cluster::free_ports(1).unwrap()[0];
    let address = (std::net::Ipv4Addr::LOCALHOST, port).into();
    let mut incoming = transport.listen(address).await.unwrap();
    tokio::spawn(async move {
        while let Some(connection) = futures::StreamExt::next(&mut incoming).await {
            let (mut reading, mut writing) = tokio::io::split(connection.unwrap());
            tokio::spawn(async move { tokio::io::copy(&mut reading, &mut writing).await });
        }
    });
    format!("127.0.0.1:{port}")
}

async fn ask(transport: &dyn Transport, address: &str) -> io::Result<u8> {
    let mut connection = transport.connect(address.to_owned()).await?;
    connection.write_all(b"x").await?;
    connection.flush().await?;
    connection.read_u8().await
}

#[tokio::test]
async fn only_peers_with_the_same_ca_connect() {
    let directory = tempfile::tempdir().unwrap();
    let ours = Authority::new();
    let others = Authority::new();
    let server = Tls::open(ours.sign("127.0.0.1", &directory.path().join("a"))).unwrap();
    let address = echo(&server).await;
    let friend = Tls::open(ours.sign("b", &directory.path().join("b"))).unwrap();
    assert_eq!(ask(&friend, &address).await.unwrap(), b'x');

    // This client trusts the server, but the server does not trust the client.
    let mut files = others.sign("c", &directory.path().join("c"));
    files.authority.clone_from(&server.files.authority);
    assert!(ask(&Tls::open(files).unwrap(), &address).await.is_err());
    // This client has no certificate.
    let nameless = TlsFiles { identity: None, authority: server.files.authority.clone() };
    assert!(ask(&Tls::open(nameless).unwrap(), &address).await.is_err());
    // This client does not trust the server.
    let stranger = Tls::open(others.sign("d", &directory.path().join("d"))).unwrap();
    assert!(ask(&stranger, &address).await.is_err());
}

#[tokio::test]
async fn a_certificate_must_match_the_dialed_host_or_the_server_name_override() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let server = Tls::open(authority.sign("dwell.example", &directory.path().join("a"))).unwrap();
    let address = echo(&server).await;
    let client = Tls::open(authority.sign("b", &directory.path().join("b"))).unwrap();
    assert!(ask(&client, &address).await.is_err());
    assert_eq!(ask(&client.with_server_name("dwell.example"), &address).await.unwrap(), b'x');
}

#[tokio::test]
async fn trust_in_a_connected_peer_follows_the_known_hosts() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let open = |host: &str| Tls::open(authority.sign(host, &directory.path().join(host))).unwrap();
    let known = Arc::new(parking_lot::Mutex::new(vec!["node-1".to_owned()]));
    let hosts = known.clone();
    let server = open("127.0.0.1").with_known_hosts(Arc::new(move || hosts.lock().clone()));
    let port = dwell_local_cluster::free_ports(1).unwrap()[0];
    let mut incoming = server.listen((std::net::Ipv4Addr::LOCALHOST, port).into()).await.unwrap();
    let connecting = open("node-2").connect(format!("127.0.0.1:{port}"));
    let (_client, accepted) = tokio::join!(connecting, futures::StreamExt::next(&mut incoming));
    let accepted = accepted.unwrap().unwrap();
    assert!(accepted.remote().is_unknown_peer());
    known.lock().push("node-2".to_owned());
    assert!(!accepted.remote().is_unknown_peer());
    known.lock().pop();
    assert!(accepted.remote().is_unknown_peer());
    known.lock().clear();
    assert!(accepted.remote().is_unknown_peer(), "an empty host list should trust no host");

    let user = Tls::open(authority.issue(&CertificateParams::default(), &directory.path().join("d"))).unwrap();
    assert!(ask(&user, &echo(&server).await).await.is_err(), "a certificate for no host cannot be a peer's");
}

#[tokio::test]
async fn only_the_connections_of_known_hosts_stay_open() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let open = |host: &str| Tls::open(authority.sign(host, &directory.path().join(host))).unwrap();
    let known = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let hosts = known.clone();
    let address = echo(&open("127.0.0.1").with_known_hosts(Arc::new(move || hosts.lock().clone()))).await;
    let is_open = async |connection: &mut Connection| {
        connection.write_all(&[0; 64]).await.is_ok()
            && connection.flush().await.is_ok()
            && connection.read_exact(&mut [0; 64]).await.is_ok()
    };
    let mut connections = Vec::new();
    for host in ["stranger", "kept", "removed"] {
        let mut connection = open(host).connect(address.clone()).await.unwrap();
        assert!(is_open(&mut connection).await);
        connections.push(connection);
        *known.lock() = vec!["kept".to_owned(), "removed".to_owned()];
    }

    known.lock().pop();
    tokio::time::pause();
    tokio::time::sleep(trust::MEMBERSHIP_INTERVAL * 3).await;
    tokio::time::resume();
    for (connection, expected) in connections.iter_mut().zip([false, true, false]) {
        assert_eq!(is_open(connection).await, expected);
    }
}

#[tokio::test]
async fn new_files_are_used_for_new_connections_and_bad_ones_are_not() {
    let directory = tempfile::tempdir().unwrap();
    let old = Authority::new();
    let new = Authority::new();
    let server = Tls::open(old.sign("127.0.0.1", &directory.path().join("a"))).unwrap();
    let address = echo(&server).await;
    let of_old = Tls::open(old.sign("b", &directory.path().join("b"))).unwrap();
    let of_new = Tls::open(new.sign("c", &directory.path().join("c"))).unwrap();
    assert!(!server.reload().unwrap());
    assert!(ask(&of_old, &address).await.is_ok() && ask(&of_new, &address).await.is_err());

    std::fs::write(directory.path().join("a/cert.pem"), "not a certificate").unwrap();
    let error = server.reload().unwrap_err().to_string();
    assert!(error.contains("a/cert.pem: the file contains no certificate"), "{error}");
    assert!(ask(&of_old, &address).await.is_ok());

    new.sign("127.0.0.1", &directory.path().join("a"));
    assert!(server.reload().unwrap());
    assert!(ask(&of_new, &address).await.is_ok() && ask(&of_old, &address).await.is_err());
    assert!(server.expires_at_unix().unwrap() > 1_700_000_000);
}

#[tokio::test]
async fn a_client_uses_a_renewed_certificate_for_its_next_connection() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let address = echo(&Tls::open(authority.sign("127.0.0.1", &directory.path().join("server"))).unwrap()).await;
    let mut expired = CertificateParams::new(["client".to_owned()]).unwrap();
    expired.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let client = Tls::open(authority.issue(&expired, directory.path())).unwrap().reload_on_connect();
    assert!(ask(&client, &address).await.is_err());
    authority.sign("client", directory.path());
    assert!(ask(&client, &address).await.is_ok());
    std::fs::remove_file(directory.path().join("key.pem")).unwrap();
    assert!(ask(&client, &address).await.is_ok());
}

#[tokio::test]
async fn removing_a_ca_closes_only_its_connections() {
    let directory = tempfile::tempdir().unwrap();
    let old = Authority::new();
    let new = Authority::new();
    let files = new.sign("127.0.0.1", &directory.path().join("a"));
    let authorities = files.authority.clone().unwrap();
    std::fs::write(&authorities, old.pem.clone() + &new.pem).unwrap();
    let server = Tls::open(files).unwrap();
    let address = echo(&server).await;
    let mut connections = Vec::new();
    for (authority, name) in [(&old, "b"), (&new, "c")] {
        let files = authority.sign(name, &directory.path().join(name));
        std::fs::write(files.authority.as_ref().unwrap(), &new.pem).unwrap();
        let mut connection = Tls::open(files).unwrap().connect(address.clone()).await.unwrap();
        // Send as many bytes as an HTTP/2 preface, so that the preface timeout does not close the connection.
        connection.write_all(&[0; crate::connection::PREFACE_BYTES]).await.unwrap();
        connection.flush().await.unwrap();
        connection.read_exact(&mut [0; crate::connection::PREFACE_BYTES]).await.unwrap();
        connections.push(connection);
    }
    let [untrusted, trusted] = &mut connections[..] else { panic!("expected two connections") };
    std::fs::write(&authorities, &new.pem).unwrap();
    assert!(server.reload().unwrap());
    let read = tokio::time::timeout(Duration::from_secs(30), untrusted.read_u8()).await;
    assert!(read.expect("the untrusted connection should close").is_err());
    trusted.write_all(b"x").await.unwrap();
    trusted.flush().await.unwrap();
    assert_eq!(trusted.read_u8().await.unwrap(), b'x');
}

#[tokio::test]
async fn a_tls_mismatch_is_reported_in_both_directions() {
    let directory = tempfile::tempdir().unwrap();
    let tls = Tls::open(Authority::new().sign("127.0.0.1", directory.path())).unwrap();
    // The test server sends its preface first, like a real HTTP/2 server.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let plain = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
    });
    let error = ask(&tls, &plain).await.unwrap_err();
    assert!(error.to_string().contains("does not speak TLS"), "{error}");

    let address = echo(&tls).await;
    let mut connection = Tcp::default().connect(address).await.unwrap();
    connection.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    tokio::time::timeout(Duration::from_secs(60), connection.read_to_end(&mut answer)).await.unwrap().unwrap();
    assert_eq!((answer[3], answer[9 + 3], answer.last()), (4, 7, Some(&0xc)), "SETTINGS, then GOAWAY: {answer:?}");
}

#[tokio::test]
async fn a_mismatched_key_error_names_both_files() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let a = authority.sign("a", &directory.path().join("a"));
    let b = authority.sign("b", &directory.path().join("b"));
    let mixed = TlsFiles { identity: a.identity.zip(b.identity).map(|(a, b)| (a.0, b.1)), authority: None };
    let error = Tls::open(mixed).unwrap_err().to_string();
    assert!(error.contains("a/cert.pem") && error.contains("b/key.pem"), "{error}");
}

#[test]
fn host_of_strips_the_port() {
    assert_eq!(["a.b:1", "[::1]:2", "10.0.0.1:3"].map(host_of), ["a.b", "::1", "10.0.0.1"]);
}

#[tokio::test]
async fn stalled_handshakes_do_not_block_others() {
    let directory = tempfile::tempdir().unwrap();
    let tls = Tls::open(Authority::new().sign("127.0.0.1", directory.path())).unwrap();
    for (host, said) in [(1, &[][..]), (2, &[accept::HANDSHAKE])] {
        let address = echo(&tls).await;
        let mut slow = Vec::new();
        for _ in 0..accept::HANDSHAKES_MAX + 1 {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, host], 0).into()).unwrap();
            let mut stream = socket.connect(address.parse().unwrap()).await.unwrap();
            stream.write_all(said).await.unwrap();
            slow.push(stream);
        }
        assert_eq!(ask(&tls, &address).await.unwrap(), b'x');
        let first = slow[0].try_read(&mut [0]);
        assert_eq!(first.unwrap_err().kind(), ErrorKind::WouldBlock, "the stalled connections should still be open");
    }
}

#[tokio::test(start_paused = true)]
async fn certificate_expiry_is_detected_without_a_reload() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let tls = Tls::open(authority.sign("127.0.0.1", directory.path())).unwrap();
    for (last_year, has_ended) in [(2000, true), (3000, false)] {
        let mut parameters = CertificateParams::default();
        parameters.not_after = rcgen::date_time_ymd(last_year, 12, 31);
        let certificate = parameters.signed_by(&KeyPair::generate().unwrap(), &authority.issuer).unwrap();
        let chain = vec![certificate.der().clone()];
        let issuers = client_auth::Issuers { clients: true, nodes: false };
        let until_untrusted = trust::until_untrusted(chain, issuers, tls.acceptor.current.subscribe());
        assert_eq!(tokio::time::timeout(Duration::from_secs(3600), until_untrusted).await.is_ok(), has_ended);
    }
}

#[test]
fn a_certificate_with_two_common_names_has_no_identity() {
    let named = |second: bool| {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(rcgen::DnType::CommonName, "ada");
        if second {
            // Add a second common name. Specify it by OID, so that rcgen does not overwrite the first common name.
            parameters.distinguished_name.push(rcgen::DnType::CustomDnType(vec![2, 5, 4, 3]), "bob");
        }
        let certificate = parameters.self_signed(&KeyPair::generate().unwrap()).unwrap();
        files::common_name(certificate.der()).map(|named| named.name)
    };
    assert_eq!([named(false), named(true)], [Some("ada".to_owned()), None]);
}
