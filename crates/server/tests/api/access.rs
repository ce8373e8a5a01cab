//! Tests the authorization of every RPC for every kind of user.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf as _, BufMut as _, Bytes};
use dwell_proto::externalscaler::{GetMetricsRequest, ScaledObjectRef};
use dwell_proto::v1::batched_mutation::Request as Batched;
use dwell_proto::{metadata, v1};
use dwell_server::Pusher;
use http::uri::PathAndQuery;
use prost::Message as _;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Code, Request, Status, Streaming};

use crate::api::cluster::{Cluster, batch_of, channel_from, follower, message, start_with};

const DEADLINE: Duration = Duration::from_secs(30);

/// A codec that passes encoded messages through unchanged, so that one client can call any RPC.
#[derive(Debug, Clone, Default)]
pub struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

fn password_of(user: &str) -> String {
    format!("password of {user}")
}

/// A client that calls one node with a fixed set of credentials.
#[derive(Clone)]
pub struct Caller {
    /// The source address. Failed logins are rate limited per address.
    source: IpAddr,
    address: SocketAddr,
    authorization: Option<String>,
    /// A user to impersonate by forging the caller metadata.
    pretends: Option<&'static str>,
}

impl Caller {
    pub fn new(address: SocketAddr, user: &str) -> Caller {
        Caller {
            source: Ipv4Addr::LOCALHOST.into(),
            address,
            authorization: Some(basic(user, &password_of(user))),
            pretends: None,
        }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(authorization) = &self.authorization {
            request.metadata_mut().insert("authorization", authorization.parse().unwrap());
        }
        if let Some(other) = self.pretends {
            request.metadata_mut().insert(metadata::CALLER, other.parse().unwrap());
        }
        request
    }

    /// Starts an RPC and sends one message. For streaming RPCs, the request stream then stays open.
    async fn open(&self, method: &str, message: Vec<u8>) -> Result<Streaming<Bytes>, Status> {
        use futures::StreamExt as _;
        let mut grpc = tonic::client::Grpc::new(channel_from(self.source, self.address));
        grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
        let is_unary = !method.ends_with("Consume") && !method.ends_with("PublishStream");
        let rest = if is_unary { futures::stream::empty().boxed() } else { futures::stream::pending().boxed() };
        let messages = futures::stream::iter([message]).chain(rest);
        let path: PathAndQuery = method.parse().unwrap();
        Ok(grpc.streaming(self.request(messages), path, Raw).await?.into_inner())
    }

    /// Calls `method` and returns the first response.
    pub async fn call(&self, method: &str, message: Vec<u8>) -> Result<Bytes, Status> {
        let answer = async { self.open(method, message).await?.message().await };
        let answer = tokio::time::timeout(DEADLINE, answer)
            .await
            .unwrap_or_else(|_| panic!("{method} timed out"))?
            .unwrap_or_default();
        match refusal_within(method, &answer) {
            Some(failure) => Err(Status::from(failure)),
            None => Ok(answer),
        }
    }

    /// Returns the status code if the call fails authentication or authorization, and `None` otherwise.
    async fn refusal(&self, method: &str, message: Vec<u8>) -> Option<Code> {
        let code = self.call(method, message).await.err().map(|status| status.code());
        code.filter(|code| matches!(code, Code::Unauthenticated | Code::PermissionDenied))
    }
}

/// Extracts the error from a response that rejects one request on a stream, or the last one in a batch.
fn refusal_within(method: &str, answer: &Bytes) -> Option<v1::Failure> {
    let answer = answer.clone();
    match method.rsplit('/').next()? {
        "PublishStream" => match v1::PublishStreamResponse::decode(answer).ok()?.outcome? {
            v1::publish_stream_response::Outcome::Refused(failure) => Some(failure),
            v1::publish_stream_response::Outcome::Confirmed(_) => None,
        },
        "MutateBatch" => match v1::MutateBatchResponse::decode(answer).ok()?.results.pop()?.outcome? {
            v1::batched_result::Outcome::Refused(failure) => Some(failure),
            v1::batched_result::Outcome::Response(_) => None,
        },
        "Consume" => match v1::ConsumeResponse::decode(answer).ok()?.response? {
            v1::consume_response::Response::Ended(ended) => ended.failure,
            _ => None,
        },
        _ => None,
    }
}

async fn nodes(directory: &Path) -> (Cluster, SocketAddr) {
    nodes_with(None, directory).await
}

/// Starts a cluster with the administrator `root`, and returns the address of a follower.
pub async fn nodes_with(pusher: Option<&Arc<dyn Pusher>>, directory: &Path) -> (Cluster, SocketAddr) {
    let file = directory.join("password");
    std::fs::write(&file, password_of("root") + "\n").unwrap();
    let (cluster, addresses) = start_with(pusher, |config| dwell_server::Config {
        authentication: true,
        initial_user: "root".to_owned(),
        initial_password_file: Some(file.clone()),
        ..config
    });
    let root = basic("root", &password_of("root"));
    (cluster, follower(&addresses, Some(&root)).await)
}

pub async fn add_user(root: &Caller, user: &str, administrator: bool, patterns: [&str; 3]) {
    let [configure, write, read] = patterns.map(str::to_owned);
    let permission = v1::Permission { configure, write, read, ..Default::default() };
    add_user_with(root, user, administrator, permission).await;
}

pub async fn add_user_with(root: &Caller, user: &str, administrator: bool, permission: v1::Permission) {
    let request =
        v1::AddUserRequest { user: user.into(), administrator, permission: Some(permission), ..Default::default() };
    add_requested_user(root, request).await;
}

async fn add_requested_user(root: &Caller, mut request: v1::AddUserRequest) {
    request.password = password_of(&request.user);
    root.call("/dwell.v1.Users/AddUser", request.encode_to_vec()).await.unwrap();
    // This node is a follower, so it learns about the new user shortly after the leader does.
    let caller = Caller::new(root.address, &request.user);
    let status = || caller.refusal("/dwell.v1.Cluster/GetClusterStatus", Vec::new());
    tokio::time::timeout(DEADLINE, async {
        while status().await.is_some() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await
    .unwrap();
}

/// Lists every RPC with a sample request and its required permissions. Each permission is a letter: `r` (read), `w`
/// (write), `c` (configure), `m` (recall), `v` (view), `b` (browse), `k` (backup), `a` (administrator) or `x` (any of
/// the first four). An empty string means that any authenticated user may call the RPC.
fn table() -> Vec<(&'static str, Vec<u8>, &'static str)> {
    let q = || "q".to_owned();
    let settings = v1::QueueSettings {
        dead_letter: Some(v1::DeadLetter { exchange: "x".into(), routing_key: None }),
        ..Default::default()
    };
    let declare = |settings| v1::DeclareQueueRequest { queue: q(), settings, ..Default::default() }.encode_to_vec();
    let publish = v1::PublishRequest { messages: vec![message("q", "body")], ..Default::default() };
    let attach = v1::Attach { queue: q(), credit: 1, ..Default::default() };
    let consume =
        v1::ConsumeRequest { request: Some(v1::consume_request::Request::Attach(attach)), consumer: 1, started: None };
    let acks = vec![v1::QueueLeases { queue: q(), leases: Vec::new() }];
    let transact = v1::TransactRequest { acks, messages: vec![message("q", "body")], ..Default::default() };
    let binding = v1::Binding {
        exchange: "x".into(),
        destination: Some(v1::binding::Destination::Queue(q())),
        ..Default::default()
    };
    let target = Some(v1::Target { queue: q(), ..Default::default() });
    let selection = Some(v1::Selection { queue: q(), ..Default::default() });
    let definition = Some(v1::ScheduleDefinition { message: Some(message("q", "body")), ..Default::default() });
    let receive = v1::ReceiveRequest { queue: q(), messages_max: 1, ..Default::default() };
    let schedule = v1::PauseScheduleRequest { schedule: "s".into() }.encode_to_vec();
    let exchange = v1::DeclareExchangeRequest { exchange: "x".into(), ..Default::default() };
    let scaler_metadata = [("queue".to_owned(), "q".to_owned())].into();
    let scaled = ScaledObjectRef { name: "workers".into(), namespace: "default".into(), scaler_metadata };
    let record = |id| {
        let object = Some(v1::FileObject { id: Some(id) });
        v1::RecordFileObjectRequest { file: q(), object, ..Default::default() }.encode_to_vec()
    };
    let list = Vec::new;
    vec![
        ("Messages/Publish", publish.encode_to_vec(), "w"),
        (
            "Messages/PublishStream",
            v1::PublishStreamRequest { request_id: 1, publish: Some(publish), follows_refusal: false }.encode_to_vec(),
            "w",
        ),
        ("Messages/Consume", consume.encode_to_vec(), "r"),
        ("Messages/Receive", receive.encode_to_vec(), "r"),
        ("Messages/Ack", v1::AckRequest { queue: q(), ..Default::default() }.encode_to_vec(), "r"),
        ("Messages/Nack", v1::NackRequest { queue: q(), ..Default::default() }.encode_to_vec(), "r"),
        ("Messages/Extend", v1::ExtendRequest { queue: q(), ..Default::default() }.encode_to_vec(), "r"),
        ("Messages/Transact", transact.encode_to_vec(), "rw"),
        ("Messages/GetProducer", v1::GetProducerRequest { producer_id: "p".into() }.encode_to_vec(), ""),
        ("Inventory/GetOutcome", v1::GetOutcomeRequest { producer_id: q(), sequence: 1 }.encode_to_vec(), ""),
        ("Messages/ListProducers", list(), ""),
        (
            "Messages/DeleteProducer",
            v1::DeleteProducerRequest { user: Some(q()), producer_id: q() }.encode_to_vec(),
            "a",
        ),
        ("Messages/GetQueueCounts", v1::GetQueueCountsRequest { queue: q() }.encode_to_vec(), "v"),
        ("Queues/DeclareQueue", declare(None), "c"),
        ("Queues/DeclareQueue", declare(Some(settings)), "crw"),
        ("Queues/UpdateQueue", v1::UpdateQueueRequest { queue: q(), ..Default::default() }.encode_to_vec(), "c"),
        ("Queues/DescribeQueue", v1::DescribeQueueRequest { queue: q(), ..Default::default() }.encode_to_vec(), "v"),
        ("Queues/ListQueues", list(), ""),
        ("Queues/ListConsumers", v1::ListConsumersRequest { queue: q(), ..Default::default() }.encode_to_vec(), "v"),
        ("Queues/ListDelayQueues", v1::ListDelayQueuesRequest { queue: q() }.encode_to_vec(), "v"),
        ("Queues/GetQueueSamples", v1::GetQueueSamplesRequest { queue: q() }.encode_to_vec(), "v"),
        ("Exchanges/DeclareExchange", exchange.encode_to_vec(), "c"),
        (
            "Exchanges/DeclareExchange",
            v1::DeclareExchangeRequest { alternate: "y".into(), kind: v1::ExchangeKind::Direct.into(), ..exchange }
                .encode_to_vec(),
            "crw",
        ),
        ("Exchanges/ListExchanges", list(), ""),
        ("Exchanges/Bind", v1::BindRequest { binding: Some(binding.clone()) }.encode_to_vec(), "rw"),
        ("Exchanges/Unbind", v1::UnbindRequest { binding: Some(binding) }.encode_to_vec(), "rw"),
        ("Exchanges/ListBindings", list(), ""),
        (
            "Exchanges/DeleteExchange",
            v1::DeleteExchangeRequest { exchange: "x".into(), ..Default::default() }.encode_to_vec(),
            "c",
        ),
        ("Inventory/Recall", v1::RecallRequest { target: target.clone(), ..Default::default() }.encode_to_vec(), "m"),
        (
            "Inventory/Reschedule",
            v1::RescheduleRequest { target: target.clone(), ..Default::default() }.encode_to_vec(),
            "m",
        ),
        (
            "Inventory/MutateBatch",
            batch_of([Batched::Recall(v1::RecallRequest { target: target.clone(), ..Default::default() })])
                .encode_to_vec(),
            "m",
        ),
        (
            "Inventory/MutateBatch",
            batch_of([Batched::Reschedule(v1::RescheduleRequest { target: target.clone(), ..Default::default() })])
                .encode_to_vec(),
            "m",
        ),
        ("Inventory/Retry", v1::RetryRequest { target: target.clone(), ..Default::default() }.encode_to_vec(), "m"),
        ("Inventory/ExpireNow", v1::ExpireNowRequest { target, ..Default::default() }.encode_to_vec(), "m"),
        ("Inventory/RecallMatching", v1::RecallMatchingRequest { selection: selection.clone() }.encode_to_vec(), "m"),
        (
            "Inventory/RecallMatching",
            v1::RecallMatchingRequest { selection: selection.clone().map(|it| v1::Selection { dry_run: true, ..it }) }
                .encode_to_vec(),
            "m",
        ),
        (
            "Inventory/RescheduleMatching",
            v1::RescheduleMatchingRequest { selection: selection.clone(), ..Default::default() }.encode_to_vec(),
            "m",
        ),
        ("Inventory/ExpireMatching", v1::ExpireMatchingRequest { selection: selection.clone() }.encode_to_vec(), "m"),
        ("Inventory/RetryMatching", v1::RetryMatchingRequest { selection: selection.clone() }.encode_to_vec(), "m"),
        (
            "Inventory/MoveMatching",
            v1::MoveMatchingRequest { selection, to_queue: "other".into() }.encode_to_vec(),
            "rwm",
        ),
        ("Inventory/GetMessage", v1::GetMessageRequest { queue: q(), ..Default::default() }.encode_to_vec(), "b"),
        (
            "Inventory/BrowseMessages",
            v1::BrowseMessagesRequest { queue: q(), ..Default::default() }.encode_to_vec(),
            "b",
        ),
        (
            "Inventory/ExportMessages",
            v1::ExportMessagesRequest { queue: q(), ..Default::default() }.encode_to_vec(),
            "b",
        ),
        (
            "Inventory/SearchMessages",
            v1::SearchMessagesRequest { queue: q(), ..Default::default() }.encode_to_vec(),
            "b",
        ),
        ("Inventory/GetHistory", v1::GetHistoryRequest { queue: q(), ..Default::default() }.encode_to_vec(), "b"),
        (
            "Inventory/ListFinishedJobs",
            v1::ListFinishedJobsRequest { queue: q(), ..Default::default() }.encode_to_vec(),
            "b",
        ),
        ("Inventory/GetJobHistory", v1::GetJobHistoryRequest { queue: q(), ..Default::default() }.encode_to_vec(), "b"),
        (
            "Inventory/ListErrorGroups",
            v1::ListErrorGroupsRequest { queue: q(), ..Default::default() }.encode_to_vec(),
            "b",
        ),
        ("Inventory/Forecast", v1::ForecastRequest { queue: q(), ..Default::default() }.encode_to_vec(), "v"),
        (
            "Schedules/DeclareSchedule",
            v1::DeclareScheduleRequest { schedule: "s".into(), definition, ..Default::default() }.encode_to_vec(),
            "cw",
        ),
        ("Schedules/PauseSchedule", schedule.clone(), "c"),
        ("Schedules/ResumeSchedule", schedule.clone(), "c"),
        ("Schedules/TriggerSchedule", schedule.clone(), "w"),
        ("Schedules/DescribeSchedule", schedule.clone(), "v"),
        ("Schedules/DeleteSchedule", schedule, "c"),
        ("Schedules/ListSchedules", list(), ""),
        ("Inventory/GetTimeline", list(), ""),
        ("Schedules/PreviewSchedule", list(), ""),
        ("Queues/DeleteQueue", v1::DeleteQueueRequest { queue: q(), ..Default::default() }.encode_to_vec(), "c"),
        ("Cluster/GetClusterStatus", list(), ""),
        // Request the digest at a log index that has already been applied. An idle cluster may never write another
        // entry, so waiting for a later index could hang.
        ("Cluster/GetStateDigest", v1::GetStateDigestRequest { at_index: Some(1) }.encode_to_vec(), "a"),
        ("Cluster/ListConnections", list(), "a"),
        ("Cluster/RequestErasure", list(), "a"),
        ("Cluster/GetErasureStatus", list(), "a"),
        ("Cluster/Scrub", list(), "a"),
        ("Cluster/CreateSnapshot", list(), "a"),
        ("Backups/CreateBackup", list(), "k"),
        ("Backups/GetBackupIndex", list(), "k"),
        ("TimeZones/GetTimeZones", list(), ""),
        ("TimeZones/LoadTimeZones", list(), "a"),
        // These requests have no valid node ID, so they change nothing.
        ("Membership/AddMember", list(), "a"),
        ("Membership/RemoveMember", list(), "a"),
        (
            "Membership/TransferLeader",
            v1::TransferLeaderRequest { node_id: Some(0), ..Default::default() }.encode_to_vec(),
            "a",
        ),
        ("externalscaler.ExternalScaler/IsActive", scaled.encode_to_vec(), "v"),
        ("externalscaler.ExternalScaler/StreamIsActive", scaled.encode_to_vec(), "v"),
        ("externalscaler.ExternalScaler/GetMetricSpec", scaled.encode_to_vec(), "v"),
        (
            "externalscaler.ExternalScaler/GetMetrics",
            GetMetricsRequest { scaled_object_ref: Some(scaled), ..Default::default() }.encode_to_vec(),
            "v",
        ),
        ("Namespaces/CreateNamespace", list(), "a"),
        ("Namespaces/RestoreNamespace", list(), "a"),
        ("Namespaces/UpdateNamespace", list(), "a"),
        ("Namespaces/DeleteNamespace", list(), "a"),
        ("Namespaces/DescribeNamespace", list(), ""),
        ("Namespaces/ListNamespaces", list(), ""),
        ("Namespaces/GetPauseStatus", list(), ""),
        ("Namespaces/ResumeNamespace", list(), "a"),
        ("Namespaces/DrainNode", list(), "a"),
        ("Namespaces/GetPlacement", list(), "a"),
        (
            "Calendars/DeclareCalendar",
            v1::DeclareCalendarRequest { calendar: q(), ..Default::default() }.encode_to_vec(),
            "c",
        ),
        ("Calendars/ImportDates", v1::ImportDatesRequest { calendar: q(), imported: None }.encode_to_vec(), "c"),
        ("Calendars/DeleteCalendar", v1::DeleteCalendarRequest { calendar: q() }.encode_to_vec(), "c"),
        ("Calendars/GetCalendar", list(), ""),
        ("Calendars/ListCalendars", list(), ""),
        ("Calendars/PreviewCalendar", list(), ""),
        ("Files/DeclareFile", v1::DeclareFileRequest { file: q(), ..Default::default() }.encode_to_vec(), "c"),
        ("Files/RecordFileObject", record(v1::file_object::Id::Queue(q())), "c"),
        ("Files/RecordFileObject", record(v1::file_object::Id::Policy(q())), "ca"),
        ("Files/GetFile", v1::GetFileRequest { file: q() }.encode_to_vec(), "v"),
        ("Outboxes/ReportOutbox", list(), "x"),
        ("Outboxes/ListOutboxes", list(), ""),
        ("Outboxes/DeleteOutbox", list(), "x"),
        ("Outboxes/DeleteOutbox", v1::DeleteOutboxRequest { user: Some(q()), name: q() }.encode_to_vec(), "a"),
        ("Policies/SetPolicy", list(), "a"),
        ("Policies/DeletePolicy", list(), "a"),
        ("Policies/ListPolicies", list(), ""),
        ("Policies/SetDefaultQueueType", list(), "a"),
        ("Time/SetClusterTime", list(), "a"),
        ("Time/AdvanceClock", list(), "a"),
        ("Users/AddUser", list(), "a"),
        ("Users/RemoveUser", list(), "a"),
        ("Users/SetPassword", list(), "a"),
        ("Users/SetPermission", list(), "a"),
        ("Users/SetAuthMethods", list(), "a"),
        ("Users/ListUsers", list(), "a"),
        ("Users/ListSessions", list(), "a"),
        ("Users/EndSessions", list(), "a"),
    ]
}

fn path(call: &str) -> String {
    if call.contains('.') { format!("/{call}") } else { format!("/dwell.v1.{call}") }
}

#[test]
fn the_permission_table_covers_every_rpc() {
    let files = prost_types::FileDescriptorSet::decode(dwell_proto::FILE_DESCRIPTOR_SET).unwrap();
    let public_files = files.file.iter().filter(|file| ["dwell.v1", "externalscaler"].contains(&file.package()));
    let calls: BTreeSet<String> = public_files
        .flat_map(|file| file.service.iter().map(|service| (file.package(), service)))
        .flat_map(|(package, service)| {
            service.method.iter().map(move |method| format!("/{package}.{}/{}", service.name(), method.name()))
        })
        .collect();
    let named: BTreeSet<String> = table().into_iter().map(|(call, ..)| path(call)).collect();
    assert_eq!(named, calls);
}

#[test]
fn a_viewer_may_call_only_reads() {
    let reads =
        ["/Get", "/List", "/Describe", "/Browse", "/Export", "/Search", "/Preview", "/Forecast", "ExternalScaler/"];
    for (call, _, needed) in table() {
        let is_allowed = needed.chars().all(|need| "vb".contains(need));
        assert!(!is_allowed || reads.iter().any(|verb| call.contains(verb)), "{call}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn permissions_match_the_table() {
    let directory = tempfile::tempdir().unwrap();
    let (_cluster, address) = nodes(directory.path()).await;
    let root = Caller::new(address, "root");
    add_user(&root, "reader", false, ["", "", ".*"]).await;
    add_user(&root, "writer", false, ["", ".*", ""]).await;
    add_user(&root, "configurer", false, [".*", "", ""]).await;
    add_user(&root, "administrator", true, [""; 3]).await;
    let anywhere = || ".*".to_owned();
    add_user_with(&root, "mover", false, v1::Permission { recall: anywhere(), ..Default::default() }).await;
    add_user_with(&root, "viewer", false, v1::Permission { view: anywhere(), ..Default::default() }).await;
    add_user_with(&root, "browser", false, v1::Permission { browse: anywhere(), ..Default::default() }).await;
    add_requested_user(&root, v1::AddUserRequest { user: "backup".into(), backup: true, ..Default::default() }).await;
    let users = [
        ("viewer", "v"),
        ("browser", "vb"),
        ("reader", "vbrx"),
        ("writer", "vwx"),
        ("mover", "vmx"),
        ("configurer", "vcx"),
        ("backup", "k"),
        ("administrator", "vka"),
        ("root", "vbrwmckax"),
    ];

    let nobody = Caller { authorization: None, ..root.clone() };
    let wrong = Caller { authorization: Some(basic("root", "another password")), ..root.clone() };
    let unknown = Caller::new(address, "unknown");
    let pretender = Caller { pretends: Some("root"), ..nobody.clone() };
    let mut services = BTreeSet::new();
    for ((call, request, needed), number) in table().into_iter().zip(2..) {
        let method = path(call);
        let mut strangers = vec![("nobody", &nobody), ("pretender", &pretender)];
        // Each wrong password pauses hashing for the whole process, and the router checks passwords for all calls.
        if services.insert(call.split_once('/').unwrap().0) {
            strangers.extend([("wrong", &wrong), ("unknown", &unknown)]);
        }
        for (who, caller) in strangers {
            let caller = Caller { source: Ipv4Addr::new(127, 0, 0, number).into(), ..caller.clone() };
            let refusal = caller.refusal(&method, request.clone()).await;
            assert_eq!(refusal, Some(Code::Unauthenticated), "{call} as {who}");
        }
        for (user, has) in users {
            // Forged caller metadata must not override the authenticated identity.
            let caller = Caller { pretends: Some("root"), ..Caller::new(address, user) };
            let expected = (!needed.chars().all(|need| has.contains(need))).then_some(Code::PermissionDenied);
            assert_eq!(caller.refusal(&method, request.clone()).await, expected, "{call} as {user}");
        }
    }
    assert_eq!(nobody.refusal("/grpc.health.v1.Health/Check", Vec::new()).await, None, "health checks are public");
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_totals_omit_the_queues_of_other_users() {
    let directory = tempfile::tempdir().unwrap();
    let (_cluster, address) = nodes(directory.path()).await;
    let root = Caller::new(address, "root");
    let team = Caller::new(address, "team");
    add_user(&root, "team", false, ["", "", "own"]).await;
    for queue in ["before", "own", "secret"] {
        let request = v1::DeclareQueueRequest { queue: queue.into(), ..Default::default() };
        root.call(&path("Queues/DeclareQueue"), request.encode_to_vec()).await.unwrap();
    }

    let request = v1::ListQueuesRequest { page_size: 1, ..Default::default() }.encode_to_vec();
    let page = v1::ListQueuesResponse::decode(team.call(&path("Queues/ListQueues"), request).await.unwrap()).unwrap();
    assert_eq!((&*page.queues[0].name, &*page.next_page_token), ("own", ""));
    let policy = v1::Policy { name: "limits".into(), pattern: "secret".into(), ..Default::default() };
    let set = v1::SetPolicyRequest { policy: Some(policy) }.encode_to_vec();
    root.call(&path("Policies/SetPolicy"), set).await.unwrap();
    for (caller, is_hidden) in [(&team, true), (&root, false)] {
        let listed = caller.call(&path("Policies/ListPolicies"), Vec::new()).await.unwrap();
        assert_eq!(v1::ListPoliciesResponse::decode(listed).unwrap().policies.is_empty(), is_hidden);
        let listed = caller.call(&path("Namespaces/ListNamespaces"), Vec::new()).await.unwrap();
        let namespace = v1::ListNamespacesResponse::decode(listed).unwrap().namespaces.remove(0);
        assert_eq!((namespace.usage_hidden, namespace.queues == 0), (is_hidden, is_hidden));
    }
    let request = v1::GetTimelineRequest { queue: "secret".into(), ..Default::default() }.encode_to_vec();
    assert_eq!(team.refusal(&path("Inventory/GetTimeline"), request).await, Some(Code::PermissionDenied));
}

#[tokio::test(flavor = "multi_thread")]
async fn permissions_apply_only_to_matching_names() {
    let directory = tempfile::tempdir().unwrap();
    let (_cluster, address) = nodes(directory.path()).await;
    let root = Caller::new(address, "root");
    add_user(&root, "team", false, ["team-.*", "team-.*|events", "team-in"]).await;
    let team = Caller::new(address, "team");
    let publish = |to: &str, exchange: &str| {
        let message = v1::PublishMessage { exchange: exchange.into(), ..message(to, "body") };
        v1::PublishRequest { messages: vec![message], ..Default::default() }.encode_to_vec()
    };
    for (to, exchange, may) in
        [("team-a", "", true), ("other", "", false), ("other", "events", true), ("team-a", "other", false)]
    {
        let refusal = team.refusal("/dwell.v1.Messages/Publish", publish(to, exchange)).await;
        assert_eq!(refusal.is_none(), may, "{to} {exchange}");
    }
    let declare = |queue: &str| v1::DeclareQueueRequest { queue: queue.into(), ..Default::default() }.encode_to_vec();
    assert_eq!(team.refusal("/dwell.v1.Queues/DeclareQueue", declare("team-a")).await, None);
    assert!(team.refusal("/dwell.v1.Queues/DeclareQueue", declare("a-team-a")).await.is_some());
    let error = team.call("/dwell.v1.Queues/DeclareQueue", declare("others")).await.unwrap_err();
    assert_eq!(error.message(), "user `team` lacks the permission to configure `others`");

    // A single unauthorized message causes the whole request to be rejected. The same applies to streaming requests.
    let messages = vec![message("team-a", "x"), message("other", "x")];
    let both = v1::PublishRequest { messages, ..Default::default() };
    assert!(team.refusal("/dwell.v1.Messages/Publish", both.encode_to_vec()).await.is_some());
    let in_stream =
        v1::PublishStreamRequest { request_id: 1, publish: Some(both), follows_refusal: false }.encode_to_vec();
    let mut stream = team.open("/dwell.v1.Messages/PublishStream", in_stream).await.unwrap();
    let answer = stream.message().await.unwrap().unwrap();
    let refusal = refusal_within("/dwell.v1.Messages/PublishStream", &answer).unwrap();
    assert_eq!(refusal.message, "user `team` lacks the permission to write to `other`");
    let next = tokio::time::timeout(Duration::from_millis(200), stream.message()).await;
    assert!(next.is_err(), "a rejected request must not end the stream");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_authenticates_only_with_allowed_methods() {
    let directory = tempfile::tempdir().unwrap();
    let (_cluster, address) = nodes(directory.path()).await;
    let root = Caller::new(address, "root");
    add_user(&root, "ada", false, [""; 3]).await;
    let ada = Caller::new(address, "ada");
    let set = |auth_methods: v1::AuthMethods| {
        let request = v1::SetAuthMethodsRequest { user: "ada".into(), auth_methods: Some(auth_methods) };
        root.call("/dwell.v1.Users/SetAuthMethods", request.encode_to_vec())
    };
    let status = || ada.refusal("/dwell.v1.Cluster/GetClusterStatus", Vec::new());
    let becomes = async |expected: Option<Code>| {
        let wait = async {
            while status().await != expected {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(DEADLINE, wait).await.unwrap();
    };
    assert_eq!(set(v1::AuthMethods::default()).await.unwrap_err().code(), Code::InvalidArgument);
    set(v1::AuthMethods { token: true, certificate: true, ..Default::default() }).await.unwrap();
    becomes(Some(Code::Unauthenticated)).await;
    set(v1::AuthMethods { password: true, ..Default::default() }).await.unwrap();
    becomes(None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_streams_end_when_their_user_is_changed_or_removed() {
    let directory = tempfile::tempdir().unwrap();
    let (_cluster, address) = nodes(directory.path()).await;
    let root = Caller::new(address, "root");
    let declare = v1::DeclareQueueRequest { queue: "q".into(), ..Default::default() }.encode_to_vec();
    root.call("/dwell.v1.Queues/DeclareQueue", declare).await.unwrap();
    add_user(&root, "ada", false, ["", "", ".*"]).await;
    let ada = Caller::new(address, "ada");
    let consume = table().into_iter().find(|(call, ..)| *call == "Messages/Consume").unwrap().1;
    let attach = || async {
        let mut stream = ada.open("/dwell.v1.Messages/Consume", consume.clone()).await.unwrap();
        assert!(stream.message().await.unwrap().is_some(), "the consumer should attach");
        stream
    };
    let end_of = |mut stream: Streaming<Bytes>| async move {
        let end = async {
            while stream.message().await?.is_some() {}
            Err::<(), _>(Status::ok("ended"))
        };
        tokio::time::timeout(DEADLINE, end).await.expect("the stream should end").unwrap_err().code()
    };

    let stream = attach().await;
    let permission = Some(v1::Permission { read: "q".into(), ..Default::default() });
    let narrow = v1::SetPermissionRequest { user: "ada".into(), permission, ..Default::default() };
    root.call("/dwell.v1.Users/SetPermission", narrow.encode_to_vec()).await.unwrap();
    assert_eq!(end_of(stream).await, Code::Unavailable, "the client should be able to reopen the stream");

    let stream = attach().await;
    let password = v1::SetPasswordRequest { user: "ada".into(), password: "another password".into() };
    root.call("/dwell.v1.Users/SetPassword", password.encode_to_vec()).await.unwrap();
    assert_eq!(end_of(stream).await, Code::Unauthenticated);
    assert_eq!(ada.refusal("/dwell.v1.Cluster/GetClusterStatus", Vec::new()).await, Some(Code::Unauthenticated));

    let ada = Caller { authorization: Some(basic("ada", "another password")), ..ada };
    let mut stream = ada.open("/dwell.v1.Messages/Consume", consume.clone()).await.unwrap();
    assert!(stream.message().await.unwrap().is_some(), "the consumer should attach");
    let remove = v1::RemoveUserRequest { user: "ada".into() };
    root.call("/dwell.v1.Users/RemoveUser", remove.encode_to_vec()).await.unwrap();
    assert_eq!(end_of(stream).await, Code::Unauthenticated);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_a_revocation_interrupts_has_an_unknown_outcome() {
    let directory = tempfile::tempdir().unwrap();
    let (_cluster, address) = nodes(directory.path()).await;
    let root = Caller::new(address, "root");

    // Try again if the removal overtakes the call.
    for user in ["ada", "bob", "cat", "dan", "eve"] {
        add_user(&root, user, false, ["", "", ""]).await;
        let caller = Caller::new(address, user);
        let unfinished = async {
            let mut grpc = tonic::client::Grpc::new(channel_from(caller.source, address));
            grpc.ready().await.unwrap();
            let request = caller.request(futures::stream::pending::<Vec<u8>>());
            grpc.streaming(request, PathAndQuery::from_static("/dwell.v1.Inventory/Recall"), Raw).await.unwrap_err()
        };
        let removal = async {
            caller.call("/dwell.v1.Cluster/GetClusterStatus", Vec::new()).await.unwrap();
            let remove = v1::RemoveUserRequest { user: user.into() };
            root.call("/dwell.v1.Users/RemoveUser", remove.encode_to_vec()).await.unwrap();
        };

        let (status, ()) = tokio::join!(unfinished, removal);
        if status.message().contains("credentials revoked") {
            assert_eq!(status.code(), Code::Unavailable);
            return;
        }
    }
    panic!("no call was interrupted");
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_listed_without_passwords_and_the_last_administrator_cannot_be_removed() {
    let directory = tempfile::tempdir().unwrap();
    let (_cluster, address) = nodes(directory.path()).await;
    let root = Caller::new(address, "root");
    add_user(&root, "ada", false, ["", "", "q"]).await;
    let listed = root.call("/dwell.v1.Users/ListUsers", Vec::new()).await.unwrap();
    let listed = v1::ListUsersResponse::decode(listed).unwrap().users;
    let shown: Vec<_> = listed.iter().map(|user| (user.name.as_str(), user.administrator, user.has_password)).collect();
    assert_eq!(shown, [("ada", false, true), ("root", true, true)]);
    assert_eq!(listed[0].permission.as_ref().unwrap().read, "q");

    let remove = v1::RemoveUserRequest { user: "root".into() }.encode_to_vec();
    assert_eq!(root.call("/dwell.v1.Users/RemoveUser", remove).await.unwrap_err().code(), Code::FailedPrecondition);
    let again = v1::AddUserRequest { user: "ada".into(), password: "12345678".into(), ..Default::default() };
    let error = root.call("/dwell.v1.Users/AddUser", again.encode_to_vec()).await.unwrap_err();
    assert_eq!(error.code(), Code::AlreadyExists);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_its_user_and_administrators_see_or_delete_a_durable_producer() {
    let directory = tempfile::tempdir().unwrap();
    let (_cluster, address) = nodes(directory.path()).await;
    let [root, ada, eve] = ["root", "ada", "eve"].map(|user| Caller::new(address, user));
    add_user(&root, "ada", false, ["", "q", ""]).await;
    add_user(&root, "eve", false, ["", "", ""]).await;
    let producer =
        v1::ProducerSequence { producer_id: "p".into(), sequence: 1, position: "a".into(), ..Default::default() };
    let create = v1::TransactRequest { producer: Some(producer), ..Default::default() }.encode_to_vec();
    assert_eq!(eve.refusal("/dwell.v1.Messages/Transact", create.clone()).await, Some(Code::PermissionDenied));
    ada.call("/dwell.v1.Messages/Transact", create).await.unwrap();
    for (caller, count) in [(&root, 1), (&ada, 1), (&eve, 0)] {
        let listed = caller.call("/dwell.v1.Messages/ListProducers", Vec::new()).await.unwrap();
        assert_eq!(v1::ListProducersResponse::decode(listed).unwrap().producers.len(), count);
    }
    let delete = |user| v1::DeleteProducerRequest { producer_id: "p".into(), user }.encode_to_vec();
    assert_eq!(eve.refusal("/dwell.v1.Messages/DeleteProducer", delete(None)).await, Some(Code::PermissionDenied));
    assert_eq!(root.call("/dwell.v1.Messages/DeleteProducer", delete(None)).await.unwrap_err().code(), Code::NotFound);
    root.call("/dwell.v1.Messages/DeleteProducer", delete(Some("ada".into()))).await.unwrap();
}
