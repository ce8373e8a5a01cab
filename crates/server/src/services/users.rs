//! `dwell.v1.Users`.

use dwell_machine::{Command, Permission, Proofs, PutUser, RemoveUser, Reply, UserRecord};
use dwell_proto::v1;
use prost::Message as _;
use tonic::{Request, Response, Status};

use super::{Page, Services, after, consistency, named_namespace, signed};
use crate::access::{Secret, hash};
use crate::status::RequestError;
use crate::validate;

#[tonic::async_trait]
impl v1::users_server::Users for Services {
    #[tracing::instrument(skip_all, fields(user = %request.get_ref().user))]
    async fn add_user(&self, request: Request<v1::AddUserRequest>) -> Result<Response<v1::AddUserResponse>, Status> {
        let of_call = named_namespace(request.metadata());
        let (put, secret) = validate::add_user(request.into_inner(), of_call).map_err(RequestError::from)?;
        // What an earlier user of this name has left is not to fire again.
        self.pause_forbidden(&put.user).await?;
        self.put_user(put, secret).await?;
        Ok(Response::new(v1::AddUserResponse {}))
    }

    #[tracing::instrument(skip_all, fields(user = %request.get_ref().user))]
    async fn remove_user(
        &self,
        request: Request<v1::RemoveUserRequest>,
    ) -> Result<Response<v1::RemoveUserResponse>, Status> {
        let user = request.into_inner().user;
        validate::user_name("user", &user).map_err(RequestError::from)?;
        let removed = self.propose_everywhere(Command::RemoveUser(RemoveUser { user })).await?;
        let Reply::UserRemoved { queues, exchanges, schedules } = removed else {
            return Err(RequestError::UnexpectedReply.into());
        };
        let [queues, exchanges, schedules] =
            [queues, exchanges, schedules].map(|count| u32::try_from(count).unwrap_or(u32::MAX));
        Ok(Response::new(v1::RemoveUserResponse { queues, exchanges, schedules }))
    }

    #[tracing::instrument(skip_all, fields(user = %request.get_ref().user))]
    async fn set_password(
        &self,
        request: Request<v1::SetPasswordRequest>,
    ) -> Result<Response<v1::SetPasswordResponse>, Status> {
        let (put, password) = validate::set_password(request.into_inner()).map_err(RequestError::from)?;
        self.put_user(put, Some(Secret::Password(password))).await?;
        Ok(Response::new(v1::SetPasswordResponse {}))
    }

    #[tracing::instrument(skip_all, fields(user = %request.get_ref().user))]
    async fn set_permission(
        &self,
        request: Request<v1::SetPermissionRequest>,
    ) -> Result<Response<v1::SetPermissionResponse>, Status> {
        let of_call = named_namespace(request.metadata());
        let put = validate::set_permission(request.into_inner(), of_call).map_err(RequestError::from)?;
        let (user, is_of_default) = (put.user.clone(), put.namespace.is_empty());
        self.done(Command::PutUser(put)).await?;
        // The leaders of other namespaces see to theirs when they hear of it.
        if is_of_default {
            self.pause_forbidden(&user).await?;
        }
        self.lease.barrier().await.map_err(RequestError::from)?;
        Ok(Response::new(v1::SetPermissionResponse {}))
    }

    #[tracing::instrument(skip_all, fields(user = %request.get_ref().user))]
    async fn set_proofs(
        &self,
        request: Request<v1::SetProofsRequest>,
    ) -> Result<Response<v1::SetProofsResponse>, Status> {
        let put = validate::set_proofs(request.into_inner()).map_err(RequestError::from)?;
        self.put_user(put, None).await?;
        Ok(Response::new(v1::SetProofsResponse {}))
    }

    #[tracing::instrument(skip_all)]
    async fn list_users(
        &self,
        request: Request<v1::ListUsersRequest>,
    ) -> Result<Response<v1::ListUsersResponse>, Status> {
        let consistency = consistency(request.metadata());
        let request = request.into_inner();
        let page_size = validate::page_size(request.page_size).map_err(RequestError::from)?;
        let after = after(request.page_token);
        let users = self.group.read(consistency, move |machine| machine.users(after.as_deref(), page_size + 1));
        let page = Page::of_large(users.await.map_err(RequestError::from)?, page_size, UserRecord::encoded_len);
        let next_page_token = page.last().map(|user| user.name.clone()).unwrap_or_default();
        let users = page.items.into_iter().map(user_of).collect();
        Ok(Response::new(v1::ListUsersResponse { users, next_page_token }))
    }
}

impl Services {
    async fn put_user(&self, mut put: PutUser, secret: Option<Secret>) -> Result<(), RequestError> {
        if let Some(secret) = secret {
            put.password_hash = Some(hash(secret).await?);
        }
        self.propose_everywhere(Command::PutUser(put)).await.map(drop)
    }
}

fn permission_of(Permission { configure, write, read, recall }: Permission) -> v1::Permission {
    v1::Permission { configure, write, read, recall }
}

fn user_of(user: UserRecord) -> v1::User {
    let proofs = user.proofs.map(|Proofs { password, token, certificate }| v1::Proofs { password, token, certificate });
    v1::User {
        namespaces: user.namespaces.into_iter().map(|(name, given)| (name, permission_of(given))).collect(),
        name: user.name,
        administrator: user.administrator,
        has_password: !user.password_hash.is_empty(),
        permission: Some(permission_of(user.permission)),
        created_at_ms: signed(user.created_at_ms),
        proofs,
    }
}
