//! The per-replica broker, which authorizes requests and dispatches them to handlers.

use std::sync::Arc;

use dwell_partitions::Coordinator;
use dwell_proto::api::{MessageStream, Operation};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use prost::Name;
use tonic::Status;

use crate::admission::per_user_limits::PerUserLimits;
use crate::audit::Class;
use crate::auth::Access;
use crate::auth::requirements::PermissionRule;
use crate::broker::context::CallContext;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::handlers::backups::BackupsHandler;
use crate::broker::handlers::calendars::CalendarsHandler;
use crate::broker::handlers::cluster::ClusterHandler;
use crate::broker::handlers::consume::ConsumeHandler;
use crate::broker::handlers::exchanges::ExchangesHandler;
use crate::broker::handlers::files::FilesHandler;
use crate::broker::handlers::inventory::InventoryHandler;
use crate::broker::handlers::leases::LeasesHandler;
use crate::broker::handlers::membership::MembershipHandler;
use crate::broker::handlers::namespaces::NamespacesHandler;
use crate::broker::handlers::outboxes::OutboxesHandler;
use crate::broker::handlers::partitions::PartitionsHandler;
use crate::broker::handlers::pause::PauseHandler;
use crate::broker::handlers::policies::PoliciesHandler;
use crate::broker::handlers::producers::ProducersHandler;
use crate::broker::handlers::publish::PublishHandler;
use crate::broker::handlers::queues::QueuesHandler;
use crate::broker::handlers::receive::ReceiveHandler;
use crate::broker::handlers::schedules::SchedulesHandler;
use crate::broker::handlers::time::TimeHandler;
use crate::broker::handlers::time_zones::TimeZonesHandler;
use crate::broker::handlers::users::UsersHandler;
use crate::broker::output::HandlerOutput;
use crate::broker::profile::{Profile, Scope};
use crate::broker::resources::Resources;

/// The request handlers for a replica. Front ends can call them only through [`Self::execute`].
pub struct LocalBroker {
    access: Access,
    in_flight: PerUserLimits,
    executor: Executor,
    pub(super) backups: BackupsHandler,
    pub(super) calendars: CalendarsHandler,
    pub(super) cluster: ClusterHandler,
    pub(super) consume: ConsumeHandler,
    pub(super) exchanges: ExchangesHandler,
    pub(super) inventory: InventoryHandler,
    pub(super) leases: LeasesHandler,
    pub(super) membership: MembershipHandler,
    pub(super) namespaces: NamespacesHandler,
    pub(super) outboxes: OutboxesHandler,
    pub(super) files: FilesHandler,
    pub(super) partitions: PartitionsHandler,
    pub(super) pause: PauseHandler,
    pub(super) policies: PoliciesHandler,
    pub(super) producers: ProducersHandler,
    pub(super) publish: PublishHandler,
    pub(super) queues: QueuesHandler,
    pub(super) receive: ReceiveHandler,
    pub(super) schedules: SchedulesHandler,
    pub(super) time: TimeHandler,
    pub(super) users: UsersHandler,
    pub(super) zones: TimeZonesHandler,
}

impl LocalBroker {
    /// Creates the handlers.
    pub fn new(resources: &Resources) -> Arc<LocalBroker> {
        Arc::new(LocalBroker {
            access: resources.access.clone(),
            in_flight: resources.in_flight.clone(),
            executor: Executor::new(resources),
            backups: BackupsHandler::new(resources),
            calendars: CalendarsHandler::new(resources),
            cluster: ClusterHandler::new(resources),
            consume: ConsumeHandler::new(resources),
            exchanges: ExchangesHandler::new(resources),
            inventory: InventoryHandler::new(resources),
            leases: LeasesHandler::new(resources),
            membership: MembershipHandler::new(resources),
            namespaces: NamespacesHandler::new(resources),
            outboxes: OutboxesHandler::new(resources),
            files: FilesHandler::new(resources),
            partitions: PartitionsHandler::new(resources),
            pause: PauseHandler::new(resources),
            policies: PoliciesHandler::new(resources),
            producers: ProducersHandler::new(resources),
            publish: PublishHandler::new(resources),
            queues: QueuesHandler::new(resources),
            receive: ReceiveHandler::new(resources),
            schedules: SchedulesHandler::new(resources),
            time: TimeHandler::new(resources),
            users: UsersHandler::new(resources),
            zones: TimeZonesHandler::new(resources),
        })
    }

    /// Returns the access control for this replica's namespace.
    pub fn access(&self) -> &Access {
        &self.access
    }

    /// Authorizes, executes and audits a call. The call's CPU time and Raft proposals are charged to the calling user.
    pub fn execute<O: Handler>(
        self: Arc<Self>,
        call: CallContext,
        requests: MessageStream<O::Message>,
    ) -> BoxFuture<'static, Result<HandlerOutput<O::Response>, Status>> {
        // The system Raft group executes cluster-wide operations, whichever namespace they name.
        let namespace = if O::PROFILE.scope == Scope::Namespace { None } else { call.named_namespace() };
        let call = CallContext { caller: call.caller.audited(O::PATH, O::AUDIT_CLASS, namespace), ..call };
        Box::pin(async move {
            let execution = async {
                // Multiplexed stream handlers authorize each request themselves, so that one denied request does not
                // close the whole stream.
                if O::PROFILE.is_multiplexed {
                    return self.handle::<O>(&call, requests).await;
                }
                let result = self.handle::<O>(&call, authorized(call.clone(), requests)).await;
                match &result {
                    Ok(HandlerOutput::Plain(response)) => call.caller.audit().succeed(response),
                    Ok(HandlerOutput::Metered(_)) => call.caller.audit().finish(),
                    Err(status) => call.caller.audit().fail(status),
                }
                result
            };
            self.in_flight.call(&call.principal, call.deadline, execution).await
        })
    }

    async fn handle<O: Handler>(
        &self,
        call: &CallContext,
        requests: MessageStream<O::Message>,
    ) -> Result<HandlerOutput<O::Response>, Status> {
        let operation = O::from_messages(requests).await?;
        if call.needs_complete_replica() && O::PROFILE.scope != Scope::Replica {
            Box::pin(self.executor.await_complete()).await?;
        }
        Ok(operation.handle(self, call).await?)
    }
}

fn authorized<M: PermissionRule + Name + 'static>(call: CallContext, requests: MessageStream<M>) -> MessageStream<M> {
    MessageStream::new(requests.map(move |request| {
        let request = request?;
        let verdict = call.caller.authorize(&request);
        call.caller.audit().begin(&request, verdict.is_err());
        verdict.map(|()| request)
    }))
}

pub type Handling<'a, R> = BoxFuture<'a, Result<HandlerOutput<R>, RequestError>>;

/// An operation together with the method that handles it.
pub trait Handler: Operation<Message: PermissionRule> {
    const PROFILE: Profile;
    const AUDIT_CLASS: Class;

    /// Calls the operation's handler without checking permissions. Protocol front ends must use
    /// [`LocalBroker::execute`] instead.
    fn handle<'a>(self, broker: &'a LocalBroker, call: &'a CallContext) -> Handling<'a, Self::Response>;

    /// Executes the operation in a partitioned namespace. Each partition authorizes its part.
    fn coordinate(self, coordinator: Coordinator) -> BoxFuture<'static, Result<Self::Response, Status>>;
}
