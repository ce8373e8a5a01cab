//! Queue operations.

mod activity;
mod delay_queues;
mod list;
mod settings;

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use dwell_consensus::group::Consistency;
use dwell_machine::{
    Command, Counts, DeclareAction, DeclareQueue, DeleteQueue, ExclusiveOwner, HOLDING_QUEUE_SUFFIX, Inspector,
    PushSecret, QueueKind, QueueSettings, QueueView, Refusal, Reply, SettingDifference, Totals, UpdateQueue, Vitals,
};
use dwell_proto::v1;

use self::settings::settings_of;
use crate::auth::Requirement;
use crate::broker::context::CallContext;
use crate::broker::convert::{SECRET_PREFIX, signed};
use crate::broker::error::{Invalid, RequestError};
use crate::broker::executor::{Executor, inspected, texts};
use crate::broker::quotas::WriteAdmission;
use crate::broker::redeclaration;
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::namespaces::namespace::Namespace;
use crate::push::pusher::{Pusher, UrlProblem};
use crate::queue_health::{Assessment, QueueMonitor};

/// Handles requests that manage queues.
#[derive(Clone)]
pub struct QueuesHandler {
    executor: Executor,
    admission: WriteAdmission,
    namespace: Namespace,
    monitor: QueueMonitor,
    pusher: Arc<dyn Pusher>,
}

impl QueuesHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            admission: WriteAdmission::new(resources),
            namespace: resources.namespace.clone(),
            monitor: resources.queue_monitor.clone(),
            pusher: resources.pusher.clone(),
        }
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn declare_queue(
        &self,
        call: &CallContext,
        request: v1::DeclareQueueRequest,
    ) -> Result<v1::DeclareQueueResponse, RequestError> {
        let mut declare = validate::declare_queue(request)?;
        let push_warning = self.check_push(call, &declare.queue, &declare.settings).await?;
        let offered = offer_secret(&mut declare.settings);
        let lacking = redeclaration::forbidden(&declare, |need| call.caller.meets(need));
        let denial = |action: DeclareAction| {
            lacking.iter().find(|(of, _)| *of == action).map(|(_, need)| RequestError::from(call.caller.deny(need)))
        };
        let forbidden = lacking.iter().map(|(action, _)| i32::from(*action)).collect();
        let command = call.own(Command::DeclareQueue(DeclareQueue { forbidden, ..declare.clone() }));
        let mut response = v1::DeclareQueueResponse::default();
        match self.admission.propose_queue(command, declare.queue.clone()).await {
            Ok(Reply::QueueDeclared { created }) => response.created = created,
            Ok(Reply::QueueUpdated { kept, replaced }) => {
                response.updated = true;
                response.warnings.extend(difference_warning("an earlier update of the queue", &kept));
                response.warnings.extend(replaced.into_iter().map(replacement_warning));
            }
            Ok(Reply::QueueSuperseded { version, ignored }) => {
                response.superseded = true;
                response
                    .warnings
                    .extend(difference_warning(&format!("a newer declaration (version {version})"), &ignored));
            }
            Ok(Reply::DeclarationForbidden(action)) => {
                return Err(denial(action).unwrap_or(RequestError::UnexpectedReply));
            }
            Ok(_) => return Err(RequestError::UnexpectedReply),
            // Only a declaration that fits the existing queue is exempt from the permissions for its route.
            Err(error @ RequestError::Refused(Refusal::QueueDiffers { .. })) => {
                return Err(denial(DeclareAction::Create).unwrap_or(error));
            }
            Err(error) => return Err(error),
        }
        response.push_secret = self.adopted_secret(&declare.queue, offered).await?;
        response.warnings.extend(self.queue_warnings(declare.queue.clone()).await?);
        response.warnings.extend(push_warning);
        Ok(response)
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn update_queue(
        &self,
        call: &CallContext,
        request: v1::UpdateQueueRequest,
    ) -> Result<v1::UpdateQueueResponse, RequestError> {
        let mut command = validate::update_queue(request)?;
        let push_warning = self.check_push(call, &command.queue, &command.settings).await?;
        let offered = offer_secret(&mut command.settings);
        let queue = command.queue.clone();
        let removal_warning = self.removal_warning(&command).await?;
        self.executor.execute(call.own(Command::UpdateQueue(command))).await?;
        let push_secret = self.adopted_secret(&queue, offered).await?;
        let mut warnings = self.queue_warnings(queue).await?;
        warnings.extend(push_warning.into_iter().chain(removal_warning));
        Ok(v1::UpdateQueueResponse { warnings, push_secret })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn delete_queue(
        &self,
        call: &CallContext,
        request: v1::DeleteQueueRequest,
    ) -> Result<v1::DeleteQueueResponse, RequestError> {
        validate::name("queue", &request.queue)?;
        let v1::DeleteQueueRequest { queue, if_empty, if_unused, ignore_leased, .. } = request;
        let if_none_waits = if_empty && ignore_leased;
        let command = DeleteQueue { queue, if_empty: if_empty && !ignore_leased, if_unused, if_none_waits };
        match self.executor.propose(call.pin(Command::DeleteQueue(command))?).await? {
            Reply::QueueDeleted { messages } => Ok(v1::DeleteQueueResponse { messages }),
            _ => Err(RequestError::UnexpectedReply),
        }
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn describe_queue(
        &self,
        call: &CallContext,
        request: v1::DescribeQueueRequest,
    ) -> Result<v1::DescribeQueueResponse, RequestError> {
        validate::name("queue", &request.queue)?;
        let permit = self.executor.read_permit(call.consistency()).await?;
        let name = request.queue.clone();
        let read = permit.read(move |machine, store| {
            let view = machine.queue(&name).map(|view| (Inspector::new(machine).queue(&view), view));
            machine.vitals(store, &name).map(|vitals| view.zip(vitals))
        });
        let ((problems, view), vitals) = read.await??.ok_or(Refusal::QueueNotFound { queue: request.queue })?;
        let may_browse = call.caller.meets(&Requirement::Browse(&view.name));
        let queue = queue_of(view, texts(problems), &self.monitor.assess(self.executor.group(), vitals), may_browse);
        if request.renew && call.caller.meets(&Requirement::Renew(&queue.name)) {
            self.renew(&queue).await?;
        }
        Ok(v1::DescribeQueueResponse { queue: Some(queue) })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn get_queue_counts(
        &self,
        call: &CallContext,
        request: v1::GetQueueCountsRequest,
    ) -> Result<v1::GetQueueCountsResponse, RequestError> {
        let queue = self.describe(call.consistency(), request.queue).await?;
        Ok(v1::GetQueueCountsResponse { counts: Some(counts_to_proto(queue.counts)) })
    }

    /// Refuses push settings that cannot work. Returns a warning if the URL can be neither allowed nor refused yet.
    async fn check_push(
        &self,
        call: &CallContext,
        queue: &str,
        settings: &QueueSettings,
    ) -> Result<Option<String>, RequestError> {
        let Some(push) = &settings.push else { return Ok(None) };
        if call.caller.is_external() {
            let lacking = "a local account, which push settings require: push would outlast a single sign-on \
                account's removal at the provider";
            return Err(call.caller.deny_with(lacking).into());
        }
        if let Some(exchange) = queue.strip_suffix(HOLDING_QUEUE_SUFFIX) {
            let problem = format!("cannot be set on a holding queue; set it on a queue that is bound to `{exchange}`");
            return Err(Invalid { field: "settings.push".into(), problem }.into());
        }
        match self.pusher.check(self.namespace.name(), &push.url).await {
            Ok(()) => Ok(None),
            Err(UrlProblem::Unresolved(error)) => Ok(Some(format!("nothing is pushed yet: {error}"))),
            Err(UrlProblem::Refused(error)) => {
                Err(Invalid { field: "settings.push.url".into(), problem: format!("is refused: {error}") }.into())
            }
        }
    }

    /// Returns the API form of the [offered](offer_secret) secret if the queue now signs with it, or an empty string.
    async fn adopted_secret(&self, queue: &str, offered: Option<PushSecret>) -> Result<String, RequestError> {
        let Some(secret) = offered else { return Ok(String::new()) };
        let text = format!("{SECRET_PREFIX}{}", BASE64_STANDARD.encode(&secret.key));
        let queue = queue.to_owned();
        // This node has applied the command, so its state is recent enough.
        let read = self.executor.group().read(Consistency::Stale, move |machine| machine.signs_with(&queue, &secret));
        Ok(if read.await? { text } else { String::new() })
    }

    /// Names the push headers that an update omits. Their values cannot be read back, so a mistake is hard to notice.
    async fn removal_warning(&self, update: &UpdateQueue) -> Result<Option<String>, RequestError> {
        let Some(requested) = &update.settings.push else { return Ok(None) };
        let queue = update.queue.clone();
        let read = self.executor.group().read(Consistency::Stale, move |machine| machine.queue(&queue)?.settings.push);
        let mut removed = read.await?.map(|current| current.headers).unwrap_or_default();
        removed.retain(|name| !requested.headers.contains(name));
        Ok((!removed.is_empty()).then(|| {
            format!("requests no longer have these headers, because `push.headers` omits them: {}", removed.join(", "))
        }))
    }

    /// Restarts a queue's idle timer. A queue with a session needs no log entry, because closing the session restarts
    /// the timer.
    async fn renew(&self, queue: &v1::Queue) -> Result<(), RequestError> {
        let has_session = queue.consumers > 0 || queue.exclusive_owner() != v1::ExclusiveOwner::Unspecified;
        if has_session || queue.settings.as_ref().is_none_or(|settings| settings.idle_ttl_ms == 0) {
            return Ok(());
        }
        let no_change = UpdateQueue { queue: queue.name.clone(), ..Default::default() };
        self.executor.execute(Command::UpdateQueue(no_change)).await
    }

    async fn vitals(&self, consistency: Consistency, queue: String) -> Result<Vitals, RequestError> {
        validate::name("queue", &queue)?;
        let permit = self.executor.read_permit(consistency).await?;
        let name = queue.clone();
        let vitals = permit.read(move |machine, store| machine.vitals(store, &name)).await??;
        vitals.ok_or_else(|| Refusal::QueueNotFound { queue }.into())
    }

    /// Returns the API form of assessed queues, except for those that have since been deleted.
    async fn report(&self, call: &CallContext, queues: Vec<Assessment>) -> Result<Vec<v1::Queue>, RequestError> {
        let read = self.executor.read_permit(Consistency::Stale).await?.read(move |machine, _| {
            let mut inspector = Inspector::new(machine);
            let views = queues.into_iter().filter_map(|health| Some((machine.queue(&health.vitals.name)?, health)));
            inspected(Vec::from_iter(views), |(queue, _)| inspector.queue(queue))
        });
        let queues = read.await?.into_iter();
        Ok(call.caller.with_permissions(|meets| {
            let may_browse = |health: &Assessment| meets(&Requirement::Browse(&health.vitals.name));
            queues.map(|((queue, health), warnings)| queue_of(queue, warnings, &health, may_browse(&health))).collect()
        }))
    }

    async fn queue_warnings(&self, queue: String) -> Result<Vec<String>, RequestError> {
        self.executor.warnings(move |machine, inspector| Some(inspector.queue(&machine.queue(&queue)?))).await
    }

    pub(super) async fn describe(&self, consistency: Consistency, queue: String) -> Result<QueueView, RequestError> {
        validate::name("queue", &queue)?;
        let name = queue.clone();
        let view = self.executor.group().read(consistency, move |machine| machine.queue(&name)).await?;
        view.ok_or_else(|| Refusal::QueueNotFound { queue }.into())
    }
}

/// Adds a random signing secret to push settings that have none, and returns it. Only the state machine can tell
/// whether the queue needs it, because declarations may race.
fn offer_secret(settings: &mut QueueSettings) -> Option<PushSecret> {
    let push = settings.push.as_mut().filter(|push| !push.unsigned && push.secret.is_none())?;
    push.default_secret = Some(PushSecret { key: rand::random::<[u8; 32]>().into() });
    push.default_secret.clone()
}

/// Returns a warning that lists the settings in which a queue differs from a declaration, if there are any.
fn difference_warning(cause: &str, differences: &[SettingDifference]) -> Option<String> {
    let describe = |SettingDifference { field, current, requested }: &SettingDifference| {
        format!("`{}` to {current}, not {requested}", field.trim_end_matches("_ms"))
    };
    let settings: Vec<_> = differences.iter().map(describe).collect();
    (!settings.is_empty()).then(|| format!("{cause} has set {}", settings.join("; ")))
}

fn replacement_warning(field: &str) -> String {
    format!(
        "this declaration has replaced a write-only value of `{field}`; if an update had rotated it, declare the \
         rotated value with a higher version"
    )
}

fn queue_of(queue: QueueView, warnings: Vec<String>, health: &Assessment, may_browse: bool) -> v1::Queue {
    let exclusive_owner = match queue.exclusive_owner {
        None => v1::ExclusiveOwner::Unspecified,
        Some(ExclusiveOwner::Attached) => v1::ExclusiveOwner::Attached,
        Some(ExclusiveOwner::Detached) => v1::ExclusiveOwner::Detached,
    };
    v1::Queue {
        id: queue.id,
        is_holding_queue: queue.kind == QueueKind::Holding,
        name: queue.name,
        settings: Some(settings_of(queue.settings)),
        original_settings: queue.original_settings.map(|settings| settings_of(*settings)),
        policy: queue.policies.as_ref().map(|it| it.policy.clone()).unwrap_or_default(),
        operator_policy: queue.policies.as_ref().map(|it| it.operator_policy.clone()).unwrap_or_default(),
        own_settings: queue.policies.map(|it| settings_of(it.own_settings)),
        counts: Some(counts_to_proto(queue.counts)),
        consumers: u32::try_from(queue.consumers).unwrap_or(u32::MAX),
        created_at_ms: signed(queue.created_at_ms),
        totals: Some(totals_to_proto(queue.totals)),
        warnings,
        owner: queue.owner,
        declared_with: queue.declared_with,
        exclusive_owner: exclusive_owner.into(),
        deliverable: queue.deliverable,
        has_suspect: queue.has_suspect,
        push_signed: queue.push_signed,
        push_owner: queue.push_owner,
        version: queue.version,
        history_bytes: queue.history_bytes,
        oldest_due_at_ms: health.vitals.waiting_since_ms.map_or(0, signed),
        health: Some(health.to_api(may_browse)),
        rates: health.rates(),
        missing_partitions: Vec::new(),
    }
}

/// Converts a queue's counts to their API form.
pub(super) fn counts_to_proto(counts: Counts) -> v1::QueueCounts {
    v1::QueueCounts {
        scheduled: counts.scheduled,
        ready: counts.ready,
        leased: counts.leased,
        retained: counts.retained,
        failed: counts.failed,
        bytes: counts.bytes,
    }
}

fn totals_to_proto(totals: Totals) -> v1::QueueTotals {
    v1::QueueTotals {
        published: totals.published,
        delivered: totals.delivered,
        acknowledged: totals.acknowledged,
        returned: totals.returned,
        expired: totals.expired,
        exhausted: totals.exhausted,
        rejected: totals.rejected,
        overflowed: totals.overflowed,
        recalled: totals.recalled,
        dead_lettered: totals.dead_lettered,
        refused: totals.refused,
        deduplicated: totals.deduplicated,
        dead_letters_lost: totals.dead_letters_lost,
        requeued: totals.requeued,
        moved: totals.moved,
        routed: totals.routed,
        unroutable: totals.unroutable,
        delays_ignored: totals.delays_ignored,
        replaced: totals.replaced,
        revoked: totals.revoked,
        snoozed: totals.snoozed,
        failed_dropped: totals.failed_dropped,
    }
}
