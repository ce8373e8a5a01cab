//! Users, permissions and virtual hosts.

use dwell_amqp1::codec::descriptor::SOURCE;
use dwell_amqp1::codec::frame::{AMQP_HEADER, SASL_HEADER};
use dwell_client::{Client, ClientOptions, NamespaceSettings, Permission, QueueSettings};
use dwell_test_support::environment::TestCluster;
use dwell_test_support::login::known;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::fixture::{Fixture, QUEUE};
use crate::raw_client::{Message, RawClient, terminus};

const PASSWORD: &str = "a-shared-password";

#[tokio::test]
async fn a_user_needs_a_password_and_has_only_its_permissions() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, PASSWORD).unwrap();
    let environment =
        [("DWELL_AUTHENTICATION", "true"), ("DWELL_INITIAL_PASSWORD_FILE", secret.path().to_str().unwrap())];
    let fixture = Fixture::of(TestCluster::start_nodes(1, &environment).await.unwrap());

    let options = ClientOptions::default().login("admin", PASSWORD);
    let admin = Client::connect_with(fixture.cluster.client_addresses(), options).unwrap();
    known(&admin).await;
    admin.create_namespace("shop", NamespaceSettings::default()).await.unwrap();
    let shop = admin.with_namespace("shop");
    for queue in [QUEUE, "payroll"] {
        shop.declare_queue(queue, QueueSettings::default()).await.unwrap();
    }
    let permission = Permission { write: format!("^{QUEUE}$"), ..Permission::default() };
    shop.add_user("ada", Some(PASSWORD.into()), false, permission, None).await.unwrap();

    let ada = format!("\0ada\0{PASSWORD}");
    let mut client = RawClient::open(fixture.socket(), Some(&ada), "vhost:shop").await.unwrap();
    let link = client.sender("").await;
    let to = |to| Message { to: Some(to), properties: &[], ..Message::default() };
    let recall = Message { properties: &[("x-dwell-message-id", "a")], ..to("/exchanges/amq.dwell.recall/payroll") };
    for denied in [to("payroll"), recall] {
        assert_eq!(client.publish(link, &denied.encode()).await.unwrap_err().0, "amqp:unauthorized-access");
    }
    client.publish(link, &to(QUEUE).encode()).await.unwrap();
    assert_eq!(client.attach(true, false, &terminus(SOURCE, QUEUE)).await.unwrap_err().0, "amqp:unauthorized-access");

    for (plain, hostname, condition) in [
        (Some(ada.as_str()), "vhost:missing", "amqp:not-allowed"),
        (Some("\0ada\0wrong"), "", "sasl"),
        (None, "", "sasl"),
    ] {
        assert_eq!(RawClient::open(fixture.socket(), plain, hostname).await.err().unwrap().0, condition);
    }

    let mut socket = fixture.socket();
    socket.write_all(&AMQP_HEADER).await.unwrap();
    assert_eq!(socket.read_u64().await.unwrap().to_be_bytes(), SASL_HEADER);
}
