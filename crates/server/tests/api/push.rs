//! Tests the permissions and the supervision of push queues, with a pusher that sends no requests.

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use dwell_proto::api::Operation;
use dwell_proto::v1;
use dwell_server::{PushError, PushTask, Pusher, UrlProblem};
use futures::future::BoxFuture;
use prost::Message;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;
use tonic::{Code, Request};

use crate::api::access::{Caller, add_user, nodes_with};
use crate::api::cluster::{START_TIMEOUT, client_of_a_follower, connect, follower, message, start_with};

const URL: &str = "http://allowed/";
/// A URL for which the pusher fails.
const BROKEN_URL: &str = "http://allowed/broken";
/// The secret whose key is 24 zero bytes.
const SECRET: &str = "whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// A pusher that hands its tasks to the test.
struct Fake(UnboundedSender<PushTask>);

impl Pusher for Fake {
    fn check<'a>(&'a self, _: &'a str, url: &'a str) -> BoxFuture<'a, Result<(), UrlProblem>> {
        Box::pin(async move { if url.starts_with(URL) { Ok(()) } else { Err(UrlProblem::Refused("no".into())) } })
    }

    fn run(&self, task: PushTask) -> BoxFuture<'_, Result<(), PushError>> {
        Box::pin(async move {
            if self.0.send(task.clone()).is_err() || task.settings.url == BROKEN_URL {
                return Err("broken".into());
            }
            task.stop.cancelled().await;
            Ok(())
        })
    }
}

fn fake() -> (Arc<dyn Pusher>, UnboundedReceiver<PushTask>) {
    let (sender, tasks) = unbounded_channel();
    (Arc::new(Fake(sender)), tasks)
}

async fn started(tasks: &mut UnboundedReceiver<PushTask>) -> PushTask {
    timeout(START_TIMEOUT, tasks.recv()).await.unwrap().unwrap()
}

async fn stopped(task: PushTask) {
    timeout(START_TIMEOUT, task.stop.cancelled()).await.unwrap();
}

/// Returns settings that push to `url`, unless it is empty.
fn pushing(url: &str, secret: &str) -> v1::QueueSettings {
    let push = v1::PushSettings { url: url.into(), secret: secret.into(), ..Default::default() };
    v1::QueueSettings { push: (!url.is_empty()).then_some(push), ..Default::default() }
}

fn declare(version: u32, url: &str, secret: &str) -> v1::DeclareQueueRequest {
    v1::DeclareQueueRequest { queue: "q".into(), settings: Some(pushing(url, secret)), version, ..Default::default() }
}

fn update(url: &str) -> v1::UpdateQueueRequest {
    v1::UpdateQueueRequest { queue: "q".into(), settings: Some(pushing(url, "")), fields: vec!["push".into()] }
}

async fn send<O>(caller: &Caller, request: O) -> Result<O::Response, Code>
where
    O: Operation + Message,
    O::Response: Message + Default,
{
    let response = caller.call(O::PATH, request.encode_to_vec()).await.map_err(|status| status.code())?;
    Ok(Message::decode(response).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_an_allow_list_refuses_push() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let status = client.queues.declare_queue(declare(0, URL, "")).await.unwrap_err();
    assert!(status.code() == Code::InvalidArgument && status.message().contains("push_allow"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_leader_pushes_and_it_follows_the_settings() {
    let (pusher, mut tasks) = fake();
    let (_cluster, addresses) = start_with(Some(&pusher), |config| config);
    let mut client = connect(follower(&addresses, None).await);
    client.declare("q", pushing(URL, SECRET)).await;
    let first = started(&mut tasks).await;
    let queue = client.describe("q").await;
    assert_eq!((queue.push_signed, queue.settings.unwrap().push.unwrap().secret), (true, String::new()));
    let refused = client.queues.update_queue(update("http://other/")).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    let holding = v1::UpdateQueueRequest { queue: "later@delayed".into(), ..update(URL) };
    assert_eq!(client.queues.update_queue(holding).await.unwrap_err().code(), Code::InvalidArgument);

    client.queues.update_queue(update("http://allowed/v2")).await.unwrap();
    assert!(first.stop.is_cancelled());
    let second = started(&mut tasks).await;
    assert_eq!((&*second.settings.url, &second.secrets), ("http://allowed/v2", &vec![vec![0; 24]]));
    client.queues.delete_queue(v1::DeleteQueueRequest { queue: "q".into(), ..Default::default() }).await.unwrap();
    stopped(second).await;

    let create = v1::CreateNamespaceRequest { name: "shop".into(), replicas: 1, ..Default::default() };
    v1::namespaces_client::NamespacesClient::new(client.channel.clone()).create_namespace(create).await.unwrap();
    let declared = async {
        loop {
            let mut request = Request::new(declare(0, BROKEN_URL, ""));
            request.metadata_mut().insert(dwell_proto::metadata::NAMESPACE, "shop".parse().unwrap());
            match client.queues.declare_queue(request).await {
                // This node may not know the new namespace's leader yet.
                Err(status) if status.code() == Code::Unavailable => {}
                result => return result,
            }
        }
    };
    timeout(START_TIMEOUT, declared).await.unwrap().unwrap();
    for _attempt in 0..2 {
        assert_eq!(started(&mut tasks).await.namespace, "shop");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_generates_a_secret_once_and_only_the_pusher_gets_the_credentials() {
    let (pusher, mut tasks) = fake();
    let (_cluster, addresses) = start_with(Some(&pusher), |config| config);
    let mut client = connect(follower(&addresses, None).await);
    let url = "http://allowed/?key=private";
    let declare = |secret: &str| {
        let mut request = declare(0, url, secret);
        let push = request.settings.as_mut().unwrap().push.as_mut().unwrap();
        push.headers.insert("Authorization".into(), "private".into());
        request
    };
    let secret = client.queues.declare_queue(declare("")).await.unwrap().into_inner().push_secret;
    let task = started(&mut tasks).await;
    assert_eq!(secret, format!("whsec_{}", BASE64_STANDARD.encode(&task.secrets[0])));
    assert_eq!(task.settings.format(), v1::PushFormat::Envelope);
    assert_eq!((&*task.settings.url, &*task.settings.headers["authorization"]), (url, "private"));
    for same in ["", &secret] {
        let response = client.queues.declare_queue(declare(same)).await.unwrap().into_inner();
        assert_eq!(response, v1::DeclareQueueResponse::default());
    }
    assert_eq!(client.queues.declare_queue(declare(SECRET)).await.unwrap_err().code(), Code::AlreadyExists);

    let queue = client.describe("q").await;
    assert!(!String::from_utf8_lossy(&queue.encode_to_vec()).contains("private"));
    let shown = queue.settings.unwrap().push.unwrap();
    let send_back = |push| v1::UpdateQueueRequest {
        settings: Some(v1::QueueSettings { push: Some(push), ..Default::default() }),
        ..update(URL)
    };
    let redirect = send_back(v1::PushSettings { url: "http://allowed/eve".into(), ..shown.clone() });
    assert_eq!(client.queues.update_queue(redirect).await.unwrap_err().code(), Code::InvalidArgument);
    for unsigned in [true, false] {
        let request = send_back(v1::PushSettings { unsigned, ..shown.clone() });
        let response = client.queues.update_queue(request).await.unwrap().into_inner();
        let next = started(&mut tasks).await;
        assert_eq!((response.push_secret.is_empty(), next.secrets.is_empty()), (unsigned, unsigned));
        assert_eq!(next.settings, v1::PushSettings { unsigned, ..task.settings.clone() });
        assert_eq!(response.warnings, [""; 0]);
    }
    let forgetful = send_back(v1::PushSettings { headers: Default::default(), ..shown });
    let warnings = client.queues.update_queue(forgetful).await.unwrap().into_inner().warnings;
    assert!(warnings[0].ends_with("omits them: authorization"), "{warnings:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn push_needs_read_permission_to_be_changed_and_to_keep_running() {
    let directory = tempfile::tempdir().unwrap();
    let (pusher, mut tasks) = fake();
    let (_cluster, address) = nodes_with(Some(&pusher), directory.path()).await;
    let [root, ann, eve] = ["root", "ann", "eve"].map(|user| Caller::new(address, user));
    add_user(&root, "ann", false, ["q", "", "q"]).await;
    add_user(&root, "eve", false, ["q", "q", ""]).await;

    assert_eq!(send(&eve, declare(0, URL, "")).await, Err(Code::PermissionDenied));
    send(&ann, declare(0, URL, SECRET)).await.unwrap();
    for url in ["http://allowed/eve", ""] {
        assert_eq!(send(&eve, update(url)).await, Err(Code::PermissionDenied));
        assert_eq!(send(&eve, declare(1, url, "")).await, Err(Code::PermissionDenied));
    }
    assert_eq!(send(&eve, declare(1, URL, SECRET)).await, Err(Code::PermissionDenied));
    assert_eq!(send(&eve, declare(0, URL, SECRET)).await, Err(Code::PermissionDenied));
    assert_eq!(send(&eve, declare(0, URL, "")).await, Ok(v1::DeclareQueueResponse::default()));

    let task = started(&mut tasks).await;
    let publish = v1::PublishRequest { messages: vec![message("q", "job"); 2], ..Default::default() };
    send(&eve, publish.clone()).await.unwrap();
    let refused = v1::PublishRequest::call(&*task.broker, Request::new(publish)).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    let receive = v1::ReceiveRequest { queue: "q".into(), messages_max: 1, ..Default::default() };
    let received = v1::ReceiveRequest::call(&*task.broker, Request::new(receive)).await.unwrap();
    assert_eq!(received.into_inner().deliveries.len(), 1);

    let revoke = v1::SetPermissionRequest { user: "ann".into(), ..Default::default() };
    send(&root, revoke.clone()).await.unwrap();
    stopped(task).await;
    let describe = v1::DescribeQueueRequest { queue: "q".into(), ..Default::default() };
    let health = send(&eve, describe).await.unwrap().queue.unwrap().health.unwrap();
    assert!(health.cause() == v1::WaitCause::PushStopped && health.explanation.contains("`ann`"), "{health:?}");
    assert!(tasks.is_empty());
    let permission = Some(v1::Permission { read: "q".into(), ..Default::default() });
    send(&root, v1::SetPermissionRequest { permission, ..revoke }).await.unwrap();
    started(&mut tasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_reused_name_nor_a_rotated_secret_restarts_the_push_of_a_removed_user() {
    let directory = tempfile::tempdir().unwrap();
    let (pusher, mut tasks) = fake();
    let (_cluster, address) = nodes_with(Some(&pusher), directory.path()).await;
    let [root, ann] = ["root", "ann"].map(|user| Caller::new(address, user));
    add_user(&root, "ann", false, ["q", "", "q"]).await;
    send(&ann, declare(0, URL, "")).await.unwrap();
    let task = started(&mut tasks).await;

    send(&root, v1::RemoveUserRequest { user: "ann".into() }).await.unwrap();
    stopped(task).await;
    add_user(&root, "ann", false, ["q", "", "q"]).await;
    let mut rotate = v1::UpdateQueueRequest { settings: Some(pushing(URL, SECRET)), ..update(URL) };
    for user in [&ann, &root] {
        let warnings = send(user, rotate.clone()).await.unwrap().warnings;
        assert!(warnings.concat().contains("`ann` was removed"), "{warnings:?}");
    }
    assert!(tasks.is_empty());

    rotate.settings.as_mut().unwrap().push.as_mut().unwrap().take_ownership = true;
    assert!(send(&ann, rotate).await.unwrap().warnings.is_empty());
    started(&mut tasks).await;
}
