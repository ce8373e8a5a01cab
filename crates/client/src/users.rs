//! Users, and what each may do. For administrators.

use dwell_proto::v1;
use dwell_proto::v1::users_client::UsersClient;

use crate::call::Policy;
use crate::client::{Client, PAGE};
use crate::connections::Channel;
use crate::error::Error;

impl Client {
    /// Makes a user of the cluster, with a permission in this client's namespace.
    /// Without a password it cannot log in by one; without `proofs` it may prove who it is in any other way. Errors: [`Error::AlreadyExists`]; [`Error::Unknown`] if
    /// an answer was lost.
    pub async fn add_user(
        &self,
        user: impl Into<String>,
        password: Option<String>,
        administrator: bool,
        permission: v1::Permission,
        proofs: Option<v1::Proofs>,
    ) -> Result<(), Error> {
        self.add(v1::AddUserRequest {
            user: user.into(),
            password: password.unwrap_or_default(),
            administrator,
            permission: Some(permission),
            proofs,
            rabbitmq_password_hash: String::new(),
        })
        .await
    }

    /// Makes a user that goes on with its password of RabbitMQ, by the hash that this exports. Errors: as [`Client::add_user`];
    /// [`Error::InvalidArgument`] if it is no SHA-256 with its salt.
    pub async fn import_user(
        &self,
        user: impl Into<String>,
        rabbitmq_password_hash: impl Into<String>,
        administrator: bool,
        permission: v1::Permission,
    ) -> Result<(), Error> {
        self.add(v1::AddUserRequest {
            user: user.into(),
            rabbitmq_password_hash: rabbitmq_password_hash.into(),
            administrator,
            permission: Some(permission),
            ..Default::default()
        })
        .await
    }

    async fn add(&self, mut message: v1::AddUserRequest) -> Result<(), Error> {
        // The request has no field for a namespace: its permission could come to hold in `default`.
        let permission = message.permission.take_if(|_| !self.core.scope.is_default());
        let permission = permission.filter(|permission| *permission != v1::Permission::default());
        if permission.is_some() {
            self.check_namespace().await?;
        }
        let outcome = self.core.call(Policy { server_wait: Policy::REVOKE.server_wait, ..Policy::ONCE }, |channel| {
            let request = message.clone();
            async move { users(channel).add_user(request).await }
        });
        outcome.await.result?;
        match permission {
            Some(permission) => self.set_permission(message.user, permission).await,
            None => Ok(()),
        }
    }

    /// Removes a user, whose streams and sessions end, and tells how much of what it declared is left. Errors: [`Error::NotFound`]; [`Error::FailedPrecondition`] if it is the last
    /// administrator; [`Error::Unknown`] if an answer was lost and the user is gone now.
    pub async fn remove_user(&self, user: impl Into<String>) -> Result<v1::RemoveUserResponse, Error> {
        let message = v1::RemoveUserRequest { user: user.into() };
        let outcome = self.core.call(Policy::REVOKE, |channel| {
            let request = message.clone();
            async move { users(channel).remove_user(request).await }
        });
        outcome.await.deleted()
    }

    /// Gives a user another password. Its streams end. Errors: [`Error::NotFound`].
    pub async fn set_password(&self, user: impl Into<String>, password: impl Into<String>) -> Result<(), Error> {
        let message = v1::SetPasswordRequest { user: user.into(), password: password.into() };
        let outcome = self.core.call(Policy::REVOKE, |channel| {
            let request = message.clone();
            async move { users(channel).set_password(request).await }
        });
        outcome.await.result.map(drop)
    }

    /// Says what a user may do in this client's namespace from now on. Errors: [`Error::NotFound`]; [`Error::InvalidArgument`] if a pattern is none.
    pub async fn set_permission(&self, user: impl Into<String>, permission: v1::Permission) -> Result<(), Error> {
        let message = v1::SetPermissionRequest {
            namespace: self.core.scope.field(),
            user: user.into(),
            permission: Some(permission),
        };
        let outcome = self.core.call(Policy::REVOKE, |channel| {
            let request = message.clone();
            async move { users(channel).set_permission(request).await }
        });
        outcome.await.result.map(drop)
    }

    /// Says in which ways a user may prove who it is from now on. Errors: [`Error::NotFound`]; [`Error::InvalidArgument`] if
    /// there is none.
    pub async fn set_proofs(&self, user: impl Into<String>, proofs: v1::Proofs) -> Result<(), Error> {
        let message = v1::SetProofsRequest { user: user.into(), proofs: Some(proofs) };
        let outcome = self.core.call(Policy::REVOKE, |channel| {
            let request = message.clone();
            async move { users(channel).set_proofs(request).await }
        });
        outcome.await.result.map(drop)
    }

    /// All users by name, with what they may do.
    pub async fn list_users(&self) -> Result<Vec<v1::User>, Error> {
        let mut message = v1::ListUsersRequest { page_size: PAGE, ..Default::default() };
        let mut found = Vec::new();
        loop {
            let outcome = self.core.call(Policy::READ, |channel| {
                let request = self.read_request(message.clone());
                async move { users(channel).list_users(request).await }
            });
            let page = outcome.await.result?;
            found.extend(page.users);
            if page.next_page_token.is_empty() {
                return Ok(found);
            }
            message.page_token = page.next_page_token;
        }
    }
}

fn users(channel: Channel) -> UsersClient<Channel> {
    UsersClient::new(channel)
}
