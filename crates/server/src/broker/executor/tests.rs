//! Tests of the order in which calls get read permits, and in which commands are proposed.

use std::pin::pin;
use std::time::Duration;

use dwell_consensus::group::Consistency;
use dwell_consensus::proposer::FairnessKey;
use dwell_machine::{Command, MutateById, ProducerSequence, Publish, PublishMessage, Reply};
use dwell_proto::{metadata, v1};
use futures::FutureExt as _;
use futures::future::try_join_all;
use tempfile::TempDir;
use tokio::time::timeout;
use tonic::metadata::{MetadataMap, MetadataValue};

use super::{Executor, ReadPermit};
use crate::admission::principal::Principal;
use crate::auth::Caller;
use crate::broker::context::CallContext;
use crate::broker::handlers::inventory::InventoryHandler;
use crate::broker::handlers::queues::QueuesHandler;
use crate::broker::output::Encoding;
use crate::node::environment::Extensions;
use crate::node::test_server::TestServer;

/// The timeout for detecting a hung call.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A node with the queue `q`.
struct Fixture {
    server: TestServer,
    executor: Executor,
    queues: QueuesHandler,
    /// A context for stale reads, which ask for their permit when they are first polled.
    call: CallContext,
    _directory: TempDir,
}

impl Fixture {
    async fn start() -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let server = TestServer::start(directory.path().join("data"), None, Extensions::default()).await.unwrap();
        let mut call = CallContext {
            caller: Caller::new(&http::HeaderMap::new(), &server.resources().access).unwrap(),
            principal: Principal::at(None),
            metadata: MetadataMap::new(),
            encoding: Encoding::Typed,
            deadline: None,
            absent_replica: None,
        };
        call.metadata.insert(metadata::CONSISTENCY, MetadataValue::from_static(metadata::CONSISTENCY_STALE));
        let executor = Executor::new(server.resources());
        let queues = QueuesHandler::new(server.resources());
        queues.declare_queue(&call, v1::DeclareQueueRequest { queue: "q".into(), ..Default::default() }).await.unwrap();
        Fixture { server, executor, queues, call, _directory: directory }
    }

    fn take_all_permits(&self) -> Vec<ReadPermit<'_>> {
        std::iter::from_fn(|| self.executor.read_permit(Consistency::Stale).now_or_never()?.ok()).collect()
    }

    /// Keeps the state machine from serving reads and probes until the result is awaited.
    fn stall_state_machine(&self) -> impl Future<Output = ()> {
        let (resume, resumed) = std::sync::mpsc::channel::<()>();
        let reads = self.executor.group().reads();
        let mut stalled = Box::pin(reads.read_rows(Consistency::Stale, move |_, _| resumed.recv().is_ok()));
        assert!((&mut stalled).now_or_never().is_none());

        async move {
            resume.send(()).unwrap();
            assert!(stalled.await.unwrap());
        }
    }

    async fn describe(&self) {
        let request = v1::DescribeQueueRequest { queue: "q".into(), ..Default::default() };
        let described = timeout(TIMEOUT, self.queues.describe_queue(&self.call, request)).await;
        described.expect("the call should get its permit").unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn describing_a_queue_does_not_wait_for_later_reads() {
    let fixture = Fixture::start().await;
    let earlier = fixture.take_all_permits();
    let mut describing = pin!(fixture.describe());
    let mut later = pin!(fixture.executor.read_permit(Consistency::Stale));
    assert!(describing.as_mut().now_or_never().is_none() && later.as_mut().now_or_never().is_none());
    drop(earlier);
    describing.await;
    fixture.executor.group().stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_of_mutations_does_not_start_while_too_many_are_unfinished() {
    let fixture = Fixture::start().await;
    let inventory = InventoryHandler::new(fixture.server.resources());
    let by = Some(v1::target::By::MessageId("a".into()));
    let target = Some(v1::Target { queue: "q".into(), by, ..Default::default() });
    let request = Some(v1::batched_mutation::Request::Recall(v1::RecallRequest { target, producer: None }));
    let batch = v1::MutateBatchRequest { mutations: vec![v1::BatchedMutation { request }; 256] };
    let send = || Box::pin(inventory.mutate_batch(&fixture.call, batch.clone()));

    let mut unfinished: Vec<_> = (0..16).map(|_| send()).collect();
    unfinished.retain_mut(|call| call.now_or_never().is_none());
    let refusal = tonic::Status::from(send().await.unwrap_err());
    assert_eq!(v1::Failure::from(&refusal).reason(), v1::ErrorReason::Overloaded);

    drop(unfinished);
    assert_eq!(send().await.unwrap().results.len(), 256);
    fixture.executor.group().stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_of_mutations_builds_a_large_response_only_if_it_has_the_memory() {
    let fixture = Fixture::start().await;
    let inventory = InventoryHandler::new(fixture.server.resources());
    let recall = |sequences: Vec<u64>| {
        let by = Some(v1::target::By::Sequences(v1::Sequences { sequences }));
        let target = Some(v1::Target { queue: "q".into(), by, ..Default::default() });
        let request = Some(v1::batched_mutation::Request::Recall(v1::RecallRequest { target, producer: None }));
        let batch = v1::MutateBatchRequest { mutations: vec![v1::BatchedMutation { request }] };
        inventory.mutate_batch(&fixture.call, batch)
    };

    let memory = fixture.executor.in_flight.reserve_response(fixture.call.principal.clone(), usize::MAX).unwrap();
    recall(vec![1]).await.unwrap();
    let refusal = tonic::Status::from(recall((1..=1000).collect()).await.unwrap_err());
    assert_eq!(v1::Failure::from(&refusal).reason(), v1::ErrorReason::Overloaded);

    drop(memory);
    recall((1..=1000).collect()).await.unwrap();
    fixture.executor.group().stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_during_a_prefetch_names_the_disk() {
    let mut fixture = Fixture::start().await;
    fixture.executor.prefetch_timeout = Duration::from_millis(1);
    let group = fixture.executor.group();
    let stall = fixture.stall_state_machine();

    let command = Command::MutateById(MutateById { queue: "q".into(), message_id: "a".into(), ..Default::default() });
    let alone = fixture.executor.commit(command.clone()).await.unwrap_err();
    let batched = fixture.executor.commit_all(vec![command], &mut Vec::new()).await.unwrap_err();
    for status in [alone, batched].map(tonic::Status::from) {
        assert_eq!(status.code(), tonic::Code::Unavailable);
        assert!(status.message().contains("from disk"), "{status}");
    }

    stall.await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn describing_a_queue_does_not_wait_for_a_backlog_of_message_reads() {
    let fixture = Fixture::start().await;
    let inventory = InventoryHandler::new(fixture.server.resources());
    let request = v1::GetMessageRequest { queue: "q".into(), sequence: 1, ..Default::default() };
    // After this many cache hits, most reads skip prefetching and go straight to the wait queue.
    for _ in 0..100 {
        inventory.get_message(&fixture.call, request.clone()).await.unwrap_err();
    }
    let mut backlog: Vec<_> =
        (0..20).map(|_| Box::pin(inventory.get_message(&fixture.call, request.clone()))).collect();
    // A read that is not polled again keeps its permit or its place in the wait queue.
    let stall = fixture.stall_state_machine();
    assert!(backlog.iter_mut().all(|read| read.now_or_never().is_none()));
    stall.await;

    fixture.describe().await;
    fixture.executor.group().stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_scans_of_a_burst_finish_before_the_last_one_starts() {
    let fixture = Fixture::start().await;
    let earlier = fixture.take_all_permits();
    let list = || Box::pin(fixture.queues.list_queues(&fixture.call, v1::ListQueuesRequest::default()));
    let mut burst: Vec<_> = std::iter::repeat_with(list).take(40).collect();
    assert!(burst.iter_mut().all(|scan| scan.now_or_never().is_none()));
    // This scan is not polled again, so it blocks every read that queues behind it.
    let _last = burst.pop();
    drop(earlier);
    timeout(TIMEOUT, try_join_all(burst)).await.expect("the earlier scans should finish").unwrap();
    fixture.executor.group().stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_is_confirmed_without_a_permit() {
    let fixture = Fixture::start().await;
    let _held = fixture.take_all_permits();
    fixture.executor.group().stop().await;
    let permit = timeout(TIMEOUT, fixture.executor.read_permit(Consistency::Linearizable)).await;
    assert!(permit.expect("the read should fail without waiting for a permit").is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_keeps_its_order_while_commands_are_prefetched() {
    let fixture = Fixture::start().await;
    let mut pipeline = fixture.executor.group().pipeline(FairnessKey::default());
    let mut pending = Vec::new();
    for sequence in 1..=40_u64 {
        // Only the messages with a deduplication ID are prefetched.
        let dedupe_id = if sequence.is_multiple_of(4) { sequence.to_string() } else { String::new() };
        let messages = vec![PublishMessage { routing_key: "q".into(), dedupe_id, ..Default::default() }];
        let producer = Some(ProducerSequence { producer_id: "orders".into(), sequence, ..Default::default() });
        pending.push(pipeline.submit(Command::Publish(Publish { messages, producer })).await);
    }

    for reply in pending {
        let reply = reply.wait().await.unwrap();
        assert!(matches!(reply, Reply::Published { .. }), "{reply:?}");
    }
    fixture.executor.group().stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_pipeline_discards_the_commands_that_wait_for_a_prefetch() {
    let fixture = Fixture::start().await;
    let group = fixture.executor.group();
    let stall = fixture.stall_state_machine();

    let mut pipeline = group.pipeline(FairnessKey::default());
    let mut pending = Vec::new();
    for dedupe_id in ["once", ""] {
        let message = PublishMessage { routing_key: "q".into(), dedupe_id: dedupe_id.into(), ..Default::default() };
        pending.push(pipeline.submit(Command::Publish(Publish { messages: vec![message], producer: None })).await);
    }
    drop(pipeline);

    for reply in pending {
        let reply = timeout(TIMEOUT, reply.wait()).await;
        assert!(reply.expect("the command should not wait for its probe").is_err());
    }
    stall.await;
    group.stop().await;
}
