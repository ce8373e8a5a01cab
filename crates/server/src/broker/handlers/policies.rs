//! Policy operations.

use dwell_machine::{Command, DeletePolicy, Policy, PolicySettings};
use dwell_proto::v1;

use crate::auth::Requirement;
use crate::broker::context::CallContext;
use crate::broker::convert::{MachineEnum as _, signed};
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::namespaces::namespace::Namespace;

/// Handles requests that manage policies and the default queue type.
#[derive(Clone)]
pub struct PoliciesHandler {
    executor: Executor,
    namespace: Namespace,
}

impl PoliciesHandler {
    pub fn new(resources: &Resources) -> Self {
        Self { executor: Executor::new(resources), namespace: resources.namespace.clone() }
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    pub async fn set_policy(
        &self,
        _: &CallContext,
        request: v1::SetPolicyRequest,
    ) -> Result<v1::SetPolicyResponse, RequestError> {
        self.executor.execute(Command::SetPolicy(Box::new(validate::set_policy(request)?))).await?;
        Ok(v1::SetPolicyResponse {})
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    pub async fn delete_policy(
        &self,
        _: &CallContext,
        request: v1::DeletePolicyRequest,
    ) -> Result<v1::DeletePolicyResponse, RequestError> {
        validate::name("policy", &request.policy)?;
        let command = DeletePolicy { policy: request.policy, operator: request.operator };
        self.executor.execute(Command::DeletePolicy(command)).await?;
        Ok(v1::DeletePolicyResponse {})
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    pub async fn list_policies(
        &self,
        call: &CallContext,
        _: v1::ListPoliciesRequest,
    ) -> Result<v1::ListPoliciesResponse, RequestError> {
        let may_list = call.caller.meets(&Requirement::ListAll);
        let (policies, default_queue_type, applying) = self
            .executor
            .read_permit(call.consistency())
            .await?
            .read(move |machine, _| {
                let policies: Vec<Policy> = machine.policies().filter(|_| may_list).cloned().collect();
                (policies, machine.default_queue_type(), machine.is_applying_policies())
            })
            .await?;
        let policies = policies.into_iter().map(policy_to_proto).collect();
        Ok(v1::ListPoliciesResponse { policies, default_queue_type: default_queue_type.into(), applying })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    pub async fn set_default_queue_type(
        &self,
        _: &CallContext,
        request: v1::SetDefaultQueueTypeRequest,
    ) -> Result<v1::SetDefaultQueueTypeResponse, RequestError> {
        self.executor.execute(Command::SetDefaultQueueType(validate::set_default_queue_type(&request)?)).await?;
        Ok(v1::SetDefaultQueueTypeResponse {})
    }
}

fn policy_to_proto(policy: Policy) -> v1::Policy {
    let apply_to = policy.apply_to().to_api();
    let Policy { name, pattern, priority, settings, operator, .. } = policy;
    let settings = Some(settings_to_proto(settings));
    v1::Policy { name, pattern, priority, apply_to: apply_to.into(), settings, operator }
}

fn settings_to_proto(settings: PolicySettings) -> v1::PolicySettings {
    v1::PolicySettings {
        message_ttl_ms: settings.message_ttl_ms.map(signed),
        idle_ttl_ms: settings.idle_ttl_ms.map(signed),
        messages_max: settings.messages_max,
        ready_bytes_max: settings.ready_bytes_max,
        overflow: settings.overflow,
        dead_letter_exchange: settings.dead_letter_exchange,
        dead_letter_routing_key: settings.dead_letter_routing_key,
        dead_letter_strategy: settings.dead_letter_strategy,
        delivery_limit: settings.delivery_limit,
        default_delivery_limit: settings.default_delivery_limit,
        work_timeout_ms: settings.work_timeout_ms.map(signed),
        alternate_exchange: settings.alternate_exchange,
    }
}
