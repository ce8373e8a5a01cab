//! Exchange and binding operations.

use dwell_machine::{
    Binding, Command, DeleteExchange, DestinationKind, ExchangeView, Inspector, Machine, Problem, Refusal, Reply,
    Unbind, holding_queue,
};
use dwell_proto::api::reserved_names::{is_standard_declaration, standard_exchange};
use dwell_proto::v1;
use dwell_proto::v1::binding::Destination;
use prost::Message as _;

use crate::admission::principal::Principal;
use crate::auth::Requirement;
use crate::broker::context::{CallContext, scoped_to};
use crate::broker::convert::{MachineEnum as _, signed};
use crate::broker::error::RequestError;
use crate::broker::executor::{Executor, inspected};
use crate::broker::page::{Page, after};
use crate::broker::quotas::WriteAdmission;
use crate::broker::redeclaration::{self, Permitted};
use crate::broker::resources::Resources;
use crate::broker::{route_removal, validate};
use crate::namespaces::namespace::Namespace;

/// The owner of the standard `amq.*` exchanges. If their first user owned them, everyone's bindings would count toward
/// that user's share, and purging the user would delete them.
const STANDARD_EXCHANGE_OWNER: &str = "AMQP gateway";

/// Handles requests that manage exchanges and bindings.
#[derive(Clone)]
pub struct ExchangesHandler {
    executor: Executor,
    admission: WriteAdmission,
    namespace: Namespace,
}

impl ExchangesHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            admission: WriteAdmission::new(resources),
            namespace: resources.namespace.clone(),
        }
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), exchange = %request.exchange))]
    pub async fn declare_exchange(
        &self,
        call: &CallContext,
        request: v1::DeclareExchangeRequest,
    ) -> Result<v1::DeclareExchangeResponse, RequestError> {
        // Create a standard exchange with its standard settings first, so that no declaration can redefine it.
        if let Some(standard) = standard_exchange(&request.exchange) {
            // AMQP clients expect these exchanges to exist, so a viewer gets no error, but creates nothing.
            if ![Requirement::AnyChange, Requirement::Administrator].iter().any(|it| call.caller.meets(it)) {
                return Ok(v1::DeclareExchangeResponse::default());
            }
            let mut command = validate::declare_exchange(standard)?;
            if matches!(call.principal, Principal::User(_)) {
                STANDARD_EXCHANGE_OWNER.clone_into(&mut command.owner);
            }
            match self.executor.commit(Command::DeclareExchange(command)).await? {
                Reply::ExchangeDeclared { created } if is_standard_declaration(&request) => {
                    return Ok(v1::DeclareExchangeResponse { created, warnings: Vec::new() });
                }
                Reply::ExchangeDeclared { .. } | Reply::Refused(Refusal::ExchangeDiffers { .. }) => {}
                Reply::Refused(refusal) => return Err(refusal.into()),
                _ => return Err(RequestError::UnexpectedReply),
            }
        }
        let command = validate::declare_exchange(request)?;
        let exchange = command.exchange.clone();
        let has_queue = command.routes_when_due;
        let command = scoped_to(&call.principal, Command::DeclareExchange(command));
        let permitted = redeclaration::authorize(&self.executor, &call.caller, &command).await?;
        let reply = if permitted == Permitted::Redeclare {
            Reply::ExchangeDeclared { created: false }
        } else if has_queue {
            self.admission.propose_queue(command, holding_queue(&exchange)).await?
        } else {
            self.executor.propose(command).await?
        };
        let Reply::ExchangeDeclared { created } = reply else {
            return Err(RequestError::UnexpectedReply);
        };
        let inspect_with = move |machine: &Machine, inspector: &mut Inspector<'_>| {
            Some(warnings(inspector, &machine.exchange(&exchange)?))
        };
        Ok(v1::DeclareExchangeResponse { created, warnings: self.executor.warnings(inspect_with).await? })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), exchange = %request.exchange))]
    pub async fn delete_exchange(
        &self,
        call: &CallContext,
        request: v1::DeleteExchangeRequest,
    ) -> Result<v1::DeleteExchangeResponse, RequestError> {
        check(&request.exchange)?;
        let v1::DeleteExchangeRequest { exchange, if_unused, if_empty } = request;
        let command = Command::DeleteExchange(DeleteExchange { exchange, if_unused, if_empty });
        route_removal::authorize(&self.executor, &call.caller, &command).await?;
        self.executor.execute(command).await?;
        Ok(v1::DeleteExchangeResponse {})
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    pub async fn list_exchanges(
        &self,
        call: &CallContext,
        request: v1::ListExchangesRequest,
    ) -> Result<v1::ListExchangesResponse, RequestError> {
        let page_size = validate::page_size(request.page_size)?;
        let after = after(request.page_token);
        let caller = call.caller.clone();
        let exchanges = self
            .executor
            .read_permit(call.consistency())
            .await?
            .read(move |machine, _| {
                let mut inspector = Inspector::new(machine);
                let exchanges = caller.with_permissions(|meets| {
                    let is_listed =
                        |name: &str| (!request.exact || name == request.prefix) && meets(&Requirement::List(name));
                    machine.exchanges_where(&request.prefix, after.as_deref(), page_size + 1, is_listed)
                });
                inspected(exchanges, |exchange| warnings(&mut inspector, exchange))
            })
            .await?;
        let page = Page::new(exchanges, page_size);
        Ok(v1::ListExchangesResponse {
            next_page_token: page.last().map(|(exchange, _)| exchange.name.clone()).unwrap_or_default(),
            exchanges: page.items.into_iter().map(exchange_to_proto).collect(),
        })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    pub async fn bind(&self, call: &CallContext, request: v1::BindRequest) -> Result<v1::BindResponse, RequestError> {
        let command = checked_binding(request.binding)?;
        let Reply::Bound { created } = self.executor.propose(call.pin(Command::Bind(command.clone()))?).await? else {
            return Err(RequestError::UnexpectedReply);
        };
        let warnings = self.executor.warnings(move |_, inspector| Some(inspector.binding(&command))).await?;
        Ok(v1::BindResponse { created, warnings })
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    pub async fn unbind(
        &self,
        call: &CallContext,
        request: v1::UnbindRequest,
    ) -> Result<v1::UnbindResponse, RequestError> {
        let command = Command::Unbind(Unbind { binding: checked_binding(request.binding)? });
        route_removal::authorize(&self.executor, &call.caller, &command).await?;
        match self.executor.propose(call.pin(command)?).await? {
            Reply::Unbound { existed } => Ok(v1::UnbindResponse { existed }),
            _ => Err(RequestError::UnexpectedReply),
        }
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), exchange = %request.exchange))]
    pub async fn list_bindings(
        &self,
        call: &CallContext,
        request: v1::ListBindingsRequest,
    ) -> Result<v1::ListBindingsResponse, RequestError> {
        let page_size = validate::page_size(request.page_size)?;
        let v1::ListBindingsRequest { exchange, queue, page_token, .. } = request;
        for (field, name) in [("exchange", &exchange), ("queue", &queue)].into_iter().filter(|it| !it.1.is_empty()) {
            validate::name(field, name)?;
            if !call.caller.meets(&Requirement::List(name)) {
                return Ok(v1::ListBindingsResponse::default());
            }
        }
        let caller = call.caller.clone();
        let page = self.executor.read_permit(call.consistency()).await?.read(move |machine, _| {
            let bindings = bindings_between(machine, &exchange, &queue, page_token)?;
            caller.with_permissions(|meets| {
                let is_listed = |it: &Binding| {
                    meets(&Requirement::List(&it.exchange)) && meets(&Requirement::List(&it.destination))
                };
                let bindings =
                    bindings.filter(|(_, binding)| is_listed(binding)).map(|(id, binding)| (id, binding.clone()));
                Ok::<_, Refusal>(Page::limited_by_size(bindings, page_size, |(_, binding)| binding.encoded_len()))
            })
        });
        let page = page.await??;
        Ok(v1::ListBindingsResponse {
            next_page_token: page.last().map_or(0, |(id, _)| *id),
            bindings: page.items.into_iter().map(|(_, binding)| binding_to_proto(binding)).collect(),
        })
    }
}

/// Returns the bindings from `exchange` to `queue` whose IDs are greater than `after`. An empty name matches any.
fn bindings_between<'a>(
    machine: &'a Machine,
    exchange: &'a str,
    queue: &str,
    after: u64,
) -> Result<Box<dyn Iterator<Item = (u64, &'a Binding)> + 'a>, Refusal> {
    let source = Some(exchange).filter(|name| !name.is_empty());
    let from =
        machine.bindings(source, after).ok_or_else(|| Refusal::ExchangeNotFound { exchange: exchange.into() })?;
    if queue.is_empty() {
        return Ok(Box::new(from));
    }
    let to = machine.bindings_to(queue, after).ok_or_else(|| Refusal::QueueNotFound { queue: queue.into() })?;
    Ok(Box::new(to.filter(move |(_, binding)| source.is_none_or(|name| binding.exchange == name))))
}

fn check(exchange: &str) -> Result<(), RequestError> {
    Ok(validate::name("exchange", exchange)?)
}

fn checked_binding(binding: Option<v1::Binding>) -> Result<Binding, RequestError> {
    Ok(validate::binding(binding)?)
}

/// Describes the problems of an exchange. One that routes when due loses only the messages that it does not hold.
fn warnings(inspector: &mut Inspector<'_>, exchange: &ExchangeView) -> Vec<String> {
    let describe = |problem| match problem {
        Problem::Unbound if exchange.routes_when_due => format!(
            "until a queue is bound to this exchange, delayed messages will be retained in `{}` when they are due, and \
             others will be lost",
            holding_queue(&exchange.name)
        ),
        problem => problem.to_string(),
    };
    inspector.exchange(exchange).into_iter().map(describe).collect()
}

fn exchange_to_proto((exchange, warnings): (ExchangeView, Vec<String>)) -> v1::Exchange {
    v1::Exchange {
        name: exchange.name,
        kind: exchange.kind.to_api().into(),
        alternate: exchange.alternate,
        policy: exchange.policy,
        policy_alternate: exchange.policy_alternate,
        bindings: u32::try_from(exchange.bindings).unwrap_or(u32::MAX),
        created_at_ms: signed(exchange.created_at_ms),
        warnings,
        owner: exchange.owner,
        auto_delete: exchange.auto_delete,
        internal: exchange.internal,
        routes_when_due: exchange.routes_when_due,
        declared_with: exchange.declared_with,
        hash_header: exchange.hash_header,
        hash_property: exchange.hash_property.into(),
    }
}

fn binding_to_proto(binding: Binding) -> v1::Binding {
    let destination = match binding.destination_kind() {
        DestinationKind::Queue => Destination::Queue(binding.destination),
        DestinationKind::Exchange => Destination::ToExchange(binding.destination),
    };
    v1::Binding {
        exchange: binding.exchange,
        destination: Some(destination),
        routing_key: binding.routing_key,
        headers: binding.headers,
        match_any: binding.match_any,
        header_types: binding.header_types,
        declared_with: binding.declared_with,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binding_round_trips() {
        for destination in [Destination::Queue("q".into()), Destination::ToExchange("f".into())] {
            let given = v1::Binding {
                exchange: "e".into(),
                destination: Some(destination),
                routing_key: "a.*".into(),
                headers: [("color".to_owned(), "red".to_owned())].into(),
                match_any: true,
                declared_with: "digest".into(),
                header_types: [("color".to_owned(), v1::HeaderType::Text.into())].into(),
            };
            assert_eq!(binding_to_proto(validate::binding(Some(given.clone())).unwrap()), given);
        }
    }
}
