//! `dwell.v1.Exchanges`.

use dwell_consensus::group::Consistency;
use dwell_machine::{
    Binding, Command, DeleteExchange, DestinationKind, ExchangeKind, ExchangeView, Inspector, Machine, Refusal, Reply,
    Unbind, holding_queue,
};
use dwell_proto::v1;
use dwell_proto::v1::binding::Destination;
use prost::Message as _;
use tonic::{Request, Response, Status};

use super::messages::asker_of;
use super::problems::inspected;
use super::{Page, Services, after, consistency, signed};
use crate::status::RequestError;
use crate::validate;

#[tonic::async_trait]
impl v1::exchanges_server::Exchanges for Services {
    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), exchange = %request.get_ref().exchange))]
    async fn declare_exchange(
        &self,
        request: Request<v1::DeclareExchangeRequest>,
    ) -> Result<Response<v1::DeclareExchangeResponse>, Status> {
        let asker = asker_of(&request);
        let command = validate::declare_exchange(request.into_inner()).map_err(RequestError::from)?;
        let (exchange, has_queue) = (command.exchange.clone(), command.routes_when_due);
        let command = self.of_asker(&asker, self.understood(Command::DeclareExchange(command)));
        let reply = if has_queue {
            self.propose_queue(command, holding_queue(&exchange)).await?
        } else {
            self.propose(command).await?
        };
        let Reply::ExchangeDeclared { created } = reply else {
            return Err(RequestError::UnexpectedReply.into());
        };
        let look = move |machine: &Machine, inspector: &mut Inspector<'_>| {
            Some(inspector.exchange(&machine.exchange(&exchange)?))
        };
        Ok(Response::new(v1::DeclareExchangeResponse { created, warnings: self.warnings(look).await? }))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), exchange = %request.get_ref().exchange))]
    async fn delete_exchange(
        &self,
        request: Request<v1::DeleteExchangeRequest>,
    ) -> Result<Response<v1::DeleteExchangeResponse>, Status> {
        let request = request.into_inner();
        check(&request.exchange)?;
        let command = DeleteExchange { exchange: request.exchange, if_unused: request.if_unused };
        self.done(Command::DeleteExchange(command)).await?;
        Ok(Response::new(v1::DeleteExchangeResponse {}))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    async fn list_exchanges(
        &self,
        request: Request<v1::ListExchangesRequest>,
    ) -> Result<Response<v1::ListExchangesResponse>, Status> {
        let consistency = consistency(request.metadata());
        Ok(Response::new(self.page_of_exchanges(consistency, request.into_inner()).await?))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    async fn bind(&self, request: Request<v1::BindRequest>) -> Result<Response<v1::BindResponse>, Status> {
        let command = checked_binding(request.into_inner().binding)?;
        let Reply::Bound { created } = self.propose(self.understood(Command::Bind(command.clone()))).await? else {
            return Err(RequestError::UnexpectedReply.into());
        };
        let warnings = self.warnings(move |_, inspector| Some(inspector.binding(&command))).await?;
        Ok(Response::new(v1::BindResponse { created, warnings }))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    async fn unbind(&self, request: Request<v1::UnbindRequest>) -> Result<Response<v1::UnbindResponse>, Status> {
        let binding = checked_binding(request.into_inner().binding)?;
        match self.propose(self.understood(Command::Unbind(Unbind { binding }))).await? {
            Reply::Unbound { existed } => Ok(Response::new(v1::UnbindResponse { existed })),
            _ => Err(RequestError::UnexpectedReply.into()),
        }
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), exchange = %request.get_ref().exchange))]
    async fn list_bindings(
        &self,
        request: Request<v1::ListBindingsRequest>,
    ) -> Result<Response<v1::ListBindingsResponse>, Status> {
        let consistency = consistency(request.metadata());
        Ok(Response::new(self.page_of_bindings(consistency, request.into_inner()).await?))
    }
}

impl Services {
    async fn page_of_exchanges(
        &self,
        consistency: Consistency,
        request: v1::ListExchangesRequest,
    ) -> Result<v1::ListExchangesResponse, RequestError> {
        let page_size = validate::page_size(request.page_size)?;
        let after = after(request.page_token);
        let exchanges = self
            .look(consistency)
            .await
            .at(move |machine, _| {
                let mut inspector = Inspector::new(machine);
                let exchanges = machine.exchanges(&request.prefix, after.as_deref(), page_size + 1);
                inspected(exchanges, |exchange| inspector.exchange(exchange))
            })
            .await?;
        let page = Page::of(exchanges, page_size);
        Ok(v1::ListExchangesResponse {
            next_page_token: page.last().map(|(exchange, _)| exchange.name.clone()).unwrap_or_default(),
            exchanges: page.items.into_iter().map(exchange_of).collect(),
        })
    }

    async fn page_of_bindings(
        &self,
        consistency: Consistency,
        request: v1::ListBindingsRequest,
    ) -> Result<v1::ListBindingsResponse, RequestError> {
        let page_size = validate::page_size(request.page_size)?;
        let exchange = (!request.exchange.is_empty()).then_some(request.exchange);
        if let Some(exchange) = &exchange {
            validate::name("exchange", exchange)?;
        }
        let name = exchange.clone();
        let page = self.look(consistency).await.at(move |machine, _| {
            let bindings = machine.bindings(name.as_deref(), request.page_token)?;
            let bindings = bindings.map(|(id, binding)| (id, binding.clone()));
            Some(Page::of_large(bindings, page_size, |(_, binding)| binding.encoded_len()))
        });
        let page = page.await?.ok_or_else(|| Refusal::ExchangeNotFound { exchange: exchange.unwrap_or_default() })?;
        Ok(v1::ListBindingsResponse {
            next_page_token: page.last().map_or(0, |(id, _)| *id),
            bindings: page.items.into_iter().map(|(_, binding)| binding_of(binding)).collect(),
        })
    }
}

fn check(exchange: &str) -> Result<(), RequestError> {
    Ok(validate::name("exchange", exchange)?)
}

fn checked_binding(binding: Option<v1::Binding>) -> Result<Binding, RequestError> {
    Ok(validate::binding(binding)?)
}

fn exchange_of((exchange, problems): (ExchangeView, Vec<String>)) -> v1::Exchange {
    let kind = match exchange.kind {
        ExchangeKind::Direct => v1::ExchangeKind::Direct,
        ExchangeKind::Topic => v1::ExchangeKind::Topic,
        ExchangeKind::Fanout => v1::ExchangeKind::Fanout,
        ExchangeKind::Headers => v1::ExchangeKind::Headers,
    };
    v1::Exchange {
        name: exchange.name,
        kind: kind.into(),
        alternate: exchange.alternate,
        bindings: u32::try_from(exchange.bindings).unwrap_or(u32::MAX),
        created_at_ms: signed(exchange.created_at_ms),
        problems,
        owner: exchange.owner,
        auto_delete: exchange.auto_delete,
        internal: exchange.internal,
        routes_when_due: exchange.routes_when_due,
        declared_with: exchange.declared_with,
    }
}

fn binding_of(binding: Binding) -> v1::Binding {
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
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binding_is_shown_as_it_was_bound() {
        for destination in [Destination::Queue("q".into()), Destination::ToExchange("f".into())] {
            let given = v1::Binding {
                exchange: "e".into(),
                destination: Some(destination),
                routing_key: "a.*".into(),
                headers: [("color".to_owned(), "red".to_owned())].into(),
                match_any: true,
                header_types: [("color".to_owned(), v1::HeaderType::Text.into())].into(),
            };
            assert_eq!(binding_of(validate::binding(Some(given.clone())).unwrap()), given);
        }
    }
}
