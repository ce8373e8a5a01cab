//! User operations.

use std::sync::Arc;

use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::types::NodeId;
use dwell_machine::{AuthMethods, Command, ConsoleSession, Permission, PutUser, RemoveUser, Reply, UserRecord};
use dwell_proto::v1;
use dwell_transport::logging::list;
use prost::Message as _;

use crate::auth::{Secret, hash};
use crate::broker::context::CallContext;
use crate::broker::convert::signed;
use crate::broker::error::RequestError;
use crate::broker::executor::{Executor, accepted};
use crate::broker::owner_gate::OwnerGate;
use crate::broker::page::{Page, after};
use crate::broker::resources::Resources;
use crate::broker::validate;

/// Handles requests that manage users.
#[derive(Clone)]
pub struct UsersHandler {
    executor: Executor,
    owner_gate: OwnerGate,
    catalog_sync: CatalogSync,
    certificate_users: Arc<[String]>,
}

impl UsersHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            owner_gate: resources.owner_gate.clone(),
            catalog_sync: resources.catalog_sync.clone(),
            certificate_users: resources.certificate_users.clone(),
        }
    }

    #[tracing::instrument(skip_all, fields(user = %request.user))]
    pub async fn add_user(
        &self,
        call: &CallContext,
        request: v1::AddUserRequest,
    ) -> Result<v1::AddUserResponse, RequestError> {
        let of_call = call.named_namespace();
        let (put, secret) = validate::add_user(request, of_call)?;
        self.put_user(put, secret).await?;
        Ok(v1::AddUserResponse {})
    }

    #[tracing::instrument(skip_all, fields(user = %request.user))]
    pub async fn remove_user(
        &self,
        _: &CallContext,
        request: v1::RemoveUserRequest,
    ) -> Result<v1::RemoveUserResponse, RequestError> {
        let user = request.user;
        validate::user_name("user", &user)?;
        if self.certificate_users.contains(&user) {
            let problem = format!(
                "user `{user}` is listed in `certificate_users`, so the next leader would create it again; first take \
                 it out of that setting on every node"
            );
            return Err(v1::ErrorReason::UserChangeRefused.status(problem).into());
        }
        let (removed, unconfirmed_node_ids) = self.change(Command::RemoveUser(RemoveUser { user })).await?;
        let Reply::UserRemoved { queues, exchanges, schedules } = removed else {
            return Err(RequestError::UnexpectedReply);
        };
        let [queues, exchanges, schedules] =
            [queues, exchanges, schedules].map(|count| u32::try_from(count).unwrap_or(u32::MAX));
        Ok(v1::RemoveUserResponse { queues, exchanges, schedules, unconfirmed_node_ids })
    }

    #[tracing::instrument(skip_all, fields(user = %request.user))]
    pub async fn set_password(
        &self,
        _: &CallContext,
        request: v1::SetPasswordRequest,
    ) -> Result<v1::SetPasswordResponse, RequestError> {
        let (put, password) = validate::set_password(request)?;
        Ok(v1::SetPasswordResponse {
            unconfirmed_node_ids: self.put_user(put, Some(Secret::Password(password))).await?,
        })
    }

    #[tracing::instrument(skip_all, fields(user = %request.user))]
    pub async fn set_permission(
        &self,
        call: &CallContext,
        request: v1::SetPermissionRequest,
    ) -> Result<v1::SetPermissionResponse, RequestError> {
        let of_call = call.named_namespace();
        let put = validate::set_permission(request, of_call)?;
        Ok(v1::SetPermissionResponse { unconfirmed_node_ids: self.put_user(put, None).await? })
    }

    #[tracing::instrument(skip_all, fields(user = %request.user))]
    pub async fn set_auth_methods(
        &self,
        _: &CallContext,
        request: v1::SetAuthMethodsRequest,
    ) -> Result<v1::SetAuthMethodsResponse, RequestError> {
        let put = validate::set_auth_methods(request)?;
        Ok(v1::SetAuthMethodsResponse { unconfirmed_node_ids: self.put_user(put, None).await? })
    }

    #[tracing::instrument(skip_all)]
    pub async fn list_users(
        &self,
        call: &CallContext,
        request: v1::ListUsersRequest,
    ) -> Result<v1::ListUsersResponse, RequestError> {
        let page_size = validate::page_size(request.page_size)?;
        let after = after(request.page_token);
        let users = self
            .executor
            .group()
            .read(call.consistency(), move |machine| machine.users(after.as_deref(), page_size + 1));
        let page = Page::limited_by_size(users.await?, page_size, UserRecord::encoded_len);
        let next_page_token = page.last().map(|user| user.name.clone()).unwrap_or_default();
        let users = page.items.into_iter().map(user_of).collect();
        Ok(v1::ListUsersResponse { users, next_page_token })
    }

    #[tracing::instrument(skip_all)]
    pub async fn list_sessions(
        &self,
        call: &CallContext,
        request: v1::ListSessionsRequest,
    ) -> Result<v1::ListSessionsResponse, RequestError> {
        let page_size = validate::page_size(request.page_size)?;
        let group = self.executor.group();
        let sessions = group.read(call.consistency(), |machine| machine.console_sessions()).await?;
        let now_ms = group.clock.now_ms();
        let listed = sessions.values().filter(|session| {
            session.id > request.page_token
                && session.expires_at_ms() > now_ms
                && (request.user.is_empty() || session.user == request.user)
        });
        let page = Page::new(listed.take(page_size + 1).cloned().map(session_of).collect(), page_size);
        let next_page_token =
            page.last().map(|session: &v1::ConsoleSession| session.session_id.clone()).unwrap_or_default();
        Ok(v1::ListSessionsResponse { sessions: page.items, next_page_token })
    }

    #[tracing::instrument(skip_all)]
    pub async fn end_sessions(
        &self,
        _: &CallContext,
        request: v1::EndSessionsRequest,
    ) -> Result<v1::EndSessionsResponse, RequestError> {
        let command = Command::EndConsoleSessions(validate::end_sessions(request)?);
        let (Reply::ConsoleSessionsEnded { count }, unconfirmed_node_ids) = self.change(command).await? else {
            return Err(RequestError::UnexpectedReply);
        };
        Ok(v1::EndSessionsResponse { ended: u32::try_from(count).unwrap_or(u32::MAX), unconfirmed_node_ids })
    }

    /// Creates or changes a user. Returns the nodes that have not confirmed the change.
    async fn put_user(&self, mut put: PutUser, secret: Option<Secret>) -> Result<Vec<NodeId>, RequestError> {
        if let Some(secret) = secret {
            put.password_hash = Some(hash(secret).await?);
        }
        Ok(self.change(Command::PutUser(put)).await?.1)
    }

    /// Commits a change to a user. Returns the reply, and the nodes that have not confirmed the change.
    async fn change(&self, command: Command) -> Result<(Reply, Vec<NodeId>), RequestError> {
        let reply = self.executor.commit(command).await?;
        // Wait even if the command was refused. A retry fails with "not found" if the first attempt was committed, but
        // that attempt may not have reached the other nodes yet.
        let unconfirmed = self.catalog_sync.confirm(|_| true).await;
        if !unconfirmed.is_empty() {
            let nodes = list(&unconfirmed);
            tracing::info!(nodes, "some nodes have not confirmed a change to the users");
        }
        self.owner_gate.wait(self.executor.group()).await?;
        Ok((accepted(reply)?, unconfirmed))
    }
}

fn permission_to_proto(Permission { configure, write, read, recall, view, browse }: Permission) -> v1::Permission {
    v1::Permission { configure, write, read, recall, view, browse }
}

fn session_of(session: ConsoleSession) -> v1::ConsoleSession {
    v1::ConsoleSession {
        created_at_ms: signed(session.created_at_ms),
        used_at_ms: signed(session.used_at_ms),
        expires_at_ms: signed(session.expires_at_ms()),
        session_id: session.id,
        user: session.user,
        method: session.method,
        address: session.address,
    }
}

fn user_of(user: UserRecord) -> v1::User {
    let auth_methods = user.auth_methods.map(|AuthMethods { password, token, certificate }| v1::AuthMethods {
        password,
        token,
        certificate,
    });
    let external = user.external.unwrap_or_default();
    v1::User {
        namespaces: user.namespaces.into_iter().map(|(name, given)| (name, permission_to_proto(given))).collect(),
        name: user.name,
        administrator: user.administrator,
        backup: user.backup,
        has_password: !user.password_hash.is_empty(),
        permission: Some(permission_to_proto(user.permission)),
        created_at_ms: signed(user.created_at_ms),
        auth_methods,
        oidc_issuer: external.issuer,
        oidc_subject: external.subject,
    }
}
