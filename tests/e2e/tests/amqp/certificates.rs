//! Client certificate authentication. These tests use the raw client because lapin is built without TLS.

use amq_protocol::protocol::{AMQPClass, queue};
use dwell_test_support::certificates::{Authority, environment};
use dwell_transport::{Tls, TlsFiles, Transport as _};

use super::raw_client::{RawAmqpClient, SHUT, method};
use super::*;

/// Logs in with the EXTERNAL mechanism, declares a queue and returns the server's last reply.
async fn declare_by_certificate(address: String, files: TlsFiles, name: &str) -> String {
    let socket = Tls::open(files).unwrap().connect(address).await.unwrap();
    let declare = queue::Declare { queue: name.into(), durable: true, ..Default::default() };
    match RawAmqpClient::open(socket, "EXTERNAL", "").await {
        Ok(mut client) => client.request(&[method(AMQPClass::Queue(queue::AMQPMethod::Declare(declare)))]).await,
        Err(reply) => reply,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_grants_only_its_users_permissions() {
    let directory = tempfile::tempdir().unwrap();
    let place = |name: &str| directory.path().join(name);
    std::fs::write(place("password"), "the first password").unwrap();
    let authority = Authority::new().unwrap();
    let of =
        |user: &str| authority.sign_for(user, &["127.0.0.1".to_owned()], &[&authority], 2090, &place(user)).unwrap();
    let environment = environment(&of("node"), &["CLIENT", "PEER"]);
    let mut variables: Vec<_> = environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let password = place("password").display().to_string();
    variables.extend([
        ("DWELL_AUTHENTICATION", "true"),
        ("DWELL_INITIAL_PASSWORD_FILE", &password),
        ("DWELL_AMQP_CERTIFICATE_AUTH", "true"),
    ]);
    let cluster = TestCluster::start_nodes(1, &variables).await.unwrap();
    let options = ClientOptions::default().tls(of("nobody")).unwrap().login("admin", "the first password");
    let admin = Client::connect_with(cluster.client_addresses(), options).unwrap();
    until("the initial user can log in", async || admin.list_queues("").await.is_ok()).await;
    let permission = Permission { configure: "jobs".to_owned(), ..Permission::default() };
    admin.add_user("worker", None, false, permission, None).await.unwrap();

    let declare = |user, queue| declare_by_certificate(cluster.nodes()[0].amqp_address(), of(user), queue);
    assert!(declare("worker", "jobs").await.contains("DeclareOk"));
    assert!(declare("worker", "others").await.contains("ACCESS_REFUSED"));
    assert_eq!(declare("stranger", "jobs").await, SHUT);
}
